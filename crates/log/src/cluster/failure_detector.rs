//! Watches the other nodes: whether a majority responds, and which nodes are gone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tenure_core::Unready;

use super::context::ClusterContext;
use super::readiness::ApplyDelay;
use crate::runtime::sleep;

/// Time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// An entry that is not on disk after this time blocks the node.
const UNWRITTEN_MAX: Duration = Duration::from_millis(250);
/// A node that was silent for this long is taken to have ended, with all its client connections.
const NODE_GONE_AFTER: Duration = Duration::from_secs(5);

/// Checks the other nodes for as long as this one runs.
pub(super) async fn run(context: Arc<ClusterContext>) {
    let (mut gone, mut apply_delay) = (BTreeSet::new(), ApplyDelay::default());
    loop {
        tokio::select! {
            biased;
            () = context.membership.changed() => {}
            () = sleep(CHECK_INTERVAL) => {}
        }
        wait_for_slow_disk(&context);
        let monitor = &context.state_machine.monitor;
        monitor.report_alive();
        let leadership = context.membership.leadership();
        monitor.health.set_leadership(leadership.term, leadership.leader);
        monitor.health.set_follower_lags(follower_lags(&context));
        let fault = context.fault(&mut apply_delay);
        monitor.health.set_cluster_fault(fault.clone());
        context.update_heartbeats();
        if fault.is_some() {
            context.queue().fail_pending(Unready::NoQuorum);
        }
        context.connections.retain_members(&context.membership.members());
        report_gone_nodes(&context, &mut gone);
    }
}

/// Blocks the log's thread while the disk hangs. The node then sends nothing, and the others treat it like one that is down.
/// Otherwise a leader that can apply nothing would keep its followers by heartbeats.
fn wait_for_slow_disk(context: &ClusterContext) {
    if let Ok(files) = context.state_machine.files()
        && files.log.unwritten_for().is_some_and(|time| time >= UNWRITTEN_MAX)
    {
        files.log.flush();
    }
}

/// On the leader: how many entries each other node lacks. One that has not replied in this term may lack all.
fn follower_lags(context: &ClusterContext) -> BTreeMap<u64, u64> {
    let metrics = context.raft_metrics(Clone::clone);
    let last = metrics.last_log_index.unwrap_or(0);
    let others = metrics.replication.iter().flatten().filter(|(node, _)| **node != metrics.id);
    others
        .map(|(node, matched)| (*node, last.saturating_sub(matched.map_or(0, |id| id.index))))
        .collect()
}

/// On the leader: when a node is gone, the clients that waited there must repeat their requests at another node. The
/// other nodes announce the listeners that they have.
fn report_gone_nodes(context: &ClusterContext, gone: &mut BTreeSet<u64>) {
    if context.membership.leading_term().is_none() {
        return gone.clear();
    }
    for (node, member) in context.membership.members() {
        let is_other = node != context.membership.node;
        if !is_other || context.connections.get(node, &member).silent_for() < NODE_GONE_AFTER {
            gone.remove(&node);
        } else if gone.insert(node) {
            tracing::warn!(
                event = "peer_gone",
                peer = node,
                "this peer is silent: its waiting clients lose their position unless they reconnect to another node"
            );
            context.state_machine.require_listener_announcements();
        }
    }
}
