//! The network of openraft, over the connections between nodes. A single node has none.

use std::sync::Arc;
use std::time::Duration;

use openraft::error::{
    Fatal, InstallSnapshotError, NetworkError, RPCError, RaftError, ReplicationClosed,
    SnapshotMismatch, StreamingError, Unreachable,
};
use openraft::network::snapshot_transport::{Chunked, SnapshotTransport};
use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, LogId, OptionalSend, Snapshot, SnapshotSegmentId, Vote};
use serde::de::DeserializeOwned;

use super::log_store::LogStore;
use super::state::from_raft_meta;
use super::types::{Types, ballot, entry_id, log_id, replied_vote, to_stored_entry, vote};
use crate::cluster::message::{
    AppendReply, AppendRequest, Request, SnapshotChunk, SnapshotReply, VoteReply,
};
use crate::cluster::peer_connection::{PeerConnection, PeerConnections, PendingCall, RpcError};
use crate::runtime::{Instant, Tasks, after_ready_tasks, sleep};
use crate::wal::position::LogPosition;
use crate::wal::record::{Bytes, Member};

/// Pause before a node that could not be reached is tried again.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

/// What is committed is reported without waiting for a reply if the other node has replied within this time. Together with
/// the heartbeat interval it is less than the time after which a node counts as unresponsive.
const REPLY_RECENT: Duration = Duration::from_millis(100);
/// The longest time in a simulation until what is committed is reported.
const SIMULATED_REPORT_DELAY_MAX: Duration = Duration::from_millis(1);

/// Pause before openraft asks for another snapshot in place of one that could not be read.
const SNAPSHOT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The connections to the other nodes, and the log of this one. `None` on a single node.
pub(crate) struct Network(pub(crate) Option<(Arc<PeerConnections>, LogStore)>);

/// openraft's client for one node.
pub(crate) struct PeerClient {
    peer: u64,
    connection: Option<Arc<PeerConnection>>,
    log: Option<LogStore>,
    /// Entries whose reply openraft did not wait for. It gives up after a heartbeat interval and sends the same entries
    /// again, so on a slow connection large entries would never arrive.
    pending: Option<PendingAppend>,
    /// When the other node last replied to this leader, and the last committed entry that it was told of since.
    replied: Option<(Instant, Option<LogId<u64>>)>,
    /// Reports what is committed, unless entries follow at once: they report it, too.
    reporting: Tasks,
}

struct PendingAppend {
    vote: Vote<u64>,
    before: Option<LogId<u64>>,
    last: LogId<u64>,
    call: PendingCall,
}

impl PendingAppend {
    /// Whether these entries are the requested ones or the first of them. That follows from the log ids, because all
    /// are from one leader.
    fn is_prefix_of(&self, request: &AppendEntriesRequest<Types>) -> bool {
        let upto = request.entries.last().map(|entry| entry.log_id);
        self.vote == request.vote
            && request.prev_log_id < Some(self.last)
            && Some(self.last) <= upto
    }
}

type CallError<E = openraft::error::Infallible> = RPCError<u64, Member, RaftError<u64, E>>;

impl PeerClient {
    async fn call<A: DeserializeOwned, E: std::error::Error>(
        &self,
        request: &Request<'_>,
    ) -> Result<A, CallError<E>> {
        let mut call = self.send(request).await?;
        call.reply().await.map_err(|error| NetworkError::new(&error).into())
    }

    async fn send<E: std::error::Error>(
        &self,
        request: &Request<'_>,
    ) -> Result<PendingCall, CallError<E>> {
        let Some(connection) = &self.connection else {
            let no_peers = AnyError::error("a single node has no peers");
            return Err(Unreachable::new(&no_peers).into());
        };
        let call = connection.send(request).await;
        if call.as_ref().err() == Some(&RpcError::Down) {
            // Here, not in openraft's backoff: that chooses at random between events that are ready, and a simulation
            // could not be repeated by its seed.
            sleep(RECONNECT_DELAY).await;
        }
        call.map_err(|error| NetworkError::new(&error).into())
    }

    /// Reports what is committed without waiting for a reply, which openraft would do before it sends the next entries.
    /// Returns false if that is not news, or if the node has not replied lately.
    fn report_committed(&mut self, request: &AppendEntriesRequest<Types>) -> bool {
        let Some(connection) = self.connection.clone() else { return false };
        let Some((at, known)) = &mut self.replied else { return false };
        if request.leader_commit <= *known || at.elapsed() >= REPLY_RECENT {
            return false;
        }
        *known = request.leader_commit;
        let heartbeat = AppendRequest {
            vote: ballot(&request.vote),
            before: request.prev_log_id.map(entry_id),
            committed: request.leader_commit.map(entry_id),
            entries: Vec::new(),
        };
        self.reporting = Tasks::default();
        self.reporting.spawn(async move {
            after_ready_tasks(SIMULATED_REPORT_DELAY_MAX).await;
            connection.notify(&Request::Append(heartbeat));
        });
        true
    }

    /// The response for the entries up to `last`. openraft may have asked for more.
    fn append_response(
        &self,
        request: &AppendEntriesRequest<Types>,
        last: Option<LogId<u64>>,
        appended: AppendReply,
    ) -> AppendEntriesResponse<u64> {
        let asked_for = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        match appended {
            AppendReply::All => {
                self.note_position(request.vote.leader_id().term, last);
                match last == asked_for {
                    true => AppendEntriesResponse::Success,
                    false => AppendEntriesResponse::PartialSuccess(last),
                }
            }
            AppendReply::Upto(upto) => AppendEntriesResponse::PartialSuccess(upto.map(log_id)),
            AppendReply::Conflict => AppendEntriesResponse::Conflict,
            AppendReply::HigherVote(higher) => {
                AppendEntriesResponse::HigherVote(replied_vote(higher, &request.vote))
            }
        }
    }

    fn note_position(&self, term: u64, last: Option<LogId<u64>>) {
        if let Some((connection, last)) = self.connection.as_ref().zip(last) {
            connection.note_position(LogPosition { term, end: last.index + 1 });
        }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, node: &Member) -> PeerClient {
        let peer = self.0.as_ref().map(|(connections, log)| (connections.get(target, node), log));
        let (connection, log) = peer.map(|(connection, log)| (connection, log.clone())).unzip();
        let (pending, replied, reporting) = (None, None, Tasks::default());
        PeerClient { peer: target, connection, log, pending, replied, reporting }
    }
}

impl RaftNetwork<Types> for PeerClient {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, CallError> {
        let next = request.prev_log_id.map_or(0, |before| before.index + 1);
        if request.entries.first().is_some_and(|entry| entry.log_id.index != next) {
            // The entries were purged after openraft chose them. It will notice, and send a snapshot. The other node
            // would take the remaining entries for all of them.
            return Err(NetworkError::new(&AnyError::error("the first entries were purged")).into());
        }
        if self.log.as_ref().is_some_and(|log| !log.has_written(request.leader_commit)) {
            // The node stops without its disk. No other node may apply entries that this one has not written.
            return std::future::pending().await;
        }
        let append = AppendRequest {
            vote: ballot(&request.vote),
            before: request.prev_log_id.map(entry_id),
            committed: request.leader_commit.map(entry_id),
            entries: request.entries.iter().map(to_stored_entry).collect(),
        };
        let Some(last) = request.entries.last().map(|entry| entry.log_id) else {
            // A heartbeat. Entries that are in flight stay so.
            if self.report_committed(&request) {
                return Ok(AppendEntriesResponse::Success);
            }
            let appended = self.call(&Request::Append(append)).await?;
            self.replied = Some((Instant::now(), request.leader_commit));
            return Ok(self.append_response(&request, request.prev_log_id, appended));
        };
        if !self.pending.as_ref().is_some_and(|pending| pending.is_prefix_of(&request)) {
            let (vote, before) = (request.vote, request.prev_log_id);
            self.reporting = Tasks::default();
            let call = self.send(&Request::Append(append)).await?;
            self.pending = Some(PendingAppend { vote, before, last, call });
        }
        let pending = self.pending.as_mut().expect("it was just sent");
        let appended = pending.call.reply::<AppendReply>().await;
        let PendingAppend { before, last, .. } = self.pending.take().expect("it was just answered");
        let appended = appended.map_err(|error| NetworkError::new(&error))?;
        self.replied = Some((Instant::now(), request.leader_commit));
        match appended {
            AppendReply::Conflict if before != request.prev_log_id => {
                Err(NetworkError::new(&AnyError::error("the other log ends before these entries"))
                    .into())
            }
            appended => Ok(self.append_response(&request, Some(last), appended)),
        }
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<Types>,
        _option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, CallError<InstallSnapshotError>> {
        let chunk = SnapshotChunk {
            vote: ballot(&request.vote),
            meta: from_raft_meta(&request.meta, 0),
            offset: request.offset,
            bytes: Bytes(&request.data),
            last: request.done,
        };
        if let Some(connection) = &self.connection {
            // openraft would start the snapshot again after a few failures.
            connection.connected().await;
        }
        match self.call(&Request::InstallSnapshot(chunk)).await? {
            SnapshotReply::Vote(given) => {
                Ok(InstallSnapshotResponse { vote: replied_vote(given, &request.vote) })
            }
            SnapshotReply::UnexpectedOffset => Err(snapshot_mismatch()),
        }
    }

    /// Reads the snapshot once the other node is connected.
    async fn full_snapshot(
        &mut self,
        vote: Vote<u64>,
        mut snapshot: Snapshot<Types>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<Types, Fatal<u64>>> {
        let mut cancel = Box::pin(cancel);
        if let Some(connection) = &self.connection {
            tokio::select! {
                biased;
                closed = &mut cancel => return Err(closed.into()),
                () = connection.connected() => {}
            }
        }
        if let Err(error) = snapshot.snapshot.fetch().await {
            // openraft asks again immediately.
            sleep(SNAPSHOT_RETRY_DELAY).await;
            return Err(NetworkError::new(&error).into());
        }
        let (peer, bytes, began) = (self.peer, snapshot.snapshot.bytes(), Instant::now());
        tracing::info!(event = "snapshot_sending", peer, bytes);
        let sent = Chunked::send_snapshot(self, vote, snapshot, cancel, option).await;
        match &sent {
            Ok(_) => tracing::info!(event = "snapshot_sent", peer, took = ?began.elapsed()),
            Err(why) => tracing::warn!(event = "snapshot_not_sent", peer, %why),
        }
        sent
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        _option: RPCOption,
    ) -> Result<VoteResponse<u64>, CallError> {
        let last = request.last_log_id.map(entry_id);
        let call = Request::Vote { vote: ballot(&request.vote), last };
        let voted: VoteReply = self.call(&call).await?;
        Ok(VoteResponse::new(vote(voted.vote), voted.last.map(log_id), voted.granted))
    }
}

// openraft starts the snapshot again, whichever chunk was expected.
fn snapshot_mismatch() -> CallError<InstallSnapshotError> {
    let some = || SnapshotSegmentId { id: String::new(), offset: 0 };
    let mismatch = SnapshotMismatch { expect: some(), got: some() };
    let source = RaftError::APIError(InstallSnapshotError::SnapshotMismatch(mismatch));
    RPCError::RemoteError(openraft::error::RemoteError::new(0, source))
}
