//! Checks that no grant and no session expires before its promised time (G3), and without faults also that none
//! outlives that time by much, however often others write (G5).

use std::collections::BTreeMap;

use tenure_core::SessionId;

use super::violation::{Finding, violated};

/// How late a grant or session may end in a run without faults, in microseconds.
const LATE_MAX: u64 = 1_500_000;

#[derive(Debug, Default)]
struct Promised {
    until: u64,
    ran_out: Option<u64>,
    /// Its holder has asked for an earlier end. The order of that and other promises is not known, so from then on only
    /// what the holder believes is checked.
    is_shortened: bool,
}

/// All promises so far, in true time.
#[derive(Debug, Default)]
pub(super) struct Promises {
    grants: BTreeMap<(String, u64), Promised>,
    sessions: BTreeMap<SessionId, Promised>,
    /// Whether the run has no faults.
    is_punctual: bool,
}

impl Promises {
    pub(super) fn expect_punctuality(&mut self) {
        self.is_punctual = true;
    }

    pub(super) fn grant(&mut self, name: &str, token: u64, until: u64) -> Finding {
        let promised = self.grants.entry((name.to_owned(), token)).or_default();
        if !promised.is_shortened {
            promised.until = promised.until.max(until);
        }
        promised.check(|| format!("the grant {token} of `{name}`"))
    }

    pub(super) fn shorten_grant(&mut self, name: &str, token: u64, until: u64) {
        let promised = self.grants.entry((name.to_owned(), token)).or_default();
        (promised.until, promised.is_shortened) = (promised.until.min(until), true);
    }

    pub(super) fn session(&mut self, session: SessionId, until: u64) -> Finding {
        let promised = self.sessions.entry(session).or_default();
        promised.until = promised.until.max(until);
        promised.check(|| format!("the session {session}"))
    }

    pub(super) fn grant_ran_out(&mut self, name: &str, token: u64, now: u64) -> Finding {
        let promised = self.grants.entry((name.to_owned(), token)).or_default();
        promised.run_out(now, self.is_punctual, || format!("the grant {token} of `{name}`"))
    }

    pub(super) fn session_ran_out(&mut self, session: SessionId, now: u64) -> Finding {
        let promised = self.sessions.entry(session).or_default();
        promised.run_out(now, self.is_punctual, || format!("the session {session}"))
    }
}

impl Promised {
    fn run_out(&mut self, now: u64, is_punctual: bool, what: impl Fn() -> String) -> Finding {
        self.ran_out.get_or_insert(now);
        let late = now.saturating_sub(self.until);
        // A grant that was never returned to a client has no promised time.
        if is_punctual && !self.is_shortened && self.until > 0 && late > LATE_MAX {
            return violated("G5", format!("{} was ended {late} µs after its time", what()));
        }
        self.check(what)
    }

    /// An expiry may be recorded before or after the promise that it breaks.
    fn check(&self, what: impl Fn() -> String) -> Finding {
        let Some(early) = self.ran_out.and_then(|at| self.until.checked_sub(at)) else {
            return Ok(());
        };
        if early == 0 {
            return Ok(());
        }
        violated("G3", format!("{} was ended {early} µs before the promised time", what()))
    }
}
