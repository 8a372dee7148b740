//! The metrics that are derived from committed changes.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_core::{Action, Change, LockName, Token};

use super::labels::{Mode, end_label};
use super::meters::Meters;

/// Hand-overs that are measured at once; beyond this, the pending measurements are dropped.
const HAND_OVERS_MAX: usize = 4096;

/// Grants to waiters that have been either committed or answered, but not both. The log wakes the waiter before it
/// reports its changes, so either may come first.
#[derive(Default)]
pub(super) struct HandOvers(Mutex<HashMap<Token, FirstEvent>>);

enum FirstEvent {
    Committed(Instant),
    Answered,
}

impl HandOvers {
    /// Records that a grant's response is about to be sent. Returns the time since the commit, if the grant was a
    /// hand-over and its commit has been reported.
    pub(super) fn answered(&self, token: Token) -> Option<Duration> {
        let mut pending = self.0.lock();
        match pending.remove(&token) {
            Some(FirstEvent::Committed(since)) => Some(since.elapsed()),
            Some(FirstEvent::Answered) => None,
            None => {
                Self::put(&mut pending, token, FirstEvent::Answered);
                None
            }
        }
    }

    /// Records the commit of a grant to a waiter. Returns the time of the hand-over, if the response was sent
    /// already.
    fn committed(&self, token: Token, is_hand_over: bool, now: Instant) -> Option<Duration> {
        let mut pending = self.0.lock();
        match pending.remove(&token) {
            Some(_) => is_hand_over.then_some(Duration::ZERO),
            None => {
                if is_hand_over {
                    Self::put(&mut pending, token, FirstEvent::Committed(now));
                }
                None
            }
        }
    }

    fn put(pending: &mut HashMap<Token, FirstEvent>, token: Token, first: FirstEvent) {
        if pending.len() >= HAND_OVERS_MAX {
            pending.clear();
        }
        pending.insert(token, first);
    }
}

/// Counts recalls and ended grants with their hold time. Records each grant that an end in the same batch made
/// possible.
pub(super) fn record(meters: &Meters, pending: &HandOvers, changes: &[Change], now: Instant) {
    let mut freed: HashSet<&LockName> = HashSet::new();
    for change in changes {
        let Change::Lock(change) = change else { continue };
        meters.changes.inc();
        if let Some(reason) = end_label(change.action).filter(|_| !change.is_interim()) {
            meters.ended.get_or_create(&[("reason", reason)]).inc();
            if let Some(claim) = &change.claim {
                let held = Duration::from_micros(change.micros);
                meters.hold[Mode::of(claim) as usize].observe(held.as_secs_f64());
            }
            freed.insert(&change.name);
        }
        if let Some(run) = change.run_end().map(tenure_api::Run::from) {
            meters.job_runs.get_or_create(&[("outcome", run.outcome.as_str())]).inc();
        }
        if change.action == Action::Recalled {
            meters.recalls.inc();
        }
        if change.action == Action::Granted
            && change.micros > 0
            && let Some(token) = change.token
            && let Some(took) = pending.committed(token, freed.contains(&change.name), now)
        {
            meters.handover.observe(took.as_secs_f64());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hand_over_is_measured_in_either_order() {
        let pending = HandOvers::default();
        let now = Instant::now();
        assert_eq!(pending.committed(Token::new(1), true, now), None);
        assert!(pending.answered(Token::new(1)).is_some());
        assert_eq!(pending.answered(Token::new(2)), None);
        assert_eq!(pending.committed(Token::new(2), true, now), Some(Duration::ZERO));
        assert_eq!(pending.answered(Token::new(3)), None);
        assert_eq!(pending.committed(Token::new(3), false, now), None);
        assert!(pending.0.lock().is_empty());
    }

    #[test]
    fn incomplete_measurements_are_limited() {
        let pending = HandOvers::default();
        for n in 0..=HAND_OVERS_MAX as u64 {
            pending.committed(Token::new(n), true, Instant::now());
        }
        assert!(pending.0.lock().len() <= HAND_OVERS_MAX);
    }
}
