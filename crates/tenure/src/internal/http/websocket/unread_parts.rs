//! The parts of a stream that the connection has received and the reader has not taken yet.
//!
//! The connection cannot wait for a slow reader, because keep-alives use it, too. So it ends that reader's stream, and
//! the reader opens another one when it has caught up.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::mpsc;

/// Bytes that wait for the reader of one stream: about as many as a connection of its own would hold.
const UNREAD_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The connection's side. The stream ends when this is dropped.
#[derive(Debug)]
pub(super) struct PartSender {
    parts: mpsc::UnboundedSender<Vec<u8>>,
    unread_bytes: Arc<AtomicUsize>,
}

/// The reader's side.
#[derive(Debug)]
pub(super) struct PartReceiver {
    parts: mpsc::UnboundedReceiver<Vec<u8>>,
    unread_bytes: Arc<AtomicUsize>,
}

/// The reader is too far behind, or gone.
#[derive(Debug)]
pub(super) struct NotRead;

pub(super) fn channel() -> (PartSender, PartReceiver) {
    let (sender, parts) = mpsc::unbounded_channel();
    let unread_bytes = Arc::new(AtomicUsize::new(0));
    let sender = PartSender { parts: sender, unread_bytes: unread_bytes.clone() };
    (sender, PartReceiver { parts, unread_bytes })
}

impl PartSender {
    /// Adds a part. After an error the stream has to end.
    pub(super) fn send(&self, part: Vec<u8>) -> Result<(), NotRead> {
        if self.unread_bytes.fetch_add(part.len(), Ordering::Relaxed) > UNREAD_BYTES_MAX {
            return Err(NotRead);
        }
        self.parts.send(part).map_err(|_| NotRead)
    }
}

impl PartReceiver {
    /// The next part; `None` at the end of the stream.
    pub(super) async fn next(&mut self) -> Option<Vec<u8>> {
        let part = self.parts.recv().await?;
        self.unread_bytes.fetch_sub(part.len(), Ordering::Relaxed);
        Some(part)
    }
}
