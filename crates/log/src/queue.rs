//! The queue between callers and the proposer, and the callers that wait for replies.

mod backlog;
mod wakeup;

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::{
    Acquire, Command, Detach, Put, ReachedLimits, SubmitError, TicketId, Unready, WriteRow, limits,
};
use tokio::sync::oneshot;

use crate::forwarded_batches::{ForwardedBatches, Unsettled};
use crate::injected_bug::{InjectedBug, has_bug};
use crate::outcome::Reply;
use crate::runtime::{Instant, timeout};
use crate::wal::record::BatchId;
use backlog::Backlog;
use wakeup::Wakeup;

/// Commands of one class and one API key that can wait for the proposer. Beyond this they are rejected as
/// [`Unready::Overloaded`].
pub(crate) const QUEUED_COMMANDS_MAX: usize = 100_000;
/// Approximate bytes of these commands. Rows can be large, and all of them are kept in memory.
pub(crate) const QUEUED_BYTES_MAX: usize = 64 << 20;
/// Detached commands that can wait for the proposer. Beyond this they are dropped.
pub(crate) const DETACHED_COMMANDS_MAX: usize = 100_000;
/// Commands in one log entry.
pub(crate) const BATCH_COMMANDS_MAX: usize = 4_096;
/// Approximate bytes of the commands in one log entry.
pub(crate) const BATCH_BYTES_MAX: usize = 256 * 1024;
/// Tickets in one command that announces listeners.
pub(crate) const TICKETS_PER_COMMAND_MAX: usize = 4_096;
/// Approximate bytes of one submission. It is never split, and its entry must fit into a segment even if each command
/// is several times larger than estimated.
pub(crate) const SUBMISSION_BYTES_MAX: usize = 2 << 20;
/// Approximate bytes that a node has forwarded and not yet applied, from which it forwards no more. A backlog must wait
/// here, where renewals can pass it, and not in the leader's inbox.
const FORWARDED_BYTES_MAX: usize = 4 * BATCH_BYTES_MAX;
/// From this many sessions on, keep-alives wait for each other. Those of fewer sessions rarely meet.
const COLLECTING_SESSIONS_MIN: usize = 1_000;
/// How long they wait: a tenth of the shortest TTL.
const KEEP_ALIVE_DELAY_MAX: Duration = Duration::from_millis(10);

type Sender<T> = oneshot::Sender<Result<T, SubmitError>>;
type Receiver<T> = oneshot::Receiver<Result<T, SubmitError>>;

/// A client connection that stopped waiting for a queued request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Disconnect {
    /// The queued request.
    pub(crate) ticket: TicketId,
    /// Which of the connections that have waited for it.
    pub(crate) generation: u64,
    /// Whether the client may reconnect.
    pub(crate) returning: bool,
    /// Whether the server ended the wait and asked the client to retry. Otherwise the connection broke.
    pub(crate) asked_to_retry: bool,
}

impl Disconnect {
    /// The command for a client that does not return, or that waits in no session.
    pub(crate) fn detach(&self) -> Detach {
        Detach { ticket: self.ticket, returning: self.returning }
    }

    /// Whether the connection broke, so that the client may be gone. A client that was asked to retry does so in its
    /// own time: until then it can be granted the lock as if it were connected.
    pub(crate) fn is_connection_lost(&self) -> bool {
        self.returning && !self.asked_to_retry
    }

    /// The command for a waiting client in a session whose connection broke.
    pub(crate) fn absent(&self, gives_back: bool) -> Command {
        Command::Absent { tickets: vec![self.ticket], within: limits::RETURN_GRACE, gives_back }
    }
}

/// The commands of one caller.
enum Submission {
    One(Command, Option<Sender<Reply>>),
    Many(Vec<Command>, Sender<Vec<Reply>>),
}

/// Receives the replies to one submission.
#[derive(Debug)]
pub(crate) enum Responder {
    /// The reply to a detached command is dropped.
    Detached,
    /// One reply.
    One(Sender<Reply>),
    /// This many replies.
    Many(usize, Sender<Vec<Reply>>),
}

impl Responder {
    /// The number of replies that it takes.
    pub(crate) fn reply_count(&self) -> usize {
        match self {
            Responder::Detached | Responder::One(_) => 1,
            Responder::Many(count, _) => *count,
        }
    }

    /// Reports an error instead of replies.
    pub(crate) fn fail(self, error: SubmitError) {
        // The caller may have stopped waiting.
        match self {
            Responder::Detached => {}
            Responder::One(sender) => drop(sender.send(Err(error))),
            Responder::Many(_, sender) => drop(sender.send(Err(error))),
        }
    }
}

/// The commands of one log entry.
#[derive(Debug, Default)]
pub(crate) struct DrainedBatch {
    /// The commands, in order.
    pub(crate) commands: Vec<Command>,
    /// Their responders, in the same order.
    pub(crate) responders: Vec<Responder>,
}

/// The queue of commands. Also tracks those that were taken from it and have no reply yet.
#[derive(Default)]
pub(crate) struct CommandQueue {
    inner: Mutex<QueueState>,
    wakeup: Wakeup,
    // Replaces `in_flight` in a cluster.
    forwarded: Mutex<ForwardedBatches>,
    pub(crate) reached_limits: ReachedLimits,
}

#[derive(Default)]
struct QueueState {
    backlog: Backlog,
    disconnects: VecDeque<Disconnect>,
    in_flight: VecDeque<InFlight>,
    // Whether the proposer waits for more keep-alives, which then do not wake it.
    collects_keep_alives: bool,
    is_in_cluster: bool,
    closed: bool,
}

struct InFlight {
    since: Instant,
    responders: Vec<Responder>,
}

impl CommandQueue {
    /// Enqueues one command.
    pub(crate) fn enqueue(&self, command: Command) -> Result<Receiver<Reply>, SubmitError> {
        let (sender, receiver) = oneshot::channel();
        self.push(Submission::One(command, Some(sender)))?;
        Ok(receiver)
    }

    /// Enqueues commands that must be in one log entry.
    pub(crate) fn enqueue_all(
        &self,
        commands: Vec<Command>,
    ) -> Result<Receiver<Vec<Reply>>, SubmitError> {
        let (sender, receiver) = oneshot::channel();
        self.push(Submission::Many(commands, sender))?;
        Ok(receiver)
    }

    /// Enqueues a command whose caller does not wait for a reply.
    pub(crate) fn enqueue_detached(&self, command: Command) {
        let mut inner = self.inner.lock();
        if inner.closed {
            return;
        }
        if let Err((limit, max)) = inner.backlog.push(Submission::One(command, None)) {
            self.reached_limits.count(limit, max);
            tracing::warn!(
                event = "command_dropped",
                max,
                "too many clients disconnected at once: some stay in their queues until their wait or session ends"
            );
            return;
        }
        drop(inner);
        self.wakeup.send();
    }

    /// Records that a connection stopped waiting. There are never more of these than there were waiting connections.
    pub(crate) fn disconnect(&self, disconnect: Disconnect) {
        let mut inner = self.inner.lock();
        if !inner.closed {
            inner.disconnects.push_back(disconnect);
            drop(inner);
            self.wakeup.send();
        }
    }

    /// Wakes the proposer.
    pub(crate) fn wake(&self) {
        self.wakeup.send();
    }

    /// Resolves once the proposer was woken, also if that was before the call.
    pub(crate) async fn woken(&self) {
        self.wakeup.received().await;
    }

    /// If there are many `sessions` and only keep-alives are queued, waits a moment for more of them, so that an idle node
    /// does not sync for each. Any other command ends the wait. Must run to its end.
    pub(crate) async fn collect_keep_alives(&self, sessions: impl FnOnce() -> usize) {
        let has_only_keep_alives = self.inner.lock().has_only_keep_alives();
        if !has_only_keep_alives || sessions() < COLLECTING_SESSIONS_MIN {
            return;
        }
        self.inner.lock().collects_keep_alives = true;
        let other_command = async {
            while self.inner.lock().has_only_keep_alives() {
                self.woken().await;
            }
        };
        // In both cases the queue is drained next.
        let _ = timeout(KEEP_ALIVE_DELAY_MAX, other_command).await;
        self.inner.lock().collects_keep_alives = false;
    }

    /// Whether there is nothing to propose.
    pub(crate) fn is_empty(&self) -> bool {
        let inner = self.inner.lock();
        inner.backlog.is_empty() && inner.disconnects.is_empty()
    }

    /// Whether anything is queued but keep-alives, which can wait for each other.
    pub(crate) fn has_urgent_commands(&self) -> bool {
        !self.is_empty() && !self.inner.lock().has_only_keep_alives()
    }

    /// Whether connections have stopped waiting.
    pub(crate) fn has_disconnects(&self) -> bool {
        !self.inner.lock().disconnects.is_empty()
    }

    /// Takes connections that stopped waiting. None while a single node has a batch in flight: it may repeat their requests.
    pub(crate) fn take_disconnects(&self, max: usize) -> Vec<Disconnect> {
        let mut inner = self.inner.lock();
        let count = if inner.in_flight.is_empty() { inner.disconnects.len().min(max) } else { 0 };
        inner.disconnects.drain(..count).collect()
    }

    /// Adds the commands that fit into one entry. A command for which `refuse` returns a reason is rejected instead.
    pub(crate) fn take(
        &self,
        batch: &mut DrainedBatch,
        refuse: impl Fn(&Command) -> Option<Unready>,
    ) {
        self.inner.lock().backlog.take(batch, refuse);
    }

    /// Records a batch that is being written, so that its callers can be answered if it takes too long.
    pub(crate) fn add_in_flight(&self, responders: Vec<Responder>, now: Instant) {
        self.inner.lock().in_flight.push_back(InFlight { since: now, responders });
    }

    /// The oldest batch was applied. Returns the responders that are still waiting.
    pub(crate) fn take_in_flight(&self) -> Vec<Responder> {
        self.inner
            .lock()
            .in_flight
            .pop_front()
            .map(|in_flight| in_flight.responders)
            .unwrap_or_default()
    }

    /// How long a single node has been writing its oldest batch.
    pub(crate) fn in_flight_for(&self, now: Instant) -> Option<Duration> {
        self.inner.lock().in_flight.front().map(|in_flight| now.since(in_flight.since))
    }

    /// How long the oldest forwarded batch has had no result.
    pub(crate) fn forwarded_for(&self, now: Instant) -> Option<Duration> {
        self.forwarded.lock().in_flight_for(now)
    }

    /// Fails all waiting callers: those of batches in flight with an unknown outcome, those in the queue as not
    /// executed. Detached commands stay in the queue.
    pub(crate) fn fail_pending(&self, reason: Unready) {
        let mut inner = self.inner.lock();
        let in_flight: Vec<_> =
            inner.in_flight.iter_mut().flat_map(|batch| batch.responders.drain(..)).collect();
        let awaited = inner.backlog.take_awaited();
        drop(inner);
        let sent = self.forwarded.lock().take_responders();
        let unknown = match has_bug(InjectedBug::ReportsUnknownAsFailed) {
            true => SubmitError::Unavailable(reason),
            false => SubmitError::Unknown,
        };
        for responder in in_flight.into_iter().chain(sent) {
            responder.fail(unknown);
        }
        for submission in awaited {
            submission.into_responder().fail(SubmitError::Unavailable(reason));
        }
    }

    /// Rejects all commands from now on, and those in the queue.
    pub(crate) fn close(&self) {
        self.inner.lock().closed = true;
        self.fail_pending(Unready::Stopping);
        let mut inner = self.inner.lock();
        (inner.backlog, inner.disconnects) = Default::default();
    }

    /// Starts forwarding commands to the leader. `incarnation` identifies this start of a cluster node.
    pub(crate) fn begin_incarnation(&self, node: u64, incarnation: u64) {
        self.inner.lock().is_in_cluster = true;
        *self.forwarded.lock() = ForwardedBatches::new(node, incarnation);
    }

    /// Records a batch that is sent to the leader of a term. Returns its id and commands.
    pub(crate) fn forward(&self, term: u64, batch: DrainedBatch) -> (BatchId, Vec<Command>) {
        self.forwarded.lock().add(term, batch)
    }

    /// Returns the responders of a forwarded batch that was applied. `None` if another node sent it.
    pub(crate) fn take_forwarded(&self, id: &BatchId) -> Option<Vec<Responder>> {
        let had_room = self.can_forward();
        let responders = self.forwarded.lock().take(id);
        if !had_room {
            self.wake();
        }
        responders
    }

    /// Whether another batch can be sent to the leader. If not, the forwarder is woken when one has been applied.
    pub(crate) fn can_forward(&self) -> bool {
        self.forwarded.lock().bytes() < FORWARDED_BYTES_MAX
    }

    /// An entry of this term was applied. Batches for earlier leaders that have not been applied by now never will be.
    pub(crate) fn settle_terms_before(&self, term: u64) {
        let term = term + u64::from(has_bug(InjectedBug::SettlesCurrentTerm));
        let unsettled = self.forwarded.lock().take_terms_before(term);
        self.settle(unsettled, SubmitError::Unavailable(Unready::NoQuorum));
    }

    /// A snapshot has skipped entries: the results of the forwarded batches are unknown.
    pub(crate) fn fail_forwarded(&self) {
        let sent = self.forwarded.lock().take_all();
        let unknown = match has_bug(InjectedBug::ReportsSkippedAsFailed) {
            true => SubmitError::Unavailable(Unready::NoQuorum),
            false => SubmitError::Unknown,
        };
        self.settle(sent, unknown);
    }

    fn settle(&self, unsettled: Unsettled, error: SubmitError) {
        unsettled.responders.into_iter().for_each(|responder| responder.fail(error));
        unsettled.detached_releases.into_iter().for_each(|release| self.enqueue_detached(release));
    }

    /// Announces that this node has connections for these tickets.
    pub(crate) fn announce_listeners(&self, tickets: Vec<TicketId>) {
        for tickets in tickets.chunks(TICKETS_PER_COMMAND_MAX) {
            self.enqueue_detached(Command::AnnounceListeners {
                tickets: tickets.to_vec(),
                open: true,
            });
        }
    }

    fn push(&self, submission: Submission) -> Result<(), SubmitError> {
        let mut inner = self.inner.lock();
        if inner.closed {
            return Err(SubmitError::Unavailable(Unready::Stopping));
        }
        let is_collected = inner.collects_keep_alives && submission.is_keep_alive();
        let is_in_cluster = inner.is_in_cluster;
        if let Err((limit, max)) = inner.backlog.push(submission) {
            self.reached_limits.count(limit, max);
            return Err(SubmitError::Unavailable(Unready::Overloaded));
        }
        drop(inner);
        match (is_collected, is_in_cluster) {
            (true, _) => {}
            (false, true) => self.wakeup.send_after_ready_tasks(),
            // On a single node an entry is so cheap that an early sync gains more than a larger batch.
            (false, false) => self.wakeup.send(),
        }
        Ok(())
    }
}

impl QueueState {
    /// Whether there are keep-alives, not enough to fill an entry, and nothing else.
    fn has_only_keep_alives(&self) -> bool {
        self.disconnects.is_empty() && self.backlog.has_only_keep_alives()
    }
}

impl Submission {
    fn is_keep_alive(&self) -> bool {
        matches!(self, Submission::One(Command::KeepAlive { .. }, _))
    }

    fn commands(&self) -> &[Command] {
        match self {
            Submission::One(command, _) => std::slice::from_ref(command),
            Submission::Many(commands, _) => commands,
        }
    }

    fn approximate_bytes(&self) -> usize {
        self.commands().iter().map(approximate_bytes).sum()
    }

    fn into_responder(self) -> Responder {
        match self {
            Submission::One(_, None) => Responder::Detached,
            Submission::One(_, Some(sender)) => Responder::One(sender),
            Submission::Many(commands, sender) => Responder::Many(commands.len(), sender),
        }
    }

    fn add_to(self, batch: &mut DrainedBatch) {
        match self {
            Submission::One(command, sender) => {
                batch.commands.push(command);
                batch.responders.push(sender.map_or(Responder::Detached, Responder::One));
            }
            Submission::Many(commands, sender) => {
                batch.responders.push(Responder::Many(commands.len(), sender));
                batch.commands.extend(commands);
            }
        }
    }
}

/// The commands that mark queued requests in sessions as disconnected. Their clients may return.
pub(crate) fn absent_commands(
    tickets: &[TicketId],
    within: Duration,
) -> impl Iterator<Item = Command> + '_ {
    tickets.chunks(TICKETS_PER_COMMAND_MAX).map(move |tickets| Command::Absent {
        tickets: tickets.to_vec(),
        within,
        gives_back: false,
    })
}

/// Sends replies to their callers, in order.
pub(crate) fn send_replies(responders: Vec<Responder>, replies: Vec<Reply>) {
    let mut replies = replies.into_iter();
    for responder in responders {
        // If the caller is gone, the reply is dropped. An outcome in it then enqueues the disconnect.
        match responder {
            Responder::Detached => drop(replies.next()),
            Responder::One(sender) => {
                if let Some(reply) = replies.next() {
                    drop(sender.send(Ok(reply)));
                }
            }
            Responder::Many(count, sender) => {
                drop(sender.send(Ok(replies.by_ref().take(count).collect())));
            }
        }
    }
}

/// The approximate size of a command on disk, without encoding it.
pub(crate) fn approximate_bytes(command: &Command) -> usize {
    const BASE_BYTES: usize = 160;
    const TICKET_BYTES: usize = 4;
    /// With the longest schedule and host, or the longest reason.
    const JOB_BYTES: usize = 1_280;
    let fields = match command {
        Command::Acquire(acquire) => {
            BASE_BYTES + acquire_bytes(acquire) + acquire.start.as_ref().map_or(0, |_| JOB_BYTES)
        }
        Command::Amend(amend) => BASE_BYTES + amend.name.as_str().len() + amend.note.as_str().len(),
        Command::Transaction(it) => {
            BASE_BYTES + it.steps.iter().map(tenure_core::Step::bytes).sum::<usize>()
        }
        Command::Job(job) => JOB_BYTES + job.name.as_str().len(),
        Command::PutKey(key) => {
            BASE_BYTES + key.prefixes.iter().map(|prefix| prefix.as_str().len() + 2).sum::<usize>()
        }
        Command::WriteRow(write) => BASE_BYTES + row_bytes(write),
        Command::AnnounceListeners { tickets, .. } | Command::Absent { tickets, .. } => {
            BASE_BYTES + tickets.len() * TICKET_BYTES
        }
        Command::Cancel(cancel) => BASE_BYTES + names_bytes(cancel.names.iter()),
        Command::Release(release) => BASE_BYTES + names_bytes(release.names.iter()),
        _ => BASE_BYTES,
    };
    fields + command.attributes().map_or(0, attribute_bytes)
}

fn attribute_bytes(attributes: &tenure_core::Attributes) -> usize {
    let parts = [&attributes.redis_value, &attributes.redis_details];
    parts.into_iter().flatten().map(|bytes| bytes.len()).sum()
}

fn row_bytes(write: &WriteRow) -> usize {
    let value = match &write.put {
        Put::Value { value, .. } => value.as_str().len(),
        Put::Nothing => 0,
    };
    value + write.name.key().as_str().len()
}

fn acquire_bytes(acquire: &Acquire) -> usize {
    let note = acquire.note.as_ref().map_or(0, |note| note.as_str().len());
    note + names_bytes(acquire.wants.iter().map(|want| &want.name))
}

fn names_bytes<'a>(names: impl Iterator<Item = &'a tenure_core::LockName>) -> usize {
    names.map(|name| name.as_str().len() + 12).sum()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tenure_core::{Condition, KeyName, RowKey, RowName, RowValue, TableName, limits};

    use super::*;

    fn nothing(_: &Command) -> Option<Unready> {
        None
    }

    fn drained(queue: &CommandQueue) -> DrainedBatch {
        let mut batch = DrainedBatch::default();
        queue.take(&mut batch, nothing);
        batch
    }

    fn enqueue_keep_alive(queue: &CommandQueue) {
        let session = format!("s-1.{}", "a".repeat(32)).parse().unwrap();
        drop(queue.enqueue(Command::KeepAlive { session }).unwrap());
    }

    #[tokio::test(start_paused = true)]
    async fn keep_alives_of_many_sessions_wait_for_each_other() {
        let (queue, began) = (CommandQueue::default(), tokio::time::Instant::now());
        enqueue_keep_alive(&queue);
        queue.collect_keep_alives(|| COLLECTING_SESSIONS_MIN - 1).await;
        assert_eq!(began.elapsed(), Duration::ZERO);
        let collecting = queue.collect_keep_alives(|| COLLECTING_SESSIONS_MIN);
        tokio::join!(biased; collecting, async { enqueue_keep_alive(&queue) });
        assert!(began.elapsed() >= KEEP_ALIVE_DELAY_MAX);
        assert_eq!(drained(&queue).commands.len(), 2);
        enqueue_keep_alive(&queue);
        assert_eq!(timeout(Duration::from_secs(1), queue.woken()).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn another_command_does_not_wait_for_keep_alives() {
        let (queue, began) = (CommandQueue::default(), tokio::time::Instant::now());
        enqueue_keep_alive(&queue);
        let collecting = queue.collect_keep_alives(|| COLLECTING_SESSIONS_MIN);
        tokio::join!(biased; collecting, async { drop(queue.enqueue(Command::Tick).unwrap()) });
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    #[test]
    fn commands_beyond_the_limit_of_an_entry_stay_queued() {
        let queue = CommandQueue::default();
        for _ in 0..BATCH_BYTES_MAX / 160 + 5 {
            drop(queue.enqueue(Command::Tick).unwrap());
        }
        let first = drained(&queue).commands.len();
        assert_eq!((first, drained(&queue).commands.len()), (BATCH_BYTES_MAX / 160, 5));
    }

    #[test]
    fn commands_of_one_caller_are_never_split() {
        let queue = CommandQueue::default();
        drop(queue.enqueue(Command::Tick).unwrap());
        let many = vec![Command::Tick; BATCH_COMMANDS_MAX + 1];
        drop(queue.enqueue_all(many).unwrap());
        assert_eq!(drained(&queue).commands.len(), 1);
        assert_eq!(drained(&queue).commands.len(), BATCH_COMMANDS_MAX + 1);
    }

    #[test]
    fn full_queue_rejects_commands() {
        let queue = CommandQueue::default();
        for _ in 0..QUEUED_COMMANDS_MAX / 1_000 {
            drop(queue.enqueue_all(vec![Command::Tick; 1_000]).unwrap());
        }
        let refused = queue.enqueue(Command::Tick).unwrap_err();
        assert_eq!(refused, SubmitError::Unavailable(Unready::Overloaded));
        drained(&queue);
        assert!(queue.enqueue(Command::Tick).is_ok());
    }

    #[test]
    fn queue_full_of_large_rows_rejects_commands() {
        let queue = CommandQueue::default();
        let value = RowValue::new("1".repeat(limits::VALUE_BYTES_MAX)).unwrap();
        let write = Command::WriteRow(Box::new(WriteRow {
            caller: tenure_core::Caller::new(KeyName::new("local").unwrap()),
            name: RowName::new(TableName::new("t").unwrap(), RowKey::new("k").unwrap()).unwrap(),
            condition: Condition::Absent,
            put: Put::Value { value, topic: None, session: None },
            request: None,
        }));
        let most = (0..).take_while(|_| queue.enqueue(write.clone()).is_ok()).count();
        assert_eq!(most, QUEUED_BYTES_MAX / limits::VALUE_BYTES_MAX);
        drained(&queue);
        assert!(queue.enqueue(write).is_ok(), "there is space again");
    }

    fn acquire(key: &str) -> Command {
        let caller = tenure_core::Caller::new(KeyName::new(key).unwrap());
        Command::Acquire(Box::new(Acquire { caller, ..Acquire::exclusive("a", Duration::MAX) }))
    }

    #[test]
    fn keep_alive_passes_a_full_queue_and_another_key_has_room() {
        let queue = CommandQueue::default();
        let most = (0..).take_while(|_| queue.enqueue(acquire("a")).is_ok()).count();
        assert_eq!(most, QUEUED_COMMANDS_MAX);
        assert_eq!(queue.reached_limits.take()[0].name, "queued_commands");
        assert!(queue.enqueue(acquire("b")).is_ok());
        queue.enqueue_detached(Command::Tick);
        enqueue_keep_alive(&queue);
        let first = drained(&queue).commands;
        assert!(matches!(first[0], Command::KeepAlive { .. }));
        assert!(first[1..].iter().all(|command| *command == acquire("a")));
    }

    #[test]
    fn keep_alives_leave_a_part_of_each_entry_to_new_work() {
        let queue = CommandQueue::default();
        (0..BATCH_COMMANDS_MAX).for_each(|_| drop(queue.enqueue(acquire("a"))));
        (0..BATCH_COMMANDS_MAX).for_each(|_| enqueue_keep_alive(&queue));
        assert!(drained(&queue).commands.contains(&acquire("a")));
    }

    #[test]
    fn backlog_is_forwarded_as_fast_as_it_is_applied() {
        let queue = CommandQueue::default();
        (0..10 * BATCH_COMMANDS_MAX).for_each(|_| drop(queue.enqueue(acquire("a"))));
        let forward = || queue.can_forward().then(|| queue.forward(1, drained(&queue)).0);
        let sent: Vec<_> = std::iter::from_fn(forward).take(100).collect();
        assert_eq!(sent.len(), 5);
        queue.woken().now_or_never();
        queue.take_forwarded(&sent[0]);
        assert!(queue.can_forward() && queue.woken().now_or_never().is_some());
    }

    #[test]
    fn oversized_submission_is_rejected() {
        let queue = CommandQueue::default();
        let refused = queue.enqueue_all(vec![Command::Tick; SUBMISSION_BYTES_MAX]).unwrap_err();
        assert_eq!(refused, SubmitError::Unavailable(Unready::Overloaded));
    }

    #[test]
    fn commands_in_flight_fail_as_unknown_and_queued_ones_as_unavailable() {
        let queue = CommandQueue::default();
        let pending = queue.enqueue(Command::Tick).unwrap();
        queue.add_in_flight(drained(&queue).responders, Instant::now());
        let queued = queue.enqueue(Command::Tick).unwrap();
        queue.enqueue_detached(Command::Tick);
        queue.fail_pending(Unready::NoQuorum);
        let send_replies = |receiver: Receiver<Reply>| receiver.now_or_never().unwrap().unwrap();
        assert_eq!(send_replies(pending).unwrap_err(), SubmitError::Unknown);
        let unavailable = SubmitError::Unavailable(Unready::NoQuorum);
        assert_eq!(send_replies(queued).unwrap_err(), unavailable);
        assert_eq!(drained(&queue).commands.len(), 1, "the detached command stays");
        assert_eq!(queue.take_in_flight().len(), 0, "their callers have been answered");
    }

    #[test]
    fn failed_commands_free_their_space_in_the_queue() {
        let queue = CommandQueue::default();
        for _ in 0..QUEUED_COMMANDS_MAX / 1_000 {
            drop(queue.enqueue_all(vec![Command::Tick; 1_000]).unwrap());
        }
        queue.fail_pending(Unready::NoQuorum);
        assert!(queue.enqueue(Command::Tick).is_ok());
    }

    #[test]
    fn closed_queue_keeps_no_commands() {
        let queue = CommandQueue::default();
        queue.enqueue_detached(Command::Tick);
        queue.disconnect(Disconnect {
            ticket: TicketId(1),
            generation: 1,
            returning: false,
            asked_to_retry: false,
        });
        queue.close();
        queue.enqueue_detached(Command::Tick);
        assert!(queue.is_empty());
        assert_eq!(
            queue.enqueue(Command::Tick).unwrap_err(),
            SubmitError::Unavailable(Unready::Stopping)
        );
    }

    #[test]
    fn command_rejected_while_draining_is_not_executed() {
        let queue = CommandQueue::default();
        let awaited = queue.enqueue(Command::Tick).unwrap();
        let mut batch = DrainedBatch::default();
        queue.take(&mut batch, |_| Some(Unready::StorageFull));
        assert!(batch.commands.is_empty());
        let send_replies = awaited.now_or_never().unwrap().unwrap();
        assert_eq!(send_replies.unwrap_err(), SubmitError::Unavailable(Unready::StorageFull));
    }
}
