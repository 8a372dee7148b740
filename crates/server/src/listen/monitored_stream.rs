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
    head: HeadScanner,
    replacement: Option<Replacement>,
    linger: Option<Linger>,
}

impl<S> MonitoredStream<S> {
    pub(super) fn new(stream: S, state: Arc<ConnectionState>) -> Self {
        let head = HeadScanner::default();
        MonitoredStream { stream, state, head, replacement: None, linger: None }
    }

    fn scan(&mut self, bytes: &[u8]) {
        if self.state.bytes_received() {
            self.head = HeadScanner { is_active: true, ..HeadScanner::default() };
        }
        if self.head.is_active && self.head.is_ambiguous_with(bytes) {
            self.state.mark_ambiguous();
        }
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
        let new = &buffer.filled()[before..];
        if !new.is_empty() {
            self.scan(new);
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

/// Scans a request's head for both `Content-Length` and `Transfer-Encoding`, which proxies may interpret in different
/// ways (RFC 9112 §6.3). hyper uses the chunks, hides the length and closes after the response, which is safe. To
/// reject the request with 400, this server must detect the length here, where it is still visible. A head that
/// arrives in one packet with the request before it is not scanned.
#[derive(Default)]
struct HeadScanner {
    is_active: bool,
    length: bool,
    encoding: bool,
    /// The start of the current line.
    line: [u8; LINE_BYTES_KEPT],
    kept: usize,
}

/// Enough to recognise both names.
const LINE_BYTES_KEPT: usize = 18;

impl HeadScanner {
    /// Scans the next bytes. True if the head has ended and has both fields.
    fn is_ambiguous_with(&mut self, bytes: &[u8]) -> bool {
        let mut begin = 0;
        for end in memchr::memchr_iter(b'\n', bytes) {
            self.keep(&bytes[begin..end]);
            begin = end + 1;
            if !self.end_line() {
                self.is_active = false;
                return self.length && self.encoding;
            }
        }
        self.keep(&bytes[begin..]);
        false
    }

    fn keep(&mut self, part: &[u8]) {
        let part = &part[..part.len().min(LINE_BYTES_KEPT - self.kept)];
        self.line[self.kept..self.kept + part.len()].copy_from_slice(part);
        self.kept += part.len();
    }

    /// Evaluates the current line. False if it was empty: the head has ended.
    fn end_line(&mut self) -> bool {
        let line = &self.line[..self.kept];
        self.length |= has_name(line, b"content-length");
        self.encoding |= has_name(line, b"transfer-encoding");
        let is_empty = line.trim_ascii_end().is_empty();
        self.kept = 0;
        !is_empty
    }
}

fn has_name(line: &[u8], name: &[u8]) -> bool {
    line.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name))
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

#[cfg(test)]
mod tests {
    use super::HeadScanner;

    /// Whether the head is ambiguous if its bytes arrive in parts of this size.
    fn is_ambiguous(head: &str, part_bytes: usize) -> bool {
        let mut seen = HeadScanner { is_active: true, ..HeadScanner::default() };
        head.as_bytes()
            .chunks(part_bytes)
            .any(|part| seen.is_active && seen.is_ambiguous_with(part))
    }

    #[test]
    fn a_head_with_two_lengths_is_detected_and_bodies_are_ignored() {
        let both = "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\nContent-length: 1\r\n\r\n";
        let one = "POST / HTTP/1.1\r\ncontent-length: 40\r\n\r\ntransfer-encoding: chunked\r\n\r\n";
        for part_bytes in 1..=both.len() + 1 {
            assert!(is_ambiguous(both, part_bytes), "in parts of {part_bytes}");
            assert!(!is_ambiguous(one, part_bytes), "in parts of {part_bytes}");
        }
    }
}
