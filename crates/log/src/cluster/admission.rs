//! Which callers may connect: members of the same cluster with the data that they joined with, and new nodes.

use std::collections::BTreeMap;
use std::io;

use tenure_core::RULES;

use super::context::ClusterContext;
use super::handshake::{
    Handshake, HandshakeReply, NodeInfo, Rejection, other_data, read_handshake, send_response,
};
use super::sightings::Encounter;
use super::transport::Stream;
use crate::injected_bug::{InjectedBug, has_bug};
use crate::wal::record::{FIRST_NODE, Member};

/// Answers the handshake of a caller. `None`: it was only a probe.
pub(super) async fn accept_handshake(
    stream: &mut Box<dyn Stream>,
    context: &ClusterContext,
) -> io::Result<Option<NodeInfo>> {
    let caller = match read_handshake(stream).await? {
        Ok(handshake) => verify_caller(context, handshake).await,
        // The caller gets a reply, too: its call number is this node's protocol version.
        Err(error) => Err(error.into()),
    };
    let reply = |caller: &Option<NodeInfo>| HandshakeReply {
        node: context.membership.own_info(),
        known_position: caller.and_then(|caller| context.known_position(caller.node)),
    };
    let reply = caller.as_ref().map(reply).map_err(Rejection::clone);
    send_response(stream, (reply, context.own_version())).await?;
    Ok(caller?)
}

/// Whether a caller is missing in a list of members that is at least as new as its own.
pub(super) fn was_removed(context: &ClusterContext, caller: &NodeInfo) -> bool {
    caller.cluster.is_some()
        && context.membership.member(caller.node).is_none()
        && context.state_machine.has_removed(caller.node, caller.members_from)
}

/// Whether the id of a connected caller has been given to a node with other data.
pub(super) fn was_replaced(context: &ClusterContext, caller: &NodeInfo) -> bool {
    let known = context.membership.member(caller.node);
    known.is_some_and(|known| is_other_node(&context.membership.own_info(), &known, caller))
}

/// Whether a caller only has the id of the member `known`. A caller with a later list of members may have replaced that
/// member, and may lead now: only it can update this node.
fn is_other_node(own: &NodeInfo, known: &Member, caller: &NodeInfo) -> bool {
    let has_later_list =
        caller.members_from > own.members_from && !has_bug(InjectedBug::RejectsReplacements);
    !has_log_of(known, caller) && !has_later_list
}

fn has_log_of(known: &Member, caller: &NodeInfo) -> bool {
    // Earlier versions did not store the log id.
    known.log == caller.log || known.log == 0
}

/// Checks the caller, and that it is the process that answers at that node's address: two processes with a copy of the same
/// data would vote twice.
async fn verify_caller(
    context: &ClusterContext,
    handshake: Handshake,
) -> Result<Option<NodeInfo>, Rejection> {
    let (dialer, from) = (context.dialer(), handshake.from);
    // Before the checks: a caller that is rejected also shows that its cluster exists.
    if !has_bug(InjectedBug::IgnoresCallers) {
        dialer.membership.observe(|sightings| sightings.record(from, encounter(&handshake)));
    }
    let (members, is_removed) = (dialer.membership.members(), was_removed(context, &from));
    check_handshake(dialer.membership.own_info(), &members, is_removed, &handshake)?;
    if handshake.is_probe {
        return Ok(None);
    }
    dialer.membership.check_connectable()?;
    // A caller that is not in the list may have joined while this node was down, and may lead now: only it can update this
    // node. A node that was single when this node's log begins has no address in the list.
    let known =
        members.get(&from.node).filter(|known| !known.peer.is_empty() && has_log_of(known, &from));
    let known = known.or(handshake.caller_member.as_ref());
    let Some(known) = known else { return Ok(Some(from)) };
    let (node, address) = (from.node, &known.peer);
    let (answering, version) = dialer.probe(node, known).await.map_err(|why| {
        format!("node {node} connects, but cannot be reached at {address}: {why}")
    })?;
    if answering.incarnation == from.incarnation {
        dialer.versions.record(node, version);
        dialer.check_version(node)?;
        return Ok(Some(from));
    }
    if answering.node != node {
        let other = answering.node;
        return Err(Rejection::from(format!(
            "node {node} connects, but node {other} is at {address}: check --node-id and --peers of both"
        )));
    }
    Err(Rejection::from(format!(
        "another process with the data of node {node} runs at {address}: stop the one with the copy"
    )))
}

/// A caller that only tries an address, for its `peers` or for a new member, does not expect a node of its cluster there.
fn encounter(handshake: &Handshake) -> Encounter {
    match handshake.log != 0 || handshake.is_probe && handshake.to == FIRST_NODE {
        true => Encounter::Caller { expected_log: handshake.log },
        false => Encounter::Other,
    }
}

fn check_handshake(
    own: NodeInfo,
    members: &BTreeMap<u64, Member>,
    is_removed: bool,
    handshake: &Handshake,
) -> Result<(), Rejection> {
    let Handshake { from, to, is_probe, .. } = handshake;
    // Whatever id the caller expects: a restored node must find the old cluster, whose ids may be others.
    if *is_probe {
        return Ok(());
    }
    if *to != own.node {
        return Err(
            format!("this is node {}, not {to}: check the addresses in `peers`", own.node).into()
        );
    }
    if from.node == own.node {
        return Err(format!(
            "there are two nodes {to}, or the node has connected to itself: check --node-id and \
            --peers"
        )
        .into());
    }
    if handshake.rules != RULES {
        return Err(format!(
            "node {} uses version {} of the lock rules, but this node uses version {RULES}: stop all nodes, and \
             start them with one version of Tenure",
            from.node, handshake.rules
        ).into());
    }
    // A single node gets a new cluster id when others join. A joining node may still have the old id; the node that admitted
    // it recognises it by its log id.
    let is_member = members.get(&own.node).is_some_and(|known| known.log == own.log);
    let is_joining = handshake.log == own.log && !is_member;
    if let (Some(own_cluster), Some(other_cluster)) = (own.cluster, from.cluster)
        && own_cluster != other_cluster
        && !is_joining
    {
        return Err(format!(
            "node {to} belongs to cluster {own_cluster:016x}, not to {other_cluster:016x}: check --peers and the \
             data directories of both nodes"
        )
        .into());
    }
    match members.get(&from.node) {
        Some(known) if is_other_node(&own, known, from) => {
            Err(other_data(from, &known.peer).into())
        }
        None if is_removed => Err(Rejection::removed(from.node)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::record::EntryId;

    const OWN: NodeInfo = node_info(1, 11, Some(11));

    const fn node_info(node: u64, log: u64, cluster: Option<u64>) -> NodeInfo {
        NodeInfo { node, log, incarnation: node, cluster, members_from: None, is_serving: true }
    }

    fn members() -> BTreeMap<u64, Member> {
        let member = |log| Member { peer: String::new(), log, cluster: 11 };
        BTreeMap::from([(1, member(11)), (2, member(22))])
    }

    fn handshake(from: NodeInfo, to: u64) -> Handshake {
        Handshake { from, caller_member: None, to, log: 0, is_probe: false, rules: RULES }
    }

    fn check(from: NodeInfo, to: u64) -> Result<(), String> {
        check_handshake(OWN, &members(), false, &handshake(from, to))
            .map_err(|rejection| rejection.why)
    }

    #[test]
    fn joining_node_follows_the_leader_that_admitted_it() {
        let (joining, leader) = (node_info(3, 33, Some(7)), node_info(1, 11, Some(11)));
        let first = BTreeMap::from([(1, Member { peer: String::new(), log: 11, cluster: 7 })]);
        let admitted = |log| Handshake { log, ..handshake(leader, 3) };
        assert_eq!(check_handshake(joining, &first, false, &admitted(33)), Ok(()));
        let other = check_handshake(joining, &first, false, &admitted(34));
        assert!(other.is_err(), "the leader admitted another node 3");
        let member = Member { peer: String::new(), log: 33, cluster: 7 };
        let all = first.into_iter().chain([(3, member)]).collect();
        let foreign = check_handshake(joining, &all, false, &admitted(33));
        assert!(foreign.is_err(), "this node is a member of another cluster");
        let member = Member { peer: String::new(), log: 32, cluster: 7 };
        let all = BTreeMap::from([(3, member)]);
        let replaced = check_handshake(joining, &all, false, &admitted(33));
        assert_eq!(replaced, Ok(()), "the member was an earlier node 3");
    }

    #[test]
    fn members_and_new_nodes_are_accepted() {
        let known = node_info(2, 22, Some(11));
        assert_eq!(check(known, 1), Ok(()));
        assert_eq!(check(node_info(3, 33, None), 1), Ok(()));
    }

    #[test]
    fn node_that_lost_its_data_is_told_how_to_join_again() {
        assert!(check(node_info(2, 23, None), 1).unwrap_err().contains("tenure cluster add 2="));
    }

    #[test]
    fn node_with_other_data_is_accepted_only_with_a_later_list_of_members() {
        let entry = |index| Some(EntryId { term: 1, node: 0, index });
        let own = NodeInfo { members_from: entry(5), ..OWN };
        let is_accepted = |index| {
            let caller = NodeInfo { members_from: entry(index), ..node_info(2, 23, Some(11)) };
            check_handshake(own, &members(), false, &handshake(caller, 1)).is_ok()
        };
        assert_eq!([4, 5, 6].map(is_accepted), [false, false, true]);
    }

    #[test]
    fn removed_node_is_rejected_but_may_probe() {
        let removed = node_info(4, 44, Some(11));
        let check = |is_probe| {
            let handshake = Handshake { is_probe, ..handshake(removed, 1) };
            check_handshake(OWN, &members(), true, &handshake)
        };
        assert_eq!(check(false), Err(Rejection::removed(4)));
        assert_eq!(check(true), Ok(()));
    }

    #[test]
    fn node_with_other_lock_rules_is_rejected() {
        let newer = Handshake { rules: RULES + 1, ..handshake(node_info(2, 22, Some(11)), 1) };
        let refused = check_handshake(OWN, &members(), false, &newer).unwrap_err().why;
        assert!(refused.contains("one version"), "{refused}");
    }

    #[test]
    fn node_that_joined_while_this_one_was_down_is_accepted() {
        assert_eq!(check(node_info(4, 44, Some(11)), 1), Ok(()));
    }

    #[test]
    fn rejected_caller_gets_the_reason() {
        let foreign = node_info(2, 99, Some(99));
        assert!(check(foreign, 1).unwrap_err().contains("belongs to cluster"));
        let probe = Handshake { is_probe: true, ..handshake(foreign, 1) };
        assert_eq!(check_handshake(OWN, &members(), false, &probe), Ok(()), "it may probe");
        assert!(check(NodeInfo { node: 2, ..OWN }, 3).unwrap_err().contains("this is node 1"));
        assert!(check(OWN, 1).unwrap_err().contains("two nodes 1"));
    }
}
