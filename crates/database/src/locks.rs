//! Locks: one record each, written by one worker at a time.

pub(crate) mod cache;
mod comparison;
pub(crate) mod overdue;
mod second_search;
pub(crate) mod several;
pub(crate) mod stored;
mod views;
pub(crate) mod worker;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tenure_core::{
    Command, LockName, RecordState, Refusal, SessionId, SubmitError, Target, TicketId, Unready,
};
use tenure_runtime::Moment;
use tokio::sync::oneshot;

use crate::answers::refused;
use crate::context::Context;
use crate::dispatcher::Flow;
use crate::locks::cache::entry::{Disconnect, EntryState, LockEntry, PendingCommand};
use crate::locks::cache::index::LockIndex;
use crate::locks::several::deadlock::PlannedStates;
use crate::locks::several::step::MultiLockStep;
use crate::locks::worker::outcome::Reply;
use crate::locks::worker::pending::PENDING_MAX;
use crate::locks::worker::request_worker::RequestWorker;
use crate::locks::worker::session_of_command;
use crate::options::Scope;
use crate::sessions::{SessionError, Sessions};
use crate::timers::Timers;
use crate::watch_progress::WatchProgress;
use crate::yields::YieldRequests;

/// Locks that a program without a server keeps in memory before it forgets idle ones.
const ENTRIES_MAX: usize = 10_000;

/// The locks that this coordinator knows. [`Coordinator`](crate::coordinator::Coordinator) defines the order of the
/// mutexes.
pub(crate) struct Locks {
    context: Arc<Context>,
    timers: Arc<Timers>,
    sessions: Arc<Sessions>,
    entries: Mutex<BTreeMap<LockName, Arc<LockEntry>>>,
    pub(crate) index: Mutex<LockIndex>,
    /// When each idle lock with an entry was last used.
    cached: Timers<LockName>,
    /// The number of the last resync.
    resync: AtomicU32,
    /// For each partition of the database: a floor, and when its read began.
    recent_floors: Mutex<BTreeMap<usize, (u64, Moment)>>,
    planned: Mutex<PlannedStates>,
    pub(crate) yield_requests: Arc<YieldRequests>,
    pub(crate) watch_progress: Arc<WatchProgress>,
}

impl Locks {
    pub(crate) fn new(
        context: Arc<Context>,
        timers: Arc<Timers>,
        sessions: Arc<Sessions>,
        yield_requests: Arc<YieldRequests>,
    ) -> Self {
        Locks {
            watch_progress: Arc::new(WatchProgress::new(context.clone())),
            yield_requests,
            context,
            timers,
            sessions,
            entries: Mutex::default(),
            index: Mutex::default(),
            cached: Timers::default(),
            resync: AtomicU32::new(0),
            recent_floors: Mutex::default(),
            planned: Mutex::default(),
        }
    }

    /// The entry of a lock. Created if there is none.
    pub(crate) fn entry(&self, name: &LockName) -> Arc<LockEntry> {
        self.entry_in(&mut self.entries.lock(), name)
    }

    /// Changes the state of a lock and wakes its worker.
    pub(crate) fn update_and_wake(
        self: &Arc<Self>,
        name: &LockName,
        update: impl FnOnce(&mut EntryState),
    ) {
        let (entry, ()) = self.update(name, update);
        self.wake_worker(&entry);
    }

    /// Changes the state of a lock. The entry cannot be evicted in between: an evicted entry has no timer.
    fn update<T>(
        &self,
        name: &LockName,
        update: impl FnOnce(&mut EntryState) -> T,
    ) -> (Arc<LockEntry>, T) {
        let mut entries = self.entries.lock();
        let entry = self.entry_in(&mut entries, name);
        let result = update(&mut entry.state.lock());
        (entry, result)
    }

    fn entry_in(
        &self,
        entries: &mut BTreeMap<LockName, Arc<LockEntry>>,
        name: &LockName,
    ) -> Arc<LockEntry> {
        if let Some(entry) = entries.get(name) {
            return entry.clone();
        }
        if self.context.scope == Scope::Own && entries.len() >= ENTRIES_MAX {
            entries.retain(|_, entry| !self.evict(entry));
        }
        let entry = Arc::new(LockEntry::new(name.clone()));
        entries.insert(name.clone(), entry.clone());
        entry
    }

    /// The entry of a lock, if there is one.
    pub(crate) fn known_entry(&self, name: &LockName) -> Option<Arc<LockEntry>> {
        self.entries.lock().get(name).cloned()
    }

    /// The last known state of a lock; empty if there is none.
    pub(crate) fn observed_state(&self, name: &LockName) -> Arc<RecordState> {
        self.known_entry(name)
            .map(|entry| entry.state.lock().summary.state.clone())
            .unwrap_or_default()
    }

    /// All entries, in order of the names.
    pub(crate) fn known_entries(&self) -> Vec<Arc<LockEntry>> {
        self.entries.lock().values().cloned().collect()
    }

    /// Starts the worker of a lock unless it is running. It works until there is nothing left to do.
    pub(crate) fn wake_worker(self: &Arc<Self>, entry: &Arc<LockEntry>) {
        if entry.begin_work(self.context.now()) {
            self.context.runtime.spawn(self.worker(entry));
        }
    }

    fn worker(self: &Arc<Self>, entry: &Arc<LockEntry>) -> BoxFuture<'static, ()> {
        Box::pin(self.clone().run_worker(entry.clone()))
    }

    /// Records that a client stopped waiting.
    pub(crate) fn disconnect(self: &Arc<Self>, name: &LockName, disconnect: Disconnect) {
        self.update_and_wake(name, |state| state.disconnects.push(disconnect));
    }

    /// Sets the timer for the next time that the worker has something to do.
    pub(crate) fn set_timer(&self, entry: &LockEntry) {
        let state = entry.state.lock();
        // While the state is locked, so that an older time cannot replace a newer one.
        self.timers.set(&entry.name, state.next_wakeup(self.context.scope == Scope::All));
    }

    /// The flow in which a command waits for its lock and for the database.
    pub(crate) fn flow_of(&self, command: &Command) -> Flow {
        Flow::of_command(command, |target| match target {
            Target::Lease(hash) => self.index.lock().has_lease(hash),
            Target::Session(handle) => self.sessions.live.lock().key_of(handle.id).is_some(),
        })
    }

    /// Executes a command at one lock.
    pub(crate) async fn submit_to_lock(
        self: &Arc<Self>,
        name: &LockName,
        command: Command,
    ) -> Result<Reply, SubmitError> {
        self.submit_step(name, command, None).await
    }

    /// Executes a command that may be a step of a multi-lock request.
    pub(crate) async fn submit_step(
        self: &Arc<Self>,
        name: &LockName,
        command: Command,
        step: Option<MultiLockStep>,
    ) -> Result<Reply, SubmitError> {
        let flow = self.flow_of(&command);
        let delay_max = Self::reply_delay_max(&command, step.as_ref());
        let reply = self.submit_in(flow.clone(), name, command, step, None).await?;
        Ok(match reply.outcome.is_some() && self.context.scope == Scope::All {
            true => Box::pin(self.search_again(flow, name, reply, delay_max)).await,
            false => reply,
        })
    }

    /// Makes the worker look at the record and at all its sessions.
    pub(crate) async fn tick(
        self: &Arc<Self>,
        flow: Flow,
        name: &LockName,
    ) -> Result<Reply, SubmitError> {
        self.submit_in(flow, name, Command::Tick, None, None).await
    }

    async fn submit_in(
        self: &Arc<Self>,
        flow: Flow,
        name: &LockName,
        command: Command,
        step: Option<MultiLockStep>,
        suspect: Option<TicketId>,
    ) -> Result<Reply, SubmitError> {
        let received_at = self.context.now();
        // Not left to the worker: all clients of the lock would wait for this session's record.
        if let Some(handle) = session_of_command(&command)
            && !self.sessions.has_fresh_keep_alive(handle.id)
        {
            match Box::pin(self.sessions.ensure_alive(&flow.clone().into(), &handle)).await {
                Ok(_) => {}
                Err(SessionError::Submit(error)) => return Err(error),
                Err(SessionError::Ended(end)) => {
                    return Ok(Reply::done(refused(Refusal::SessionEnded(end))));
                }
            }
        }
        let (sender, receiver) = oneshot::channel();
        let pending = PendingCommand { command, step, suspect, received_at, reply: Some(sender) };
        let (entry, is_accepted) = self.update(name, |state| state.accept(flow, pending));
        if !is_accepted {
            self.context.reached.count("lock_commands", PENDING_MAX);
            return Err(SubmitError::Unavailable(Unready::Overloaded));
        }
        // In a server, the request of a slow client would delay the others that wait for the worker.
        let reply = if self.context.scope == Scope::All {
            self.wake_worker(&entry);
            receiver.await
        } else if entry.begin_work(self.context.now()) {
            RequestWorker::new(self.context.clone(), self.worker(&entry)).run_until(receiver).await
        } else {
            receiver.await
        };
        reply.unwrap_or(Err(SubmitError::Unknown))
    }

    /// Writes the record with its current logical time, unless another write comes first.
    pub(crate) async fn write_checkpoint(self: &Arc<Self>, name: &LockName) {
        self.update(name, |state| state.needs_checkpoint = true);
        let _ = self.tick(Flow::MAINTENANCE, name).await;
    }

    /// Releases the locks of an ended session. Returns the numbers of its grants and of its waits.
    pub(crate) async fn release_session(self: &Arc<Self>, id: SessionId) -> (usize, usize) {
        let names = self.index.lock().locks_of_session(id);
        let mut requests = BTreeMap::new();
        for state in names.iter().map(|name| self.observed_state(name)) {
            for ticket in state.tickets().iter().filter(|ticket| ticket.session() == Some(id)) {
                *requests.entry(ticket.lease()).or_insert(true) &= ticket.is_granted();
            }
        }
        for name in &names {
            // After a failure, the next batch of the lock does it.
            let _ = self.tick(Flow::EXPIRY, name).await;
        }
        let grants = requests.values().filter(|is_granted| **is_granted).count();
        (grants, requests.len() - grants)
    }
}
