//! A socket whose end can be observed while TLS or hyper own it, and before its last bytes have been read.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

use super::monitored_stream::Duplex;

/// How `poll` reports that the other side has stopped sending.
const CLOSED: PollFlags = cfg_select! {
    target_os = "linux" => PollFlags::RDHUP,
    _ => PollFlags::HUP,
};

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
    /// Whether the client has closed its side. Asks the kernel, because after a stall a task can run before the runtime
    /// has fetched new events.
    pub(super) fn has_ended(&self) -> bool {
        let Some(socket) = self.0.upgrade() else { return true };
        let socket = socket.lock();
        let mut polled = [match &*socket {
            IncomingStream::Tcp(stream, _) => PollFd::new(stream, CLOSED),
            IncomingStream::Unix(stream) => PollFd::new(stream, CLOSED),
        }];
        retry_on_intr(|| poll(&mut polled, Some(&Timespec::default()))) != Ok(0)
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

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::Shutdown;

    use super::*;

    /// The test never yields, so the runtime fetches no events.
    #[tokio::test]
    async fn end_is_seen_behind_unread_bytes_and_before_the_runtime_knows_it() {
        let (client, server) = UnixStream::pair().unwrap();
        let mut client = client.into_std().unwrap();
        let socket = SharedSocket::new(IncomingStream::Unix(server));
        client.write_all(b"DEL job").unwrap();
        assert!(!socket.observer().has_ended());
        client.shutdown(Shutdown::Write).unwrap();
        assert!(socket.observer().has_ended());
    }
}
