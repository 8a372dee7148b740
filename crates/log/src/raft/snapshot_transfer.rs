//! Sends a snapshot to another node in chunks, and puts them together there.

use std::io;
use std::time::Duration;

use crate::cluster::message::{Request, SnapshotChunk, SnapshotReply};
use crate::cluster::peer_connection::PeerConnection;
use crate::runtime::{sleep, timeout};
use crate::snapshot::Meta;
use crate::wal::record::{Bytes, StoredVote};

/// Bytes of a snapshot in one request.
const CHUNK_BYTES: usize = 1 << 20;
/// How long a chunk may take. The last one is answered when the receiver has restored the state.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause before a chunk is sent again.
const CHUNK_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Sends a snapshot, and continues after a broken connection. Returns the receiver's vote: it has installed the snapshot
/// unless that is of a later term.
pub(super) async fn send_snapshot(
    connection: &PeerConnection,
    vote: StoredVote,
    meta: &Meta,
    state: &[u8],
) -> io::Result<StoredVote> {
    let mut start = 0;
    loop {
        let end = state.len().min(start + CHUNK_BYTES);
        let (offset, bytes, last) = (start as u64, Bytes(&state[start..end]), end == state.len());
        let chunk = SnapshotChunk { vote, meta: meta.clone(), offset, bytes, last };
        let reply = timeout(CHUNK_TIMEOUT, send_chunk(connection, chunk)).await;
        start = match reply.map_err(io::Error::other)? {
            SnapshotReply::Vote(given) if last || given.term > vote.term => return Ok(given),
            SnapshotReply::Vote(_) => end,
            SnapshotReply::UnexpectedOffset => 0,
        };
    }
}

async fn send_chunk(connection: &PeerConnection, chunk: SnapshotChunk<'_>) -> SnapshotReply {
    let request = Request::InstallSnapshot(chunk);
    loop {
        match connection.call(&request).await {
            Ok(reply) => return reply,
            Err(_) => sleep(CHUNK_RETRY_DELAY).await,
        }
    }
}

/// The chunks of one leader's snapshot that have arrived.
#[derive(Default)]
pub(crate) struct PartialSnapshot {
    of: Option<(StoredVote, Meta)>,
    state: Vec<u8>,
}

/// What a chunk has done to a [`PartialSnapshot`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ChunkOutcome {
    Added,
    /// It was the last one. These are the bytes of all.
    Completed(Vec<u8>),
    /// Chunks before it are missing.
    Unexpected,
}

impl PartialSnapshot {
    /// Adds a chunk, which may be a repetition. A first chunk replaces what has arrived before.
    pub(crate) fn add(&mut self, chunk: &SnapshotChunk<'_>) -> ChunkOutcome {
        let of = Some((chunk.vote, chunk.meta.clone()));
        let known = if self.of == of { self.state.len() } else { 0 };
        let Some(offset) = usize::try_from(chunk.offset).ok().filter(|at| *at <= known) else {
            return ChunkOutcome::Unexpected;
        };
        self.of = of;
        self.state.truncate(offset);
        self.state.extend_from_slice(chunk.bytes.0);
        match chunk.last {
            true => ChunkOutcome::Completed(std::mem::take(self).state),
            false => ChunkOutcome::Added,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ChunkOutcome::{Added, Completed, Unexpected};
    use super::*;

    /// Adds chunks, each with its term and offset. The last one of a snapshot ends in a full stop.
    fn outcomes<const N: usize>(chunks: [(u64, u64, &str); N]) -> [ChunkOutcome; N] {
        let mut partial = PartialSnapshot::default();
        chunks.map(|(term, offset, text)| {
            let (vote, meta) = (StoredVote { term, node: 1, committed: true }, Meta::default());
            let (bytes, last) = (Bytes(text.as_bytes()), text.ends_with('.'));
            partial.add(&SnapshotChunk { vote, meta, offset, bytes, last })
        })
    }

    #[test]
    fn repeated_chunk_counts_once() {
        let added = outcomes([(1, 0, "ab"), (1, 2, "cd"), (1, 2, "cd"), (1, 4, "."), (1, 4, ".")]);
        assert_eq!(added, [Added, Added, Added, Completed(b"abcd.".into()), Unexpected]);
    }

    #[test]
    fn chunk_after_a_gap_is_rejected() {
        assert_eq!(outcomes([(1, 0, "ab"), (1, 4, ".")]), [Added, Unexpected]);
    }

    #[test]
    fn chunks_of_two_leaders_are_not_mixed() {
        let added = outcomes([(1, 0, "ab"), (2, 0, "xy"), (1, 2, "c."), (2, 2, "z.")]);
        assert_eq!(added, [Added, Added, Unexpected, Completed(b"xyz.".into())]);
    }
}
