//! Starting and running a cluster node.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tokio::sync::{oneshot, watch};

use super::{Node, NodeParts, close, start_raft};
use crate::cluster::context::ClusterContext;
use crate::cluster::dialer::Dialer;
use crate::cluster::handle::ClusterRequests;
use crate::cluster::membership::MembershipView;
use crate::cluster::peer_connection::PeerConnections;
use crate::cluster::tasks;
use crate::error::OpenError;
use crate::fault::Fault;
use crate::injected_bug::{InjectedBug, has_bug};
use crate::proposer::Proposer;
use crate::raft::network::Network;
use crate::runtime::{random, sleep};

/// How often the node logs that it waits for a majority.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Waits for a majority, for any time: until then the node can answer nothing, not even whether a client is authorized.
pub(super) async fn until_ready<T>(
    ready: impl Future<Output = T>,
    node: &Node,
    fault: &watch::Sender<Option<Fault>>,
) -> Result<(), OpenError> {
    let (mut ready, mut faults) = (pin!(ready), node.monitor.health.cluster_faults());
    loop {
        tokio::select! {
            biased;
            _ = &mut ready => break,
            () = node.ended() => break,
            () = node.versions.found_too_old() => break,
            _ = faults.changed() => {}
            () = sleep(LOG_INTERVAL) => {}
        }
        // A new node is no member either, but waits to be added.
        let found = faults.borrow_and_update().clone().filter(|it| *it != Fault::Removed);
        tracing::info!(event = "majority_awaited", why = found.as_ref().map(Fault::to_string));
        fault.send_replace(found);
    }
    let Some(found) = node.versions.unknown_format() else { return Ok(()) };
    node.stop().await;
    Err(OpenError::NewerFormat {
        what: "the cluster".into(),
        found,
        known: node.versions.format_max(),
    })
}

/// Runs the node on the log's thread.
pub(super) async fn run(
    parts: NodeParts,
    requests: ClusterRequests,
    stopping: Arc<AtomicBool>,
    started: oneshot::Sender<Result<(), OpenError>>,
) {
    let NodeParts {
        store,
        state_machine,
        stamp,
        snapshot_log_bytes,
        identity,
        cluster,
        versions,
        dir,
    } = parts;
    let cluster = cluster.expect("only a cluster node has cluster requests");
    store.cache_for_peers();
    let incarnation = if has_bug(InjectedBug::ReusesIncarnations) { 0 } else { random() };
    state_machine.monitor.queue.begin_incarnation(identity.node, incarnation);
    let log = if has_bug(InjectedBug::IgnoresLogIds) { identity.node } else { identity.log };
    let health = state_machine.monitor.health.clone();
    let membership = Arc::new(MembershipView::new(identity.node, log, cluster.peers, health));
    let dialer =
        Dialer::new(cluster.transport.clone(), membership.clone(), state_machine.clone(), versions);
    let connections = Arc::new(PeerConnections::new(dialer));
    let network = Network(Some(connections.clone()));
    let starting = start_raft(identity.node, network, store, state_machine.clone(), &dir);
    let raft = match starting.await {
        Ok(raft) => raft,
        Err(error) => return drop(started.send(Err(error))),
    };
    membership.follow(raft.server_metrics());
    drop(started.send(Ok(())));
    let proposer = Proposer::new(
        raft.clone(),
        state_machine.clone(),
        stopping.clone(),
        snapshot_log_bytes,
        stamp,
    );
    let context = ClusterContext::new(
        membership,
        connections,
        raft.clone(),
        state_machine,
        requests.broadcaster.clone(),
    );
    tasks::run(context, requests, proposer, stopping).await;
    close(&raft).await;
}
