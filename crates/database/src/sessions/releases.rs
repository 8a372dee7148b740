//! The last releases of each session.
//!
//! A command may release the lock that it runs under, and its `tenure lock` does not learn of that. A record does not say
//! which request a past grant belonged to, so the coordinator remembers that when it sees the release.

use tenure_core::{LockName, RecordState, Statement, Token, limits};

use crate::sessions::Sessions;

/// One lock of a grant that was released.
#[derive(Debug)]
pub(super) struct ReleasedLock {
    /// The number of its request.
    number: u64,
    name: LockName,
    token: Token,
}

impl Sessions {
    /// Remembers the grants that were released between two states of a lock.
    pub(crate) fn note_releases(&self, name: &LockName, before: &RecordState, after: &RecordState) {
        for ticket in before.tickets_not_in(after) {
            if let Some((number, token)) = ticket.request_number().zip(ticket.token())
                && after.was_released(&ticket.lease())
                && let Some(entry) = ticket.session().and_then(|id| self.known(id))
            {
                let released = &mut entry.state.lock().released;
                if released.len() == limits::SESSION_RELEASES_MAX {
                    released.pop_front();
                }
                released.push_back(ReleasedLock { number, name: name.clone(), token });
            }
        }
    }

    /// A release with a lower token has only undone an earlier attempt of a request for several locks.
    pub(crate) fn has_released(&self, stated: &Statement, token: Token) -> bool {
        let is_proof = |it: &ReleasedLock| {
            it.number == stated.number && it.name == stated.name && it.token >= token
        };
        self.known(stated.session).is_some_and(|it| it.state.lock().released.iter().any(is_proof))
    }
}
