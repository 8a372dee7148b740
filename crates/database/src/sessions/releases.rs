//! The last releases of each session.
//!
//! A command may release the lock that it runs under, and its `tenure lock` does not learn of that. The record of a busy
//! lock soon forgets the release, and a comparison must not take the missing grant for a lost write.

use tenure_core::{Action, Change, LockName, SessionId, Token};

use crate::sessions::Sessions;

/// Releases that are remembered for one session.
const RELEASES_MAX: usize = 32;

impl Sessions {
    pub(crate) fn note_release(&self, change: &Change) {
        if let Change::Lock(change) = change
            && change.action == Action::Released
            && let Some(token) = change.token
            && let Some(entry) = change.session.and_then(|id| self.known(id))
        {
            let released = &mut entry.state.lock().released;
            if released.len() == RELEASES_MAX {
                released.pop_front();
            }
            released.push_back((change.name.clone(), token));
        }
    }

    pub(crate) fn has_released(&self, id: SessionId, name: &LockName, token: Token) -> bool {
        self.known(id).is_some_and(|it| it.state.lock().released.contains(&(name.clone(), token)))
    }
}
