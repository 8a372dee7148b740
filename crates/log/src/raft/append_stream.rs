//! Sends a leader's entries to one node, without waiting for the replies to those before.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::Fuse;
use futures::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};

use super::entry_cache::written_bytes;
use super::log_store::index_after;
use super::types::{
    LogId, Types, Vote, entry_id, log_id, replied_vote, stored_vote, to_stored_entry,
};
use crate::cluster::message::{AppendReply, AppendRequest, Request};
use crate::cluster::peer_connection::{PIPELINED_CALLS_MAX, PeerConnection, PendingCall, RpcError};
use crate::injected_bug::{InjectedBug, has_bug};
use crate::runtime::{Sleep, sleep};
use crate::wal::position::LogPosition;

/// Bytes without a reply, from which no more are sent: heartbeats wait behind them.
const IN_FLIGHT_BYTES_MAX: usize = 512 * 1024;
/// How long the reply to a heartbeat may take. openraft sends no other one meanwhile.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(600);
/// How long the reply to entries may take. The log is not purged meanwhile.
const ENTRIES_TIMEOUT: Duration = Duration::from_secs(30);

type RaftRequest = AppendEntriesRequest<Types>;
type CallResult = Result<AppendResult<Types>, RpcError>;

/// Sends the requests, and returns the results in their order. Ends after the first one that is not a full success.
pub(super) fn append_stream(
    connection: Arc<PeerConnection>,
    requests: impl Stream<Item = RaftRequest> + Unpin,
) -> impl Stream<Item = CallResult> {
    let (requests, in_flight) = (requests.fuse(), VecDeque::new());
    let stream =
        AppendStream { connection, requests, in_flight, is_first: true, has_failed: false };
    futures::stream::unfold(stream, |mut stream| async { Some((stream.next().await?, stream)) })
}

struct AppendStream<S> {
    connection: Arc<PeerConnection>,
    requests: Fuse<S>,
    in_flight: VecDeque<SentAppend>,
    is_first: bool,
    has_failed: bool,
}

struct SentAppend {
    vote: Vote,
    before: Option<LogId>,
    last: Option<LogId>,
    bytes: usize,
    call: PendingCall,
    timeout: Sleep,
}

impl<S: Stream<Item = RaftRequest> + Unpin> AppendStream<S> {
    async fn next(&mut self) -> Option<CallResult> {
        while !self.has_failed {
            let has_room = self.has_room();
            tokio::select! {
                biased;
                Some(reply) = oldest_reply(&mut self.in_flight) => return Some(self.complete(reply)),
                Some(request) = self.requests.next(), if has_room => {
                    if let Err(error) = self.send(&request).await {
                        self.has_failed = true;
                        return Some(Err(error));
                    }
                }
                else => break,
            }
        }
        None
    }

    fn has_room(&self) -> bool {
        let bytes: usize = self.in_flight.iter().map(|sent| sent.bytes).sum();
        self.in_flight.len() < PIPELINED_CALLS_MAX && bytes < IN_FLIGHT_BYTES_MAX
    }

    async fn send(&mut self, request: &RaftRequest) -> Result<(), RpcError> {
        let RaftRequest { vote, prev_log_id: before, leader_commit, ref entries } = *request;
        let append = Request::Append(AppendRequest {
            vote: stored_vote(&vote),
            before: before.map(entry_id),
            committed: leader_commit.map(entry_id),
            entries: entries.iter().map(to_stored_entry).collect(),
        });
        let is_first = std::mem::take(&mut self.is_first);
        if entries.is_empty() && !is_first {
            // It only reports what is committed. A heartbeat has a stream of its own.
            self.connection.notify(&append);
            return Ok(());
        }
        let call = self.connection.send(&append).await?;
        let timeout = sleep(if entries.is_empty() { HEARTBEAT_TIMEOUT } else { ENTRIES_TIMEOUT });
        let (last, bytes) = (request.last_log_id(), entries.iter().map(written_bytes).sum());
        self.in_flight.push_back(SentAppend { vote, before, last, bytes, call, timeout });
        Ok(())
    }

    fn complete(&mut self, reply: Result<AppendReply, RpcError>) -> CallResult {
        let sent = self.in_flight.pop_front().expect("it was just answered");
        let skips = has_bug(InjectedBug::SkipsLostReplies) && !self.in_flight.is_empty();
        let reply = if skips { reply.or(Ok(AppendReply::All)) } else { reply };
        self.has_failed = !matches!(reply, Ok(AppendReply::All));
        Ok(match reply? {
            AppendReply::All => {
                let end = index_after(sent.last.map(entry_id));
                self.connection.note_position(LogPosition { term: sent.vote.leader_id.term, end });
                Ok(sent.last)
            }
            AppendReply::Upto(upto) => Ok(upto.map(log_id)),
            AppendReply::Conflict => {
                let log_id = sent.before.ok_or(RpcError::Broken)?;
                Err(AppendError::Conflict { log_id, hint: None })
            }
            AppendReply::HigherVote(higher) => {
                Err(AppendError::HigherVote(replied_vote(higher, &sent.vote)))
            }
        })
    }
}

async fn oldest_reply(
    in_flight: &mut VecDeque<SentAppend>,
) -> Option<Result<AppendReply, RpcError>> {
    let SentAppend { call, timeout, .. } = in_flight.front_mut()?;
    Some(tokio::select! {
        biased;
        reply = call.reply() => reply,
        () = timeout => Err(RpcError::Broken),
    })
}
