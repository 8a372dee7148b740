//! Checks that clients are served while a majority serves and they can reach it: no holder loses its lock, no call
//! fails, and no granted lock lies idle for long. It applies to runs in which only a minority of the servers fails, and
//! to those with one passing fault at a time.

use std::collections::BTreeMap;

use super::violation::{Finding, violated};

/// The name of this check in a violation. It is not one of the numbered guarantees, which hold under all faults.
pub(super) const LIVENESS: &str = "liveness";
/// How long a lock may be held without being used, in microseconds: before its client learns of the grant, and after the
/// client has given it back. Also how long an acquire without a wait may take. Both count from the end of a passing fault.
const IDLE_MAX: u64 = 7_000_000;

/// The grants that are not in use.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    is_expected: bool,
    /// When the last passing fault ended, in true time.
    fault_ended_at: Option<u64>,
    /// Since when each is idle, in true time, by lock and token.
    idle_since: BTreeMap<(String, u64), u64>,
    /// The token that an upgrade has given to a grant, by its lock and earlier token.
    upgrades: BTreeMap<(String, u64), u64>,
}

impl Liveness {
    pub(super) fn expect(&mut self) {
        self.is_expected = true;
    }

    pub(super) fn fault_ended(&mut self, now: u64) {
        self.fault_ended_at = Some(now);
    }

    pub(super) fn attempt_answered(&self, client: usize, began: u64, now: u64) -> Finding {
        match self.fault_ended_at.map(|ended_at| now - began.max(ended_at)) {
            Some(took) if took > IDLE_MAX => {
                violated(LIVENESS, format!("client {client} waited {took} µs for a response"))
            }
            _ => Ok(()),
        }
    }

    /// A grant was committed, or its client has given it back.
    pub(super) fn idle_begins(&mut self, name: &str, token: u64, now: u64) {
        if self.is_expected {
            self.idle_since.insert((name.to_owned(), token), now);
        }
    }

    pub(super) fn upgraded(&mut self, name: &str, from: u64, to: u64) {
        self.upgrades.insert((name.to_owned(), from), to);
    }

    /// A client uses its grant. A late copy of a refused upgrade may have given that another token (G10).
    pub(super) fn used(&mut self, name: &str, token: u64, now: u64) -> Finding {
        let token = self.upgrades.get(&(name.to_owned(), token)).copied().unwrap_or(token);
        self.idle_ends(name, token, now)
    }

    /// A grant is used, or has ended.
    pub(super) fn idle_ends(&mut self, name: &str, token: u64, now: u64) -> Finding {
        let since = self.idle_since.remove(&(name.to_owned(), token));
        match since.map(|since| now - since.max(self.fault_ended_at.unwrap_or_default())) {
            Some(idle) if idle > IDLE_MAX => {
                violated(LIVENESS, format!("the grant {token} of `{name}` lay idle for {idle} µs"))
            }
            _ => Ok(()),
        }
    }

    /// A client has lost a lock, or a call has failed.
    pub(super) fn not_served(&self, client: usize, error: &dyn std::error::Error) -> Finding {
        if !self.is_expected {
            return Ok(());
        }
        violated(LIVENESS, format!("a majority serves, but client {client} gets: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grant_may_be_idle_only_for_a_while() {
        let mut liveness = Liveness::default();
        liveness.expect();
        liveness.idle_begins("a", 1, 5);
        liveness.idle_begins("a", 2, 5);
        assert_eq!(liveness.idle_ends("a", 1, 5 + IDLE_MAX), Ok(()));
        assert_eq!(liveness.idle_ends("a", 1, 9 * IDLE_MAX), Ok(()), "it was in use");
        assert!(liveness.idle_ends("a", 2, 6 + IDLE_MAX).is_err());
    }
}
