//! The types that openraft is instantiated with, and their conversion to and from the stored formats.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::vote::leader_id_std::{CommittedLeaderId, LeaderId};
use openraft::{EntryPayload, Membership};

use crate::proposal::Proposal;
use crate::runtime::RaftRuntime;
use crate::wal::record::{Bytes, Entry, EntryId, Member, Members, Payload, StoredVote};

openraft::declare_raft_types!(
    /// The types of this crate's Raft. Cache, log and state machine share one copy of each proposal.
    pub(crate) Types:
        D = Arc<Proposal>,
        R = (),
        NodeId = u64,
        Node = Member,
        LeaderId = LeaderId<u64, u64>,
        AsyncRuntime = RaftRuntime,
);

/// A log entry as openraft has it.
pub(crate) type RaftEntry = EntryOf<Types>;
pub(crate) type LogId = LogIdOf<Types>;
pub(crate) type Vote = VoteOf<Types>;

/// Stored in a vote that names no candidate. No node has this id.
const NO_VOTE: u64 = u64::MAX;

pub(crate) fn entry_id(id: LogId) -> EntryId {
    EntryId { term: id.leader_id.term, node: 0, index: id.index }
}

pub(crate) fn log_id(id: EntryId) -> LogId {
    LogId::new(CommittedLeaderId::new(id.term), id.index)
}

pub(crate) fn stored_vote(vote: &Vote) -> StoredVote {
    StoredVote {
        term: vote.leader_id.term,
        node: vote.leader_id.voted_for,
        committed: vote.committed,
    }
}

pub(crate) fn vote(stored: StoredVote) -> Vote {
    let StoredVote { term, node, committed } = stored;
    Vote { leader_id: LeaderId { term, voted_for: node }, committed }
}

/// The candidate that a vote names.
pub(crate) fn voted_for(vote: &Vote) -> Option<u64> {
    Some(vote.leader_id.voted_for).filter(|node| *node != NO_VOTE)
}

/// The vote in a reply to a leader whose own vote is `own`. A later vote for the same id is for the node that has replaced
/// this one. openraft would take it for its own, and lead that term without an election.
pub(crate) fn replied_vote(replied: StoredVote, own: &Vote) -> Vote {
    let own = stored_vote(own);
    match replied.node == own.node && replied.term > own.term {
        true => vote(StoredVote { term: replied.term, node: NO_VOTE, committed: false }),
        false => vote(replied),
    }
}

pub(crate) fn members(membership: &Membership<u64, Member>) -> Members {
    let voters = membership.get_joint_config().iter();
    Members {
        voters: voters.map(|set| set.iter().copied().collect()).collect(),
        nodes: membership.nodes().map(|(id, member)| (*id, member.clone())).collect(),
    }
}

pub(crate) fn membership(members: &Members) -> Membership<u64, Member> {
    let voters = members.voters.iter().map(|set| BTreeSet::from_iter(set.iter().copied()));
    let unlisted = members.voters.iter().flatten().map(|id| (*id, Member::default()));
    let nodes = unlisted.chain(members.nodes.iter().cloned());
    Membership::new(voters.collect(), nodes.collect::<BTreeMap<_, _>>())
        .expect("each voter is a member")
}

/// Converts an entry to the format of the disk and of the network.
pub(crate) fn to_stored_entry(entry: &RaftEntry) -> Entry<'_> {
    let payload = match &entry.payload {
        EntryPayload::Blank => Payload::Blank,
        EntryPayload::Membership(membership) => Payload::Members(members(membership)),
        EntryPayload::Normal(proposal) => match &proposal.origin {
            None => Payload::Commands(Bytes(&proposal.body)),
            Some(origin) => Payload::ForwardedCommands(origin.clone(), Bytes(&proposal.body)),
        },
    };
    Entry { id: entry_id(entry.log_id), payload }
}

/// Converts a stored entry back. An error describes what is invalid.
pub(crate) fn from_stored_entry(entry: &Entry<'_>) -> Result<RaftEntry, String> {
    let payload = match &entry.payload {
        Payload::Blank => EntryPayload::Blank,
        Payload::Members(members) => EntryPayload::Membership(membership(members)),
        Payload::Commands(body) => EntryPayload::Normal(Arc::new(Proposal::decode(body.0)?)),
        Payload::ForwardedCommands(origin, body) => {
            let origin = Some(origin.clone());
            let proposal = Proposal { origin, ..Proposal::decode(body.0)? };
            EntryPayload::Normal(Arc::new(proposal))
        }
    };
    Ok(RaftEntry { log_id: log_id(entry.id), payload })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_is_deposed_by_the_vote_for_its_replacement() {
        let own = Vote::new_committed(5, 1);
        let seen = replied_vote(stored_vote(&Vote::new_committed(7, 1)), &own);
        assert!(seen > own && voted_for(&seen).is_none(), "{seen:?}");
        for other in [own, Vote::new_committed(7, 2)] {
            assert_eq!(replied_vote(stored_vote(&other), &own), other);
        }
    }
}
