//! Measures deadlines without a shared clock.
//!
//! A record says how much time its deadlines had left when it was written. A coordinator that sees a deadline for the
//! first time counts from there, by its own clock. Later writes of the record do not restart the count as long as the
//! deadline is the same. So a deadline may expire late, but never early.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_core::{Deadline, Time};
use tenure_runtime::Moment;

#[derive(Clone, Debug, Default)]
pub(crate) struct ObservedDeadlines(BTreeMap<Deadline, ObservedDeadline>);

#[derive(Clone, Copy, Debug)]
struct ObservedDeadline {
    /// The logical time at which it expires. If this changes, it is another deadline.
    due: Time,
    /// When it expires by this process's clock.
    until: Moment,
}

impl ObservedDeadlines {
    /// Updates the deadlines of a record. `now` is the record's logical time, which it had at `seen` or earlier.
    pub(crate) fn observe(&mut self, deadlines: &[(Deadline, Time)], now: Time, seen: Moment) {
        let mut fresh = BTreeMap::new();
        for &(deadline, due) in deadlines {
            let until = seen + due.since(now);
            let observed = match self.0.get(&deadline) {
                Some(known) if known.due == due => {
                    ObservedDeadline { until: known.until.min(until), ..*known }
                }
                _ => ObservedDeadline { due, until },
            };
            fresh.insert(deadline, observed);
        }
        self.0 = fresh;
    }

    /// Restarts the count of grants. One that was shortened and renewed may have an earlier deadline again.
    pub(crate) fn forget_grants(&mut self) {
        self.0.retain(|deadline, _| !matches!(deadline, Deadline::Grant(_)));
    }

    /// The expired deadlines.
    pub(crate) fn due(&self, now: Moment) -> impl Iterator<Item = Deadline> + '_ {
        self.0
            .iter()
            .filter(move |(_, observed)| observed.until <= now)
            .map(|(deadline, _)| *deadline)
    }

    /// When the next of the deadlines expires that `wanted` selects.
    pub(crate) fn next(&self, wanted: impl Fn(&Deadline) -> bool) -> Option<Moment> {
        self.0
            .iter()
            .filter(|(deadline, _)| wanted(deadline))
            .map(|(_, observed)| observed.until)
            .min()
    }
}

/// The logical time at `at` of a record that had `now` at `seen`.
pub(crate) fn machine_time(now: Time, seen: Moment, at: Moment) -> Time {
    // Always later than `now`: a deadline that is extended must differ from the one before.
    now + at.since(seen).max(Duration::from_micros(1))
}

#[cfg(test)]
mod tests {
    use tenure_core::TicketId;

    use super::*;

    const GRANT: Deadline = Deadline::Grant(TicketId(1));

    fn time(micros: u64) -> Time {
        Time::from_micros(micros)
    }

    fn at(micros: u64) -> Moment {
        Moment::from_micros(micros)
    }

    #[test]
    fn frequent_writes_do_not_delay_a_deadline() {
        let mut deadlines = ObservedDeadlines::default();
        for step in 0..10 {
            // Each time another process has just written the record, and no logical time has passed.
            deadlines.observe(&[(GRANT, time(1_000))], time(0), at(step * 100));
        }
        assert_eq!(deadlines.due(at(999)).count(), 0);
        assert_eq!(deadlines.due(at(1_000)).collect::<Vec<_>>(), [GRANT]);
    }

    #[test]
    fn extended_deadline_is_counted_anew() {
        let mut deadlines = ObservedDeadlines::default();
        deadlines.observe(&[(GRANT, time(1_000))], time(0), at(0));
        deadlines.observe(&[(GRANT, time(1_001))], time(1), at(900));
        assert_eq!(deadlines.due(at(1_899)).count(), 0);
        assert_eq!(deadlines.due(at(1_900)).count(), 1);
    }

    #[test]
    fn removed_deadline_is_forgotten() {
        let mut deadlines = ObservedDeadlines::default();
        deadlines.observe(&[(GRANT, time(1_000))], time(0), at(0));
        deadlines.observe(&[], time(0), at(10));
        assert_eq!(deadlines.next(|_| true), None);
    }
}
