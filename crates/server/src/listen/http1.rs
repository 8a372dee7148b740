//! Serves ordinary HTTP/1.1 requests: a short head, and a short body with a length. hyper serves everything else, from
//! the first other request of a connection on: HTTP/2, upgrades, long or chunked bodies, and malformed requests.
//!
//! Locks are acquired and released with ordinary requests. Here they cost about half of the processor time that they
//! cost with hyper: a request is read and its response written with one system call each, and nothing is allocated
//! for what such a request does not have.

mod request_head;
mod response_head;

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use futures::FutureExt;
use http::{Request, Response, header};
use http_body_util::BodyExt;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::timeout;

use super::connection_tracker::ConnectionState;
use super::limits::CLOSE_TIMEOUT;
use super::monitored_stream::ByteStream;
use super::responder::Responder;
use super::unread_stream::UnreadStream;
use request_head::RequestHead;

/// Longest request, head and body together.
const REQUEST_BYTES_MAX: usize = 64 * 1024;
/// How long a body that did not arrive with its head is waited for. Many clients send the two in separate packets.
const BODY_DELAY_MAX: Duration = Duration::from_millis(100);
/// Bytes of a response that are collected before they are sent.
const UNSENT_BYTES_MAX: usize = 64 * 1024;

thread_local! {
    /// What a read receives first. One buffer for all connections of a thread: most connections are idle.
    static READ_BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; REQUEST_BYTES_MAX].into());
}

/// Serves a connection while its requests are ordinary ones. Returns it with the first other request unread, or `None`
/// when it has ended.
pub(super) async fn serve(stream: ByteStream, responder: &Responder) -> Option<UnreadStream> {
    let state = responder.state().clone();
    let mut connection = Http1Connection { stream, received: Bytes::new(), state };
    loop {
        let is_over = match connection.next_request().await {
            Ok(Next::Ordinary(request)) => !connection.answer(request, responder).await.ok()?,
            Ok(Next::Other) => {
                connection.state.request_unread();
                return Some(UnreadStream::new(connection.received, connection.stream));
            }
            Ok(Next::None) => true,
            // The client has disconnected.
            Err(_) => return None,
        };
        if is_over {
            // With TLS, a client can only then be sure that it has everything.
            let _ = timeout(CLOSE_TIMEOUT, connection.stream.shutdown()).await;
            return None;
        }
    }
}

struct Http1Connection {
    stream: ByteStream,
    /// What has been read and not been processed yet.
    received: Bytes,
    state: Arc<ConnectionState>,
}

/// The next request of a connection.
enum Next {
    Ordinary(Request<Body>),
    /// One for hyper; its bytes are still in `received`.
    Other,
    /// The client has disconnected, or the connection has to close.
    None,
}

impl Http1Connection {
    async fn next_request(&mut self) -> io::Result<Next> {
        if self.received.is_empty() && !self.receive_first().await? {
            return Ok(Next::None);
        }
        self.state.bytes_received();
        let Some(head) = RequestHead::parse(&self.received) else { return Ok(Next::Other) };
        let end = head.bytes.saturating_add(head.body_bytes);
        if end > REQUEST_BYTES_MAX || !self.receive_all(end).await? {
            return Ok(Next::Other);
        }
        let body = self.received.split_to(end).split_off(head.bytes);
        Ok(Next::Ordinary(head.request.map(|()| Body::from(body))))
    }

    /// Waits for the first bytes of a request. False if there will be none.
    async fn receive_first(&mut self) -> io::Result<bool> {
        poll_fn(|context| match self.poll_receive(context) {
            Poll::Pending if self.state.is_closing() => Poll::Ready(Ok(false)),
            received => received,
        })
        .await
    }

    /// Waits a short time for the rest of a request. False if it did not arrive.
    async fn receive_all(&mut self, bytes: usize) -> io::Result<bool> {
        if self.received.len() >= bytes {
            return Ok(true);
        }
        let receiving = async {
            while self.received.len() < bytes {
                if !poll_fn(|context| self.poll_receive(context)).await? {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        timeout(BODY_DELAY_MAX, receiving).await.unwrap_or(Ok(false))
    }

    /// Adds what arrives to `received`. False if the client has disconnected.
    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<io::Result<bool>> {
        READ_BUFFER.with_borrow_mut(|buffer| {
            let mut buffer = ReadBuf::new(buffer);
            ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer))?;
            let new = buffer.filled();
            self.received = match self.received.is_empty() {
                true => Bytes::copy_from_slice(new),
                false => [&self.received, new].concat().into(),
            };
            Poll::Ready(Ok(!new.is_empty()))
        })
    }

    /// Waits for `work`, or returns an error if the client disconnects first.
    async fn while_connected<T>(
        &mut self,
        mut work: Pin<&mut impl Future<Output = T>>,
    ) -> io::Result<T> {
        poll_fn(|context| {
            if let Poll::Ready(done) = work.as_mut().poll(context) {
                return Poll::Ready(Ok(done));
            }
            // The client may send its next requests early. They are read up to a limit, so that its end is noticed.
            while self.received.len() < REQUEST_BYTES_MAX {
                match self.poll_receive(context)? {
                    Poll::Ready(true) => {}
                    Poll::Ready(false) => {
                        return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
                    }
                    Poll::Pending => break,
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Responds to a request. False if the connection has to close.
    async fn answer(&mut self, request: Request<Body>, responder: &Responder) -> io::Result<bool> {
        let in_progress = self.state.begin_request(false);
        let response = self.while_connected(pin!(responder.respond(request))).await??;
        let is_last = response.headers().contains_key(header::CONNECTION);
        // A body of known size counts as sent at once, like with hyper.
        let _streams = response.body().size_hint().exact().is_none().then_some(in_progress);
        self.send(response).await?;
        Ok(!is_last)
    }

    async fn send(&mut self, response: Response<Body>) -> io::Result<()> {
        let (head, mut body) = response.into_parts();
        // A response with a stated length must not be sent in chunks (RFC 9112, section 6.2).
        let stated = || head.headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok();
        let length = body.size_hint().exact().or_else(stated);
        let mut unsent = response_head::encode(&head, length);
        while !body.is_end_stream() {
            let frame = match body.frame().now_or_never() {
                Some(frame) => frame,
                None => {
                    self.write(&mut unsent).await?;
                    self.while_connected(pin!(body.frame())).await?
                }
            };
            let Some(frame) = frame else { break };
            let Ok(data) = frame.map_err(io::Error::other)?.into_data() else { continue };
            match length {
                Some(_) => unsent.extend_from_slice(&data),
                None => response_head::add_chunk(&mut unsent, &data),
            }
            if unsent.len() > UNSENT_BYTES_MAX {
                self.write(&mut unsent).await?;
            }
        }
        if length.is_none() {
            unsent.extend_from_slice(response_head::LAST_CHUNK);
        }
        self.write(&mut unsent).await
    }

    /// Writes all of `unsent` and clears it.
    async fn write(&mut self, unsent: &mut Vec<u8>) -> io::Result<()> {
        let mut sent = 0;
        poll_fn(|context| {
            let stream = &mut self.stream;
            while sent < unsent.len() {
                let written = Pin::new(&mut *stream).poll_write(context, &unsent[sent..]);
                self.state.set_blocked(written.is_pending());
                match ready!(written)? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    bytes => sent += bytes,
                }
            }
            let flushed = Pin::new(stream).poll_flush(context);
            self.state.set_blocked(flushed.is_pending());
            flushed
        })
        .await?;
        unsent.clear();
        Ok(())
    }
}
