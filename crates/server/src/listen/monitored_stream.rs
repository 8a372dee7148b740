//! A connection's stream, which records when bytes arrive and when the client does not read.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::connection_tracker::ConnectionState;
use super::malformed_requests::Replacement;
use super::unread_body::Linger;

/// A connection of any kind. One type for all, so that the HTTP library is compiled only once.
pub(super) type ByteStream = Box<dyn Duplex>;

/// A stream in both directions.
pub(super) trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Duplex for S {}

pub(super) struct MonitoredStream<S> {
    stream: S,
    state: Arc<ConnectionState>,
    replacement: Option<Replacement>,
    linger: Option<Linger>,
}

impl<S> MonitoredStream<S> {
    pub(super) fn new(stream: S, state: Arc<ConnectionState>) -> Self {
        MonitoredStream { stream, state, replacement: None, linger: None }
    }

    fn record_blocked<T>(&self, sent: Poll<T>) -> Poll<T> {
        self.state.set_blocked(sent.is_pending());
        sent
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for MonitoredStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if buffer.filled().len() > before {
            self.state.bytes_received();
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> MonitoredStream<S> {
    /// If these bytes are an error response of hyper's, sends its replacement. They are reported as written when the
    /// replacement has been sent.
    fn poll_replacement(
        &mut self,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Option<Poll<io::Result<usize>>> {
        let mut replacement =
            self.replacement.take().or_else(|| Replacement::for_response(bytes))?;
        while replacement.sent < replacement.response.len() {
            let rest = &replacement.response[replacement.sent..];
            match Pin::new(&mut self.stream).poll_write(context, rest) {
                Poll::Ready(Ok(0)) => return Some(Poll::Ready(Ok(0))),
                Poll::Ready(Ok(sent)) => replacement.sent += sent,
                Poll::Ready(Err(error)) => return Some(Poll::Ready(Err(error))),
                Poll::Pending => {
                    self.replacement = Some(replacement);
                    return Some(Poll::Pending);
                }
            }
        }
        Some(Poll::Ready(Ok(replacement.replaced_len)))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for MonitoredStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let sent = match self.poll_replacement(context, bytes) {
            Some(sent) => sent,
            None => Pin::new(&mut self.stream).poll_write(context, bytes),
        };
        self.record_blocked(sent)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let replacement = match slices {
            [bytes] => self.poll_replacement(context, bytes),
            _ => None,
        };
        let sent = match replacement {
            Some(sent) => sent,
            None => Pin::new(&mut self.stream).poll_write_vectored(context, slices),
        };
        self.record_blocked(sent)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let sent = Pin::new(&mut self.stream).poll_flush(context);
        self.record_blocked(sent)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.linger.is_none() {
            let sent = Pin::new(&mut this.stream).poll_shutdown(context);
            ready!(this.record_blocked(sent))?;
            if !this.state.has_unread_body() {
                return Poll::Ready(Ok(()));
            }
        }
        let linger = this.linger.get_or_insert_with(Linger::begin);
        linger.poll_discard(context, &mut this.stream).map(Ok)
    }
}
