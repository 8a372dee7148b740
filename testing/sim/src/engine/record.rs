//! Committed records in a common form, whichever engine wrote them.

use std::time::Duration;

use tenure_core::{
    Action, Change, Claim, LockView, Owner, Revision, RowName, SessionEnd, SessionId, Token, Topic,
};
use tenure_store::Key;

use crate::store::Commit;

/// Decodes what engines write.
pub trait RecordDecoder: Send + Sync + 'static {
    /// Decodes a committed value; `None` if the checks do not need it.
    fn inspect(&self, _commit: &Commit) -> Option<Inspected> {
        None
    }

    /// The lock that a key belongs to.
    fn lock_of(&self, _key: &str) -> Option<String> {
        None
    }

    /// The row that a key belongs to.
    fn row_of(&self, _key: &str) -> Option<RowName> {
        None
    }
}

/// A decoded value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Inspected {
    /// A lock, and the pages that its record refers to.
    Lock(LockRecord, Vec<Key>),
    /// A session.
    Session {
        /// Its id.
        id: SessionId,
        /// How it ended, if it has.
        ended: Option<SessionEnd>,
    },
    /// A row, or the marker of its deletion.
    Row(RowRecord),
}

/// A row's record as it was committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowRecord {
    /// The revision of the row, or of its deletion.
    pub revision: Revision,
    /// `None` if the row was deleted.
    pub row: Option<RowContent>,
}

/// The content of a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowContent {
    /// The value as JSON.
    pub value: String,
    /// Its topic.
    pub topic: Option<Topic>,
    /// The session that it is bound to.
    pub session: Option<SessionId>,
}

/// A lock as it was committed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockRecord {
    /// The holders, in the order of their tokens.
    pub holders: Vec<HolderRecord>,
    /// The waiters, next one first.
    pub queue: Vec<WaiterRecord>,
    /// Whether a holder waits for an upgrade. It is ahead of the queue, and not part of it here.
    pub has_upgrade: bool,
    /// Whether a delay keeps it closed.
    pub is_shut: bool,
    /// What this write changed.
    pub changes: Vec<ChangeRecord>,
}

/// A holder as it was committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HolderRecord {
    /// The request: in a run, each has its own owner.
    pub owner: Owner,
    /// Its token.
    pub token: Token,
    /// How it holds the lock.
    pub claim: Claim,
    /// Whether the grant lives as long as a session.
    pub is_in_session: bool,
}

/// A waiter as it was committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaiterRecord {
    /// The request.
    pub owner: Owner,
    /// How it wants the lock.
    pub claim: Claim,
    /// Whether its client is disconnected, so that others may overtake it.
    pub absent: bool,
}

/// A change as it was committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeRecord {
    /// What happened.
    pub action: Action,
    /// To which request.
    pub owner: Option<Owner>,
    /// The token granted or ended.
    pub token: Option<Token>,
    /// Whether an operator did it.
    pub is_forced: bool,
}

impl LockRecord {
    /// Whether it has no holder, no waiter and no delay.
    pub fn is_free(&self) -> bool {
        self.holders.is_empty() && self.queue.is_empty() && !self.is_shut
    }

    /// Whether a holder has this token.
    pub fn has_token(&self, token: Token) -> bool {
        self.holders.iter().any(|holder| holder.token == token)
    }

    /// The state of a lock, and what one write changed in it.
    pub(super) fn of(view: &LockView, changes: &[Change]) -> Self {
        let holders = view.holders.iter().map(|held| HolderRecord {
            owner: held.holder.owner.clone(),
            token: held.holder.token,
            claim: held.holder.claim,
            is_in_session: held.holder.session.is_some(),
        });
        let holds = |owner: &Owner| view.holders.iter().any(|held| held.holder.owner == *owner);
        let waiters = view.queue.iter().filter(|waiter| !holds(&waiter.owner));
        let queue = waiters.map(|waiter| WaiterRecord {
            owner: waiter.owner.clone(),
            claim: waiter.claim,
            absent: waiter.absent,
        });
        LockRecord {
            holders: holders.collect(),
            queue: queue.collect(),
            has_upgrade: view.queue.iter().any(|waiter| holds(&waiter.owner)),
            is_shut: view.opens_in > Duration::ZERO,
            changes: changes.iter().filter_map(change_of).collect(),
        }
    }
}

fn change_of(change: &Change) -> Option<ChangeRecord> {
    let Change::Lock(change) = change else { return None };
    Some(ChangeRecord {
        action: change.action,
        owner: change.owner.clone(),
        token: change.token,
        is_forced: change.by.is_some() || change.action == Action::Broken,
    })
}
