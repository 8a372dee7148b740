//! Handles the requests of a connection: what all routes have in common.

use std::future::Future;
use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::body::{Body, HttpBody};
use futures::FutureExt;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use hyper::body::Incoming;
use hyper::service::Service;
use parking_lot::Mutex;
use tenure_api::{BadReason, Code};
use tenure_core::KeyName;
use tokio::time::Instant;
use tower::Service as _;

use super::access_log::AccessLine;
use super::admission::Demand;
use super::connection_tracker::{ConnectionPermit, ConnectionState, InProgress, RequestPermit};
use super::cors;
use super::detaching::Detaching;
use super::limits::{HEAD_BYTES_MAX, HEADERS_MAX};
use super::response_body::ResponseBody;
use super::stall::Presence;
use super::unread_body::UnreadBodySlot;
use crate::app::App;
use crate::doubledutch::answer::{Endpoint, set_server_header};
use crate::doubledutch::query::secret_in;
use crate::error::{self, Error};
use crate::identity::Peer;
use crate::keys::bearer;
use crate::metrics::{ConnectionStats, ResponseLabels, scrape};
use crate::request_kind::RequestKind;
use crate::routes::{self, Found, Upgrade};

/// The labels of a response whose handler set none.
const UNLABELLED: ResponseLabels = ResponseLabels { route: "other", code: "" };

/// Handles the requests of one connection.
#[derive(Clone)]
pub(super) struct Responder(Arc<ConnectionContext>);

struct ConnectionContext {
    app: App,
    router: Router,
    peer: Peer,
    presence: Presence,
    permit: ConnectionPermit,
    stats: ConnectionStats,
    unread_body: UnreadBodySlot,
    /// Set by the request after whose response the connection is a WebSocket.
    upgrade: Mutex<Option<Upgrade>>,
}

impl Responder {
    /// The state of the connection.
    pub(super) fn state(&self) -> &Arc<ConnectionState> {
        self.0.permit.state()
    }

    /// Returns the response to a request whose body has arrived; an error closes the connection without one.
    pub(super) fn respond(
        &self,
        request: Request<Body>,
    ) -> impl Future<Output = io::Result<Response<Body>>> {
        self.0.respond(request)
    }

    /// Returns once what a WebSocket's handshake has left.
    pub(super) fn take_upgrade(&self) -> Option<Upgrade> {
        self.0.upgrade.lock().take()
    }

    pub(super) fn new(
        app: App,
        router: axum::Router,
        peer: Peer,
        presence: Presence,
        permit: ConnectionPermit,
    ) -> Self {
        let stats = ConnectionStats::new(app.metrics.clone());
        let unread_body = UnreadBodySlot::default();
        let upgrade = Mutex::default();
        Responder(Arc::new(ConnectionContext {
            app,
            router,
            peer,
            presence,
            permit,
            stats,
            unread_body,
            upgrade,
        }))
    }
}

impl Service<Request<Incoming>> for Responder {
    type Response = Response<ResponseBody<InProgress>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let in_progress = self.state().begin_request(request.version() == Version::HTTP_2);
        let (this, is_release) = (self.0.clone(), is_release(&request));
        let response = Box::pin(async move {
            let mut request = this.unread_body.track(request);
            if !request.body().is_end_stream() && needs_client(&request) {
                request = request.map(|body| this.presence.check_after(body));
            }
            let mut response = this.respond(request).await?;
            let is_last = response.headers().contains_key(header::CONNECTION);
            // Boxed, so that requests whose body was read do not carry the memory of this future.
            if let Some(unread) = this.unread_body.take()
                && (is_last || !Box::pin(unread.discard()).await)
            {
                this.permit.state().mark_unread_body();
                if !is_last {
                    close(&mut response);
                }
            }
            Ok(response.map(|body| ResponseBody::new(body, in_progress)))
        });
        if is_release { Box::pin(Detaching::new(response)) } else { response }
    }
}

impl ConnectionContext {
    /// Returns the response; an error closes the connection without one.
    async fn respond(&self, request: Request<Body>) -> io::Result<Response<Body>> {
        let began = Instant::now();
        if let Err(refused) = check_head(&request, &self.peer) {
            return Ok(closing_error(&refused));
        }
        if let Some(check) = self.presence.check(began)
            && needs_client(&request)
        {
            check.await?;
        }
        let (method, version) = (request.method().clone(), request.version());
        let origin = cors::allowed(&self.app.settings.cors_origins, request.headers());
        if let Some(origin) = &origin
            && cors::is_preflight(&request)
        {
            return Ok(cors::preflight(origin));
        }
        if let Ok(Some(secret)) = bearer(request.headers()) {
            self.app.load_key(secret).await;
        }
        let key = self.key_of(&request);
        let line = || AccessLine::new(key.clone(), &self.peer, &request, began);
        let access = self.app.settings.access_log.then(line);
        let found = routes::find(request.uri().path());
        let admitted = self.admit(&request, found.as_ref(), key.as_ref());
        let (mut response, labels) = match &admitted {
            Err(refused) => labelled(problem(refused)),
            // Without axum's router, which makes several allocations for each request.
            Ok(_) if found.is_some() => {
                let (app, peer) = (self.app.clone(), self.peer.clone());
                caught(routes::answer(app, peer, key, request, found)).await
            }
            Ok(_) => Box::pin(caught(self.route_other(request))).await,
        };
        if response.body().size_hint().exact().is_none() {
            response = response.map(|stream| Body::new(ResponseBody::new(stream, admitted.ok())));
        }
        if let Some(origin) = origin {
            cors::allow(origin, response.headers_mut());
        }
        if self.app.settings.doubledutch.enabled {
            set_server_header(&self.app.settings.name, response.headers_mut());
        }
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            *self.upgrade.lock() = response.extensions_mut().remove();
        }
        if self.app.service.outage().is_some() {
            self.permit.state().retire();
        }
        let is_last = self.permit.state().is_closing() || self.app.drain.is_draining();
        if is_last && version != Version::HTTP_2 {
            close(&mut response);
        }
        self.record(&method, access, response.status(), labels, began.elapsed());
        Ok(response)
    }

    /// The name of the request's key, if that is valid.
    fn key_of(&self, request: &Request<Body>) -> Option<KeyName> {
        match secret_in(request.uri()) {
            Some(secret) => self.app.keys.name_of(Some(secret.trim().as_bytes()), &self.peer),
            None => self.app.keys.name_of(bearer(request.headers()).ok()?, &self.peer),
        }
    }

    fn admit(
        &self,
        request: &Request<Body>,
        found: Option<&Found>,
        key: Option<&KeyName>,
    ) -> Result<RequestPermit, Error> {
        let kind = match (found, request.uri().path()) {
            (Some(found), _) => found.kind(request.method()),
            (None, scrape::PATH) => RequestKind::Inspection,
            (None, path) => Endpoint::at(path).map_or(RequestKind::New, Endpoint::kind),
        };
        let per_connection_max = self.permit.state().requests_max();
        let has_other_keys = self.app.has_shares();
        let demand = Demand { kind, key: key.cloned(), has_other_keys, per_connection_max };
        self.permit.admit(demand).map_err(|exceeded| {
            self.permit.report(exceeded, key);
            error::overloaded(exceeded.name, exceeded.max)
        })
    }

    /// Answers a request for a route that is not the API's.
    async fn route_other(&self, mut request: Request<Body>) -> (Response<Body>, ResponseLabels) {
        request.extensions_mut().insert(self.peer.clone());
        if request.uri().path() == scrape::PATH {
            return labelled(self.scrape(request).await);
        }
        let Ok(response) = self.router.clone().call(request).await;
        labelled(response)
    }

    async fn scrape(&self, request: Request<Body>) -> Response<Body> {
        let scraped = scrape::scrape(&self.app, &request.into_parts().0).await;
        scraped.unwrap_or_else(|error| {
            let mut response = problem(&error);
            if error.code == Code::MethodNotAllowed {
                let methods = HeaderValue::from_static(scrape::METHODS);
                response.headers_mut().insert(header::ALLOW, methods);
            }
            response
        })
    }

    fn record(
        &self,
        method: &Method,
        access: Option<Box<AccessLine>>,
        status: StatusCode,
        labels: ResponseLabels,
        took: Duration,
    ) {
        self.stats.count(labels, method, status, took);
        let ResponseLabels { route, code } = labels;
        if took > self.app.settings.slow && !may_wait(route) {
            let took = took.as_secs_f64();
            tracing::warn!(event = "slow_request", route, status = status.as_u16(), code, took);
        }
        if let Some(mut line) = access {
            line.set_response(status, code);
        }
    }
}

/// The response of a handler, or an error if it panics.
async fn caught(
    answering: impl Future<Output = (Response<Body>, ResponseLabels)>,
) -> (Response<Body>, ResponseLabels) {
    let answered = AssertUnwindSafe(answering).catch_unwind().await;
    answered.unwrap_or_else(|_| labelled(problem(&Error::bug("a handler panicked"))))
}

/// A response with the labels that its handler put into its extensions.
fn labelled(response: Response<Body>) -> (Response<Body>, ResponseLabels) {
    let labels = response.extensions().get().copied().unwrap_or(UNLABELLED);
    (response, labels)
}

/// A client may send a release and exit.
fn is_release(request: &Request<Incoming>) -> bool {
    !request.method().is_safe()
        && routes::find(request.uri().path()).is_some_and(|found| found.is_release())
}

/// Whether a request is dropped if its client has left during a stall. A late read or release does no harm.
fn needs_client(request: &Request<Body>) -> bool {
    match routes::find(request.uri().path()) {
        Some(found) => !request.method().is_safe() && !found.is_release(),
        None => request.uri().path() == Endpoint::GetLock.path(),
    }
}

/// Whether requests of this route may wait, and so take long.
fn may_wait(route: &str) -> bool {
    ["acquire", "convert", "changes", "events", "getlock", "begin", "start", "wait", "other"]
        .iter()
        .any(|waits| route.ends_with(waits))
}

/// Checks a request's head (RFC 9112 §3.2, §6.1): one `Host` in HTTP/1.1, and no transfer coding but `chunked`.
/// Otherwise a proxy might see other requests in the same bytes than this server. Beside chunks, hyper ignores a length,
/// and closes the connection after the response (§6.3).
fn check_head(request: &Request<Body>, peer: &Peer) -> Result<(), Error> {
    let headers = request.headers();
    // hyper's limit is that of its buffer, which one read can exceed.
    let fields = headers.iter().map(|(name, value)| name.as_str().len() + value.len());
    let target = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
    if target + fields.sum::<usize>() > HEAD_BYTES_MAX {
        return Err(crate::error::head_too_large(HEAD_BYTES_MAX, HEADERS_MAX));
    }
    let mut hosts = headers.get_all(header::HOST).iter();
    let (first, second) = (hosts.next(), hosts.next());
    if first.is_none() && request.version() == Version::HTTP_11 {
        return Err(Error::missing("host"));
    }
    if second.is_some() {
        return Err(Error::field(
            "host",
            BadReason::Duplicate,
            "the `host` header must be sent only once",
        ));
    }
    // Clients of a Unix socket often send its path.
    let is_no_host =
        |host: &HeaderValue| host.as_bytes().iter().any(|byte| b" \t/?#@".contains(byte));
    if peer.address.is_some() && first.is_some_and(is_no_host) {
        return Err(Error::field(
            "host",
            BadReason::Syntax,
            "the `host` header must be HOST or HOST:PORT",
        ));
    }
    let mut codings = headers.get_all(header::TRANSFER_ENCODING).iter();
    let is_chunked = |coding: &HeaderValue| coding.as_bytes().eq_ignore_ascii_case(b"chunked");
    let (first, second) = (codings.next(), codings.next());
    if first.is_none_or(is_chunked) && second.is_none() {
        return Ok(());
    }
    let detail = "the `transfer-encoding` header must be `chunked`, or be left out";
    Err(Error::field("transfer-encoding", BadReason::Syntax, detail))
}

/// An error response after which the connection closes.
pub(super) fn closing_error(refused: &Error) -> Response<Body> {
    let mut response = problem(refused);
    close(&mut response);
    response
}

/// Announces that the connection closes after this response.
pub(super) fn close(response: &mut Response<Body>) {
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
}

/// An error response that does not come from a route.
pub(super) fn problem(refused: &Error) -> Response<Body> {
    let body = serde_json::to_vec(&**refused).unwrap_or_default();
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = error::status(refused);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    error::write_headers(refused, headers);
    let code = refused.code.as_str();
    response.extensions_mut().insert(ResponseLabels { route: "other", code });
    response
}

/// An HTTP/1.1 error response as bytes. The connection closes after it.
pub(super) fn error_bytes(refused: &Error) -> Vec<u8> {
    let body = serde_json::to_vec(&**refused).unwrap_or_default();
    let mut headers = http::HeaderMap::new();
    error::write_headers(refused, &mut headers);
    let mut answer = format!("HTTP/1.1 {}\r\n", error::status(refused));
    for (name, value) in &headers {
        answer += &format!("{name}: {}\r\n", value.to_str().unwrap_or_default());
    }
    let date = httpdate::fmt_http_date(SystemTime::now());
    answer += &format!(
        "content-type: application/problem+json\r\ncontent-length: {}\r\ncache-control: no-store\r\n\
         date: {date}\r\nconnection: close\r\n\r\n",
        body.len()
    );
    [answer.into_bytes(), body].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_response_above_a_limit_is_complete_http() {
        let answer = String::from_utf8(error_bytes(&error::overloaded("connections", 7))).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        assert!(
            head.starts_with("HTTP/1.1 503 Service Unavailable\r\nretry-after: 1\r\n"),
            "{head}"
        );
        assert!(head.contains(&format!("content-length: {}", body.len())));
        let problem: serde_json::Value = serde_json::from_str(body).unwrap();
        assert_eq!(
            (&problem["code"], &problem["limit"]),
            (&"unavailable".into(), &"connections".into())
        );
    }
}
