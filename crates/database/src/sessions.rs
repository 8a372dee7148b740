//! Sessions: one TTL for all locks of a client, so that one write renews them all.
//!
//! Any coordinator (the database backend of one process) must be able to end the session of a dead client, but
//! coordinators cannot compare their clocks. So a session's record has no deadline. It has the TTL and a heartbeat
//! counter, which each keep-alive raises. A coordinator that has seen the same count for a whole TTL, by its own clock,
//! marks the record as ended. That write and a keep-alive are both a compare-and-swap, so if they race, only one
//! succeeds. An ended session stays ended, and its grants are removed from the records of their locks afterwards.
//!
//! If clocks run at nearly the same rate, a session never expires while its client may rely on it: the client's time
//! counts from before the write of a keep-alive, and an observer's from after it. For example, with a TTL of 10 s,
//! server 1 begins to write the count 8 at second 0, and promises the session until second 10. Server 2 sees that count
//! at second 2, and ends the session at second 12 at the earliest. Server 2 cannot know how old the count was, so it
//! must write a keep-alive itself before it promises anything.
//!
//! A restarted server would count the whole TTL again. So servers sometimes store how long a session has been without a
//! keep-alive. That is a *checkpoint*, and it leaves the counter unchanged.

mod creation;
mod end;
pub(crate) mod entry;
mod index;
mod keep_alive;
mod lost_grants;
mod overdue;
pub(crate) mod record;
mod releases;
mod restore;
mod sweep;
mod views;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::{
    AttachedSession, KeyName, SessionEnd, SessionHandle, SessionId, SubmitError, limits,
};
use tenure_store::{Expected, Found, Revision, Written};

use crate::conditional_write::{ConditionalWrite, WriteOutcome};
use crate::context::{Context, REQUEST_TIMEOUT, read_error, unreadable_record};
use crate::delays::Round;
use crate::dispatcher::{Flow, Flows};
use crate::injected_bug::InjectedBug;
use crate::options::Scope;
use crate::pause::RECOVERING;
use crate::record::{Author, Authorship};
use crate::sessions::entry::{SessionEntry, SessionValidity, unknown_session, unmatchable_secret};
use crate::sessions::index::LiveSessions;
use crate::sessions::record::{SessionRecord, hash_of, session_key};
use crate::timers::{TimerSubject, Timers};

pub(crate) use keep_alive::Sharing;

/// How long other coordinators wait before they release the locks of an ended session.
pub(crate) const RELEASE_DELAY: Duration = Duration::from_millis(500);
/// Ended sessions that a program without a server remembers. It does not observe their deletion.
const ENDED_KEPT_MAX: usize = 1_024;

#[derive(Debug)]
pub(crate) enum SessionStatus {
    Alive(SessionValidity),
    Ended(SessionValidity, SessionEnd),
}

/// Why a command of a session was rejected.
#[derive(Debug)]
pub(crate) enum SessionError {
    Ended(SessionEnd),
    Submit(SubmitError),
}

/// The sessions that this coordinator knows. [`Coordinator`](crate::coordinator::Coordinator) defines the order of
/// the mutexes.
pub(crate) struct Sessions {
    context: Arc<Context>,
    timers: Arc<Timers>,
    entries: Mutex<BTreeMap<SessionId, Arc<SessionEntry>>>,
    pub(crate) live: Mutex<LiveSessions>,
    round: Mutex<Round>,
    round_filled: tokio::sync::Notify,
    /// The ended sessions in `entries`, the oldest first. Only a program without a server needs this to forget them.
    ended: Mutex<VecDeque<SessionId>>,
    /// Lets a caller wait for the tasks that delete old session records (`sweep.rs`). Each of them holds a receiver.
    sweeps: tokio::sync::watch::Sender<()>,
}

impl Sessions {
    pub(crate) fn new(context: Arc<Context>, timers: Arc<Timers>) -> Self {
        Sessions {
            context,
            timers,
            entries: Mutex::default(),
            live: Mutex::default(),
            round: Mutex::default(),
            round_filled: Default::default(),
            ended: Mutex::default(),
            sweeps: Default::default(),
        }
    }

    pub(crate) fn entry(&self, id: SessionId) -> Arc<SessionEntry> {
        self.entries.lock().entry(id).or_default().clone()
    }

    /// The entry of a session, if there is one.
    pub(crate) fn known(&self, id: SessionId) -> Option<Arc<SessionEntry>> {
        self.entries.lock().get(&id).cloned()
    }

    /// Whether a session is known to be alive.
    pub(crate) fn is_alive(&self, id: SessionId) -> bool {
        self.known(id).is_some_and(|entry| entry.state.lock().expires_at().is_some())
    }

    /// The number of live sessions.
    pub(crate) fn count(&self) -> usize {
        self.live.lock().count()
    }

    /// The number of live sessions of an API key.
    pub(crate) fn count_of(&self, key: &KeyName) -> usize {
        self.live.lock().count_of(key)
    }

    fn forget(&self, id: SessionId) {
        self.entries.lock().remove(&id);
        self.live.lock().remove(id);
    }

    /// Checks a session's handle (its ID and secret). The inner error says how the session ended.
    pub(crate) async fn check(
        &self,
        flows: &Flows,
        handle: &SessionHandle,
    ) -> Result<Result<(), SessionEnd>, SubmitError> {
        let entry = self.entry(handle.id);
        let row = self.row(flows, handle.id, &entry).await?;
        Ok(match row {
            Some((_, record)) if !record.has_secret(&handle.secret) => Err(SessionEnd::Unknown),
            Some((_, SessionRecord { ended: Some(end), .. })) => Err(end),
            Some(_) => Ok(()),
            None => Err(SessionEnd::Unknown),
        })
    }

    /// Whether a session is alive. A session without a keep-alive for its whole TTL is ended by this call.
    pub(crate) async fn status(
        &self,
        flows: &Flows,
        id: SessionId,
    ) -> Result<SessionStatus, SubmitError> {
        let entry = self.entry(id);
        self.row(flows, id, &entry).await?;
        let now_or_later = match self.context.has(InjectedBug::EndsWithoutWaiting) {
            true => self.context.now() + limits::TTL_MAX,
            false => self.context.now(),
        };
        let expired = entry.state.lock().expired_row(now_or_later);
        if let Some(row) = expired {
            self.end_expired(flows, id, &entry, row).await;
            self.row(flows, id, &entry).await?;
        }
        let state = entry.state.lock();
        let until =
            state.valid_until.into_iter().chain(state.expires_at()).max().unwrap_or_default();
        let validity =
            state.validity(id, unmatchable_secret(), until).unwrap_or_else(|| unknown_session(id));
        Ok(match state.end() {
            Some(end) => SessionStatus::Ended(validity, end),
            None => SessionStatus::Alive(validity),
        })
    }

    /// Like [`Self::status`], but reads the record of a live session again.
    pub(crate) async fn fresh_status(
        &self,
        flows: &Flows,
        id: SessionId,
    ) -> Result<SessionStatus, SubmitError> {
        let known = self.status(flows, id).await?;
        if matches!(known, SessionStatus::Ended(..))
            || self.context.has(InjectedBug::AnswersFromCache)
        {
            return Ok(known);
        }
        match self.context.get(flows, &session_key(id)).await.map_err(read_error)? {
            Found::Row(row) => {
                let record = SessionRecord::decode(&row.value)
                    .map_err(|e| read_error(unreadable_record(e)))?;
                self.observe(id, row.revision, record);
            }
            // The record was deleted, so the session ended long ago. Clear the cache, and let `status` confirm that.
            Found::Absent { .. } => self.entry(id).state.lock().invalidate(),
        }
        self.status(flows, id).await
    }

    /// The cached record of a session, which is read first if it is not cached. `None`: the database has none.
    pub(super) async fn row(
        &self,
        flows: &Flows,
        id: SessionId,
        entry: &SessionEntry,
    ) -> Result<Option<(Revision, SessionRecord)>, SubmitError> {
        {
            let state = entry.state.lock();
            if state.row.is_some() || state.absent {
                return Ok(state.row.clone());
            }
        }
        let _unread = ForgetIfUnread { sessions: self, id };
        let (started_at, key) = (self.context.now(), session_key(id));
        loop {
            let stored = match self.context.get(flows, &key).await {
                Ok(Found::Row(row)) => {
                    let record = SessionRecord::decode(&row.value);
                    let record =
                        record.map_err(|error| read_error(unreadable_record(error.at(&key))))?;
                    Some((row.revision, record))
                }
                Ok(Found::Absent { .. }) => None,
                Err(error) => {
                    self.context.pause_after(error, started_at).await?;
                    continue;
                }
            };
            let lost =
                self.lost_record(id, &entry.state.lock(), stored.as_ref().map(|it| (it.0, &it.1)));
            match (lost, stored) {
                (Some(lost), stored) => {
                    let expected = stored.map_or(Expected::Absent, |it| Expected::Revision(it.0));
                    self.write_back(flows, id, lost, expected).await?;
                }
                (None, Some((revision, record))) => {
                    self.observe(id, revision, record.clone());
                    // Another write may have conflicted since and cleared the entry. Then the record is as it was
                    // just read.
                    let known = entry.state.lock().row.clone();
                    return Ok(known.or(Some((revision, record))));
                }
                (None, None) if self.context.reads_may_be_stale => {
                    if let WriteOutcome::Failed(error) = self.write_unknown(flows, id).await {
                        return Err(error);
                    }
                }
                (None, None) if !self.context.is_restored_since(started_at) => {
                    return Err(RECOVERING);
                }
                (None, None) => {
                    entry.state.lock().observe_absent();
                    self.forget(id);
                    return Ok(None);
                }
            }
            if self.context.now().since(started_at) >= REQUEST_TIMEOUT {
                return Err(SubmitError::Unknown);
            }
        }
    }

    /// Creates the record of an ended session. Where reads may be stale, this proves that the session does not exist:
    /// if it does, the write conflicts.
    async fn write_unknown(&self, flows: &Flows, id: SessionId) -> WriteOutcome {
        let AttachedSession { secret, key, ttl, .. } = unknown_session(id).session;
        let secret_sha256 = hash_of(&secret);
        let (author, ended) = (self.context.author(), Some(SessionEnd::Unknown));
        let (note, lost) = (None, vec![]);
        let record = SessionRecord {
            author,
            secret_sha256,
            key,
            note,
            ttl,
            keep_alives: 0,
            ended,
            lost,
            idle_for: Duration::ZERO,
            closed_on: None,
            kept_alive_on: None,
        };
        let outcome = self.write_record(flows, id, &record, Expected::Absent).await;
        match outcome {
            WriteOutcome::Written(revision) => self.observe(id, revision, record),
            // A record probably exists. Give the stale replica time before the caller reads again.
            _ => self.context.sleep(self.context.jitter(Duration::from_millis(5))).await,
        }
        outcome
    }

    pub(super) async fn write_record(
        &self,
        flows: &Flows,
        id: SessionId,
        record: &SessionRecord,
        expected: Expected,
    ) -> WriteOutcome {
        let (key, author) = (session_key(id), record.author);
        let mut write = ConditionalWrite::new(&key, Some(record.encode()), expected, None);
        if record.ended == Some(SessionEnd::Expired) {
            // The workers of the session's locks wait for this write, and a timer repeats it.
            write.waits_for_row = false;
            write.floor = self.context.floor_unless_paused(&key);
            if write.floor.is_none() {
                return WriteOutcome::Failed(RECOVERING);
            }
        }
        self.context
            .write_with_timeout(flows, write, |bytes| authorship_in_record(bytes, author))
            .await
    }

    /// Stores how long a session has been without a keep-alive, unless another write comes first. The record keeps its
    /// `author`, by which the previous writer recognizes a write that got no response.
    pub(crate) async fn write_checkpoint(&self, id: SessionId) {
        let flows = &Flow::MAINTENANCE.into();
        let checkpoint = self.known(id).and_then(|entry| {
            let state = entry.state.lock();
            let (revision, record) = state.row.clone().filter(|(_, it)| it.ended.is_none())?;
            let idle_for = state.idle_for(self.context.now());
            let kept_alive_on = record.kept_alive_on.or(Some(self.context.wall()));
            Some((revision, SessionRecord { idle_for, kept_alive_on, ..record }))
        });
        let Some((revision, record)) = checkpoint else { return };
        let (key, expected) = (session_key(id), Expected::Revision(revision));
        let Some(floor) = self.context.floor_unless_paused(&key) else { return };
        let write = ConditionalWrite::new(&key, Some(record.encode()), expected, Some(floor));
        let written = self.context.send(flows, &write).await;
        if let Ok(Written::At(revision)) = written {
            self.observe(id, revision, record);
        }
    }

    /// Stores a newer state of a session's record.
    pub(crate) fn observe(&self, id: SessionId, revision: Revision, record: SessionRecord) {
        let entry = self.entry(id);
        let mut state = entry.state.lock();
        if self.is_from_before_loss(id, &state)
            && state.last_row().is_some_and(|it| it.0 != revision)
        {
            state.invalidate();
            if self.lost_record(id, &state, Some((revision, &record))).is_some() {
                // The timer reads the record, and writes it back.
                return self.timers.set_session(id, Some(self.context.now()));
            }
        }
        let had_ended = state.end().is_some();
        let key = record.key.clone();
        if !state.observe(revision, record, self.context.now()) {
            return;
        }
        let has_ended = state.end().is_some();
        match has_ended {
            true => self.live.lock().remove(id),
            false => self.live.lock().insert(id, key),
        }
        if self.context.scope == Scope::Own {
            drop(state);
            if has_ended && !had_ended {
                self.remember_ended(id);
            }
            return;
        }
        self.context.schedule_checkpoint(TimerSubject::Session(id), state.countdown());
        let at = match state.expires_at() {
            Some(at) => at + self.context.jitter(Duration::from_millis(20)),
            None if had_ended => return,
            None => self.context.now() + self.context.jitter(RELEASE_DELAY),
        };
        drop(state);
        self.timers.set_session(id, Some(at));
    }

    fn remember_ended(&self, id: SessionId) {
        let mut ended = self.ended.lock();
        ended.push_back(id);
        if ended.len() > ENDED_KEPT_MAX
            && let Some(oldest) = ended.pop_front()
        {
            drop(ended);
            self.forget(oldest);
        }
    }

    /// The record of a session was deleted.
    pub(crate) fn observe_absent(&self, id: SessionId) {
        self.forget(id);
        self.timers.set_session(id, None);
    }
}

/// Removes the entry of an unknown session whose read has failed or was cancelled. Clients can name any number of them.
struct ForgetIfUnread<'a> {
    sessions: &'a Sessions,
    id: SessionId,
}

impl Drop for ForgetIfUnread<'_> {
    fn drop(&mut self) {
        let mut entries = self.sessions.entries.lock();
        // Two references are those of the map and of the failed reader, so no other task uses the entry.
        let is_unread = |entry: &Arc<SessionEntry>| {
            Arc::strong_count(entry) == 2 && entry.state.lock().last_row().is_none()
        };
        if entries.get(&self.id).is_some_and(is_unread)
            && self.sessions.live.lock().key_of(self.id).is_none()
        {
            entries.remove(&self.id);
        }
    }
}

fn authorship_in_record(bytes: &[u8], author: Author) -> Authorship {
    match SessionRecord::decode(bytes) {
        Ok(record) if record.author == author => Authorship::Ours,
        // Only the last author is stored. Another write may have followed ours.
        Ok(_) | Err(_) => Authorship::Forgotten,
    }
}
