//! A client of our server that counts the changes of rows.

use http_body_util::BodyExt;
use hyper::body::Incoming;
use tenure_bench::BenchError;
use tenure_bench::http::{Connection, Server, broken};

/// Occurs once in each change of a stream.
const CHANGE: &[u8] = b"\nevent: change\n";

/// An open stream of changes.
pub(super) struct Subscriber {
    _connection: Connection,
    stream: Incoming,
    received: Vec<u8>,
}

impl Subscriber {
    pub(super) async fn connect(server: &Server) -> Result<Self, BenchError> {
        let mut connection = server.connect().await?;
        let stream = connection.begin(server.get("/v1/changes?kind=row"), 200).await?;
        Ok(Subscriber { _connection: connection, stream, received: vec![b'\n'] })
    }

    /// Waits for more of the stream, and counts the changes in it.
    pub(super) async fn count_more(&mut self) -> Result<usize, BenchError> {
        // Keeps as much of the counted part as may be the beginning of the next occurrence.
        let counted = self.received.len().saturating_sub(CHANGE.len() - 1);
        self.received.drain(..counted);
        let frame = self.stream.frame().await.ok_or_else(|| broken("the stream has ended"))?;
        self.received.extend_from_slice(&frame.map_err(broken)?.into_data().unwrap_or_default());
        Ok(memchr::memmem::find_iter(&self.received, CHANGE).count())
    }
}
