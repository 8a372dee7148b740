//! The replicated state machine: applies committed batches to the lock rules, answers this node's clients and publishes
//! the changes.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use openraft::{EntryPayload, StoredMembership};
use parking_lot::{Mutex, RwLock};
use tenure_core::{
    Answer, Applied, Batch, Command, FormatVersion, Machine, SessionSignals, Time, WallTime, limits,
};

use super::replies::{can_be_repeated, reply, withhold_unconfirmed};
use super::state::AppliedState;
use super::state_files::StateFiles;
use super::types::{RaftEntry, entry_id};
use crate::feed::Feed;
use crate::injected_bug::{InjectedBug, has_bug};
use crate::monitor::Monitor;
use crate::options::Observer;
use crate::outcome::{Reply, Waiters};
use crate::proposal::Proposal;
use crate::queue::{self, Responder};
use crate::runtime::{Instant, on_apply};
use crate::wal::position::LogPosition;
use crate::wal::record::{EntryId, Origin};

/// Clients of this node, with the replies to send to them.
type PendingReplies = Vec<(Vec<Responder>, Vec<Reply>)>;

/// The state machine and everything that follows it. Shared by readers, openraft and the proposer.
pub(crate) struct StateMachine {
    pub(crate) state: RwLock<AppliedState>,
    pub(crate) feed: Feed,
    /// Signals a session when one of its waiters may have become absent.
    pub(crate) absences: SessionSignals<()>,
    pub(crate) waiters: Mutex<Waiters>,
    pub(crate) monitor: Arc<Monitor>,
    observer: Option<Observer>,
    // `None` once the node has stopped: the directory is released although readers may still hold the state.
    files: Mutex<Option<Arc<StateFiles>>>,
    // Copies of the logical clock and of the next deadline, which the proposer reads for every batch without the lock.
    now_micros: AtomicU64,
    deadline_micros: AtomicU64,
    // False while the log is replayed: the observer is called for new changes only.
    live: AtomicBool,
    /// The logical time of each start in the replayed log, and how long the pause before it was by the date.
    pub(crate) pauses: Mutex<Vec<(Time, Duration)>>,
    /// Whether the next snapshot is made from memory, however large the state is.
    pub(super) in_place_once: AtomicBool,
    /// Whether a snapshot is being made or stored for openraft.
    pub(crate) is_building_snapshot: AtomicBool,
    /// Held while a snapshot is made: the files that a copy is made from must not change.
    pub(super) snapshot_lock: Mutex<()>,
    /// The entry up to which the newest snapshot allows the log to be purged.
    pub(super) purge_upto: Mutex<Option<u64>>,
}

impl StateMachine {
    /// A state machine that continues from a restored snapshot, or from an empty state.
    pub(crate) fn new(
        state: AppliedState,
        feed: Feed,
        monitor: Arc<Monitor>,
        observer: Option<Observer>,
        files: StateFiles,
    ) -> Self {
        feed.restart(state.machine.epoch(), state.machine.revision());
        let state_machine = StateMachine {
            now_micros: AtomicU64::new(0),
            deadline_micros: AtomicU64::new(0),
            state: RwLock::new(AppliedState::default()),
            feed,
            absences: SessionSignals::default(),
            waiters: Mutex::default(),
            monitor,
            observer,
            files: Mutex::new(Some(Arc::new(files))),
            live: AtomicBool::new(false),
            pauses: Mutex::default(),
            in_place_once: AtomicBool::new(false),
            is_building_snapshot: AtomicBool::new(false),
            snapshot_lock: Mutex::default(),
            purge_upto: Mutex::new(None),
        };
        state_machine.publish_times(&state.machine);
        *state_machine.state.write() = state;
        state_machine
    }

    /// The logical clock as of the last applied batch.
    pub(crate) fn now(&self) -> Time {
        Time::from_micros(self.now_micros.load(Ordering::Acquire))
    }

    /// The term of the last applied entry.
    pub(crate) fn term(&self) -> u64 {
        self.state.read().applied.map_or(0, |applied| applied.leader_id.term)
    }

    /// The number of live sessions.
    pub(crate) fn session_count(&self) -> usize {
        self.state.read().machine.session_count()
    }

    /// The timestamp of the last batch in the log, applied or not.
    pub(crate) fn last_stamp(&self) -> Time {
        let logged = self.files().map(|files| files.log.last_stamp());
        logged.unwrap_or(Time::ZERO).max(self.now())
    }

    /// How far the log reaches, including entries that only a snapshot has. `None` once the node has stopped.
    pub(crate) fn log_position(&self) -> Option<LogPosition> {
        let logged = self.files().ok()?.log.position();
        let applied = self.state.read().applied.map_or(0, |applied| applied.index + 1);
        Some(LogPosition { end: logged.end.max(applied), ..logged })
    }

    /// When the next grant, session or wait expires.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let micros = self.deadline_micros.load(Ordering::Acquire);
        (micros != u64::MAX).then(|| Time::from_micros(micros))
    }

    /// Whether a node has certainly been removed: this node has a later member list than `members_from`, the entry that
    /// the other node's list is from, and the node is not in it. Otherwise it may have joined since.
    pub(crate) fn has_removed(&self, node: u64, members_from: Option<EntryId>) -> bool {
        let state = self.state.read();
        let members = &state.membership;
        members.membership().get_node(&node).is_none()
            && members.log_id().map(entry_id) >= members_from
    }

    /// The format version as of the last applied entry.
    pub(crate) fn format(&self) -> FormatVersion {
        self.state.read().machine.format()
    }

    /// Marks all waiting requests as unconfirmed, because connections may have been lost. Those that no node announces a
    /// listener for, and whose client does not repeat the request, are cancelled.
    pub(crate) fn require_listener_announcements(&self) {
        self.monitor.queue.enqueue_detached(Command::NewTerm);
        let waiters = self.state.read().machine.returning_waiters();
        queue::absent_commands(&waiters, limits::WAITER_GRACE)
            .for_each(|absent| self.monitor.queue.enqueue_detached(absent));
    }

    /// Starts to call the observer: the log has been replayed.
    pub(crate) fn start_observing(&self) {
        self.live.store(true, Ordering::Release);
    }

    /// Makes the next snapshot from memory, which blocks writers: for the start of a node, when few clients wait.
    pub(crate) fn snapshot_in_place_once(&self) {
        self.in_place_once.store(true, Ordering::Release);
    }

    /// Returns once, for each new snapshot, the entry up to which the log can be purged.
    pub(crate) fn take_purge(&self) -> Option<u64> {
        self.purge_upto.lock().take()
    }

    /// Releases the directory and ends the feed.
    pub(crate) fn close(&self) {
        drop(self.files.lock().take());
        self.feed.close();
    }

    /// The log and the snapshots. An error once the node has stopped.
    pub(crate) fn files(&self) -> io::Result<Arc<StateFiles>> {
        let open = self.files.lock().clone();
        open.ok_or_else(|| io::Error::other("the log has stopped"))
    }

    fn publish_times(&self, machine: &Machine) {
        let deadline = machine.next_deadline().map_or(u64::MAX, Time::as_micros);
        self.deadline_micros.store(deadline, Ordering::Release);
        self.now_micros.store(machine.now().as_micros(), Ordering::Release);
    }

    /// Applies a committed entry, and answers the clients of this node.
    pub(super) fn apply(self: &Arc<Self>, entry: RaftEntry) {
        let mut state = self.state.write();
        let (before, term) = (state.applied, entry.log_id.leader_id.term);
        state.applied = Some(entry.log_id);
        self.monitor.metrics.applied(entry.log_id.index);
        if before.is_some_and(|before| before.leader_id.term < term) {
            self.monitor.queue.settle_terms_before(term);
        }
        let proposal = match entry.payload {
            EntryPayload::Blank => return,
            EntryPayload::Membership(membership) => {
                state.membership = StoredMembership::new(Some(entry.log_id), membership);
                return;
            }
            EntryPayload::Normal(proposal) if proposal.is_void(term) => return,
            EntryPayload::Normal(proposal) => proposal,
        };
        let format = state.machine.format();
        self.note_pause(&state.machine, &proposal.batch);
        let mut applied = state.machine.apply(&proposal.batch);
        // A single node raises the version while it starts.
        if state.machine.format() > format && (self.is_live() || proposal.is_local) {
            tracing::info!(event = "format_version_raised", version = state.machine.format().get());
        }
        on_apply(&state.machine, &applied.changes);
        if proposal.origin.is_some() {
            withhold_unconfirmed(&state.machine, &proposal.batch.commands, &mut applied.settled);
        }
        self.publish_times(&state.machine);
        let (epoch, revision) = (state.machine.epoch(), state.machine.revision());
        // Under the lock, so that the feed is never behind the state that a reader sees.
        self.feed.push(epoch, revision, &applied.changes, Instant::now());
        self.signal_absences(&state.machine, &proposal.batch.commands);
        drop(state);
        self.answer(&proposal, applied);
    }

    fn note_pause(&self, machine: &Machine, next: &Batch) {
        let is_start = !self.is_live() && matches!(next.commands.last(), Some(Command::NewTerm));
        // A snapshot has no date.
        if is_start && machine.wall() != WallTime::default() {
            self.pauses.lock().push((machine.now(), next.wall.since(machine.wall())));
        }
    }

    // With a log, no other command makes a waiter absent.
    fn signal_absences(&self, machine: &Machine, commands: &[Command]) {
        for command in commands {
            if let Command::Absent { tickets, .. } = command {
                let sessions = tickets.iter().filter_map(|id| machine.session_of_ticket(*id));
                sessions.for_each(|session| self.absences.send(session, ()));
            }
        }
    }

    fn answer(&self, proposal: &Proposal, applied: Applied) {
        let Applied { answers, settled, changes } = applied;
        let mut waiters = self.waiters.lock();
        // Before the outcomes are delivered: a request may be queued and granted in the same batch.
        let mut pending_replies = Vec::new();
        match &proposal.origin {
            Some(origin) => {
                let commands = &proposal.batch.commands;
                pending_replies = self.answer_forwarded(origin, commands, answers, &mut waiters);
            }
            None if proposal.is_local => {
                let answers = answers.into_iter();
                let replies = answers.map(|answer| reply(answer, &mut waiters, &self.monitor));
                pending_replies.push((self.monitor.complete_batch(), replies.collect()));
            }
            None => {}
        }
        for (ticket, settled) in settled {
            waiters.settle(ticket, settled);
        }
        if proposal.origin.is_some() {
            self.monitor.queue.announce_listeners(waiters.unconfirmed(&proposal.batch.commands));
        }
        if waiters.should_prune() {
            let state = self.state.read();
            waiters.prune(|ticket| state.machine.is_granted(ticket).is_none());
        }
        drop(waiters);
        if !changes.is_empty() {
            self.feed.notify();
            if let Some(observer) = self.observer.as_ref().filter(|_| self.is_live()) {
                observer(&changes);
            }
        }
        for (responders, replies) in pending_replies {
            queue::send_replies(responders, replies);
        }
    }

    // Each node answers its own clients. If a client has repeated its request at another node, the older connection here
    // is superseded.
    fn answer_forwarded(
        &self,
        origin: &Origin,
        commands: &[Command],
        answers: Vec<Answer>,
        waiters: &mut Waiters,
    ) -> PendingReplies {
        let mut answers = commands.iter().zip(answers);
        let mut pending_replies = Vec::new();
        for id in &origin.batches {
            let of_batch = answers.by_ref().take(id.commands as usize);
            if let Some(responders) = self.monitor.queue.take_forwarded(id) {
                let replies = of_batch.map(|(command, answer)| {
                    let mut reply = reply(answer, waiters, &self.monitor);
                    // A client that got no reply, or disconnected, may have repeated the request at another node.
                    let returning = can_be_repeated(command);
                    reply.outcome.iter_mut().for_each(|outcome| outcome.returning(returning));
                    reply
                });
                pending_replies.push((responders, replies.collect()));
            } else {
                of_batch.for_each(|(_, answer)| waiters.answered_elsewhere(&answer));
            }
        }
        pending_replies
    }

    /// Replaces the state by a newer one from another node. The results of the commands in between are unknown here.
    pub(super) fn install_state(&self, state: AppliedState) {
        let mut current = self.state.write();
        self.publish_times(&state.machine);
        if !has_bug(InjectedBug::HidesGaps) {
            self.feed.restart(state.machine.epoch(), state.machine.revision());
        }
        let mut waiters = self.waiters.lock();
        waiters.drop_ended(|ticket| state.machine.is_granted(ticket).is_some());
        self.monitor.queue.announce_listeners(waiters.tickets());
        drop(waiters);
        state.machine.absent_sessions().for_each(|session| self.absences.send(session, ()));
        *current = state;
        drop(current);
        self.monitor.queue.fail_forwarded();
    }

    fn is_live(&self) -> bool {
        self.live.load(Ordering::Acquire)
    }
}
