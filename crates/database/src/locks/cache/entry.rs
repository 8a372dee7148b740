//! What a *coordinator* (the database backend of one process) keeps of one lock: the last state of its record, waiting
//! commands and connected clients.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::{
    Acquire, Command, LeaseRecord, LockName, Machine, Refusal, Settled, SubmitError, Superseded,
    TicketId, WorkClass,
};
use tenure_runtime::Moment;
use tokio::sync::oneshot;

use crate::answers::refused;
use crate::checkpoint::Countdown;
use crate::context::Context;
use crate::delays::Contention;
use crate::dispatcher::{Activity, Flow, Flows};
use crate::locks::cache::observed_deadlines::ObservedDeadlines;
use crate::locks::cache::remembered::Remembered;
use crate::locks::cache::snapshot::{RecordSnapshot, RecordSummary};
use crate::locks::several::step::MultiLockStep;
use crate::locks::worker::decide::{Listener, ListenerResults, is_sessionless};
use crate::locks::worker::outcome::Reply;
use crate::locks::worker::pending::PendingQueue;
use crate::options::Scope;

/// How much earlier than here another coordinator may end a wait, in addition to 2 % of it: the clocks of both may be
/// wrong by 1 %.
const TIMEOUT_TOLERANCE: Duration = Duration::from_millis(500);

/// A command whose caller waits for the answer.
#[derive(Debug)]
pub(crate) struct PendingCommand {
    pub(crate) command: Command,
    /// Set if the command is a step of a multi-lock request.
    pub(crate) step: Option<MultiLockStep>,
    /// A waiting ticket or upgrade to remove if it is in a deadlock. The command is a tick, which is then refused.
    pub(crate) suspect: Option<TicketId>,
    pub(crate) received_at: Moment,
    /// `None`: the caller has received an error and waits no longer.
    pub(crate) reply: Option<oneshot::Sender<Result<Reply, SubmitError>>>,
}

impl PendingCommand {
    pub(crate) fn refuse(self, refusal: Refusal) {
        if let Some(reply) = self.reply {
            drop(reply.send(Ok(Reply::done(refused(refusal)))));
        }
    }

    /// Returns an error to the caller. The command may still be executed.
    pub(crate) fn fail(&mut self, error: SubmitError) {
        // The caller may have disconnected.
        if let Some(reply) = self.reply.take() {
            drop(reply.send(Err(error)));
        }
    }
}

/// A client that stopped waiting for a ticket.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Disconnect {
    pub(crate) ticket: TicketId,
    /// The generation of the connection that has ended; see [`EntryState`].
    pub(crate) generation: u64,
    /// Whether the client may return.
    pub(crate) may_return: bool,
    /// Whether the client was asked to return. If not, its connection broke.
    pub(crate) asked_to_retry: bool,
}

/// A connected client that waits for a ticket.
#[derive(Debug)]
pub(crate) struct Waiter {
    pub(crate) generation: u64,
    pub(crate) request: Option<Arc<Acquire>>,
    /// See [`Listener::lease`].
    pub(crate) lease: Option<LeaseRecord>,
    /// The end of its wait.
    pub(crate) until: Moment,
    /// How long the client had waited, and when that was reported. The rest of the wait counts from there.
    pub(crate) reported_wait: (Duration, Moment),
    pub(crate) sender: oneshot::Sender<Result<Settled, Superseded>>,
}

impl Waiter {
    fn timeout_tolerance(&self) -> Duration {
        let (_, began) = self.reported_wait;
        TIMEOUT_TOLERANCE + self.until.since(began) / 50
    }
}

#[derive(Debug)]
pub(crate) struct LockEntry {
    pub(crate) name: LockName,
    pub(crate) state: Mutex<EntryState>,
    /// The state machine of the last batch, kept if the lock has many tickets. The next batch then loads only the
    /// tickets that have changed.
    pub(crate) machine: Mutex<Option<Box<Machine>>>,
}

/// All that this process knows of one lock: a cache of its record, the mailbox of its worker, and its connected
/// waiters.
///
/// Concurrent writes of one record would only conflict with each other. So each lock is an *actor*: other tasks leave
/// work here and call [`LockEntry::begin_work`], and one task, the worker, takes it in batches. `dirty` and
/// `worker_running` change under the same mutex, so a lock has at most one worker, and that worker cannot end while new
/// work goes unnoticed. If three acquires arrive during a write, they collect in `pending`, and share the next write.
///
/// Other processes write the record, too, so `snapshot` may be outdated. That is safe, because each write is a
/// compare-and-swap on its revision. A snapshot is replaced only by a newer one, unless [`EntryState::invalidate`] has
/// removed it first, as it does after a conflict.
///
/// The record stores each request as a *ticket*, but only `waiters` knows the client's connection. A client can
/// reconnect and wait for the same ticket, so each connection gets a rising number, its *generation*. Suppose that
/// connection 1 breaks, the client returns as connection 2 and gets the lock, and only then the end of connection 1 is
/// noticed. `delivered` has generation 2, so that disconnect is ignored, and does not release the lock.
#[derive(Debug, Default)]
pub(crate) struct EntryState {
    pub(crate) snapshot: Option<RecordSnapshot>,
    /// The snapshot that `invalidate` has removed, for callers that accept an outdated state.
    previous: Option<RecordSnapshot>,
    /// Only for databases with stale reads: the state that our last successful write replaced, and so proved to be
    /// current then. `snapshot` proves nothing, because it can come from a stale read.
    pub(crate) confirmed: Option<RecordSnapshot>,
    /// States that the record may lack. The worker writes them back.
    pub(crate) remembered: Vec<Remembered>,
    pub(crate) summary: RecordSummary,
    pub(crate) deadlines: ObservedDeadlines,
    pub(crate) pending: PendingQueue<PendingCommand>,
    /// The dispatcher's flows (queues) in which the calls of the running worker wait. A new command adds its own flow,
    /// so that an urgent one speeds up the batch before it.
    flows: Option<Arc<Flows>>,
    /// How many resyncs (lists of all records) had begun when the record was last seen. A lock that a resync has not
    /// seen is read again.
    pub(crate) resync: u32,
    pub(crate) disconnects: Vec<Disconnect>,
    pub(crate) waiters: BTreeMap<TicketId, Waiter>,
    pub(crate) last_generation: u64,
    /// Grants that were delivered, and to which connection. A late disconnect of an older one does not release them.
    pub(crate) delivered: BTreeMap<TicketId, u64>,
    contention: Contention,
    /// Whether the record must be written even if only its time has changed.
    pub(crate) needs_checkpoint: bool,
    /// Whether a session of the record has ended since the last batch.
    pub(crate) has_ended_session: bool,
    pub(crate) worker_running: bool,
    /// Whether there is something for the worker to do.
    pub(crate) dirty: bool,
    /// When the queue positions of waiters must be extended.
    pub(crate) extend_grace_at: Option<Moment>,
    /// When the record must be read again, even if the watch reports no change.
    pub(crate) reread_at: Option<Moment>,
    /// After a failed write: no timer wakes the worker before this time.
    pub(crate) retry_at: Option<Moment>,
    /// Whether a task watches this record alone, for the waiters of a program without a server.
    pub(crate) watched: bool,
}

/// What the worker takes at once.
#[derive(Debug, Default)]
pub(crate) struct WorkItems {
    pub(crate) commands: Vec<PendingCommand>,
    pub(crate) has_ended_session: bool,
    pub(crate) disconnects: Vec<Disconnect>,
}

impl LockEntry {
    pub(crate) fn new(name: LockName) -> Self {
        LockEntry { name, state: Mutex::default(), machine: Mutex::default() }
    }

    /// Records that there is work. Returns whether a worker must be started for it.
    pub(crate) fn begin_work(&self, now: Moment) -> bool {
        let mut state = self.state.lock();
        if let Some(flows) = &state.flows
            && let Some(flow) = state.own_flow(now)
        {
            flows.add(&flow);
        }
        state.dirty = true;
        !std::mem::replace(&mut state.worker_running, true)
    }

    /// Takes the next work. `None`: there is none, and the worker must end.
    pub(crate) fn take_work(&self, context: &Context) -> Option<(Arc<Flows>, WorkItems)> {
        let (now, mut state) = (context.now(), self.state.lock());
        if !std::mem::take(&mut state.dirty) {
            (state.worker_running, state.flows) = (false, None);
            return None;
        }
        // `is_stopping` is read under the mutex. Otherwise a command could be deferred after the timers have stopped.
        let is_deferred = !context.health.is_stopping() && state.may_defer(now, context.scope);
        let flows = Arc::new(Flows::new(state.pending.flows()));
        // Without any other reason, the worker was woken by the end of a session.
        if let Some(flow) = state.own_flow(now).or(state.pending.is_empty().then_some(Flow::EXPIRY))
        {
            flows.add(&flow);
        }
        state.flows = Some(flows.clone());
        let commands = if is_deferred { Vec::new() } else { state.pending.take_batch() };
        state.dirty = !is_deferred && !state.pending.is_empty();
        let has_ended_session = std::mem::take(&mut state.has_ended_session);
        Some((
            flows,
            WorkItems {
                commands,
                has_ended_session,
                disconnects: std::mem::take(&mut state.disconnects),
            },
        ))
    }

    /// The connected clients that wait.
    pub(crate) fn listeners(&self, now: Moment) -> Vec<Listener> {
        let state = self.state.lock();
        let listener = |(ticket, waiter): (&TicketId, &Waiter)| Listener {
            ticket: *ticket,
            lease: waiter.lease,
            asked: waiter.request.clone(),
            session_end: None,
            is_over: waiter.until.since(now) <= waiter.timeout_tolerance(),
        };
        state.waiters.iter().map(listener).collect()
    }

    /// Registers a client that waits for a ticket, in place of an earlier connection.
    pub(crate) fn attach_waiter(
        &self,
        ticket: TicketId,
        lease: Option<LeaseRecord>,
        request: Option<Acquire>,
        until: Moment,
        reported_wait: (Duration, Moment),
    ) -> (u64, oneshot::Receiver<Result<Settled, Superseded>>) {
        let mut state = self.state.lock();
        state.last_generation += 1;
        let generation = state.last_generation;
        let (sender, receiver) = oneshot::channel();
        let request = request.map(Arc::new);
        let waiter = Waiter { generation, request, lease, until, reported_wait, sender };
        if let Some(older) = state.waiters.insert(ticket, waiter) {
            // The earlier connection may have ended.
            let _ = older.sender.send(Err(Superseded));
        }
        (generation, receiver)
    }

    /// Records that a grant was delivered. Returns the generation of the connection; earlier ones can no longer release
    /// the grant.
    pub(crate) fn mark_delivered(&self, ticket: TicketId) -> u64 {
        let mut state = self.state.lock();
        state.last_generation += 1;
        let generation = state.last_generation;
        state.delivered.insert(ticket, generation);
        generation
    }

    /// The commands for clients that stopped waiting. Ignores connections that were replaced.
    pub(crate) fn detach_commands(&self, disconnects: &[Disconnect]) -> Vec<Command> {
        let mut state = self.state.lock();
        let mut commands = Vec::new();
        for disconnect in disconnects {
            let Disconnect { ticket, generation, may_return, asked_to_retry } = *disconnect;
            let latest = match state.waiters.get(&ticket) {
                Some(waiter) => Some(waiter.generation),
                None => state.delivered.get(&ticket).copied(),
            };
            if latest.is_some_and(|latest| latest != generation) {
                continue;
            }
            let waited = state.waiters.remove(&ticket);
            // In a session, the queue position stays. The client returns at once, and each detach would cost two
            // writes.
            if asked_to_retry
                && waited.is_some_and(|waited| !is_sessionless(waited.request.as_deref()))
            {
                continue;
            }
            commands.push(Command::Detach(tenure_core::Detach { ticket, returning: may_return }));
        }
        commands
    }

    /// Delivers the results of waiters. They were decided at `at`, `passed` ago.
    pub(crate) fn settle(&self, settled: ListenerResults, at: Moment, passed: Duration) {
        let mut state = self.state.lock();
        for (Listener { ticket, lease, .. }, outcome) in settled {
            let waiter = match state.waiters.entry(ticket) {
                Entry::Occupied(waiter) if waiter.get().lease == lease => waiter.remove(),
                _ => continue,
            };
            let outcome = match outcome {
                Settled::Granted(mut granted) => {
                    let (waited, then) = waiter.reported_wait;
                    granted.waited = waited + at.since(then);
                    granted.now = granted.now + passed;
                    state.delivered.insert(ticket, waiter.generation);
                    Settled::Granted(granted)
                }
                refused => refused,
            };
            // If the client has disconnected, dropping the result triggers a disconnect.
            let _ = waiter.sender.send(Ok(outcome));
        }
    }

    /// Waits that are over by this process's clock.
    pub(crate) fn timed_out(&self, now: Moment) -> Vec<TicketId> {
        let state = self.state.lock();
        let over = state.waiters.iter().filter(|(_, waiter)| waiter.until <= now);
        over.map(|(ticket, _)| *ticket).collect()
    }
}

impl EntryState {
    /// Queues a command. False: its flow is full.
    pub(crate) fn accept(&mut self, flow: Flow, command: PendingCommand) -> bool {
        if let Some(flows) = &self.flows {
            flows.add(&flow);
        }
        self.pending.push(flow, command)
    }

    /// The dispatcher's flow for work that no command has asked for: serving waiters, expiry and disconnects.
    fn own_flow(&self, now: Moment) -> Option<Flow> {
        let Some(waiter) = self.waiters.values().next() else {
            let ends_something =
                !self.disconnects.is_empty() || self.deadlines.due(now).next().is_some();
            return ends_something.then_some(Flow::EXPIRY);
        };
        let keeps_positions = self.extend_grace_at.is_some_and(|at| at <= now);
        let class = if keeps_positions { WorkClass::Essential } else { WorkClass::New };
        let key = waiter.request.as_ref().map(|request| request.caller.key.clone());
        Some(Flow { class, activity: Activity::Waiters, key })
    }

    /// Whether the pending commands may wait to share a later write; see [`Contention`]. A step of a request for
    /// several locks may not, because it can hold other locks that clients wait for.
    fn may_defer(&self, now: Moment, scope: Scope) -> bool {
        let can_wait = |it: &PendingCommand| {
            it.step.is_none() && Contention::admits(&it.command, scope == Scope::All)
        };
        self.deferred_until().is_some_and(|until| now < until)
            && self.pending.iter().all(can_wait)
            && self.contended_pause(now).is_some()
    }

    fn deferred_until(&self) -> Option<Moment> {
        self.pending.first().map(|first| first.received_at + Contention::PAUSE_MAX)
    }

    /// The time since the last change of a busy lock that has a waiter here, and a client elsewhere.
    pub(crate) fn contended_pause(&self, now: Moment) -> Option<Duration> {
        let is_shared =
            self.summary.state.ids().count() > self.waiters.len() + self.delivered.len();
        self.contention.busy_pause(now).filter(|_| is_shared && !self.waiters.is_empty())
    }

    /// The record must be read before the next decision.
    pub(crate) fn invalidate(&mut self) {
        self.previous = self.snapshot.take().or(self.previous.take());
    }

    /// The last known state of the record, even if it is outdated.
    pub(crate) fn last_snapshot(&self) -> Option<&RecordSnapshot> {
        self.snapshot.as_ref().or(self.previous.as_ref())
    }

    /// Stores a newer state of the record. Returns the summary that it replaces; `None` if it is not newer.
    pub(crate) fn observe(&mut self, mut snapshot: RecordSnapshot) -> Option<RecordSummary> {
        if let Some(known) = &mut self.snapshot {
            // A newer state includes all earlier ones, so it also counts as read at the later time.
            if known.order() >= snapshot.order() {
                known.read_at = known.read_at.max(snapshot.read_at);
                return None;
            }
            snapshot.read_at = snapshot.read_at.max(known.read_at);
        }
        self.needs_checkpoint = false;
        self.contention.count_change(snapshot.seen_at);
        let summary = RecordSummary::of(&snapshot);
        if summary.state.shortenings() != self.summary.state.shortenings() {
            self.deadlines.forget_grants();
        }
        self.deadlines.observe(
            &summary.state.deadlines(snapshot.now),
            snapshot.now,
            snapshot.seen_at,
        );
        self.delivered.retain(|ticket, _| summary.state.has_id(*ticket));
        (self.snapshot, self.previous) = (Some(snapshot), None);
        Some(std::mem::replace(&mut self.summary, summary))
    }

    /// The time until the last grant or delay ends. `None`: there is none with a deadline in this record.
    pub(crate) fn countdown(&self) -> Option<Countdown> {
        let snapshot = self.last_snapshot()?;
        let remaining = self.deadlines.last_end()?.since(snapshot.now);
        Some(Countdown { since: snapshot.seen_at, remaining })
    }

    /// When the worker has something to do next. The deadlines in the record count only if a client waits here, or with
    /// `observes_all`, which is for servers.
    pub(crate) fn next_wakeup(&self, observes_all: bool) -> Option<Moment> {
        let waits = self.waiters.values().map(|waiter| waiter.until).min();
        let observed = observes_all || !self.waiters.is_empty();
        let deadlines = self.deadlines.except_waits_of(self.waiters.keys()).map(|(_, at)| at);
        let deadlines = deadlines.min().filter(|_| observed);
        let own = [self.extend_grace_at, self.reread_at, self.deferred_until()];
        let next = own.into_iter().chain([waits, deadlines]).flatten().min()?;
        Some(next.max(self.retry_at.unwrap_or_default()))
    }

    /// Whether the entry can be forgotten without losing more than cached data.
    pub(crate) fn is_idle(&self) -> bool {
        !self.worker_running
            && self.pending.is_empty()
            && self.disconnects.is_empty()
            && self.waiters.is_empty()
            && self.remembered.is_empty()
    }
}
