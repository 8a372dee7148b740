//! The public interface of the log backend.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures::future::BoxFuture;
use tenure_core::{
    Command, Machine, Message, ReachedLimit, Revision, SessionFilter, SessionId, SessionReceiver,
    SubmitError, Time, Unready, WallTime, limits,
};
use tokio::sync::watch;

use crate::backup::Backup;
use crate::clock::ClockReading;
use crate::cluster::broadcast::MessageHandler;
use crate::cluster::change::{ChangeError, ClusterChange};
use crate::cluster::report::Report;
use crate::error::OpenError;
use crate::feed::{Cursor, Subscription};
use crate::metrics::Metrics;
use crate::node::Node;
use crate::options::Options;
use crate::outcome::Reply;
use crate::queue::{TICKETS_PER_COMMAND_MAX, absent_commands};
use crate::runtime::{Instant, blocking};
use crate::status::NodeStatus;
use crate::versions::NodeVersion;

/// A running node. Clones are cheap and share it. It stops with [`Log::stop`], or when the last clone is dropped.
#[derive(Clone)]
pub struct Log {
    node: Arc<Node>,
}

impl Log {
    /// Opens the log and replays it. If the disk does not respond the log still opens, but is not ready: see
    /// [`Log::status`]. Needs a tokio runtime with time; the log itself runs on its own threads.
    pub fn open(options: Options) -> BoxFuture<'static, Result<Log, OpenError>> {
        Box::pin(async move { Ok(Log { node: Arc::new(Node::start(options).await?) }) })
    }

    /// Opens a cluster node on a simulated disk, with segments of this size.
    #[cfg(feature = "simulated")]
    pub async fn open_simulated(
        disk: crate::FaultDisk,
        segment_bytes: u64,
        options: Options,
    ) -> Result<Log, OpenError> {
        let node = Node::start_on(Arc::new(disk), segment_bytes, options).await?;
        Ok(Log { node: Arc::new(node) })
    }

    /// Executes a command and returns the reply once it is durable and applied. Dropping the future does not cancel the
    /// command.
    pub async fn submit(&self, command: Command) -> Result<Reply, SubmitError> {
        let monitor = &self.node.monitor;
        if let Some(reason) = monitor.health.flags().write_error(&command) {
            return Err(SubmitError::Unavailable(reason));
        }
        monitor.queue.enqueue(command)?.await.unwrap_or(Err(SubmitError::Unknown))
    }

    /// Executes commands in one log entry, in order and without others in between.
    pub async fn submit_all(&self, commands: Vec<Command>) -> Result<Vec<Reply>, SubmitError> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        let monitor = &self.node.monitor;
        let flags = monitor.health.flags();
        if let Some(reason) = commands.iter().find_map(|command| flags.write_error(command)) {
            return Err(SubmitError::Unavailable(reason));
        }
        monitor.queue.enqueue_all(commands)?.await.unwrap_or(Err(SubmitError::Unknown))
    }

    /// Executes a command without a reply. Never blocks. The command is lost if the node stops first.
    pub fn submit_later(&self, command: Command) {
        self.node.monitor.queue.enqueue_detached(command);
    }

    /// The limits that have refused commands since the last call.
    pub fn take_reached_limits(&self) -> Vec<ReachedLimit> {
        self.node.monitor.queue.reached_limits.take()
    }

    /// Reads the state. Linearizable on every node: the state includes everything that was acknowledged before the
    /// call. A single node cannot have been deposed, and also serves reads while its disk is full or stalled. A cluster
    /// node first asks the leader, which needs a majority, how far it must have applied the log. Writes wait while
    /// `view` runs.
    pub async fn read<T>(&self, view: impl FnOnce(&Machine) -> T) -> Result<T, SubmitError> {
        self.catch_up().await?;
        self.read_local(view)
    }

    /// Like [`Self::read`], with the leader's clock: the time of the machine advances only with entries. The clock can be
    /// ahead by a round trip. `None`: the leader has just been elected.
    pub async fn read_with_time<T>(
        &self,
        view: impl FnOnce(&Machine, Option<Time>) -> T,
    ) -> Result<T, SubmitError> {
        let of_leader = self.catch_up().await?.map(|clock| clock.time_at(Instant::now()));
        let time = of_leader.or_else(|| self.local_time());
        self.read_local(|machine| view(machine, time))
    }

    /// The timestamp that a single node would give an entry now. `None` in a cluster.
    pub fn local_time(&self) -> Option<Time> {
        if self.is_in_cluster() {
            return None;
        }
        self.node.monitor.last_stamp.lock().map(|(clock, _)| clock.time_at(Instant::now()))
    }

    async fn catch_up(&self) -> Result<Option<ClockReading>, SubmitError> {
        let Some(cluster) = &self.node.cluster else { return Ok(None) };
        let mut status = self.watch_status();
        tokio::select! {
            biased;
            _ = status.wait_for(|now| now.reason == Some(Unready::NoQuorum)) => {
                Err(SubmitError::Unavailable(Unready::NoQuorum))
            }
            caught_up = cluster.catch_up() => caught_up,
        }
    }

    /// Reads the state of this node at once. In a cluster it may be some seconds old.
    pub fn read_local<T>(&self, view: impl FnOnce(&Machine) -> T) -> Result<T, SubmitError> {
        match self.node.monitor.health.flags().read_error() {
            Some(reason) => Err(SubmitError::Unavailable(reason)),
            None => Ok(view(&self.node.state_machine.state.read().machine)),
        }
    }

    /// How long the log was closed, by the date, within this span of logical time before `now`. It knows only the pauses since
    /// its last snapshot.
    pub fn paused_within(&self, span: Duration, now: Time) -> Duration {
        let pauses = self.node.state_machine.pauses.lock();
        pauses.iter().filter(|(at, _)| now.since(*at) <= span).map(|(_, pause)| *pause).sum()
    }

    /// The whole state at one moment. It includes everything that was acknowledged before the call. Clients are served
    /// meanwhile. See [`restore`](crate::restore).
    pub fn backup(&self) -> BoxFuture<'_, Result<Backup, SubmitError>> {
        Box::pin(async move {
            self.read(|_| ()).await?;
            let state_machine = self.node.state_machine.clone();
            let make = move || state_machine.snapshot_now(&*state_machine.files()?);
            let panicked = || Err(io::Error::other("it panicked"));
            let made = blocking(make).await.unwrap_or_else(panicked);
            // The files are only absent while the node stops.
            made.map(Backup::of).map_err(|_| SubmitError::Unavailable(Unready::Stopping))
        })
    }

    /// The changes after a cursor. `None`: from now on.
    pub fn changes(&self, after: Option<Cursor>) -> Subscription {
        self.node.state_machine.feed.subscribe(after)
    }

    /// Waits until this node has applied the log up to a cursor from another node. Without that, a reader that resumes
    /// on a node that is behind would get a `Resync`.
    pub async fn catch_up_to(&self, cursor: Cursor) -> Result<(), SubmitError> {
        if self.is_in_cluster() && cursor > self.cursor() {
            self.read(|_| ()).await?;
        }
        Ok(())
    }

    /// The changes that other clients, operators or timeouts make to one session, after a cursor: lost grants, recalls,
    /// its end. An idle subscription costs nothing, so there can be one for each session.
    pub fn session_changes(&self, filter: SessionFilter, after: Cursor) -> Subscription {
        self.node.state_machine.feed.subscribe_session(filter, after)
    }

    /// Reports that the client of a session is connected: its waiters are no longer absent.
    pub async fn mark_present(&self, session: SessionId) -> Result<(), SubmitError> {
        let absent = self.read_local(|machine| machine.absent_waiters_of(session))?;
        for tickets in absent.chunks(TICKETS_PER_COMMAND_MAX) {
            self.node.state_machine.waiters.lock().allow_announcement(tickets);
            self.submit(Command::AnnounceListeners { tickets: tickets.to_vec(), open: true })
                .await?;
        }
        Ok(())
    }

    /// Gets a signal whenever a waiter of the session may have become absent.
    pub fn absences(&self, session: SessionId) -> SessionReceiver<()> {
        self.node.state_machine.absences.subscribe(session)
    }

    /// Reports that the connection of a session's client broke. Never blocks.
    pub fn mark_absent(&self, session: SessionId) {
        let waiters = self.read_local(|machine| machine.waiters_of(session)).unwrap_or_default();
        absent_commands(&waiters, limits::RETURN_GRACE)
            .for_each(|absent| self.submit_later(absent));
    }

    /// The cursor after the last change.
    pub fn cursor(&self) -> Cursor {
        self.node.state_machine.feed.end()
    }

    /// The current equivalent of [`Cursor::OLDEST`]. A reader that has received nothing since resumes from here.
    pub fn oldest(&self) -> Cursor {
        self.node.state_machine.feed.oldest()
    }

    /// The cursor before the first kept change at or after a time.
    pub fn cursor_before(&self, time: WallTime) -> Cursor {
        self.node.state_machine.feed.cursor_before(time)
    }

    /// The time from which this node keeps all changes.
    pub fn changes_since(&self) -> WallTime {
        self.node.state_machine.feed.complete_since()
    }

    /// The cursor after a change. A reader that lists the state as of a revision and then subscribes from its cursor
    /// misses nothing.
    pub fn cursor_at(&self, revision: Revision) -> Cursor {
        self.node.state_machine.feed.cursor_at(revision)
    }

    /// Whether this is a cluster node.
    pub fn is_in_cluster(&self) -> bool {
        self.node.cluster.is_some()
    }

    /// The state of the cluster. `None` on a single node.
    pub async fn cluster(&self) -> Option<Report> {
        self.node.cluster.as_ref()?.report().await
    }

    /// The version of this node, or that of a peer at the last handshake. `None` if there was none.
    pub fn version_of(&self, node: u64) -> Option<NodeVersion> {
        match node == self.status().node {
            true => Some(self.node.versions.own(self.node.state_machine.format())),
            false => self.node.versions.of_peer(node),
        }
    }

    /// Tells the other nodes that this one is about to stop. Resolves once all of them have said the same or are down,
    /// so that clients have no node to move to. Never resolves on a single node.
    pub async fn announce_stop(&self) {
        match &self.node.cluster {
            Some(cluster) => cluster.announce_stop().await,
            None => std::future::pending().await,
        }
    }

    /// Changes the cluster. Works on every node, and takes a bounded time.
    pub fn change_cluster(&self, change: ClusterChange) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(async move {
            match &self.node.cluster {
                Some(cluster) => cluster.change(change).await,
                None => Err(ChangeError::Refused(
                    "this is a single node: to form a cluster, restart it with --peers".to_owned(),
                )),
            }
        })
    }

    /// Sends a message to the other nodes, at most once and in order. Does not wait for them, and does not return the
    /// number of listeners. Rejected while this node has no majority: most listeners are then connected to other nodes.
    pub fn broadcast(&self, message: &Message) -> Result<(), SubmitError> {
        let Some(cluster) = &self.node.cluster else { return Ok(()) };
        if let Some(reason) = self.node.monitor.health.flags().read_error() {
            return Err(SubmitError::Unavailable(reason));
        }
        cluster.broadcaster.send(message.clone());
        Ok(())
    }

    /// Sets the handler for messages of other nodes. It replaces the one before.
    pub fn set_message_handler(&self, handler: MessageHandler) {
        if let Some(cluster) = &self.node.cluster {
            cluster.broadcaster.set_handler(handler);
        }
    }

    /// The format version that this node has applied.
    pub fn format_version(&self) -> tenure_core::FormatVersion {
        self.node.state_machine.state.read().machine.format()
    }

    /// The status of the node.
    pub fn status(&self) -> NodeStatus {
        self.node.monitor.health.status()
    }

    /// The status of the node, updated whenever its readiness changes.
    pub fn watch_status(&self) -> watch::Receiver<NodeStatus> {
        self.node.monitor.health.watch()
    }

    /// Measurements since the start.
    pub fn metrics(&self) -> &Metrics {
        &self.node.monitor.metrics
    }

    /// Resolves when the log has ended: after [`stop`](Self::stop), or by itself because the disk returned other data
    /// than was written. It then answers no more requests; another start reads the disk again.
    pub async fn ended(&self) {
        self.node.ended().await;
    }

    /// Rejects new commands, answers accepted ones, records the time and closes the files. Returns within seconds even
    /// if the disk does not respond. A second call does nothing.
    pub async fn stop(&self) {
        if let Some(cluster) = &self.node.cluster {
            cluster.linger().await;
        }
        self.node.stop().await;
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Log").field("status", &self.status()).finish()
    }
}
