//! A socket whose end can be observed while TLS or hyper own it, and before its last bytes have been read.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use futures::FutureExt;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

use super::monitored_stream::Duplex;

pub(super) enum IncomingStream {
    Tcp(TcpStream, SocketAddr),
    Unix(UnixStream),
}

pub(super) struct SharedSocket(Arc<Mutex<IncomingStream>>);

/// Does not keep the socket open.
#[derive(Clone)]
pub(super) struct SocketObserver(Weak<Mutex<IncomingStream>>);

impl SharedSocket {
    pub(super) fn new(stream: IncomingStream) -> Self {
        SharedSocket(Arc::new(Mutex::new(stream)))
    }

    pub(super) fn observer(&self) -> SocketObserver {
        SocketObserver(Arc::downgrade(&self.0))
    }

    fn with_stream<T>(&self, poll: impl FnOnce(Pin<&mut dyn Duplex>) -> T) -> T {
        let mut incoming = self.0.lock();
        let stream: &mut dyn Duplex = match &mut *incoming {
            IncomingStream::Tcp(stream, _) => stream,
            IncomingStream::Unix(stream) => stream,
        };
        poll(Pin::new(stream))
    }
}

impl SocketObserver {
    /// Whether the client has closed its side, by the events that the runtime has received. Makes no system call.
    pub(super) fn has_ended(&self) -> bool {
        let Some(socket) = self.0.upgrade() else { return true };
        let events = match &*socket.lock() {
            IncomingStream::Tcp(stream, _) => stream.ready(Interest::READABLE).now_or_never(),
            IncomingStream::Unix(stream) => stream.ready(Interest::READABLE).now_or_never(),
        };
        events.is_some_and(|events| events.map_or(true, |events| events.is_read_closed()))
    }
}

impl AsyncRead for SharedSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.with_stream(|stream| stream.poll_read(context, buffer))
    }
}

impl AsyncWrite for SharedSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.with_stream(|stream| stream.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.with_stream(|stream| stream.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with_stream(|stream| stream.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with_stream(|stream| stream.poll_shutdown(context))
    }
}
