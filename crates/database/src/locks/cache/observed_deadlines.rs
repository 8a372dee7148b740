//! Measures deadlines without a shared clock.
//!
//! A record says how much time its deadlines had left when it was written. A coordinator that sees a deadline for the
//! first time counts from there, by its own clock. Later writes of the record do not restart the count as long as the
//! deadline is the same. So a deadline may expire late, but never early.

use std::time::Duration;

use tenure_core::{Deadline, TicketId, Time};
use tenure_runtime::Moment;

/// In the order of [`order_of`].
#[derive(Clone, Debug, Default)]
pub(crate) struct ObservedDeadlines(Vec<(Deadline, ObservedDeadline)>);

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
        let new = |due: Time| ObservedDeadline { due, until: seen + due.since(now) };
        let mut fresh =
            Vec::from_iter(deadlines.iter().map(|&(deadline, due)| (deadline, new(due))));
        fresh.sort_by_key(|(deadline, _)| order_of(*deadline));
        let mut before = self.0.iter().peekable();
        for (deadline, observed) in &mut fresh {
            while let Some((same, known)) =
                before.next_if(|(it, _)| order_of(*it) <= order_of(*deadline))
            {
                if same == deadline && known.due == observed.due {
                    observed.until = observed.until.min(known.until);
                }
            }
        }
        self.0 = fresh;
    }

    /// The logical time at which the last grant or delay ends.
    pub(crate) fn last_end(&self) -> Option<Time> {
        let ends =
            self.0.iter().filter(|(it, _)| matches!(it, Deadline::Grant(_) | Deadline::Opens));
        ends.map(|(_, observed)| observed.due).max()
    }

    /// Restarts the count of grants. One that was shortened and renewed may have an earlier deadline again.
    pub(crate) fn forget_grants(&mut self) {
        self.0.retain(|(deadline, _)| !matches!(deadline, Deadline::Grant(_)));
    }

    /// When a deadline expires by this process's clock.
    pub(crate) fn until(&self, deadline: Deadline) -> Option<Moment> {
        self.0.iter().find(|(it, _)| *it == deadline).map(|(_, observed)| observed.until)
    }

    /// The expired deadlines.
    pub(crate) fn due(&self, now: Moment) -> impl Iterator<Item = Deadline> + '_ {
        self.0
            .iter()
            .filter(move |(_, observed)| observed.until <= now)
            .map(|(deadline, _)| *deadline)
    }

    /// When each deadline expires, except the waits and queue positions of the clients that are connected here. Those wait as
    /// long as they asked for. `connected` is in rising order.
    pub(crate) fn except_waits_of<'a>(
        &self,
        connected: impl Iterator<Item = &'a TicketId>,
    ) -> impl Iterator<Item = (Deadline, Moment)> {
        let mut connected = connected.peekable();
        let others = self.0.iter().filter(move |(deadline, _)| {
            let (Deadline::Wait(ticket) | Deadline::Grace(ticket)) = deadline else { return true };
            while connected.next_if(|id| *id < ticket).is_some() {}
            connected.peek() != Some(&ticket)
        });
        others.map(|(deadline, observed)| (*deadline, observed.until))
    }
}

/// By ticket, as a record lists them, so that sorting them is quick.
fn order_of(deadline: Deadline) -> (u64, u8) {
    match deadline {
        Deadline::Grant(id) => (id.0, 0),
        Deadline::Grace(id) => (id.0, 1),
        Deadline::Wait(id) => (id.0, 2),
        Deadline::Opens => (u64::MAX, 0),
    }
}

/// The logical time at `at` of a record that had `now` at `seen`.
pub(crate) fn machine_time(now: Time, seen: Moment, at: Moment) -> Time {
    // Always later than `now`: a deadline that is extended must differ from the one before.
    now + at.since(seen).max(Duration::from_micros(1))
}

#[cfg(test)]
mod tests {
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
        assert_eq!(deadlines.due(at(2_000)).count(), 0);
    }
}
