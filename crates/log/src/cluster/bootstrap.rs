//! How a node becomes part of a cluster: it forms a new one, is invited into one, or was a member before. It acts on its
//! `standing`.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use super::context::ClusterContext;
use super::discovery::{self, LOG_INTERVAL, is_due};
use super::handshake::NodeInfo;
use super::sightings::ROUND_INTERVAL;
use super::standing::Standing;
use crate::runtime::sleep;
use crate::wal::record::{FIRST_NODE, Member};

/// Makes the node a member, and lets it serve clients whenever it is up to date and not on standby.
pub(super) async fn run(context: Arc<ClusterContext>) {
    let context = &*context;
    warn_of_ignored_addresses(context);
    let taking_part = async {
        found_or_join(context).await;
        discovery::ask_peers(context).await;
        tokio::join!(discovery::watch_peers(context), serve(context));
    };
    tokio::join!(
        taking_part,
        discovery::listen(&context.membership),
        discovery::call_first_node(context)
    );
}

fn warn_of_ignored_addresses(context: &ClusterContext) {
    let members = context.membership.members();
    // A node without other members takes its address from `peers`.
    for (peer, Member { peer: stored, .. }) in members.iter().filter(|_| members.len() > 1) {
        if let Some(configured) = context.membership.peers.get(peer).filter(|it| *it != stored) {
            let advice = "the cluster uses the stored address, not the one in --peers: to move a node, remove it \
                from the cluster and add it again";
            tracing::warn!(event = "peer_address_ignored", peer, configured, stored, advice);
        }
    }
}

/// Returns once the node has a list of members.
async fn found_or_join(context: &ClusterContext) {
    let answers = await_decision(context).await;
    match context.membership.standing() {
        Standing::Founder => found_cluster(context, answers).await,
        Standing::Newcomer { member: Some(peer) } if context.membership.node == FIRST_NODE => {
            tracing::warn!(
                event = "cluster_exists",
                peer,
                "this node is not a member: add it with `tenure cluster add`"
            )
        }
        Standing::Newcomer { .. } => tracing::info!(
            event = "cluster_awaited",
            node = context.membership.node,
            "waiting: node {FIRST_NODE} forms a new cluster; to join an existing one, add this node with `tenure cluster add`"
        ),
        _ => {}
    }
    wait_until(context, || !context.membership.members().is_empty()).await;
}

/// Contacts the peers while the node is undecided. Returns their last answers.
async fn await_decision(context: &ClusterContext) -> Vec<NodeInfo> {
    let (mut answers, mut last_logged) = (Vec::new(), None);
    while context.membership.standing() == Standing::Undecided {
        let missing;
        (answers, missing) = contact_peers(context).await;
        if context.membership.observe(|seen| seen.record_answers(&answers)) != Standing::Undecided {
            break;
        }
        if is_due(&mut last_logged) {
            for (peer, why) in missing {
                tracing::info!(event = "peer_awaited", peer, %why);
            }
        }
        sleep(ROUND_INTERVAL).await;
    }
    answers
}

async fn contact_peers(context: &ClusterContext) -> (Vec<NodeInfo>, BTreeMap<u64, io::Error>) {
    let (mut answers, mut missing) = (Vec::new(), BTreeMap::new());
    for (node, address) in context.membership.other_peers() {
        let known = Member { peer: address.clone(), ..Member::default() };
        match context.dialer().connect(*node, &known).await {
            Ok((_, info)) => answers.push(info),
            Err(why) => drop(missing.insert(*node, why)),
        }
    }
    (answers, missing)
}

async fn found_cluster(context: &ClusterContext, others: Vec<NodeInfo>) {
    let (own, peers) = (context.membership.own_info(), &context.membership.peers);
    let member = |info: NodeInfo| {
        (info.node, Member { peer: peers[&info.node].clone(), log: info.log, cluster: own.log })
    };
    let members: BTreeMap<_, _> = others.into_iter().chain([own]).map(member).collect();
    match context.raft.initialize(members).await {
        Ok(()) => tracing::info!(event = "cluster_begun", nodes = peers.len()),
        Err(error) => tracing::error!(
            event = "cluster_not_begun",
            %error,
            "cannot form the cluster: report this as a bug"
        ),
    }
}

async fn serve(context: &ClusterContext) {
    let (membership, state_machine) = (&context.membership, &context.state_machine);
    wait_until(context, || !membership.standing().is_standby()).await;
    if membership.standing() == Standing::OnlyVoter && membership.leading_term().is_none() {
        // No other node can win. If openraft has ended, the proposer notices.
        drop(context.raft.trigger().elect(false).await);
    }
    become_current(context).await;
    state_machine.start_observing();
    membership.begin_serving();
    // Clients that waited at an earlier start of this node are not connected any more.
    state_machine.require_listener_announcements();
    tokio::join!(invite_peers(context), resume_after_standby(context));
}

async fn resume_after_standby(context: &ClusterContext) {
    loop {
        wait_until(context, || context.state_machine.monitor.health.flags().starting).await;
        become_current(context).await;
        context.membership.begin_serving();
    }
}

/// Returns once the node is up to date and not on standby.
async fn become_current(context: &ClusterContext) {
    let is_active = || !context.membership.standing().is_standby();
    loop {
        wait_until(context, is_active).await;
        if context.catch_up().await.is_ok() && is_active() {
            return;
        }
    }
}

async fn wait_until(context: &ClusterContext, condition: impl Fn() -> bool) {
    while !condition() {
        tokio::select! {
            biased;
            () = context.membership.changed() => {}
            () = sleep(ROUND_INTERVAL) => {}
        }
    }
}

/// Invites the configured peers of a single node. It stays the only voter until all of them have caught up and a
/// majority responds: with a single other voter it could not commit without that node.
async fn invite_peers(context: &ClusterContext) {
    let peers = &context.membership.peers;
    let has_only_vote = || context.membership.standing().has_only_vote();
    let Some(address) =
        peers.get(&context.membership.node).filter(|_| peers.len() > 1 && has_only_vote())
    else {
        return;
    };
    let members = context.membership.members();
    let is_named = members.get(&context.membership.node).is_some_and(|own| own.peer == *address);
    if (!is_named || members.len() == 1)
        && let Err(why) = context.set_own_address(address).await
    {
        return tracing::error!(
            event = "cluster_not_begun",
            %why,
            "cannot form the cluster: report this as a bug"
        );
    }
    while has_only_vote() {
        for (node, peer) in context.membership.other_peers() {
            while has_only_vote()
                && let Err(why) = context.admit(*node, peer.clone()).await
            {
                tracing::info!(event = "peer_awaited", peer = node, %why);
                sleep(LOG_INTERVAL).await;
            }
        }
        match context
            .promote(context.membership.other_peers().map(|(node, _)| *node).collect())
            .await
        {
            Ok(()) => tracing::info!(event = "cluster_begun", nodes = peers.len()),
            Err(why) => {
                tracing::info!(event = "majority_awaited", %why);
                sleep(LOG_INTERVAL).await;
            }
        }
    }
}
