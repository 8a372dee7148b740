//! The memory of request ids.

use std::collections::{BTreeMap, HashMap, VecDeque};

use serde::{Deserialize, Serialize};

use crate::answer::{Ended, Refusal};
use crate::id::{RequestKey, SessionId, TicketId, Token};
use crate::limits;
use crate::machine::checks::limit;
use crate::text::{KeyName, LockName, RequestId};
use crate::time::Time;

/// Prefix of the request ids that the machine generates.
pub(crate) const GENERATED_ID_PREFIX: &str = "srv-";

/// Requests by the hash of their id and scope. They are remembered while their ticket exists and for
/// [`limits::REQUEST_ID_RETENTION`] after that.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Requests {
    #[serde(with = "super::sorted_map")]
    known: HashMap<RequestKey, RequestRecord>,
    /// Ended requests with their API key, oldest first.
    ended: VecDeque<(Time, RequestKey, KeyName)>,
    /// Number of ended requests of each API key.
    ended_by_key: BTreeMap<KeyName, usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RequestRecord {
    /// Hash of the other fields of the request. A different one means that the id was used twice.
    pub(crate) fingerprint: u64,
    pub(crate) state: RequestState,
    /// Whether the id is a number in a session. It is removed when the request ends, because the session
    /// remembers the number.
    pub(crate) numbered: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RequestState {
    Ticket(TicketId),
    Session(SessionId),
    Ended(Ended, Option<Token>),
}

/// All that is remembered of an ended request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EndedRequest {
    pub(crate) key: RequestKey,
    pub(crate) record: RequestRecord,
    pub(crate) at: Time,
    pub(crate) by: KeyName,
}

/// The identity of a new request.
#[derive(Debug)]
pub(crate) enum RequestIdentity {
    /// The machine will generate an id when it is needed.
    Unnamed,
    /// The client chose the id.
    Client { key: RequestKey, fingerprint: u64, text: RequestId, number: Option<(SessionId, u64)> },
}

impl RequestIdentity {
    pub(crate) fn key(&self) -> Option<RequestKey> {
        match self {
            RequestIdentity::Unnamed => None,
            RequestIdentity::Client { key, .. } => Some(*key),
        }
    }

    pub(crate) fn text(&self) -> Option<&RequestId> {
        match self {
            RequestIdentity::Unnamed => None,
            RequestIdentity::Client { text, .. } => Some(text),
        }
    }
}

impl Requests {
    pub(crate) fn len(&self) -> usize {
        self.known.len()
    }

    pub(crate) fn get(&self, key: &RequestKey) -> Option<&RequestRecord> {
        self.known.get(key)
    }

    pub(crate) fn insert(&mut self, key: RequestKey, remembered: RequestRecord) {
        self.known.insert(key, remembered);
    }

    /// Marks a request as ended. It is remembered for a while, unless its session remembers its number.
    pub(crate) fn end(
        &mut self,
        key: RequestKey,
        ended: Ended,
        token: Option<Token>,
        now: Time,
        by: &KeyName,
    ) {
        let Some(remembered) = self.known.get_mut(&key) else { return };
        if remembered.numbered {
            self.known.remove(&key);
            return;
        }
        remembered.state = RequestState::Ended(ended, token);
        self.keep(now, key, by);
    }

    /// Remembers a request that has ended without ever having had a ticket.
    pub(crate) fn insert_ended(
        &mut self,
        key: RequestKey,
        ended: Ended,
        token: Option<Token>,
        now: Time,
        by: &KeyName,
    ) {
        let state = RequestState::Ended(ended, token);
        self.known.insert(key, RequestRecord { fingerprint: 0, state, numbered: false });
        self.keep(now, key, by);
    }

    fn keep(&mut self, now: Time, key: RequestKey, by: &KeyName) {
        self.ended.push_back((now, key, by.clone()));
        *self.ended_by_key.entry(by.clone()).or_default() += 1;
    }

    /// The ended requests, oldest first.
    pub(crate) fn ended(&self) -> impl Iterator<Item = EndedRequest> {
        self.ended.iter().filter_map(|(at, key, by)| {
            Some(EndedRequest { key: *key, record: *self.known.get(key)?, at: *at, by: by.clone() })
        })
    }

    /// Adds an item of [`Self::ended`].
    pub(crate) fn restore(&mut self, ended: &EndedRequest) {
        self.known.insert(ended.key, ended.record);
        self.keep(ended.at, ended.key, &ended.by);
    }

    /// Number of ended requests: of all API keys, and of this one.
    pub(crate) fn ended_counts(&self, by: &KeyName) -> (usize, usize) {
        (self.ended.len(), self.ended_by_key.get(by).copied().unwrap_or(0))
    }

    /// The refusal for a new id of this API key, if there are too many ended ones.
    pub(crate) fn limit_reached_by(&self, by: &KeyName) -> Option<Refusal> {
        let (total, own) = self.ended_counts(by);
        let max = match () {
            () if total >= limits::REQUEST_IDS_MAX => limits::REQUEST_IDS_MAX,
            () if own >= limits::REQUEST_IDS_PER_KEY_MAX => limits::REQUEST_IDS_PER_KEY_MAX,
            () => return None,
        };
        Some(limit("request_ids", max as u64))
    }

    pub(crate) fn forget_expired(&mut self, now: Time) {
        let retention = crate::long_timer(limits::REQUEST_ID_RETENTION);
        while self.ended.front().is_some_and(|(at, ..)| now.since(*at) >= retention) {
            self.forget_oldest();
        }
    }

    /// Removes all but the latest `max` ended requests.
    pub(crate) fn keep_last(&mut self, max: usize) {
        while self.ended.len() > max {
            self.forget_oldest();
        }
    }

    /// Removes a request as if it had never arrived.
    pub(crate) fn erase(&mut self, key: &RequestKey) {
        self.known.remove(key);
        let Some(index) = self.ended.iter().position(|(_, ended, _)| ended == key) else { return };
        if let Some((.., by)) = self.ended.remove(index) {
            self.count_down(&by);
        }
    }

    fn forget_oldest(&mut self) {
        let Some((_, key, by)) = self.ended.pop_front() else { return };
        self.known.remove(&key);
        self.count_down(&by);
    }

    fn count_down(&mut self, by: &KeyName) {
        if let Some(own) = self.ended_by_key.get_mut(by) {
            *own -= 1;
            if *own == 0 {
                self.ended_by_key.remove(by);
            }
        }
    }
}

/// Hash of a request id in its scope. For a number in a session, the scope is the session. For other ids it is
/// the session or API key together with the lock names in any order.
pub(crate) fn request_key<'a>(
    key: &KeyName,
    session: Option<SessionId>,
    names: impl Iterator<Item = &'a LockName>,
    text: &RequestId,
) -> RequestKey {
    if let Some((session, number)) = session.zip(text.sequence()) {
        return numbered_key(session, number);
    }
    let session_bytes = session.map(|id| id.0.to_le_bytes());
    let scope: &[u8] = session_bytes.as_ref().map_or(key.as_str().as_bytes(), |bytes| bytes);
    let kind: &[u8] = if session.is_some() { b"in session" } else { b"in key" };
    let mut names: Vec<&[u8]> = names.map(|name| name.as_str().as_bytes()).collect();
    names.sort_unstable();
    let mut parts = vec![kind, scope, text.as_str().as_bytes()];
    parts.append(&mut names);
    RequestKey::of(&parts)
}

/// The [`request_key`] of a number in a session.
pub(crate) fn numbered_key(session: SessionId, number: u64) -> RequestKey {
    RequestKey::of(&[b"numbered", &session.0.to_le_bytes(), &number.to_le_bytes()])
}

/// Stands for a level of a re-entrant grant whose request had no id.
pub(crate) fn generated_key(id: TicketId) -> RequestKey {
    RequestKey::of(&[b"made", &id.0.to_le_bytes()])
}
