//! The bytes of a snapshot while openraft sends or receives it.

use std::io::{self, Cursor, SeekFrom};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite, ReadBuf};

use crate::runtime::blocking_io;
use crate::snapshot::{Meta, Snapshot};

/// Reads a stored snapshot. Blocks.
pub(super) trait SnapshotSource: Send + Sync {
    /// The snapshot with this metadata.
    fn read_snapshot(&self, meta: &Meta) -> io::Result<Snapshot>;
}

/// A snapshot for openraft. One that is to be sent is read only when the receiver is connected: openraft asks for it in the
/// task that applies entries, and the receiver may be down for long.
#[derive(Default)]
pub(crate) struct SnapshotStream {
    bytes: Cursor<Vec<u8>>,
    stored: Option<(Arc<dyn SnapshotSource>, Meta)>,
}

impl SnapshotStream {
    /// A stream over a stored snapshot that has not been read yet.
    pub(super) fn stored(source: Arc<dyn SnapshotSource>, meta: Meta) -> Self {
        SnapshotStream { stored: Some((source, meta)), ..SnapshotStream::default() }
    }

    /// The size of what is in memory.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.get_ref().len()
    }

    /// Reads the snapshot into memory without blocking the log's thread.
    pub(crate) async fn fetch(&mut self) -> io::Result<()> {
        if let Some((source, meta)) = self.stored.clone() {
            let snapshot = blocking_io(move || source.read_snapshot(&meta)).await?;
            *self = SnapshotStream::from(Arc::unwrap_or_clone(snapshot.state));
        }
        Ok(())
    }
}

impl From<Vec<u8>> for SnapshotStream {
    fn from(bytes: Vec<u8>) -> Self {
        SnapshotStream { bytes: Cursor::new(bytes), stored: None }
    }
}

impl From<SnapshotStream> for Vec<u8> {
    fn from(stream: SnapshotStream) -> Self {
        stream.bytes.into_inner()
    }
}

impl AsyncRead for SnapshotStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.bytes).poll_read(context, buffer)
    }
}

impl AsyncSeek for SnapshotStream {
    fn start_seek(mut self: Pin<&mut Self>, position: SeekFrom) -> io::Result<()> {
        Pin::new(&mut self.bytes).start_seek(position)
    }

    fn poll_complete(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Pin::new(&mut self.bytes).poll_complete(context)
    }
}

impl AsyncWrite for SnapshotStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.bytes).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.bytes).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.bytes).poll_shutdown(context)
    }
}
