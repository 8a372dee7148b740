//! The result of a batch: answers, outcomes of waiting requests, and changes for the feed.

use serde::{Deserialize, Serialize};

use crate::answer::{Answer, Granted, Refusal, SessionEnd};
use crate::attributes::Attributes;
use crate::claim::Claim;
use crate::id::{Revision, SessionId, TicketId, Token};
use crate::limits;
use crate::marks;
use crate::pool::PoolRequest;
use crate::purpose::RunEnd;
use crate::row::{Row, RowName, RowValue};
use crate::text::{KeyName, LockName, Note, Owner, Reason, Topic};
use crate::time::WallTime;

/// The result of one batch.
#[derive(Clone, Debug, Default)]
pub struct Applied {
    /// One answer per command, in order.
    pub answers: Vec<Answer>,
    /// Outcomes of requests that were waiting, in order.
    pub settled: Vec<(TicketId, Settled)>,
    /// Changes in commit order.
    pub changes: Vec<Change>,
}

/// The outcome of a request that waited in the queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Settled {
    /// It got the locks.
    Granted(Box<Granted>),
    /// It got nothing.
    Refused(Box<Refusal>),
}

/// One entry of the changes feed, delivered to every subscriber in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// A lock changed.
    Lock(LockChange),
    /// A session ended.
    SessionEnded {
        /// Its position in the feed.
        revision: Revision,
        /// The session.
        id: SessionId,
        /// Why it ended.
        reason: SessionEnd,
    },
    /// A row changed.
    Row(RowChange),
}

impl Change {
    /// Its position in the feed.
    pub fn revision(&self) -> Revision {
        match self {
            Change::Lock(change) => change.revision,
            Change::SessionEnded { revision, .. } => *revision,
            Change::Row(change) => change.revision,
        }
    }

    /// When it was committed; `None` for the end of a session, and for rows that an earlier version wrote.
    pub fn at(&self) -> Option<WallTime> {
        match self {
            Change::Lock(change) => change.at,
            Change::Row(change) => change.at,
            Change::SessionEnded { .. } => None,
        }
    }

    /// Sets the time, which is stored beside an encoded change.
    pub fn set_time(&mut self, at: Option<WallTime>) {
        match self {
            Change::Lock(change) => change.at = at,
            Change::Row(change) => change.at = at,
            Change::SessionEnded { .. } => {}
        }
    }

    /// The session of a request that has left a queue, with or without the lock.
    pub fn session_of_ended_wait(&self) -> Option<SessionId> {
        let Change::Lock(change) = self else { return None };
        let has_waited = change.action == Action::Granted && change.micros > 0;
        change.session.filter(|_| has_waited || change.action == Action::Left)
    }

    /// The session that must be notified of this change: its end, or what happens to its grants without its
    /// own doing.
    pub fn affected_session(&self) -> Option<SessionId> {
        match self {
            Change::SessionEnded { id, .. } => Some(*id),
            Change::Lock(change) => match change.action {
                Action::Expired
                | Action::SessionEnded
                | Action::Broken
                | Action::Recalled
                | Action::HandedOver => change.session,
                _ => None,
            },
            Change::Row(_) => None,
        }
    }
}

/// Selects the changes that the client of one session is notified of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionFilter {
    /// The session; see [`Change::affected_session`].
    pub id: SessionId,
    /// Whether the ends of its waits are included.
    pub with_waits: bool,
}

impl SessionFilter {
    /// Whether the change is selected.
    pub fn matches(self, change: &Change) -> bool {
        change.affected_session() == Some(self.id)
            || self.with_waits && change.session_of_ended_wait() == Some(self.id)
    }
}

impl From<SessionId> for SessionFilter {
    fn from(id: SessionId) -> Self {
        SessionFilter { id, with_waits: false }
    }
}

/// One write of one row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowChange {
    /// The revision of the row after the write. For a deletion, the revision that the row would have.
    pub revision: Revision,
    /// Which row.
    pub name: RowName,
    /// What happened to the row.
    pub action: RowAction,
    /// The new value; `None`: the row was deleted.
    pub value: Option<RowValue>,
    /// The topic of the row, or the last one of a deleted row.
    pub topic: Option<Topic>,
    /// The session with which the row ends, or ended.
    pub session: Option<SessionId>,
    /// The row before the write; `None`: it did not exist.
    pub previous: Option<PreviousRow>,
    /// See [`Change::at`].
    #[serde(skip)]
    pub at: Option<WallTime>,
}

impl RowChange {
    /// The change as subscribers of one topic see it: a row that moves to the topic is created, and one that
    /// leaves it is deleted. `None`: the change does not concern the topic.
    pub fn about(&self, topic: &Topic) -> Option<RowChange> {
        let was = |row: &PreviousRow| row.topic.as_ref() == Some(topic);
        match (self.previous.as_ref().is_some_and(was), self.topic.as_ref() == Some(topic)) {
            (true, true) => Some(self.clone()),
            (false, true) => {
                Some(RowChange { action: RowAction::Created, previous: None, ..self.clone() })
            }
            (true, false) => {
                Some(RowChange { action: RowAction::Deleted, value: None, ..self.clone() })
            }
            (false, false) => None,
        }
    }
}

/// A row before a write, as the change reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviousRow {
    /// Its value; `None`: it has more than [`limits::PREVIOUS_BYTES_MAX`] bytes and is left out.
    pub value: Option<RowValue>,
    /// Its topic.
    pub topic: Option<Topic>,
}

impl From<&Row> for PreviousRow {
    fn from(row: &Row) -> Self {
        let is_short = row.value.as_str().len() <= limits::PREVIOUS_BYTES_MAX;
        PreviousRow { value: is_short.then(|| row.value.clone()), topic: row.topic.clone() }
    }
}

/// What happened to a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RowAction {
    /// It was created.
    Created,
    /// It got a new value.
    Set,
    /// It was deleted.
    Deleted,
}

/// One change of one lock. Its encoding is part of the records in a database, so later fields are not encoded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockChange {
    /// Its position in the feed.
    pub revision: Revision,
    /// The lock.
    pub name: LockName,
    /// What happened to the lock.
    pub action: Action,
    /// How the lock is requested or held, if known.
    pub claim: Option<Claim>,
    /// The token of the grant that began or ended.
    pub token: Option<Token>,
    /// The owner of the request or grant.
    pub owner: Option<Owner>,
    /// Its session.
    pub session: Option<SessionId>,
    /// Its note.
    pub note: Option<Note>,
    /// The API key that caused the change, if it is not the holder's own doing.
    pub by: Option<KeyName>,
    /// The reason that an operator gave.
    pub reason: Option<Reason>,
    /// In microseconds: how long the request has waited (`queued`, `granted`, `left`) or the grant has been
    /// held (all other actions). At least 1 for a grant to a waiter in a session.
    pub micros: u64,
    /// See [`Change::at`].
    #[serde(skip)]
    pub at: Option<WallTime>,
    /// The lock under which the request was made.
    #[serde(skip)]
    pub under: Option<LockName>,
    /// The attributes of the request or grant.
    #[serde(skip)]
    pub attributes: Option<Box<Attributes>>,
}

impl LockChange {
    /// A change without details.
    pub fn new(revision: Revision, name: LockName, action: Action) -> Self {
        LockChange {
            revision,
            name,
            action,
            claim: None,
            token: None,
            owner: None,
            session: None,
            note: None,
            by: None,
            reason: None,
            micros: 0,
            at: None,
            under: None,
            attributes: None,
        }
    }

    /// How the run ended, if this is the end of a job's grant.
    pub fn run_end(&self) -> Option<RunEnd> {
        let attributes = self.attributes.as_deref()?;
        match self.action {
            Action::Released => attributes.run(true),
            Action::Expired | Action::SessionEnded | Action::Broken | Action::HandedOver => {
                attributes.run(false)
            }
            _ => None,
        }
    }

    /// Whether a client has left the queue without getting what it waited for. A call for a pool does that once at most.
    pub fn is_given_up(&self) -> bool {
        self.action == Action::Left
            && !self.owner.as_ref().is_some_and(PoolRequest::is_uncounted)
            && !self.attributes.as_deref().is_some_and(|it| it.is_superseded)
    }

    /// Whether it is the change of a request for a pool. Such a client can be granted several members, and keeps only one.
    pub fn is_of_pool(&self) -> bool {
        self.owner.as_ref().and_then(PoolRequest::of).is_some()
    }

    /// Whether it begins or ends an [interim](marks::is_interim) grant. A grant for a pool can also be final.
    pub fn is_interim(&self) -> bool {
        let begins = self.action == Action::Granted && !self.is_of_pool();
        (begins || self.action == Action::HandedOver)
            && self.owner.as_ref().is_some_and(marks::is_interim)
    }

    /// See [`Attributes::is_standby`].
    pub fn is_standby(&self) -> bool {
        self.attributes.as_deref().is_some_and(Attributes::is_standby)
    }
}

/// What happened to a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Action {
    /// A request got the lock.
    Granted,
    /// A request joined the queue.
    Queued,
    /// A request left the queue without the lock.
    Left,
    /// The holder released it.
    Released,
    /// A grant expired.
    Expired,
    /// A grant ended with its session.
    SessionEnded,
    /// An operator ended a grant.
    Broken,
    /// An operator asked a holder to release.
    Recalled,
    /// A grant was handed over to another process.
    HandedOver,
    /// The mode of a grant changed.
    Converted,
    /// An operator changed the number of permits.
    Resized,
    /// An operator ended the delay that kept the lock unavailable.
    Opened,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::{RowKey, TableName};

    fn topic(text: &str) -> Topic {
        Topic::new(text).expect("valid topic")
    }

    fn moved(from: Option<&str>, to: &str) -> RowChange {
        let table = TableName::new("t").expect("valid table name");
        let value = RowValue::new("1").ok();
        RowChange {
            revision: Revision(2),
            name: RowName::new(table, RowKey::new("k").expect("valid row key"))
                .expect("short enough"),
            action: if from.is_some() { RowAction::Set } else { RowAction::Created },
            value: value.clone(),
            topic: Some(topic(to)),
            session: None,
            at: None,
            previous: from.map(|from| PreviousRow { value, topic: Some(topic(from)) }),
        }
    }

    #[test]
    fn row_that_changes_topic_is_deleted_in_one_and_created_in_the_other() {
        let seen = |from, to| moved(from, to).about(&topic("ours")).map(|seen| seen.action);
        assert_eq!(seen(None, "ours"), Some(RowAction::Created));
        assert_eq!(seen(Some("ours"), "ours"), Some(RowAction::Set));
        assert_eq!(seen(Some("theirs"), "ours"), Some(RowAction::Created));
        assert_eq!(seen(Some("ours"), "theirs"), Some(RowAction::Deleted));
        assert_eq!(seen(Some("theirs"), "theirs"), None);
        assert_eq!(seen(None, "theirs"), None);
    }
}
