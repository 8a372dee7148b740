//! The remote backend: the same calls over HTTP to a Tenure server.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered};
use reqwest::header::HeaderMap;
use reqwest::{Method, RequestBuilder, Response};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_api::{ChangeFilter, ChangesQuery, ResourceFilter};
use tenure_core::{ListenerEvent, SessionHandle, Topic};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::backend::call::ApiRequest;
use crate::backend::events::{FeedEvent, SessionEvent};
use crate::backend::failure::{Failure, Obstacle};
use crate::clock::Moment;
use crate::error::Refusal;

mod access;
mod backup;
mod events;
mod failure;
mod plain_request;
mod routes;
mod shared_connection;
mod shared_connections;
mod tls;
mod unsent;

use access::{Access, Clients, ConnectionPool, is_of_key};
use plain_request::{opened, with_sources};

pub(crate) use access::Find;
pub(crate) use routes::RemoteCall;
pub(crate) use tls::{Credentials, route};

/// How long a response may take, beyond its requested delay. A live server on a log responds within five seconds, and
/// after a dead one some time is left for the next.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(6);
/// After this delay the next call goes to another server: a frozen server accepts connections and does not respond.
const LATE: Duration = Duration::from_secs(1);
/// Calls in progress at once. With the limits below it is less than a server allows one address by default (256).
const CALLS_MAX: usize = 64;
/// Delayed responses at once. Requests above that get their response at once and are repeated from time to time.
const HELD_MAX: usize = 96;
/// Keep-alives in progress at once.
const PULSES_MAX: usize = 32;
/// The largest response.
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The interval of pings on connections that carry many calls.
const PING_EVERY: Duration = Duration::from_secs(5);
/// Longest life of an unused connection. It is below the server's 75 s, so that the client closes it first.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Servers with the same locks.
#[derive(Clone)]
pub(crate) struct Remote {
    servers: Arc<[String]>,
    /// The server that responded last, or the next one if it no longer responds.
    current: Arc<AtomicUsize>,
    access: Access,
    calls: CallPermits,
    holds: CallPermits,
    pulses: CallPermits,
}

/// A call that waits for the response of one server. It may be dropped before.
struct PendingCall<'a> {
    remote: &'a Remote,
    index: usize,
    late_at: Moment,
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        if Moment::now() >= self.late_at {
            self.remote.leave(self.index);
        }
    }
}

/// The permits for one kind of call.
#[derive(Clone)]
struct CallPermits(Arc<Semaphore>);

impl CallPermits {
    fn new(count: usize) -> Self {
        CallPermits(Arc::new(Semaphore::new(count)))
    }

    /// Waits for a permit.
    async fn enter(&self) -> SemaphorePermit<'_> {
        self.0.acquire().await.expect("the semaphore is never closed")
    }
}

/// Whether HTTP clients would change this path: they remove `.` and `..`, however they are encoded.
fn gets_lost(path: &str) -> bool {
    let path = path.split_once('?').map_or(path, |(path, _)| path);
    path.split('/').any(|segment| matches!(segment, "." | ".."))
}

/// A call as an HTTP request.
pub(crate) struct HttpCall {
    method: Method,
    /// Begins with a slash; every segment is encoded.
    path: String,
    headers: Vec<(&'static str, String)>,
    body: Option<Vec<u8>>,
}

/// A response whose body is a stream.
enum OpenStream {
    /// On a connection of its own.
    Own(Response),
    /// On the connection of all calls.
    Shared(shared_connection::Parts),
}

impl OpenStream {
    /// The next part; `None` at the end.
    async fn next(&mut self) -> Result<Option<Vec<u8>>, String> {
        match self {
            OpenStream::Own(response) => {
                let part = response.chunk().await.map_err(|error| with_sources(&error))?;
                Ok(part.map(Vec::from))
            }
            OpenStream::Shared(parts) => Ok(parts.next().await),
        }
    }
}

/// The response to a successful call.
pub(crate) struct HttpAnswer {
    headers: HeaderMap,
    body: Vec<u8>,
}

impl HttpAnswer {
    /// A header field, if it is there and is UTF-8.
    fn header(&self, name: &str) -> Option<&str> {
        std::str::from_utf8(self.headers.get(name)?.as_bytes()).ok()
    }
}

impl HttpCall {
    fn get(path: impl Into<String>) -> Self {
        let path = path.into();
        HttpCall { method: Method::GET, path, headers: Vec::new(), body: None }
    }

    fn post(path: impl Into<String>, body: &impl Serialize) -> Self {
        let body = serde_json::to_vec(body).expect("the types of the wire are JSON");
        HttpCall { method: Method::POST, body: Some(body), ..HttpCall::get(path) }
    }

    /// A POST with a body that is JSON already.
    fn post_text(path: impl Into<String>, json: &str) -> Self {
        HttpCall { method: Method::POST, body: Some(json.into()), ..HttpCall::get(path) }
    }

    fn delete(path: impl Into<String>) -> Self {
        HttpCall { method: Method::DELETE, ..HttpCall::get(path) }
    }

    fn put(path: impl Into<String>, body: Option<Vec<u8>>) -> Self {
        HttpCall { method: Method::PUT, body, ..HttpCall::get(path) }
    }

    fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }
}

/// Whether a server rejects this client. Others may accept it: one server with another key or certificate must not cost
/// the client its locks.
fn is_closed(failure: &Failure) -> bool {
    is_of_key(failure) || failure.is_of(Obstacle::Settings)
}

/// The failure to report of two. That the client is rejected counts only if all servers reject it.
fn better(before: Option<Failure>, now: Failure) -> Failure {
    match before {
        Some(before) if is_closed(&now) => before,
        _ => now,
    }
}

fn no_server() -> Failure {
    Failure::unavailable("")
}

impl Remote {
    /// `connect_max`: the longest time to make one connection.
    pub(crate) fn new(
        servers: Vec<String>,
        credentials: Arc<Find>,
        connect_max: Duration,
    ) -> Result<Self, String> {
        let is_encrypted = servers.iter().any(|server| server.starts_with("https:"));
        Ok(Remote {
            access: Access::new(credentials, connect_max, is_encrypted, servers.len())?,
            servers: servers.into(),
            current: Arc::new(AtomicUsize::new(0)),
            calls: CallPermits::new(CALLS_MAX),
            holds: CallPermits::new(HELD_MAX),
            pulses: CallPermits::new(PULSES_MAX),
        })
    }

    /// Sends a call to the server that responded last, and then to the others, as long as it cannot have been executed.
    pub(crate) async fn call<C: RemoteCall>(
        &self,
        call: &C,
    ) -> Result<<C as ApiRequest>::Answer, Failure> {
        if self.has_shared_connection() {
            return C::from_http(
                &self.send(ConnectionPool::Calls, call.to_http(), call.hold()).await?,
            );
        }
        // Without a permit for a delayed response, the response comes at once. The request keeps its place in the queue.
        let held = (!call.hold().is_zero()).then(|| self.holds.0.try_acquire());
        let mut call = call.clone();
        let (pool, _place) = match held {
            Some(Ok(place)) => (ConnectionPool::Holds, place),
            Some(Err(_)) => {
                call.answer_at_once();
                (ConnectionPool::Calls, self.calls.enter().await)
            }
            None if C::IS_PULSE => (ConnectionPool::Pulses, self.pulses.enter().await),
            None => (ConnectionPool::Calls, self.calls.enter().await),
        };
        C::from_http(&self.send(pool, call.to_http(), call.hold()).await?)
    }

    /// Whether calls share one connection, where they need no permits.
    fn has_shared_connection(&self) -> bool {
        let current = self.current.load(Ordering::Relaxed);
        self.access.clients().shared_connections().current(current).is_some()
    }

    /// What all calls have in common. Boxed, so that it is compiled once and not for each of them.
    fn send(
        &self,
        pool: ConnectionPool,
        call: HttpCall,
        hold: Duration,
    ) -> BoxFuture<'_, Result<HttpAnswer, Failure>> {
        Box::pin(async move {
            if gets_lost(&call.path) {
                return Err(Failure::Refused(Refusal::field(
                    "name",
                    "`.` and `..` get lost in URLs, so nothing is found by such a name; a lock of that name ends with its \
                     session (see: tenure sessions ls)",
                )));
            }
            if call.method == Method::GET && hold.is_zero() {
                self.read_anywhere(pool, &call).await
            } else {
                self.call_each(pool, &call, hold).await
            }
        })
    }

    /// Sends a read to the server that responded last, and to the next one whenever those before are late or not
    /// available, so that a frozen server does not delay the client. The first response counts.
    async fn read_anywhere(
        &self,
        pool: ConnectionPool,
        call: &HttpCall,
    ) -> Result<HttpAnswer, Failure> {
        let first = self.current.load(Ordering::Relaxed);
        let mut turns = (0..self.servers.len()).map(|turn| (first + turn) % self.servers.len());
        let ask =
            |index| async move { (index, self.call_one(pool, index, call, Duration::ZERO).await) };
        let mut asked = FuturesUnordered::new();
        let mut failure = None;
        loop {
            asked.extend(turns.next().map(ask));
            match tokio::time::timeout(LATE, asked.next()).await {
                Ok(Some((index, Ok(answer)))) => {
                    self.current.store(index, Ordering::Relaxed);
                    return Ok(answer);
                }
                Ok(Some((_, Err(other)))) if other.is_passing().is_some() || is_closed(&other) => {
                    failure = Some(better(failure, other));
                }
                Ok(Some((_, Err(other)))) => return Err(other),
                Ok(None) => return Err(failure.unwrap_or_else(no_server)),
                Err(_late) => {}
            }
        }
    }

    async fn call_each(
        &self,
        pool: ConnectionPool,
        call: &HttpCall,
        hold: Duration,
    ) -> Result<HttpAnswer, Failure> {
        let first = self.current.load(Ordering::Relaxed);
        let mut failure = None;
        for turn in 0..self.servers.len() {
            let index = (first + turn) % self.servers.len();
            let pending = PendingCall { remote: self, index, late_at: Moment::now() + hold + LATE };
            let answer = self.call_one(pool, index, call, hold).await;
            drop(pending);
            match answer {
                Ok(answer) => {
                    self.current.store(index, Ordering::Relaxed);
                    return Ok(answer);
                }
                Err(other) if matches!(other, Failure::Unavailable { .. }) || is_of_key(&other) => {
                    failure = Some(better(failure, other));
                }
                Err(other) => return Err(other),
            }
        }
        Err(failure.unwrap_or_else(no_server))
    }

    /// The next call goes to the server after this one, unless it does already.
    fn leave(&self, index: usize) {
        let next = (index + 1) % self.servers.len();
        let (set, fetch) = (Ordering::Relaxed, Ordering::Relaxed);
        // Another call has left the server already, or got a response elsewhere.
        let _left = self.current.compare_exchange(index, next, set, fetch);
    }

    /// Sends a call to one server, and once more if the rejected credentials have been replaced since.
    async fn call_one(
        &self,
        pool: ConnectionPool,
        index: usize,
        call: &HttpCall,
        hold: Duration,
    ) -> Result<HttpAnswer, Failure> {
        let clients = self.access.clients();
        let answer = self.call_with(&clients, pool, index, call, hold).await;
        match answer {
            Err(failure) if self.access.is_renewed_after(&failure, &clients).await => {
                self.call_with(&self.access.clients(), pool, index, call, hold).await
            }
            answer => answer,
        }
    }

    async fn call_with(
        &self,
        clients: &Arc<Clients>,
        pool: ConnectionPool,
        index: usize,
        call: &HttpCall,
        hold: Duration,
    ) -> Result<HttpAnswer, Failure> {
        let server = &self.servers[index];
        if let Some(connection) = shared_connections::connection(clients, index, server).await {
            let answer = connection.call(call, hold + ANSWER_MAX).await?;
            return answer.into_result().map_err(|failure| clients.naming_the_key(failure));
        }
        // Boxed, so that calls on the shared connection do not carry the memory of this future.
        Box::pin(plain_request::call(clients, pool, server, call, hold)).await
    }

    /// Opens a stream at the server that responded last. If that fails, the next stream goes to the server after it.
    async fn open_stream(
        &self,
        path: String,
        session: Option<SessionHandle>,
    ) -> Result<OpenStream, Failure> {
        let index = self.current.load(Ordering::Relaxed);
        let opened = self.open_stream_at(index, path, session).await;
        if opened.as_ref().is_err_and(|failure| failure.is_passing().is_some()) {
            self.leave(index);
        }
        opened
    }

    async fn open_stream_at(
        &self,
        index: usize,
        path: String,
        session: Option<SessionHandle>,
    ) -> Result<OpenStream, Failure> {
        let mut call = HttpCall::get(path).header("accept", "text/event-stream");
        if let Some(session) = session {
            call = call.header("tenure-session", session.to_string());
        }
        let clients = self.access.clients();
        let server = &self.servers[index];
        if let Some(connection) = shared_connections::connection(&clients, index, server).await {
            match connection.open_stream(&call).await? {
                (_, Some(parts)) => return Ok(OpenStream::Shared(parts)),
                (answer, None) => match answer.into_result() {
                    // The request below reads a replaced key.
                    Err(failure) if is_of_key(&failure) => {}
                    Err(failure) => return Err(failure),
                    Ok(_) => {
                        return Err(Failure::NotUnderstood("the response is no stream".into()));
                    }
                },
            }
        }
        let add = |request: RequestBuilder| {
            call.headers.iter().fold(request, |request, (name, value)| request.header(*name, value))
        };
        Ok(OpenStream::Own(self.open(index, &call.path, ANSWER_MAX, add).await?))
    }

    /// Sends a request and returns a successful response, whose body is still to be read.
    async fn open(
        &self,
        index: usize,
        path: &str,
        within: Duration,
        add: impl Fn(RequestBuilder) -> RequestBuilder,
    ) -> Result<Response, Failure> {
        let server = &self.servers[index];
        let request = |clients: &Clients| {
            let request = clients.of(ConnectionPool::Calls).get(format!("{server}{path}"));
            add(clients.signed(request))
        };
        let clients = self.access.clients();
        match opened(request(&clients), server, within).await {
            Err(failure) if self.access.is_renewed_after(&failure, &clients).await => {
                opened(request(&self.access.clients()), server, within).await
            }
            answer => answer.map_err(|failure| clients.naming_the_key(failure)),
        }
    }

    /// The bytes of a backup until all have come.
    pub(crate) fn backup(&self) -> BoxStream<'static, Result<Vec<u8>, Failure>> {
        backup::read(self.clone())
    }

    /// The events of a session until the connection breaks.
    pub(crate) fn session_events(
        &self,
        session: SessionHandle,
    ) -> BoxStream<'static, SessionEvent> {
        let path = format!("/v1/sessions/{}/events", session.id);
        events::session(self.clone(), path, session)
    }

    /// Changes until the connection breaks.
    pub(crate) fn changes(
        &self,
        wanted: &ChangeFilter,
        after: Option<String>,
    ) -> BoxStream<'static, Result<FeedEvent, Failure>> {
        let path = format!("/v1/changes{}", routes::query(&query_for(wanted, after)));
        let wanted = wanted.clone();
        let filter = move |event| match event {
            FeedEvent::Change(cursor, change) if !wanted.has(&change) => FeedEvent::Place(cursor),
            event => event,
        };
        events::changes(self.clone(), path).map(move |event| event.map(&filter)).boxed()
    }

    /// Messages until the connection breaks.
    pub(crate) fn messages(
        &self,
        topics: &[Topic],
    ) -> BoxStream<'static, Result<ListenerEvent, Failure>> {
        events::messages(self.clone(), routes::messages(topics))
    }
}

/// The query for the wanted changes. It has one prefix for all kinds: if they have different ones, the stream has more
/// changes than wanted.
fn query_for(wanted: &ChangeFilter, after: Option<String>) -> ChangesQuery {
    let ChangeFilter { locks, rows, resources } = wanted;
    let resources_begin = resources.as_ref().map(ResourceFilter::names);
    let kinds = [
        locks.as_ref().map(|_| "lock"),
        rows.as_ref().map(|_| "row"),
        resources.as_ref().map(|_| "resource"),
    ];
    let all = [locks.as_ref(), rows.as_ref().map(|rows| &rows.keys), resources_begin.as_ref()];
    let mut prefixes = all.into_iter().flatten();
    let prefix = prefixes.next().filter(|first| prefixes.all(|prefix| prefix == *first));
    ChangesQuery {
        kind: Some(kinds.into_iter().flatten().collect::<Vec<_>>().join(",")),
        table: rows.as_ref().and_then(|rows| rows.table.clone()),
        topic: rows.as_ref().and_then(|rows| rows.topic.clone()),
        prefix: prefix.filter(|prefix| !prefix.as_str().is_empty()).cloned(),
        previous: rows.as_ref().filter(|rows| rows.previous).map(|_| true),
        after,
        hold: None,
    }
}

/// Reads a response. One that is not JSON of the right form is not from a Tenure server.
fn read_answer<A: DeserializeOwned>(body: &[u8]) -> Result<A, Failure> {
    serde_json::from_slice(body).map_err(|error| Failure::NotUnderstood(error.to_string()))
}
