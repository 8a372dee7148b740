//! Turns queued commands into log entries: drains the queue, assigns a timestamp and writes the batch through Raft.
//! Commands that arrive while one entry is synced form the next, so many callers share a sync, and a single caller
//! waits for no other. The next entry does not wait until the one before is committed or applied.

mod clustered;
mod idle_polling;
mod pipeline;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::{ReadPolicy, ServerState};
use tenure_core::{Batch, Command, FormatVersion, Time, limits};

use crate::clock::{ClockReading, FIRST_TICK_DELAY, LogClock, next_tick_at};
use crate::injected_bug::{InjectedBug, has_bug};
use crate::monitor::Monitor;
use crate::proposal::Proposal;
use crate::queue::{BATCH_COMMANDS_MAX, Disconnect, DrainedBatch, Responder, absent_commands};
use crate::raft::applier::Raft;
use crate::raft::state_machine::StateMachine;
use crate::runtime::{Instant, poll_until, sleep_until, wall_time};
use idle_polling::{IdlePolling, POLL_MAX};
use pipeline::{Pipeline, RaftStopped};

/// Smaller differences are rounding errors of microseconds.
const DROPPED_MIN: Duration = Duration::from_millis(1);
/// Snapshots up to this size are taken as often as configured.
const SMALL_SNAPSHOT_BYTES: u64 = 16 << 20;
/// Time between two snapshots that are taken because the disk is full.
const FULL_DISK_SNAPSHOT_INTERVAL: Duration = Duration::from_secs(5);
/// Entries that are written after the request to stop, for commands that were accepted before it.
const LAST_BATCHES_MAX: usize = 64;

/// Proposes the entries of a node.
pub(crate) struct Proposer {
    raft: Raft,
    pipeline: Pipeline,
    state_machine: Arc<StateMachine>,
    monitor: Arc<Monitor>,
    stopping: Arc<AtomicBool>,
    snapshot_log_bytes: u64,
    clock: Instant,
    log_clock: LogClock,
    stamped: (Time, Instant),
    term: Option<u64>,
    full_disk_snapshot_at: Option<Instant>,
    idle_polling: IdlePolling,
}

impl Proposer {
    /// A proposer for a log whose last batch has this timestamp.
    pub(crate) fn new(
        raft: Raft,
        state_machine: Arc<StateMachine>,
        stopping: Arc<AtomicBool>,
        snapshot_log_bytes: u64,
        stamp: Time,
    ) -> Self {
        let clock = Instant::now();
        let monitor = state_machine.monitor.clone();
        let last = stamp.max(state_machine.now());
        Proposer {
            raft,
            pipeline: Pipeline::default(),
            state_machine,
            monitor,
            stopping,
            snapshot_log_bytes,
            clock,
            log_clock: LogClock::new(last, Duration::ZERO),
            stamped: (last, clock),
            term: None,
            full_disk_snapshot_at: None,
            idle_polling: IdlePolling::default(),
        }
    }

    /// Raises the log of a single node to this format version, and proposes entries until the node stops or openraft ends.
    pub(crate) async fn run(mut self, format: FormatVersion) {
        if self.serve(format).await == Err(RaftStopped) {
            self.report_stopped().await;
        }
    }

    async fn report_stopped(&self) {
        if !self.monitor.is_stopping() {
            // openraft's own log is off. After its end, each call returns the reason.
            let error = self.raft.with_raft_state(|_| ()).await.err().map(|it| it.to_string());
            tracing::error!(
                event = "log_ended",
                error,
                "the storage has stopped unexpectedly, and this node does not serve clients any more: check the \
                 disk, and restart the server"
            );
        }
        self.monitor.health.change(|flags| flags.stalled = true);
        self.monitor.queue.close();
    }

    async fn serve(&mut self, format: FormatVersion) -> Result<(), RaftStopped> {
        self.begin_term(format).await?;
        self.mark_waiters_absent().await?;
        if self.is_snapshot_due() {
            // A copy, or the next start, would replay the same log again. A process that crashes often might never
            // finish that.
            self.state_machine.snapshot_in_place_once();
            self.compact_log().await?;
        }
        self.state_machine.start_observing();
        self.monitor.health.change(|flags| flags.starting = false);
        let mut first_tick = Some(Instant::now() + FIRST_TICK_DELAY);
        while !self.stopping.load(Ordering::Acquire) {
            let queue = &self.monitor.queue;
            // The next entry is synced while the last one is applied.
            let overlaps = !queue.is_empty() && !queue.has_disconnects();
            self.pipeline.drain_to(overlaps.into()).await?;
            let due = self.next_tick(first_tick);
            if !overlaps {
                self.wait_for_work(due).await;
            }
            self.monitor.queue.collect_keep_alives(|| self.state_machine.session_count()).await;
            if self.stopping.load(Ordering::Acquire) {
                break;
            }
            let mut batch = drain_queue(&self.state_machine, disconnect_command);
            if due.is_some_and(|due| due <= Instant::now()) {
                first_tick = None;
                if batch.commands.is_empty() {
                    batch.commands.push(Command::Tick);
                    batch.responders.push(Responder::Detached);
                }
            }
            self.idle_polling.record_batch(batch.commands.len());
            self.propose(batch).await?;
            self.compact_log().await?;
        }
        self.finish().await
    }

    // Commits the commands that were accepted before the stop, and a last tick, so that a restart loses no time.
    async fn finish(&mut self) -> Result<(), RaftStopped> {
        for _ in 0..LAST_BATCHES_MAX {
            self.pipeline.drain().await?;
            let batch = drain_queue(&self.state_machine, disconnect_command);
            if batch.commands.is_empty() {
                break;
            }
            self.propose(batch).await?;
        }
        if self.state_machine.deadline().is_some() {
            self.propose_own(vec![Command::Tick]).await?;
        }
        self.pipeline.drain().await
    }

    // None while entries are not applied: they change the deadlines.
    fn next_tick(&self, first: Option<Instant>) -> Option<Instant> {
        let deadline = self.state_machine.deadline().filter(|_| self.pipeline.is_empty());
        let (last, stamped) = self.stamped;
        let due = next_tick_at(last, stamped, deadline)?;
        Some(first.map_or(due, |first| due.min(first)))
    }

    async fn wait_for_work(&mut self, due: Option<Instant>) {
        let began = Instant::now();
        if self.idle_polling.is_worthwhile() {
            poll_until(POLL_MAX, || !self.monitor.queue.is_empty()).await;
        }
        self.sleep_until_work(due).await;
        self.idle_polling.record_wait(began.elapsed());
    }

    async fn sleep_until_work(&self, due: Option<Instant>) {
        if !self.monitor.queue.is_empty() {
            return;
        }
        let Some(due) = due else { return self.monitor.queue.woken().await };
        tokio::select! {
            biased;
            () = self.monitor.queue.woken() => {}
            () = sleep_until(due) => {}
        }
    }

    async fn propose(&mut self, batch: DrainedBatch) -> Result<(), RaftStopped> {
        let DrainedBatch { commands, responders } = batch;
        if commands.is_empty() {
            return Ok(());
        }
        self.monitor.metrics.batch_written(commands.len());
        let proposal = self.stamp(commands);
        self.monitor.queue.add_in_flight(responders, Instant::now());
        self.write(proposal).await
    }

    /// Proposes commands for which no client waits, and waits until they are applied.
    async fn propose_own(&mut self, commands: Vec<Command>) -> Result<(), RaftStopped> {
        let proposal = self.stamp(commands);
        self.monitor.queue.add_in_flight(Vec::new(), Instant::now());
        self.write(proposal).await?;
        self.pipeline.drain().await
    }

    /// Resolves once the proposal is on this node's disk.
    async fn write(&mut self, proposal: Proposal) -> Result<(), RaftStopped> {
        self.pipeline.append(&self.raft, proposal).await?;
        let log = self.state_machine.files().map_err(|_| RaftStopped)?.log.clone();
        log.written(u64::MAX).await.map_err(|_| RaftStopped)
    }

    fn stamp(&mut self, commands: Vec<Command>) -> Proposal {
        let committed = self.state_machine.now();
        // Locked before the clock is read, so that no later reader continues from the previous timestamp.
        let mut last_stamp = self.monitor.last_stamp.lock();
        let now = Instant::now();
        let extra =
            if has_bug(InjectedBug::RunsClockFast) { now - self.clock } else { Duration::ZERO };
        let stamp = self.log_clock.stamp(now - self.clock + extra / 10, committed);
        *last_stamp = Some((ClockReading { time: stamp, at: now }, self.term));
        drop(last_stamp);
        let (last, stamped) = std::mem::replace(&mut self.stamped, (stamp, now));
        let dropped = (now - stamped).saturating_sub(stamp.since(last));
        // While nothing has a deadline nothing is written, and the time in between does not matter.
        if dropped >= DROPPED_MIN && self.state_machine.deadline().is_some() {
            self.monitor.metrics.clock_stalled(dropped);
        }
        Proposal::new(Batch { now: stamp, wall: wall_time(), commands })
    }

    // The clock continues from the last entry of the log. No client is connected for the requests of an earlier term.
    async fn begin_term(&mut self, format: FormatVersion) -> Result<(), RaftStopped> {
        let elected = self.raft.wait(None).state(ServerState::Leader, "own election").await;
        let term = elected.map_err(|_| RaftStopped)?.current_term;
        self.term = Some(term);
        self.monitor.health.set_term(term);
        // The last entries of the earlier process may raise the format.
        self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await.map_err(|_| RaftStopped)?;
        self.log_clock = LogClock::new(self.stamped.0, self.clock.elapsed());
        let raise =
            (format > self.state_machine.format()).then_some(Command::RaiseFormat { to: format });
        self.propose_own(raise.into_iter().chain([Command::NewTerm]).collect()).await
    }

    // Sessions whose client waited when the process ended have some time to reconnect before others are granted the
    // lock.
    async fn mark_waiters_absent(&mut self) -> Result<(), RaftStopped> {
        let waiters = self.state_machine.state.read().machine.returning_waiters();
        for absent in absent_commands(&waiters, limits::WAITER_GRACE) {
            self.propose_own(vec![absent]).await?;
        }
        Ok(())
    }

    fn is_snapshot_due(&self) -> bool {
        let metrics = &self.monitor.metrics;
        snapshot_pays(metrics.log_bytes(), self.snapshot_log_bytes, metrics.snapshot_bytes())
    }

    // On a full disk two small snapshots free the segments before them, long before the log has its usual length.
    fn is_disk_snapshot_due(&mut self) -> bool {
        let lately =
            self.full_disk_snapshot_at.is_some_and(|at| at.elapsed() < FULL_DISK_SNAPSHOT_INTERVAL);
        if self.monitor.metrics.log_bytes() == 0 || lately || !self.monitor.health.flags().full {
            return false;
        }
        self.full_disk_snapshot_at = Some(Instant::now());
        true
    }

    // openraft ignores a request until it has seen the end of the previous snapshot, so the request is repeated until one
    // begins. Its metrics do not show that end if the snapshot covers no new entry.
    async fn compact_log(&mut self) -> Result<(), RaftStopped> {
        // Read first: a snapshot stays due until just before its end.
        let is_building = self.state_machine.is_building_snapshot.load(Ordering::Acquire);
        if (!is_building && self.is_snapshot_due()) || self.is_disk_snapshot_due() {
            self.raft.trigger().snapshot().await.map_err(|_| RaftStopped)?;
        }
        if let Some(upto) = self.state_machine.take_purge() {
            self.raft.trigger().purge_log(upto).await.map_err(|_| RaftStopped)?;
        }
        Ok(())
    }
}

/// Whether a snapshot is due. A large snapshot waits for as much log as its own size, so that a node that receives it
/// still finds the log after it, however large the state is. (Redis rewrites its append-only file by the same rule.)
fn snapshot_pays(logged: u64, at_least: u64, newest: u64) -> bool {
    logged >= at_least && (logged >= newest || newest <= SMALL_SNAPSHOT_BYTES)
}

// On a single node no other node can have delivered a grant to the client.
fn disconnect_command(disconnect: &Disconnect, in_session: bool) -> Command {
    match in_session && disconnect.is_connection_lost() {
        true => disconnect.absent(true),
        false => Command::Detach(disconnect.detach()),
    }
}

/// Takes the queued commands for one entry. `command_for` converts the disconnect of a waiting client to a command; its
/// second argument is whether the request is in a session.
///
/// Disconnects come first: a newer connection for the same request can only be among the commands after them, and must
/// not be cancelled in its place.
pub(crate) fn drain_queue(
    state_machine: &StateMachine,
    command_for: impl Fn(&Disconnect, bool) -> Command,
) -> DrainedBatch {
    let mut batch = DrainedBatch::default();
    let monitor = &state_machine.monitor;
    let disconnects = monitor.queue.take_disconnects(BATCH_COMMANDS_MAX);
    if !disconnects.is_empty() {
        // Before the waiters are locked: installing a snapshot takes the two locks in the other order.
        let commands: Vec<Option<Command>> = {
            let state = state_machine.state.read();
            disconnects
                .iter()
                .map(|disconnect| {
                    let in_session = state.machine.is_in_session(disconnect.ticket);
                    // In a session the position stays as it is, which needs no entry.
                    let stays = in_session && disconnect.asked_to_retry;
                    (!stays).then(|| command_for(disconnect, in_session))
                })
                .collect()
        };
        let mut waiters = state_machine.waiters.lock();
        for (disconnect, command) in disconnects.iter().zip(commands) {
            if waiters.disconnect(disconnect)
                && let Some(command) = command
            {
                batch.commands.push(command);
                batch.responders.push(Responder::Detached);
            }
        }
    }
    let flags = monitor.health.flags();
    monitor.queue.take(&mut batch, |command| {
        // Commands that were accepted before a stop are still executed.
        if flags.full { flags.write_error(command) } else { None }
    });
    state_machine.waiters.lock().retain_listeners(&mut batch.commands);
    batch
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_snapshot_waits_for_as_much_log() {
        const MIB: u64 = 1 << 20;
        assert!(!snapshot_pays(63 * MIB, 64 * MIB, 0));
        assert!(snapshot_pays(64 * MIB, 64 * MIB, 64 * MIB));
        assert!(!snapshot_pays(499 * MIB, 64 * MIB, 500 * MIB));
        assert!(snapshot_pays(500 * MIB, 64 * MIB, 500 * MIB));
        assert!(
            snapshot_pays(1, 1, SMALL_SNAPSHOT_BYTES),
            "small snapshots are taken as often as configured"
        );
    }
}
