//! How a node becomes part of a cluster: it forms a new one, is invited into one, or was a member before.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::context::ClusterContext;
use super::handshake::NodeInfo;
use crate::runtime::{Instant, sleep};
use crate::wal::record::{FIRST_NODE, Member};

/// Pause before the peers of a new cluster are contacted again.
const PEER_RETRY_DELAY: Duration = Duration::from_millis(500);
/// How often the node logs what it is waiting for.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Makes the node a member, and lets it serve clients once it is up to date.
pub(super) async fn run(context: Arc<ClusterContext>, peers: BTreeMap<u64, String>) {
    let is_new = context.membership.members().is_empty();
    // Only node 1 forms a cluster. Other new nodes that know each other would form a second one.
    if is_new && context.membership.node == FIRST_NODE {
        found_cluster(&context, &peers).await;
    } else if is_new {
        tracing::info!(
            event = "cluster_awaited",
            node = context.membership.node,
            "waiting: node {FIRST_NODE} forms a new cluster; to join an existing one, add this node with `tenure cluster add`"
        );
    }
    if context.membership.is_only_voter() {
        stand_by(&context, &peers, |_| true).await;
    }
    context.may_lead.store(true, Ordering::Release);
    if context.membership.is_only_voter() {
        // No other node can win. If openraft has ended, the proposer notices.
        drop(context.raft.trigger().elect().await);
    }
    while context.catch_up().await.is_err() {}
    context.state_machine.start_observing();
    context.state_machine.monitor.health.change(|flags| flags.starting = false);
    // Clients that waited at an earlier start of this node are not connected any more.
    context.state_machine.require_listener_announcements();
    if context.membership.is_only_voter() {
        tokio::select! {
            biased;
            () = invite_peers(&context, &peers) => {}
            never = watch_for_other_clusters(&context, &peers) => match never {},
        }
        // The node may have gone on standby while the last peer joined.
        context.is_on_standby.store(false, Ordering::Release);
        context.state_machine.monitor.health.change(|flags| flags.starting = false);
    }
}

/// Whether to log again what the node is waiting for.
fn is_due(last_logged: &mut Option<Instant>) -> bool {
    let is_due = last_logged.is_none_or(|last_logged| last_logged.elapsed() >= LOG_INTERVAL);
    if is_due {
        *last_logged = Some(Instant::now());
    }
    is_due
}

/// Forms a new cluster once all its nodes have answered and none belongs to another one. A majority is not enough: the
/// member list identifies each node by its log from the first entry on.
async fn found_cluster(context: &ClusterContext, peers: &BTreeMap<u64, String>) {
    let mut last_logged = None;
    loop {
        let (nodes, missing) = contact_peers(context, peers).await;
        if !context.membership.members().is_empty() {
            // A leader has added this node.
            return;
        }
        if let Some(other) = nodes.values().find(|info| info.cluster.is_some()) {
            tracing::warn!(
                event = "cluster_exists",
                peer = other.node,
                "this node is not a member: add it with `tenure cluster add`"
            );
            return;
        }
        if missing.is_empty() {
            let cluster = context.membership.own_info().log;
            let member = |info: &NodeInfo| Member {
                peer: peers[&info.node].clone(),
                log: info.log,
                cluster,
            };
            let members: BTreeMap<_, _> =
                nodes.iter().map(|(id, info)| (*id, member(info))).collect();
            match context.raft.initialize(members).await {
                Ok(()) => tracing::info!(event = "cluster_begun", nodes = nodes.len()),
                Err(error) => tracing::error!(event = "cluster_not_begun", %error),
            }
            return;
        }
        if is_due(&mut last_logged) {
            for (peer, why) in missing {
                tracing::info!(event = "peer_awaited", peer, %why);
            }
        }
        sleep(PEER_RETRY_DELAY).await;
    }
}

/// Blocks a single-voter node while another cluster may hold the same locks. TTLs are paused meanwhile.
///
/// That is the case while a configured peer belongs to another cluster and is a rival. It is also the case once any
/// peer has shown a later list of members: then this node has an older copy of its data, from before other nodes had
/// votes, and waits for the leader to call it.
async fn stand_by(
    context: &ClusterContext,
    peers: &BTreeMap<u64, String>,
    is_rival: impl Fn(&NodeInfo) -> bool,
) {
    let (mut last_logged, mut latest) = (None, None);
    loop {
        let others = query_peers(context, peers).await;
        // Read again each time: nodes may have joined meanwhile, which changes this node's cluster id.
        let own = context.membership.own_info();
        let of_own_cluster = others.iter().filter(|other| other.cluster == own.cluster);
        // Kept, because the peer that reported it may be down by now.
        latest = of_own_cluster.map(|other| other.members_from).chain([latest]).max().flatten();
        let is_old = latest > own.members_from && context.membership.is_only_voter();
        let rival = others.iter().find(|other| is_foreign(context, other) && is_rival(other));
        if !is_old && rival.is_none() {
            break;
        }
        context.is_on_standby.store(true, Ordering::Release);
        context.state_machine.monitor.health.change(|flags| flags.starting = true);
        if is_due(&mut last_logged) {
            log_standby_reason(is_old, rival);
        }
        sleep(PEER_RETRY_DELAY).await;
    }
    context.is_on_standby.store(false, Ordering::Release);
}

/// Whether a node belongs to another cluster, and is not a member of this one either.
fn is_foreign(context: &ClusterContext, other: &NodeInfo) -> bool {
    let known = context.membership.member(other.node);
    let is_member = known.is_some_and(|member| member.log == other.log);
    other.cluster.is_some() && other.cluster != context.membership.own_info().cluster && !is_member
}

fn log_standby_reason(is_old: bool, rival: Option<&NodeInfo>) {
    if is_old {
        tracing::error!(
            event = "data_is_old",
            "this node's data is an older copy, from before other nodes joined: it waits for the leader. If it has served clients \
             since, it needs an empty directory and `tenure cluster add`"
        );
    }
    if let Some(rival) = rival {
        let remedy = match rival.is_serving {
            true => {
                "if that cluster is the right one, this node needs an empty directory and `tenure cluster add`"
            }
            false => {
                "if that node was removed from this cluster, stop it and remove it from `peers`; if it is new, check its peer secret"
            }
        };
        tracing::error!(
            event = "cluster_rivalled",
            peer = rival.node,
            "this peer belongs to another cluster, which may have granted the same locks: this node does not serve clients until the peer is stopped; {remedy}"
        );
    }
}

/// Goes on standby from now on whenever a peer of another cluster serves clients. A peer that does not is no danger
/// while this node does.
async fn watch_for_other_clusters(
    context: &ClusterContext,
    peers: &BTreeMap<u64, String>,
) -> Infallible {
    loop {
        stand_by(context, peers, |other| other.is_serving).await;
        context.state_machine.monitor.health.change(|flags| flags.starting = false);
        sleep(PEER_RETRY_DELAY).await;
    }
}

/// The nodes that answer at the addresses of the configured peers. One that is silent is taken not to serve clients.
async fn query_peers(context: &ClusterContext, peers: &BTreeMap<u64, String>) -> Vec<NodeInfo> {
    let others = peers.iter().filter(|(node, _)| **node != context.membership.node);
    let probes = others.map(|(node, address)| async move {
        let known = Member { peer: address.clone(), ..Member::default() };
        let probed = context.dialer().probe(*node, &known).await;
        probed.map_or_else(|why| refusing(*node, &why), |(info, _)| Some(info))
    });
    futures::future::join_all(probes).await.into_iter().flatten().collect()
}

/// A node that refuses a probe has another peer secret or an earlier version, and may belong to any cluster. It keeps
/// this node from starting, but does not stop it once it serves: it may as well be a new node with a wrong secret.
fn refusing(node: u64, why: &io::Error) -> Option<NodeInfo> {
    let unknown = NodeInfo {
        node,
        log: u64::MAX,
        incarnation: 0,
        cluster: Some(u64::MAX),
        members_from: None,
        is_serving: false,
    };
    // An error of the operating system comes from a firewall, not from a node.
    let is_refusal = why.kind() == io::ErrorKind::PermissionDenied && why.raw_os_error().is_none();
    is_refusal.then_some(unknown)
}

async fn contact_peers(
    context: &ClusterContext,
    peers: &BTreeMap<u64, String>,
) -> (BTreeMap<u64, NodeInfo>, BTreeMap<u64, io::Error>) {
    let own = context.membership.own_info();
    let (mut answered, mut missing) = (BTreeMap::from([(own.node, own)]), BTreeMap::new());
    for (node, address) in peers.iter().filter(|(node, _)| **node != own.node) {
        let known = Member { peer: address.clone(), ..Member::default() };
        match context.dialer().connect(*node, &known).await {
            Ok((_, info)) => drop(answered.insert(*node, info)),
            Err(why) => drop(missing.insert(*node, why)),
        }
    }
    (answered, missing)
}

/// Invites the configured peers of a single node. It stays the only voter until all of them have caught up and a
/// majority responds: with a single other voter it could not commit without that node.
async fn invite_peers(context: &ClusterContext, peers: &BTreeMap<u64, String>) {
    let Some(address) = peers.get(&context.membership.node).filter(|_| peers.len() > 1) else {
        return;
    };
    let members = context.membership.members();
    let is_named = members.get(&context.membership.node).is_some_and(|own| own.peer == *address);
    if (!is_named || members.len() == 1)
        && let Err(why) = context.set_own_address(address).await
    {
        return tracing::error!(event = "cluster_not_begun", %why);
    }
    let others = peers.iter().filter(|(node, _)| **node != context.membership.node);
    while context.membership.is_only_voter() {
        for (node, peer) in others.clone() {
            while context.membership.is_only_voter()
                && let Err(why) = context.admit(*node, peer.clone()).await
            {
                tracing::info!(event = "peer_awaited", peer = node, %why);
                sleep(LOG_INTERVAL).await;
            }
        }
        match context.promote(others.clone().map(|(node, _)| *node).collect()).await {
            Ok(()) => tracing::info!(event = "cluster_begun", nodes = peers.len()),
            Err(why) => {
                tracing::info!(event = "majority_awaited", %why);
                sleep(LOG_INTERVAL).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::handshake::rejected;
    use super::*;

    #[test]
    fn only_a_node_refuses_a_probe() {
        const EACCES: i32 = 13;
        assert!(refusing(2, &rejected("this is node 3, not 2".to_owned())).is_some());
        assert!(refusing(2, &io::Error::from_raw_os_error(EACCES)).is_none());
        assert!(refusing(2, &io::ErrorKind::ConnectionRefused.into()).is_none());
    }
}
