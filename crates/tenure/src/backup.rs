//! Backups that are received from a server.

use std::fmt;

use futures::StreamExt;
use tokio::sync::mpsc;

use crate::error::{Error, SessionEnd};
use crate::internal::ClientHandle;
use crate::internal::thread::Running;

/// Pieces that are buffered for the reader.
const AHEAD_MAX: usize = 16;

/// The whole state of a server or cluster at one moment, piece by piece; see [`Admin::backup`](crate::Admin::backup).
/// It contains leases, so keep it secret.
#[must_use = "nothing is read once this is dropped"]
pub struct Backup {
    /// `None` is the end. Without it the backup is incomplete.
    pieces: mpsc::Receiver<Result<Option<Vec<u8>>, Error>>,
    _reader: Running<()>,
}

impl Backup {
    pub(crate) fn start(client: &ClientHandle) -> Self {
        let (to, pieces) = mpsc::channel(AHEAD_MAX);
        let _reader = client.start(|client| async move {
            let mut from = client.backup();
            loop {
                let piece = from.next().await.transpose().map_err(Error::from);
                let is_last = !matches!(piece, Ok(Some(_)));
                if to.send(piece).await.is_err() || is_last {
                    return;
                }
            }
        });
        Backup { pieces, _reader }
    }

    /// The next bytes; `None`: the backup is complete. After an error, what was received is useless.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, Error> {
        self.pieces.recv().await.unwrap_or(Err(Error::SessionEnded(SessionEnd::Closed)))
    }
}

impl fmt::Debug for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Backup(…)")
    }
}
