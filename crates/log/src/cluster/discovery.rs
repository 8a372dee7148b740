//! How a node finds another cluster with the same locks, and lets node 1 find this one. `standing` judges what is found.

use std::io;
use std::time::Duration;

use super::context::ClusterContext;
use super::handshake::NodeInfo;
use super::membership::MembershipView;
use super::sightings::{ROUND_INTERVAL, Sightings};
use super::standing::{StandbyReason, Standing};
use crate::runtime::{Instant, sleep};
use crate::wal::record::{FIRST_NODE, Member};

/// How often the node logs what it is waiting for.
pub(super) const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Counts the rounds in which the node can be called, and logs what needs an operator.
pub(super) async fn listen(membership: &MembershipView) {
    let (mut last_logged, mut was_outdated) = (None, false);
    loop {
        sleep(ROUND_INTERVAL).await;
        if let Standing::Standby(reason) = membership.observe(Sightings::end_round)
            && reason != StandbyReason::Listening
            && is_due(&mut last_logged)
        {
            log_standby(reason);
        }
        let is_outdated = membership.node == FIRST_NODE && has_outdated_peers(membership);
        if is_outdated && !was_outdated {
            tracing::warn!(
                event = "peers_outdated",
                "`peers` names no other member: list them all, so that this node can find its cluster after a loss of its data"
            );
        }
        was_outdated = is_outdated;
    }
}

/// Calls node 1 while it has no vote or was removed, so that it forms no second cluster. All members call a voter anyway.
pub(super) async fn call_first_node(context: &ClusterContext) {
    let membership = &context.membership;
    if membership.node == FIRST_NODE {
        return;
    }
    let mut address = membership.peers.get(&FIRST_NODE).cloned();
    loop {
        let listed = membership.member(FIRST_NODE).map(|first| first.peer);
        address = listed.filter(|peer| !peer.is_empty()).or(address);
        if let Some(address) = &address
            && !membership.voters().contains(&FIRST_NODE)
            && membership.standing().is_electable()
        {
            // Only the call matters.
            probe(context, FIRST_NODE, address).await;
        }
        sleep(ROUND_INTERVAL).await;
    }
}

/// Records which nodes answer at the configured addresses, if this node has the only vote. Returns whether it has.
pub(super) async fn ask_peers(context: &ClusterContext) -> bool {
    let membership = &context.membership;
    let has_only_vote = membership.standing().has_only_vote();
    let asked = membership.other_peers().filter(|_| has_only_vote);
    let probes = asked.map(|(node, address)| probe(context, *node, address));
    let answers: Vec<_> = futures::future::join_all(probes).await.into_iter().flatten().collect();
    membership.observe(|sightings| sightings.record_answers(&answers));
    has_only_vote
}

/// Repeats [`ask_peers`] until other nodes vote. A cluster that shrinks to this node later has no rival to look for.
pub(super) async fn watch_peers(context: &ClusterContext) {
    loop {
        sleep(ROUND_INTERVAL).await;
        if !ask_peers(context).await {
            return;
        }
    }
}

/// Whether to log again what the node is waiting for.
pub(super) fn is_due(last_logged: &mut Option<Instant>) -> bool {
    let is_due = last_logged.is_none_or(|last_logged| last_logged.elapsed() >= LOG_INTERVAL);
    if is_due {
        *last_logged = Some(Instant::now());
    }
    is_due
}

async fn probe(context: &ClusterContext, node: u64, address: &str) -> Option<NodeInfo> {
    let known = Member { peer: address.to_owned(), ..Member::default() };
    let probed = context.dialer().probe(node, &known).await;
    probed.map_or_else(|why| refusing(node, &why), |(info, _)| Some(info))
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

fn has_outdated_peers(membership: &MembershipView) -> bool {
    let members = membership.members();
    members.len() > 1 && !membership.other_peers().any(|(node, _)| members.contains_key(node))
}

fn log_standby(reason: StandbyReason) {
    match reason {
        StandbyReason::Listening => {}
        StandbyReason::OldData => tracing::error!(
            event = "data_is_old",
            "this node's data is an older copy, from before other nodes joined: it waits for the leader. If it has \
             served clients since, restart only this node with an empty directory, and run `tenure cluster add` at \
             another member"
        ),
        StandbyReason::SecondCluster { member } => tracing::error!(
            event = "cluster_duplicated",
            peer = member,
            "this node has formed a second cluster beside that of this peer, and does not serve clients: restart \
             only this node with an empty directory, and run `tenure cluster add` at the peer. If the peer's cluster \
             is obsolete, stop its nodes and restart this one instead"
        ),
        StandbyReason::Rival { node, is_serving } => log_rival(node, is_serving),
    }
}

fn log_rival(peer: u64, is_serving: bool) {
    let remedy = match is_serving {
        true => {
            "if that cluster is the right one, restart only this node with an empty directory, and run `tenure \
             cluster add` at the peer"
        }
        false => {
            "if that node was removed from this cluster, stop it and remove it from `peers`; if it is new, check its peer secret"
        }
    };
    tracing::error!(
        event = "cluster_rivalled",
        peer,
        "this peer belongs to another cluster, which may have granted the same locks: this node does not serve clients until the peer is stopped; {remedy}"
    );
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
