//! Reads records of locks, and keeps their last known state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tenure_core::{FormatVersion, LockName, RecordTicket, SessionId, SubmitError, Time, Unready};
use tenure_runtime::Moment;
use tenure_store::{Expected, Found, Revision, StoreError};

use crate::context::unreadable_record;
use crate::deleted_tokens::{collection_time, idle_retention};
use crate::dispatcher::Flows;
use crate::error::CallError;
use crate::injected_bug::InjectedBug;
use crate::locks::Locks;
use crate::locks::cache::entry::{EntryState, LockEntry};
use crate::locks::cache::snapshot::RecordSnapshot;
use crate::locks::stored::content::{RecordContent, pages_of};
use crate::locks::stored::metadata::RecordMetadata;
use crate::locks::stored::page::{PageId, TicketPage};
use crate::locks::stored::record::{LockRecord, lock_key};
use crate::maintenance_timers::{Deletion, MAINTENANCE_JITTER};
use crate::options::Scope;
use crate::record::BadRecord;
use crate::timers::TimerSubject;

/// How often a record is read while its pages are deleted faster than they can be read.
const READS_MAX: usize = 8;

impl Locks {
    /// Reads a record, and those of its pages that are not known.
    pub(crate) async fn read_lock(
        &self,
        flows: &Flows,
        name: &LockName,
    ) -> Result<RecordSnapshot, CallError> {
        let (mut pages, mut absent_before) = (self.known_pages(name), Vec::new());
        let known =
            self.known_entry(name).filter(|_| !self.context.reads_may_be_stale).and_then(|entry| {
                let state =
                    entry.state.lock().snapshot.as_ref().map(|it| (it.expected, it.order()));
                Some(entry).zip(state)
            });
        for _ in 0..READS_MAX {
            let read_at = self.context.now();
            let key = lock_key(name);
            let found = self.context.get(flows, &key).await?;
            if let Found::Absent { floor } = found {
                self.note_floor(&key, floor, read_at);
            }
            let (snapshot, absent) =
                self.snapshot_of(flows, name, &found, &mut pages, read_at).await?;
            if absent.is_empty() {
                // A read that began after a state was known cannot return an earlier one, unless writes were lost.
                if let Some((entry, (expected, order))) = known
                    && snapshot.expected != expected
                    && snapshot.order() <= order
                {
                    self.invalidate(&entry);
                }
                return Ok(snapshot);
            }
            // A page is deleted after the write that drops it, so the next read of the record should not refer to it.
            if absent == absent_before {
                // The worker writes that state over this one.
                if self.remembers_lost_state_after(name, snapshot.order()) {
                    return Ok(snapshot);
                }
                if !self.context.is_restored_since(read_at) {
                    let why =
                        format!("lock `{name}` lacks pages, which another server may restore");
                    return Err(StoreError::Unavailable(why).into());
                }
                Box::pin(self.drop_lost_pages(flows, name, snapshot, &absent)).await?;
            }
            absent_before = absent;
        }
        Err(CallError::Store(StoreError::Unavailable(format!(
            "the queue of lock `{name}` changes faster than it can be read; try again"
        ))))
    }

    pub(crate) fn known_pages(&self, name: &LockName) -> Vec<Arc<TicketPage>> {
        let pages =
            |entry: Arc<LockEntry>| Some(entry.state.lock().last_snapshot()?.content.pages.clone());
        self.known_entry(name).and_then(pages).unwrap_or_default()
    }

    /// The state of a record that was observed just now, and its absent pages, whose tickets that state lacks.
    pub(crate) async fn snapshot_of(
        &self,
        flows: &Flows,
        name: &LockName,
        found: &Found,
        pages: &mut Vec<Arc<TicketPage>>,
        read_at: Moment,
    ) -> Result<(RecordSnapshot, Vec<PageId>), CallError> {
        let row = match found {
            Found::Row(row) => row,
            Found::Absent { floor } => {
                let content = RecordContent::empty(self.context.first_ticket());
                return Ok((self.new_snapshot(None, content, *floor, read_at), Vec::new()));
            }
        };
        let unreadable = |error: BadRecord| unreadable_record(error.at(&lock_key(name)));
        let record = LockRecord::decode(&row.value).map_err(unreadable)?;
        // The record proves that the database was raised, also to a program that observes nothing else.
        self.context.raise_format(record.format);
        let absent = self.read_pages(flows, pages_of(&record).map_err(unreadable)?, pages).await?;
        let content = RecordContent::decode(&record, pages).map_err(unreadable)?;
        let record = Some((record, row.revision));
        Ok((self.new_snapshot(record, content, row.revision.order(), read_at), absent))
    }

    pub(crate) fn new_snapshot(
        &self,
        stored: Option<(LockRecord, Revision)>,
        mut content: RecordContent,
        floor: u64,
        read_at: Moment,
    ) -> RecordSnapshot {
        // A record without grants starts above the tokens of records that were deleted before it.
        if content.state.tokens_used() == 0 && !self.context.has(InjectedBug::ForgetsTokens) {
            content.state.raise_floor(self.context.token_floor(floor));
        }
        let (record, revision) = stored.unzip();
        let random_time = || Time::from_micros(self.context.runtime.random() >> 24);
        RecordSnapshot {
            expected: revision.map_or(Expected::Absent, Expected::Revision),
            now: record.as_ref().map_or_else(random_time, |record| record.now),
            age: record.as_ref().map_or(Duration::ZERO, |it| self.context.wall().since(it.wall)),
            record: record.map(Arc::new),
            content,
            format: self.context.format(),
            floor,
            seen_at: self.context.now(),
            read_at,
        }
    }

    /// Lets new tokens begin above those of writes that the database may have lost.
    pub(crate) fn above_lost_writes(
        &self,
        name: &LockName,
        mut snapshot: RecordSnapshot,
    ) -> RecordSnapshot {
        let lost_up_to = self.context.store.failover_floor(&lock_key(name));
        if snapshot.floor < lost_up_to {
            snapshot.floor = lost_up_to;
            if !self.context.has(InjectedBug::IgnoresFailovers) {
                snapshot.content.state.raise_floor(self.context.token_floor(lost_up_to));
            }
        }
        snapshot
    }

    /// Stores a state of a record if it is newer. For the worker, whose entry cannot be evicted.
    pub(crate) fn observe(&self, entry: &LockEntry, snapshot: RecordSnapshot) {
        let state = &mut *entry.state.lock();
        self.observe_in(&entry.name, state, snapshot);
        state.dirty |= !state.remembered.is_empty();
    }

    /// Stores a state that the worker has not read or written, and does what follows from it.
    pub(crate) fn observe_foreign(
        self: &Arc<Self>,
        name: &LockName,
        snapshot: RecordSnapshot,
    ) -> Arc<LockEntry> {
        let sessions = self.new_sessions(name, &snapshot);
        let is_empty = snapshot.content.state.tickets().is_empty();
        let (entry, wakes) = self.update(name, |state| {
            let is_newer = self.observe_in(name, state, snapshot);
            (is_newer && (!state.waiters.is_empty() || self.is_left_paused(state)))
                || !state.remembered.is_empty()
        });
        self.sessions.check_later(&sessions);
        if is_empty {
            entry.machine.lock().take();
        }
        if wakes {
            self.wake_worker(&entry);
        } else {
            self.set_timer(&entry);
        }
        self.finish_use(name);
        entry
    }

    /// Whether a queue may stand still because its last writer did not know yet that the pause was over.
    fn is_left_paused(&self, state: &EntryState) -> bool {
        let counts = state.summary.counts;
        counts.has_waiters()
            && !counts.is_held()
            && self.context.last_loss() > 0
            && !self.context.is_paused()
    }

    /// The sessions of tickets that are not known yet. They may have ended before.
    fn new_sessions(&self, name: &LockName, snapshot: &RecordSnapshot) -> BTreeSet<SessionId> {
        let known = self.observed_state(name);
        snapshot.content.state.tickets_not_in(&known).filter_map(RecordTicket::session).collect()
    }

    /// Returns false if the state is not newer.
    fn observe_in(
        &self,
        name: &LockName,
        state: &mut EntryState,
        snapshot: RecordSnapshot,
    ) -> bool {
        let order = snapshot.order();
        if self.context.has(InjectedBug::CountsAnewWithEachRevision) {
            state.deadlines = Default::default();
        }
        let is_stored = snapshot.record.is_some();
        let was_stored = state.last_snapshot().map(|last| last.record.is_some());
        self.remember_if_lost(name, state, &snapshot);
        let Some(before) = state.observe(snapshot) else { return false };
        state.resync = self.resync.load(Relaxed);
        let mut index = self.index.lock();
        let idle = if was_stored.is_none() { index.idle.remove(name) } else { None };
        let was_stored = was_stored.unwrap_or(idle.is_some());
        let before = idle.as_ref().map_or(before, |idle| idle.summary());
        index.update(name, &before, &state.summary);
        drop(index);
        self.sessions.note_releases(name, &before.state, &state.summary.state);
        // Only a stored record has timers.
        if self.context.scope == Scope::All && (was_stored || is_stored) {
            // Either the read was late, or the database has lost writes. Another read tells.
            let went_back = idle.is_some_and(|idle| idle.order > order);
            self.context
                .maintenance
                .rereads
                .set_subject(name.clone(), went_back.then(|| self.context.now()));
            self.context.schedule_checkpoint(TimerSubject::Lock(name.clone()), state.countdown());
            if was_stored && before.unused || state.summary.unused {
                self.schedule_deletion(name, state);
            }
        }
        true
    }

    /// A record may be deleted if there is no holder, waiter, delay or job, and a new record will start with higher tokens.
    fn schedule_deletion(&self, name: &LockName, state: &EntryState) {
        let Some(snapshot) = &state.snapshot else { return };
        let token = Some(state.summary.state.tokens_used())
            .filter(|token| *token > self.context.token_floor(snapshot.order()));
        let is_disposable = state.summary.unused
            && state.summary.state.job().is_none()
            && (token.is_none() || self.context.format() >= FormatVersion::DATED_TOKENS);
        let maintenance = &self.context.maintenance;
        match snapshot.expected {
            Expected::Revision(revision) if is_disposable => {
                let token = token.unwrap_or(0);
                if self.context.deleted_tokens.lock().plan(token) {
                    maintenance.schedule_announcement(self.context.now() + collection_time());
                }
                let kept = idle_retention() + self.context.jitter(MAINTENANCE_JITTER);
                let deletion = Deletion { revision, token };
                maintenance.schedule_deletion(name.clone(), deletion, snapshot.seen_at + kept);
            }
            _ => maintenance.cancel_deletion(name.clone(), snapshot.order()),
        }
    }

    /// The last known metadata of a lock. Reads the record if it is not decoded.
    pub(crate) async fn known_metadata(
        self: &Arc<Self>,
        flows: &Flows,
        name: &LockName,
    ) -> Result<Arc<RecordMetadata>, SubmitError> {
        let of_entry = |entry: Arc<LockEntry>| {
            Some(entry.state.lock().last_snapshot()?.content.metadata.clone())
        };
        if let Some(metadata) = self.known_entry(name).and_then(of_entry) {
            return Ok(metadata);
        }
        Ok(self.current_content(flows, name).await?.metadata)
    }

    /// The state of a record, read at `newest` or later. `None`: any known state will do.
    pub(crate) async fn snapshot(
        &self,
        flows: &Flows,
        entry: &LockEntry,
        newest: Option<Moment>,
    ) -> Result<RecordSnapshot, SubmitError> {
        let known = entry.state.lock().snapshot.clone();
        let is_stale =
            |snapshot: &RecordSnapshot| newest.is_some_and(|newest| snapshot.read_at < newest);
        if let Some(snapshot) = known.filter(|snapshot| !is_stale(snapshot)) {
            return Ok(snapshot);
        }
        let snapshot = Box::pin(self.read_with_retries(flows, &entry.name)).await?;
        let sessions = self.new_sessions(&entry.name, &snapshot);
        self.observe(entry, snapshot.clone());
        self.sessions.check_later(&sessions);
        Ok(entry.state.lock().snapshot.clone().unwrap_or(snapshot))
    }

    async fn read_with_retries(
        &self,
        flows: &Flows,
        name: &LockName,
    ) -> Result<RecordSnapshot, SubmitError> {
        let started_at = self.context.now();
        loop {
            match self.read_lock(flows, name).await {
                Ok(read) => return Ok(read),
                Err(error) => self.context.pause_after(error, started_at).await?,
            }
        }
    }

    /// What a record contained at some time during this call.
    pub(crate) async fn current_content(
        self: &Arc<Self>,
        flows: &Flows,
        name: &LockName,
    ) -> Result<RecordContent, SubmitError> {
        if self.context.reads_may_be_stale {
            return Ok(self.confirmed_snapshot(flows, name).await?.content);
        }
        let snapshot = self.read_with_retries(flows, name).await?;
        self.observe_foreign(name, snapshot.clone());
        Ok(snapshot.content)
    }

    /// Where reads may be stale: a state that the record had during this call. Costs a write.
    pub(crate) async fn confirmed_snapshot(
        self: &Arc<Self>,
        flows: &Flows,
        name: &LockName,
    ) -> Result<RecordSnapshot, SubmitError> {
        // A server keeps an entry while a reader has it.
        let _entry = self.entry(name);
        self.tick(flows.most_urgent(), name).await.map_err(|error| match error {
            // The write changes nothing for the caller.
            SubmitError::Unknown => SubmitError::Unavailable(Unready::StoreDown),
            other => other,
        })?;
        let confirmed = self.known_entry(name).and_then(|entry| {
            let state = entry.state.lock();
            let confirmed = state.confirmed.as_ref()?;
            let later = state
                .last_snapshot()
                .filter(|last| last.record.is_some() && last.order() > confirmed.order());
            Some(later.unwrap_or(confirmed).clone())
        });
        // A program without a server may have evicted the entry.
        confirmed.ok_or(SubmitError::Unavailable(Unready::Overloaded))
    }

    /// The record must be read before the next decision.
    pub(crate) fn invalidate(&self, entry: &LockEntry) {
        entry.state.lock().invalidate();
    }
}
