//! The connection of one subscriber.

use std::io;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::timeout;

use super::outbox::Outbox;
use super::protocol::{
    GREETING_BYTES, Request, check_greeting, greeting, next_request, ready, violation,
};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a subscriber may leave messages unread.
const STALL_MAX: Duration = Duration::from_secs(30);

/// The receiving side of a connection.
pub(super) struct RequestReader {
    stream: OwnedReadHalf,
    received: BytesMut,
}

impl RequestReader {
    async fn next(&mut self) -> io::Result<Request> {
        loop {
            if let Some(request) = next_request(&mut self.received)? {
                return Ok(request);
            }
            if self.stream.read_buf(&mut self.received).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}

/// Agrees on the protocol. An error if the other side is no subscriber.
pub(super) async fn shake_hands(
    stream: OwnedReadHalf,
    writer: &mut OwnedWriteHalf,
) -> io::Result<RequestReader> {
    let mut reader = RequestReader { stream, received: BytesMut::new() };
    let shaking = async {
        writer.write_all(&greeting()).await?;
        let mut theirs = [0; GREETING_BYTES];
        reader.stream.read_exact(&mut theirs).await?;
        check_greeting(&theirs)?;
        writer.write_all(&ready()).await?;
        loop {
            match reader.next().await? {
                Request::Ready { socket } if [&b"SUB"[..], b"XSUB"].contains(&&socket[..]) => {
                    return Ok(());
                }
                Request::Ready { .. } => {
                    return Err(violation("the client must use a ZeroMQ SUB socket"));
                }
                _ => {}
            }
        }
    };
    timeout(HANDSHAKE_TIMEOUT, shaking).await.map_err(|_| io::ErrorKind::TimedOut)??;
    Ok(reader)
}

/// Follows the subscriptions until the connection ends.
pub(super) async fn read_subscriptions(
    mut reader: RequestReader,
    outbox: &Outbox,
) -> io::Result<()> {
    loop {
        match reader.next().await? {
            Request::Subscribe(topic) => outbox.subscribe(&topic).map_err(|why| {
                tracing::warn!(event = "subscriber_dropped", %why);
                io::Error::other(why)
            })?,
            Request::Unsubscribe(topic) => outbox.unsubscribe(&topic),
            Request::Ping { pong } => outbox.respond(pong),
            Request::Ready { .. } | Request::Other => {}
        }
    }
}

/// Writes what is in the outbox until the connection ends, or the subscriber reads nothing for a while.
pub(super) async fn write_messages(mut writer: OwnedWriteHalf, outbox: &Outbox) -> io::Result<()> {
    loop {
        let mut messages = outbox.next().await;
        while messages.has_remaining() {
            let writing = timeout(STALL_MAX, writer.write_buf(&mut messages));
            writing.await.map_err(|_| io::ErrorKind::TimedOut)??;
        }
    }
}
