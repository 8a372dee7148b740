//! The proposer of a cluster node: while the node leads, it proposes the commands that all nodes have forwarded to it.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use openraft::async_runtime::WatchReceiver;
use tenure_core::Command;

use super::Proposer;
use super::pipeline::{Pipeline, RaftStopped};
use crate::clock::LogClock;
use crate::cluster::context::ClusterContext;
use crate::injected_bug::{InjectedBug, has_bug};
use crate::proposal::Proposal;
use crate::runtime::{Instant, after_ready_tasks, sleep, sleep_until};
use crate::wal::record::Origin;

/// Entries that a leader replicates at the same time. Each node bounds the bytes that it has forwarded.
const UNAPPLIED_ENTRIES_MAX: usize = 256;
/// How often an idle node checks whether the log needs a snapshot.
const COMPACTION_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The longest time in a simulation until the batches that have arrived are read.
const SIMULATED_READ_DELAY_MAX: Duration = Duration::from_micros(100);

impl Proposer {
    /// Proposes entries whenever this node leads, until openraft ends.
    pub(crate) async fn run_clustered(mut self, context: Arc<ClusterContext>) {
        while self.serve_clustered(&context).await.is_ok() {}
        self.report_stopped().await;
    }

    async fn serve_clustered(&mut self, context: &ClusterContext) -> Result<(), RaftStopped> {
        self.check_raft_running()?;
        if let Some(term) = context.proposing_term() {
            // Each node sees in its log which entries were committed. A leader whose term has ended does not wait for that.
            tokio::select! {
                biased;
                () = context.membership.deposed(term) => {}
                led = self.lead(context, term) => led?,
            }
            self.pipeline = Pipeline::default();
            context.inbox.close();
        }
        self.compact_log().await?;
        tokio::select! {
            biased;
            () = context.membership.changed() => {}
            () = sleep(COMPACTION_CHECK_INTERVAL) => {}
        }
        Ok(())
    }

    // openraft stops on a storage error but keeps reporting the last leader. After a panic its metrics channel is
    // closed.
    fn check_raft_running(&self) -> Result<(), RaftStopped> {
        let mut metrics = self.raft.metrics();
        let has_failed = metrics.borrow_and_update().running_state.is_err();
        let is_closed = matches!(metrics.changed().now_or_never(), Some(Err(_)));
        if has_failed || is_closed { Err(RaftStopped) } else { Ok(()) }
    }

    // The clock continues from the last entry of the log, committed or not: it stood still since. Timestamps of this
    // node's earlier, uncommitted entries do not count.
    async fn lead(&mut self, context: &ClusterContext, term: u64) -> Result<(), RaftStopped> {
        let last = self.state_machine.last_stamp();
        self.log_clock = LogClock::new(last, self.clock.elapsed());
        self.stamped = (last, Instant::now());
        self.term = Some(term);
        self.monitor.metrics.elected();
        context.inbox.open(term);
        // Clients of the former leader may be disconnected. The nodes announce the listeners that they have.
        let raise = context.next_format().map(|to| Command::RaiseFormat { to });
        self.write_own(raise.into_iter().chain([Command::NewTerm]).collect(), term).await?;
        // Waiting clients in sessions count as connected: most are connected to another node, and a lock that is
        // released now is granted to the next of them at once.
        while context.proposing_term() == Some(term) {
            self.check_raft_running()?;
            // During a leadership transfer nothing is added, so that the successor can catch up.
            let ticks = context.inbox.is_open() && !has_bug(InjectedBug::NeverTicks);
            let due = self.next_tick(None).filter(|_| ticks);
            tokio::select! {
                biased;
                () = wait_for_batches(context, due) => {}
                drained = self.pipeline.drain(), if !self.pipeline.is_empty() => drained?,
            }
            self.pipeline.drain_to(UNAPPLIED_ENTRIES_MAX - 1).await?;
            // Batches that have arrived during the last sync are read first, and share this entry.
            after_ready_tasks(SIMULATED_READ_DELAY_MAX).await;
            if let Some(to) = context.next_format().filter(|_| context.inbox.is_open()) {
                self.write_own(vec![Command::RaiseFormat { to }], term).await?;
            }
            let batches = context.inbox.take();
            let ids = batches.iter().map(|batch| batch.id).collect();
            let mut commands: Vec<_> =
                batches.into_iter().flat_map(|batch| batch.commands).collect();
            if commands.is_empty() && due.is_some_and(|due| due <= Instant::now()) {
                commands.push(Command::Tick);
            }
            if !commands.is_empty() {
                let proposal = self.forwarded_proposal(commands, Origin { term, batches: ids });
                self.write(proposal).await?;
            }
            self.compact_log().await?;
        }
        Ok(())
    }

    /// Writes commands for which no client waits, and waits until they are applied.
    async fn write_own(&mut self, commands: Vec<Command>, term: u64) -> Result<(), RaftStopped> {
        let proposal = self.forwarded_proposal(commands, Origin { term, batches: Vec::new() });
        self.write(proposal).await?;
        self.pipeline.drain().await
    }

    fn forwarded_proposal(&mut self, commands: Vec<Command>, origin: Origin) -> Proposal {
        self.monitor.metrics.batch_written(commands.len());
        Proposal { is_local: false, origin: Some(origin), ..self.stamp(commands) }
    }
}

async fn wait_for_batches(context: &ClusterContext, due: Option<Instant>) {
    if !context.inbox.is_empty() {
        return;
    }
    let due = due.unwrap_or_else(|| Instant::now() + COMPACTION_CHECK_INTERVAL);
    tokio::select! {
        biased;
        () = context.inbox.woken() => {}
        () = context.membership.changed() => {}
        () = sleep_until(due) => {}
    }
}
