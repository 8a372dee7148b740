//! The messages between nodes. They use types of this crate, as the disk does, so that another version of openraft does not
//! change the protocol. Postcard encodes fields and variants by position: add new ones at the end only.

use std::borrow::Cow;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_core::{Command, Time};

use super::change::ClusterChange;
use crate::snapshot::Meta;
use crate::wal::record::{BatchId, Bytes, Entry, EntryId, StoredVote};

/// A request to another node. The comment of each variant names the type of its reply.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request<'a> {
    /// A leader's entries, or its heartbeat: [`AppendReply`].
    Append(#[serde(borrow)] AppendRequest<'a>),
    /// A candidate asks for a vote: [`VoteReply`].
    Vote {
        /// The candidate and its term.
        vote: StoredVote,
        /// The last entry of the candidate's log.
        last: Option<EntryId>,
        /// The leader that has chosen it as its successor.
        transfer_from: Option<StoredVote>,
    },
    /// A chunk of a snapshot: [`SnapshotReply`].
    InstallSnapshot(#[serde(borrow)] SnapshotChunk<'a>),
    /// Commands for the leader: `bool`, whether it accepted them.
    Forward(Cow<'a, ForwardedBatch>),
    /// The entry that a node must have applied before it can serve a linearizable read: an optional [`ReadIndexReply`].
    /// `None` if the receiver does not lead.
    ReadIndex,
    /// The leader tells its chosen successor to start an election (Raft's *TimeoutNow*): `()`.
    TransferLeadership {
        /// The leader and its term. Never `None`.
        from: Option<StoredVote>,
        /// An entry that the successor must wait for.
        last: Option<EntryId>,
    },
    /// The state of the cluster: [`Report`](super::report::Report).
    Report,
    /// A change of the cluster, for the leader: [`ChangeResult`](super::change::ChangeResult).
    ClusterChange(ClusterChange),
    /// Topic messages for the receiver's listeners: `()`.
    Broadcast(#[serde(borrow)] Broadcast<'a>),
    /// A node asks for a vote before it starts an election: `bool`, whether the receiver would vote for it.
    PreVote {
        /// The last entry of the sender's log.
        last: Option<EntryId>,
    },
    /// Like [`Request::Forward`], but the leader accepts it only if it has accepted the sender's batch before it.
    ForwardNext(Cow<'a, ForwardedBatch>),
}

/// The reply to [`Request::ReadIndex`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReadIndexReply {
    pub(crate) last: EntryId,
    /// The leader's clock when the request arrived.
    pub(crate) time: Option<Time>,
}

/// The reply to a ping.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PingReply {
    /// Whether the node is about to stop.
    pub(crate) is_stopping: bool,
    /// The slowest of its recent syncs.
    pub(crate) slowest_sync: Option<Duration>,
    /// Always true. Without it, a node of 0.7.0 sends one call at a time.
    pub(crate) keeps_order: bool,
}

/// A leader's entries. Without entries it is a heartbeat.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AppendRequest<'a> {
    /// The leader and its term.
    pub(crate) vote: StoredVote,
    /// The entry before the first one.
    pub(crate) before: Option<EntryId>,
    /// The last committed entry.
    pub(crate) committed: Option<EntryId>,
    /// The entries, without a gap.
    #[serde(borrow)]
    pub(crate) entries: Vec<Entry<'a>>,
}

/// The reply to [`AppendRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AppendReply {
    /// All entries are on disk.
    All,
    /// The entries up to this one are on disk.
    Upto(Option<EntryId>),
    /// The receiver's log does not have the entry before the first one.
    Conflict,
    /// The receiver has voted in a later term.
    HigherVote(StoredVote),
}

/// The reply to a candidate.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoteReply {
    /// The receiver's current vote.
    pub(crate) vote: StoredVote,
    /// Whether it is for this candidate.
    pub(crate) granted: bool,
    /// The last entry of the receiver's log.
    pub(crate) last: Option<EntryId>,
}

/// A chunk of a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotChunk<'a> {
    /// The leader and its term.
    pub(crate) vote: StoredVote,
    /// The metadata of the snapshot.
    pub(crate) meta: Meta,
    /// The offset of the chunk in bytes.
    pub(crate) offset: u64,
    /// The content.
    #[serde(borrow)]
    pub(crate) bytes: Bytes<'a>,
    /// Whether this is the last chunk.
    pub(crate) last: bool,
}

/// The reply to [`SnapshotChunk`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum SnapshotReply {
    /// The receiver's current vote. The chunk was stored unless it is of a later term.
    Vote(StoredVote),
    /// The receiver expected another chunk. The sender has to start again.
    UnexpectedOffset,
}

/// Commands of one node, forwarded to the leader of one term.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ForwardedBatch {
    /// The term. The leader of any other term rejects the batch.
    pub(crate) term: u64,
    /// Identifies the batch when it is applied.
    pub(crate) id: BatchId,
    /// The commands.
    #[serde(with = "tenure_core::stored::commands")]
    pub(crate) commands: Vec<Command>,
}

/// Consecutive topic messages of one node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Broadcast<'a> {
    /// The node that they were published at.
    pub(super) from: u64,
    /// The start of that node: the numbers begin again with each one.
    pub(super) incarnation: u64,
    /// The number of the first message, or of the next one if there is none here.
    pub(super) first: u64,
    /// Pairs of topic and data.
    #[serde(borrow)]
    pub(super) messages: Vec<(&'a str, &'a str)>,
}
