//! Request bodies that no handler read. An error response may need the head alone, while the body is still on its
//! way. hyper would then close the connection without notice; the request that the client sends next would be lost,
//! and its outcome unknown. So the rest of the body is read and discarded.
//!
//! If the rest is too long for that, the connection closes after the response. Closing a socket with unread bytes
//! resets the connection, and the client may never read the response. So the server reads on for a moment
//! (RFC 9112 §9.6).

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Version, header};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Sleep, sleep, timeout};

/// Longest unread body in bytes that is discarded to keep the connection open.
const DISCARD_BYTES_MAX: u64 = 64 * 1024;
/// Time limit to receive a body that is discarded.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(1);
/// Longest time for which a closing connection is still read.
const LINGER_TIME_MAX: Duration = Duration::from_secs(2);
/// What one read of a closing connection discards at most.
const LINGER_READ_BYTES: usize = 16 * 1024;

/// The unread body of a connection's last request. HTTP/1 has one request at a time.
#[derive(Clone, Default)]
pub(super) struct UnreadBodySlot(Arc<Mutex<Option<UnreadBody>>>);

/// A body that was not read to its end.
pub(super) enum UnreadBody {
    /// The client is sending it.
    InTransit(Incoming),
    /// The client waits for `100 Continue` before it sends the body.
    AwaitingContinue,
}

/// A body that is put into its connection's slot if it is dropped before its end.
struct RequestBody {
    /// `None` only during the drop.
    body: Option<Incoming>,
    awaits_continue: bool,
    is_finished: bool,
    slot: UnreadBodySlot,
}

/// Discards what a client still sends after the last response.
pub(super) struct Linger(Pin<Box<Sleep>>);

impl UnreadBodySlot {
    /// Wraps the request's body, so that it is kept if it is dropped. Requests without a body do not need that, nor
    /// does HTTP/2, which ends only the stream and not the connection.
    pub(super) fn track(&self, request: Request<Incoming>) -> Request<axum::body::Body> {
        if request.version() == Version::HTTP_2 || request.body().is_end_stream() {
            return request.map(axum::body::Body::new);
        }
        let awaits_continue = request.headers().contains_key(header::EXPECT);
        let slot = self.clone();
        request.map(|body| {
            axum::body::Body::new(RequestBody {
                body: Some(body),
                awaits_continue,
                is_finished: false,
                slot,
            })
        })
    }

    /// Takes the unread body, if there is one.
    pub(super) fn take(&self) -> Option<UnreadBody> {
        self.0.lock().take()
    }
}

impl UnreadBody {
    /// Reads it to its end. False if it is too long or too slow: then the start of the next request cannot be found.
    pub(super) async fn discard(self) -> bool {
        let UnreadBody::InTransit(body) = self else { return false };
        if body.size_hint().lower() > DISCARD_BYTES_MAX {
            return false;
        }
        timeout(DISCARD_TIME_MAX, discard_frames(body)).await.unwrap_or(false)
    }
}

impl Linger {
    /// Starts the time limit.
    pub(super) fn begin() -> Self {
        Linger(Box::pin(sleep(LINGER_TIME_MAX)))
    }

    /// Ready when the client has closed the connection, or the time is over.
    pub(super) fn poll_discard(
        &mut self,
        context: &mut Context<'_>,
        stream: &mut (impl AsyncRead + Unpin),
    ) -> Poll<()> {
        let mut bytes = [0; LINGER_READ_BYTES];
        while self.0.as_mut().poll(context).is_pending() {
            let mut buffer = ReadBuf::new(&mut bytes);
            let read = ready!(Pin::new(&mut *stream).poll_read(context, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(())
    }
}

async fn discard_frames(mut body: Incoming) -> bool {
    let mut bytes = 0;
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else { return false };
        bytes += frame.data_ref().map_or(0, |data| data.len() as u64);
        if bytes > DISCARD_BYTES_MAX {
            return false;
        }
    }
    true
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        // Reading the body makes hyper send `100 Continue`.
        self.awaits_continue = false;
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = Pin::new(body).poll_frame(context);
        self.is_finished |= matches!(frame, Poll::Ready(None | Some(Err(_))));
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(Incoming::size_hint).unwrap_or_default()
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if self.is_finished || self.is_end_stream() {
            return;
        }
        let unread = self.body.take().filter(|_| !self.awaits_continue);
        *self.slot.0.lock() =
            Some(unread.map_or(UnreadBody::AwaitingContinue, UnreadBody::InTransit));
    }
}
