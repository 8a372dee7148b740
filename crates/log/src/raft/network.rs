//! The network of openraft, over the connections between nodes. A single node has none.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, ready};
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt, TryStreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;

use super::append_stream::append_stream;
use super::snapshot_content::SnapshotContent;
use super::snapshot_transfer::send_snapshot;
use super::state::from_raft_meta;
use super::types::{Types, Vote, entry_id, log_id, replied_vote, stored_vote, vote};
use crate::cluster::message::{Request, VoteReply};
use crate::cluster::peer_connection::{PeerConnection, PeerConnections, RpcError};
use crate::runtime::{Instant, sleep, timeout};
use crate::wal::record::Member;

/// Pause before a node that could not be reached is tried again.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// Pause before openraft asks for another snapshot in place of one that could not be read.
const SNAPSHOT_RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long a candidate waits for a vote. A node that must not vote sends no reply.
const VOTE_TIMEOUT: Duration = Duration::from_secs(5);

type RpcResult<T> = Result<T, RPCError<Types>>;

/// The connections to the other nodes. `None` on a single node.
pub(crate) struct Network(pub(crate) Option<Arc<PeerConnections>>);

/// openraft's client for one node.
pub(crate) struct PeerClient {
    peer: u64,
    connection: Option<Arc<PeerConnection>>,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, peer: u64, member: &Member) -> PeerClient {
        let connection = self.0.as_ref().map(|connections| connections.get(peer, member));
        PeerClient { peer, connection }
    }
}

impl PeerClient {
    /// Fails before anything is read from the disk for a node that is down.
    fn open_connection(&self) -> Result<Arc<PeerConnection>, Unreachable<Types>> {
        let open = self.connection.clone().filter(|connection| connection.is_open());
        open.ok_or_else(|| unreachable(RpcError::Down))
    }

    async fn transfer(
        &self,
        vote: Vote,
        snapshot: SnapshotOf<Types, SnapshotContent>,
    ) -> Result<Vote, Unreachable<Types>> {
        let connection = self.open_connection()?;
        let state = snapshot.snapshot.fetch().await;
        if state.is_err() {
            sleep(SNAPSHOT_RETRY_DELAY).await;
        }
        let (state, meta) = (state.map_err(unreachable)?, from_raft_meta(&snapshot.meta, 0));
        let (peer, began) = (self.peer, Instant::now());
        tracing::info!(event = "snapshot_sending", peer, bytes = state.len());
        let sent = send_snapshot(&connection, stored_vote(&vote), &meta, &state).await;
        match &sent {
            Ok(_) => tracing::info!(event = "snapshot_sent", peer, took = ?began.elapsed()),
            Err(why) => tracing::warn!(event = "snapshot_not_sent", peer, %why),
        }
        Ok(replied_vote(sent.map_err(unreachable)?, &vote))
    }
}

impl NetStreamAppend<Types> for PeerClient {
    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        _: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<AppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        let results = self.open_connection().map(|connection| {
            append_stream(connection, requests).map_err(|error| unreachable(error).into()).boxed()
        });
        ready(results.map_err(RPCError::from)).boxed()
    }
}

impl NetSnapshot<Types> for PeerClient {
    type SnapshotData = SnapshotContent;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<Types, SnapshotContent>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            vote = self.transfer(vote, snapshot) => Ok(SnapshotResponse::new(vote?)),
        }
    }
}

impl NetVote<Types> for PeerClient {
    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> RpcResult<VoteResponse<Types>> {
        let last = request.last_log_id.map(entry_id);
        let transfer_from = request.leadership_transfer_from.as_ref().map(stored_vote);
        let call = Request::Vote { vote: stored_vote(&request.vote), last, transfer_from };
        let reply = timeout(VOTE_TIMEOUT, self.open_connection()?.call(&call)).await;
        let voted: VoteReply = reply.map_err(unreachable)?.map_err(unreachable)?;
        Ok(VoteResponse::new(vote(voted.vote), voted.last.map(log_id), voted.granted))
    }
}

impl NetTransferLeader<Types> for PeerClient {
    /// openraft calls this for each voter when the leader has been removed. The others learn of it from the successor.
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<Types>> {
        if *request.to_node_id() == self.peer {
            let (from, last) = (
                Some(stored_vote(request.from_leader())),
                request.last_log_id().copied().map(entry_id),
            );
            let call = Request::TransferLeadership { from, last };
            self.open_connection()?.call::<()>(&call).await.map_err(unreachable)?;
        }
        Ok(Ok(()))
    }
}

impl NetBackoff<Types> for PeerClient {
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RECONNECT_DELAY)))
    }
}

fn unreachable(error: impl std::error::Error + 'static) -> Unreachable<Types> {
    Unreachable::new(&error)
}
