//! Frames and responses of the protocol. The driver has its own code for them, so that the two do not share a mistake.

use std::io;

use futures::stream::{self, BoxStream, StreamExt};
use serde_json::{Value, json};
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt,
};

/// Types of requests. The third stops a query.
pub(super) const START: u64 = 1;
pub(super) const CONTINUE: u64 = 2;

/// Types of responses.
pub(super) const ATOM: u64 = 1;
pub(super) const SEQUENCE: u64 = 2;
pub(super) const PARTIAL: u64 = 3;
const RUNTIME_ERROR: u64 = 18;

/// Types of errors.
pub(super) const QUERY_LOGIC: u64 = 3_000_000;
pub(super) const NON_EXISTENCE: u64 = 3_100_000;
pub(super) const OP_FAILED: u64 = 4_100_000;
pub(super) const OP_INDETERMINATE: u64 = 4_200_000;

/// The type of an error, and its message.
pub(super) struct Failure(pub(super) u64, pub(super) String);

impl Failure {
    pub(super) fn response(&self) -> Value {
        json!({ "t": RUNTIME_ERROR, "e": self.0, "r": [self.1] })
    }
}

/// The tokens and contents of the frames, up to the first invalid one.
pub(super) fn frames<'a>(
    reader: impl AsyncRead + Send + Unpin + 'a,
) -> BoxStream<'a, (u64, Value)> {
    let frames = stream::unfold(reader, |mut reader| async {
        let token = reader.read_u64_le().await.ok()?;
        let mut json = vec![0; reader.read_u32_le().await.ok()? as usize];
        reader.read_exact(&mut json).await.ok()?;
        Some(((token, serde_json::from_slice(&json).ok()?), reader))
    });
    frames.fuse().boxed()
}

pub(super) async fn write_frame(
    writer: &mut (impl AsyncWrite + Unpin),
    token: u64,
    content: &Value,
) -> io::Result<()> {
    let json = content.to_string();
    let length = u32::try_from(json.len()).map_err(io::Error::other)?;
    let frame = [&token.to_le_bytes()[..], &length.to_le_bytes(), json.as_bytes()].concat();
    writer.write_all(&frame).await?;
    writer.flush().await
}

/// Reads a message of the handshake.
pub(super) async fn read_message(reader: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Value> {
    let mut json = Vec::new();
    reader.read_until(0, &mut json).await?;
    json.pop();
    Ok(serde_json::from_slice(&json)?)
}

pub(super) async fn write_message(
    writer: &mut (impl AsyncWrite + Unpin),
    message: &Value,
) -> io::Result<()> {
    writer.write_all(format!("{message}\0").as_bytes()).await?;
    writer.flush().await
}
