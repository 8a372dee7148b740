//! A connection to one server over HTTP. Calls share a WebSocket if there can be one, and are plain requests otherwise.

mod backup;
mod dns;
mod events;
mod failure;
mod limits;
mod message;
pub(crate) mod paths;
mod plain_request;
mod pools;
mod tls;
mod unsent;
mod websocket;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use reqwest::Response;
use tenure_runtime::Moment;

pub(crate) use failure::of_foreign_body;
pub(crate) use message::{FromHttp, HttpAnswer, HttpCall};
pub(crate) use pools::HttpSettings;
pub(crate) use tls::{Credentials, route};

use super::Failure;
use super::arrival::Arrival;
use super::call_kind::CallKind;
use super::retry::Backoff;
use super::thread::Running;
use super::timeouts::ANSWER_MAX;
use crate::error::Refusal;
use pools::{Pool, Pools};
use unsent::with_sources;

/// Longest delay of a response to a plain request. It has a TCP connection of its own, which a load balancer may have
/// led to a silent node while probes reach another one.
const PLAIN_HOLD_MAX: Duration = Duration::from_secs(5);
/// How long downloads avoid the WebSocket of a connection that follows another one. That one may have seemed silent
/// because of a download: a large message delays all others, and is noticed only at its end.
const PLAIN_DOWNLOADS_PERIOD: Duration = Duration::from_secs(60);

/// The TCP connections to one server. They are made when they are needed, and shared with no other `HttpConnection`.
pub(crate) struct HttpConnection {
    /// Replaced with the credentials.
    pools: Mutex<Arc<Pools>>,
    /// The end of [`PLAIN_DOWNLOADS_PERIOD`]. `None`: this is the client's first connection.
    plain_downloads_until: Option<Moment>,
    /// When [`HttpConnection::reconnect_after`] may act again. New pools are expensive, and calls fail together.
    next_reconnect: Mutex<(Moment, Backoff)>,
}

/// A call of any type.
#[derive(Clone, Copy)]
pub(crate) struct Sending<'a> {
    pub(crate) kind: CallKind,
    pub(crate) hold: Duration,
    pub(crate) is_download: bool,
    /// Makes the request with another hold, if the call allows that. Returns it with the hold that it has.
    pub(crate) request: &'a (dyn Fn(Duration) -> (HttpCall, Duration) + Sync),
}

/// A response whose body is a stream.
enum OpenStream {
    /// On a connection of its own.
    Own(Response),
    /// On the WebSocket.
    Shared(websocket::Parts),
}

impl OpenStream {
    /// The next part; `None` at the end.
    async fn next(&mut self) -> Result<Option<Bytes>, String> {
        match self {
            OpenStream::Own(response) => {
                response.chunk().await.map_err(|error| with_sources(&error))
            }
            OpenStream::Shared(parts) => Ok(parts.next().await.map(Bytes::from)),
        }
    }
}

impl HttpConnection {
    /// `server`: its position in the URL. `number` chooses among the addresses of its name.
    pub(crate) fn new(settings: &Arc<HttpSettings>, server: usize, number: u64) -> Self {
        HttpConnection {
            pools: Mutex::new(Pools::new(settings, server, number)),
            next_reconnect: Mutex::default(),
            plain_downloads_until: (number > 0)
                .then(|| settings.runtime.now() + PLAIN_DOWNLOADS_PERIOD),
        }
    }

    /// An error if no connection can be made with the credentials.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.pools().client(Pool::Calls).map(drop)
    }

    /// Sends a call, and once more if the rejected credentials have been replaced since. Boxed, so that it is compiled
    /// once and not for each call.
    pub(crate) fn send<'a>(
        &'a self,
        sending: Sending<'a>,
    ) -> BoxFuture<'a, Result<Arrival<HttpAnswer>, Failure>> {
        Box::pin(async move {
            let mut pools = self.pools();
            let mut answer = self.send_once(&pools, sending).await;
            if let Some(renewed) = self.renewed_after(answer.as_ref().err(), &pools).await {
                pools = renewed;
                answer = self.send_once(&pools, sending).await;
            }
            answer.map_err(|failure| pools.naming_the_key(failure))
        })
    }

    /// Lets later plain requests use new TCP connections, if that may help. The credentials are read again for them: a
    /// proxy can reject a certificate by closing the connection, or with any status.
    pub(crate) async fn reconnect_after(&self, failure: &Failure) {
        let pools = self.pools();
        if failure::may_be_of_connection(failure)
            && self.begin_reconnect(pools.settings.runtime.now())
        {
            pools.drop_plain_connections();
            self.renewed(&pools).await;
        }
    }

    /// Returns `false` if it is too early.
    fn begin_reconnect(&self, now: Moment) -> bool {
        let (due, backoff) = &mut *self.next_reconnect.lock();
        let is_due = now >= *due;
        if is_due {
            *due = now + backoff.next(Duration::ZERO, 0);
        }
        is_due
    }

    async fn send_once(
        &self,
        pools: &Arc<Pools>,
        sending: Sending<'_>,
    ) -> Result<Arrival<HttpAnswer>, Failure> {
        let Sending { kind, hold, is_download, request } = sending;
        if self.is_for_websocket(is_download)
            && let Some(socket) = pools.websocket(kind).await
        {
            return socket
                .call(&checked(request(hold).0)?, hold + ANSWER_MAX)
                .await
                .map(Arrival::Complete);
        }
        // Boxed, so that calls on the WebSocket do not carry the memory of this future.
        Box::pin(send_plain(pools, sending)).await
    }

    fn is_for_websocket(&self, is_download: bool) -> bool {
        !is_download
            || self
                .plain_downloads_until
                .is_none_or(|until| until <= self.pools().settings.runtime.now())
    }

    /// Opens a stream, on the WebSocket if there is one.
    async fn open_stream(&self, call: &HttpCall, is_download: bool) -> Result<OpenStream, Failure> {
        if self.is_for_websocket(is_download)
            && let Some(socket) = self.pools().websocket(CallKind::Read).await
        {
            match socket.open_stream(call).await {
                // The plain request reads a replaced key.
                Err(failure) if failure.is_of_key() => {}
                opened => return opened.map(OpenStream::Shared),
            }
        }
        self.open_plain(call, ANSWER_MAX).await.map(OpenStream::Own)
    }

    /// Sends a plain request and returns a successful response, whose body is still to be read.
    async fn open_plain(&self, call: &HttpCall, within: Duration) -> Result<Response, Failure> {
        let mut pools = self.pools();
        let mut opened = plain_request::open(&pools, call, within).await;
        if let Some(renewed) = self.renewed_after(opened.as_ref().err(), &pools).await {
            pools = renewed;
            opened = plain_request::open(&pools, call, within).await;
        }
        opened.map_err(|failure| pools.naming_the_key(failure))
    }

    fn pools(&self) -> Arc<Pools> {
        self.pools.lock().clone()
    }

    /// New pools, if the failure is about the credentials and those have been replaced in their files.
    async fn renewed_after(
        &self,
        failure: Option<&Failure>,
        used: &Arc<Pools>,
    ) -> Option<Arc<Pools>> {
        failure.filter(|failure| failure::may_be_of_credentials(failure))?;
        self.renewed(used).await
    }

    /// New pools, if the credentials have been replaced in their files.
    async fn renewed(&self, used: &Arc<Pools>) -> Option<Arc<Pools>> {
        let renewed = Box::pin(used.with_new_credentials()).await?;
        let mut current = self.pools.lock();
        if Arc::ptr_eq(&current, used) {
            *current = renewed;
        }
        Some(current.clone())
    }
}

async fn send_plain(
    pools: &Arc<Pools>,
    sending: Sending<'_>,
) -> Result<Arrival<HttpAnswer>, Failure> {
    let Sending { kind, hold, is_download, request } = sending;
    let (pool, permit) = pools.permit(kind, hold).await;
    // Without a permit for a delayed response, the response comes at once. The request keeps its position.
    let (call, hold) =
        request(if pool == Pool::Holds { hold.min(PLAIN_HOLD_MAX) } else { Duration::ZERO });
    let (own, call, within) = (pools.clone(), checked(call)?, hold + ANSWER_MAX);
    let exchange = async move {
        if is_download {
            plain_request::download(&own, pool, &call, within, permit).await
        } else {
            plain_request::call(&own, pool, &call, within).await.map(Arrival::Complete)
        }
    };
    // The HTTP client calls the program's logger, whose panic must not end the probes or the cleanup.
    let exchange = AssertUnwindSafe(exchange)
        .catch_unwind()
        .map(|it| it.unwrap_or_else(|_| Err(Failure::panicked())));
    // Its sockets belong to the runtime, whichever executor polls this.
    let sent = Running::start(&*pools.settings.runtime, exchange).await;
    sent.unwrap_or_else(|_| Err(Failure::closed()))
}

/// HTTP clients remove `.` and `..` from a path, however they are encoded.
fn checked(call: HttpCall) -> Result<HttpCall, Failure> {
    if call.has_dot_segment() {
        return Err(Failure::Refused(Refusal::field(
            "name",
            "a name must not be `.` or `..`, which get lost in URLs; a lock of that name ends with its \
             session (see: tenure sessions ls)",
        )));
    }
    Ok(call)
}
