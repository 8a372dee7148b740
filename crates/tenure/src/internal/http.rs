//! A connection to one server over HTTP. Calls share a WebSocket if there can be one, and are plain requests otherwise.

mod backup;
mod dns;
mod events;
mod failure;
mod message;
pub(crate) mod paths;
mod plain_request;
mod pools;
mod tls;
mod unsent;
mod websocket;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use reqwest::Response;

pub(crate) use message::{FromHttp, HttpAnswer, HttpCall};
pub(crate) use pools::HttpSettings;
pub(crate) use tls::{Credentials, route};

use super::Failure;
use super::call_kind::CallKind;
use super::thread::Running;
use super::timeouts::ANSWER_MAX;
use crate::error::Refusal;
use plain_request::with_sources;
use pools::{Pool, Pools};

/// The largest response.
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The interval of pings on connections that carry many calls.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// Longest delay of a response to a plain request. It has a TCP connection of its own, which a load balancer may have
/// led to a silent node while probes reach another one.
const PLAIN_HOLD_MAX: Duration = Duration::from_secs(5);

/// The TCP connections to one server. They are made when they are needed, and shared with no other `HttpConnection`.
pub(crate) struct HttpConnection {
    /// Replaced with the credentials.
    pools: Mutex<Arc<Pools>>,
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
        HttpConnection { pools: Mutex::new(Pools::new(settings, server, number)) }
    }

    /// An error if no connection can be made with the credentials.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.pools().client(Pool::Calls).map(drop)
    }

    /// Sends a call, and once more if the rejected credentials have been replaced since. Boxed, so that it is compiled
    /// once and not for each call.
    pub(crate) fn send<'a>(
        &'a self,
        kind: CallKind,
        hold: Duration,
        request: &'a WithHold<'a>,
    ) -> BoxFuture<'a, Result<HttpAnswer, Failure>> {
        Box::pin(async move {
            let mut pools = self.pools();
            let mut answer = send_once(&pools, kind, hold, request).await;
            if let Some(renewed) = self.renewed_after(answer.as_ref().err(), &pools).await {
                pools = renewed;
                answer = send_once(&pools, kind, hold, request).await;
            }
            answer.map_err(|failure| pools.naming_the_key(failure))
        })
    }

    /// Opens a stream, on the WebSocket if there is one.
    async fn open_stream(&self, call: &HttpCall) -> Result<OpenStream, Failure> {
        if let Some(socket) = self.pools().websocket(CallKind::Read).await {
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
        failure.filter(|failure| failure.rejects_client())?;
        let renewed = Box::pin(used.with_new_credentials()).await?;
        let mut current = self.pools.lock();
        if Arc::ptr_eq(&current, used) {
            *current = renewed;
        }
        Some(current.clone())
    }
}

/// Makes the request of a call with another hold, if the call allows that. Returns it with the hold that it has.
type WithHold<'a> = dyn Fn(Duration) -> (HttpCall, Duration) + Sync + 'a;

async fn send_once(
    pools: &Arc<Pools>,
    kind: CallKind,
    hold: Duration,
    request: &WithHold<'_>,
) -> Result<HttpAnswer, Failure> {
    if let Some(socket) = pools.websocket(kind).await {
        return socket.call(&checked(request(hold).0)?, hold + ANSWER_MAX).await;
    }
    // Boxed, so that calls on the WebSocket do not carry the memory of this future.
    Box::pin(async move {
        let (pool, _permit) = pools.permit(kind, hold).await;
        // Without a permit for a delayed response, the response comes at once. The request keeps its position.
        let (call, hold) =
            request(if pool == Pool::Holds { hold.min(PLAIN_HOLD_MAX) } else { Duration::ZERO });
        let (own, call) = (pools.clone(), checked(call)?);
        let sending =
            async move { plain_request::call(&own, pool, &call, hold + ANSWER_MAX).await };
        // Its sockets belong to the runtime, whichever executor polls this.
        let sent = Running::start(&*pools.settings.runtime, sending).await;
        sent.unwrap_or_else(|_| Err(Failure::closed()))
    })
    .await
}

/// HTTP clients remove `.` and `..` from a path, however they are encoded.
fn checked(call: HttpCall) -> Result<HttpCall, Failure> {
    if call.has_dot_segment() {
        return Err(Failure::Refused(Refusal::field(
            "name",
            "`.` and `..` get lost in URLs, so nothing is found by such a name; a lock of that name ends with its \
             session (see: tenure sessions ls)",
        )));
    }
    Ok(call)
}
