//! Finds the route of a request and answers it.
//!
//! Not axum's router, for two reasons. Names may contain `/`, be empty, or be encoded wrongly, and each of that has an
//! error of its own. And acquiring, renewing and releasing locks should cost little more than reading and writing the
//! bytes: axum's router makes several allocations for each request.

use std::convert::Infallible;
use std::future::ready;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::{Body, HttpBody};
use axum::response::Response;
use futures::future::BoxFuture;
use http::{HeaderValue, Method, Request, header};
use parking_lot::Mutex;
use tenure_api::Code;
use tenure_core::KeyName;
use tower::Service;

use super::call::{Call, Names};
use super::reply::{self, Format};
use super::{NAMES_WITH_SLASHES, ROUTES};
use crate::app::App;
use crate::error::{self, Error};
use crate::identity::Peer;
use crate::metrics::ResponseLabels;
use crate::redaction::without_secrets;
use crate::request_kind::RequestKind;

/// Longest path and query in bytes.
const URI_BYTES_MAX: usize = 8 * 1024;
/// The name in metrics of all paths without a route.
const NO_ROUTE: &str = "none";

/// A function that answers the requests of a route and method.
pub(super) type Handler = fn(Call) -> HandlerFuture;
pub(super) type HandlerFuture = BoxFuture<'static, Result<Response, Error>>;

/// A path with its methods.
pub(super) struct Route {
    /// The path for documents and metrics.
    template: &'static str,
    /// The parts of the template around its names.
    literals: Vec<&'static str>,
    /// Whether the last name may contain `/`.
    has_slashes: bool,
    handlers: Vec<(Method, RequestKind, Handler)>,
    /// The methods, as in the header `Allow`.
    allow: String,
}

/// The route of a path.
pub(crate) struct Found {
    route: &'static Route,
    names: Names,
}

impl Found {
    /// The kind of a request with this method.
    pub(crate) fn kind(&self, method: &Method) -> RequestKind {
        self.route.handler(method).map_or(RequestKind::New, |(kind, _)| kind)
    }

    /// Whether the route releases locks, cancels a request or ends a session.
    pub(crate) fn is_release(&self) -> bool {
        ["/release", "/end"].iter().any(|verb| self.route.template.ends_with(verb))
    }
}

impl Route {
    pub(super) fn new(template: &'static str, handlers: &[(Method, RequestKind, Handler)]) -> Self {
        let after_name = |part: &'static str| part.split_once('}').map_or(part, |(_, rest)| rest);
        let mut allow = String::new();
        for (method, ..) in handlers {
            allow += method.as_str();
            allow += if method == Method::GET { ", HEAD, " } else { ", " };
        }
        Route {
            template,
            literals: template.split('{').map(after_name).collect(),
            has_slashes: NAMES_WITH_SLASHES.iter().any(|name| template.starts_with(name)),
            handlers: handlers.to_vec(),
            allow: allow + "OPTIONS",
        }
    }

    /// The names in a path, if it is one of this route.
    fn names_in(&self, path: &str) -> Option<Names> {
        let rest = path.strip_prefix(self.literals[0])?;
        let start = self.literals[0].len();
        let is_name = |name: &&str| self.has_slashes || !name.contains('/');
        match self.literals[1..] {
            [] => rest.is_empty().then_some([0..0, 0..0]),
            [end] => {
                let name = rest.strip_suffix(end).filter(is_name)?;
                Some([start..start + name.len(), 0..0])
            }
            [middle, end, ..] => {
                let (first, rest) = rest.split_at(rest.find('/')?);
                let last = rest.strip_prefix(middle)?.strip_suffix(end).filter(is_name)?;
                let first = start..start + first.len();
                let last_start = first.end + middle.len();
                Some([first, last_start..last_start + last.len()])
            }
        }
    }

    fn serve(&self, call: Call) -> HandlerFuture {
        match self.handler(&call.parts.method) {
            Some((_, handler)) => handler(call),
            None if call.parts.method == Method::OPTIONS => {
                Box::pin(ready(Ok(reply::options(&self.allow))))
            }
            None => failed(error::method_not_allowed(&self.allow)),
        }
    }

    fn handler(&self, method: &Method) -> Option<(RequestKind, Handler)> {
        // The body is left out afterwards.
        let method = if method == Method::HEAD { &Method::GET } else { method };
        let (_, kind, handler) = self.handlers.iter().find(|(known, ..)| known == method)?;
        Some((*kind, *handler))
    }

    /// Whether its errors have `acquired: false`.
    fn is_acquire(&self) -> bool {
        self.template.ends_with("/acquire")
    }
}

/// The route of a path, if there is one.
pub(crate) fn find(path: &str) -> Option<Found> {
    let path = if path == "/v1/" { "/v1" } else { path };
    ROUTES.iter().find_map(|route| Some(Found { names: route.names_in(path)?, route }))
}

/// The response to a request, as it is made. Not an `async fn`, whose future would carry the request as well.
pub(crate) struct Answering {
    handler: HandlerFuture,
    route: Option<&'static Route>,
    format: Format,
    is_head: bool,
}

/// Answers a request whose route was looked for. Resolves to the response and its labels for metrics.
pub(crate) fn answer(
    app: App,
    peer: Peer,
    key: Option<KeyName>,
    request: Request<Body>,
    found: Option<Found>,
) -> Answering {
    let (parts, body) = request.into_parts();
    let format = Format::wanted(&parts.headers);
    let is_head = parts.method == Method::HEAD;
    let route = found.as_ref().map(|found| found.route);
    let handler = match found {
        _ if uri_bytes(&parts.uri) > URI_BYTES_MAX => failed(error::uri_too_long(URI_BYTES_MAX)),
        None => failed(Error::not_found("route")),
        Some(found) => {
            let (kind, Found { route, names }) = (found.kind(&parts.method), found);
            let service_of_key = key.and_then(|key| app.service.for_key(&key)).map(Box::new);
            let body = Mutex::new(body);
            route.serve(Call { app, service_of_key, peer, parts, kind, names, body, format })
        }
    };
    Answering { handler, route, format, is_head }
}

impl Future for Answering {
    type Output = (Response, ResponseLabels);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let result = ready!(self.handler.as_mut().poll(context));
        Poll::Ready(self.finish(result))
    }
}

impl Answering {
    fn finish(&self, result: Result<Response, Error>) -> (Response, ResponseLabels) {
        let (mut response, code) = match result {
            Ok(response) => (response, ""),
            Err(error) => {
                let is_acquire = self.route.is_some_and(Route::is_acquire);
                let mut error = if is_acquire { error.of_acquire() } else { error };
                error.detail = error.detail.as_deref().map(without_secrets);
                error.field = error.field.as_deref().map(without_secrets);
                (reply::error(&error, self.format), error.code.as_str())
            }
        };
        if let Some(route) = self.route.filter(|_| code == Code::MethodNotAllowed.as_str()) {
            response.headers_mut().insert(header::ALLOW, reply::allow(&route.allow));
        }
        if self.is_head {
            remove_body(&mut response);
        }
        let route = self.route.map_or(NO_ROUTE, |route| route.template);
        (response, ResponseLabels { route, code })
    }
}

fn failed(error: Error) -> HandlerFuture {
    Box::pin(ready(Err(error)))
}

/// The response to a HEAD has the length of the body and not the body.
fn remove_body(response: &mut Response) {
    let body = std::mem::take(response.body_mut());
    if let Some(bytes) = body.size_hint().exact() {
        response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(bytes));
    }
}

fn uri_bytes(uri: &http::Uri) -> usize {
    uri.path().len() + uri.query().map_or(0, str::len)
}

/// All routes as a router that can be merged with others.
pub fn router(app: App) -> axum::Router {
    axum::Router::new().fallback_service(Routes(app))
}

/// The routes as a service. Every request gets a response, and none of them is an error of the service.
#[derive(Clone)]
struct Routes(App);

impl Service<Request<Body>> for Routes {
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let app = self.0.clone();
        Box::pin(async move {
            let found = find(request.uri().path());
            let peer = request.extensions().get::<Peer>().cloned().unwrap_or(Peer::UNKNOWN);
            let (mut response, labels) = answer(app, peer, None, request, found).await;
            response.extensions_mut().insert(labels);
            Ok(response)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_verb_of_a_path_is_the_verb_and_slashes_before_it_belong_to_the_name() {
        let cases = [
            ("/v1/locks/a", "/v1/locks/{name}", ["a", ""]),
            ("/v1/locks/a/b/acquire", "/v1/locks/{name}/acquire", ["a/b", ""]),
            ("/v1/locks/a%2Facquire", "/v1/locks/{name}", ["a%2Facquire", ""]),
            ("/v1/locks/a/acquire/acquire", "/v1/locks/{name}/acquire", ["a/acquire", ""]),
            ("/v1/locks/acquire", "/v1/locks/{name}", ["acquire", ""]),
            ("/v1/locks//acquire", "/v1/locks/{name}/acquire", ["", ""]),
            ("/v1/locks/", "/v1/locks/{name}", ["", ""]),
            ("/v1/sessions/s-1/end", "/v1/sessions/{id}/end", ["s-1", ""]),
            ("/v1/keys/ci/rotate", "/v1/keys/{name}/rotate", ["ci", ""]),
            ("/v1/tables/t", "/v1/tables/{table}", ["t", ""]),
            ("/v1/tables/t/rows", "/v1/tables/{table}/rows", ["t", ""]),
            ("/v1/tables/t/rows/", "/v1/tables/{table}/rows/{key}", ["t", ""]),
            ("/v1/tables/t/rows/a/rows/b", "/v1/tables/{table}/rows/{key}", ["t", "a/rows/b"]),
            ("/v1/tables/t/ids", "/v1/tables/{table}/ids", ["t", ""]),
            ("/v1/resources/net", "/v1/resources/{kind}", ["net", ""]),
            ("/v1/resources/net/a/b", "/v1/resources/{kind}/{id}", ["net", "a/b"]),
            ("/v1/resources/net/a/b/begin", "/v1/resources/{kind}/{id}/begin", ["net", "a/b"]),
            ("/v1/resources/net/begin", "/v1/resources/{kind}/{id}", ["net", "begin"]),
            ("/v1/resources/net/claim", "/v1/resources/{kind}/claim", ["net", ""]),
            ("/v1/consumers/a/b", "/v1/consumers/{name}", ["a/b", ""]),
            ("/v1/topics/a/b", "/v1/topics/{topic}", ["a/b", ""]),
            ("/v1/cluster/members/3", "/v1/cluster/members/{id}", ["3", ""]),
            ("/v1/", "/v1", ["", ""]),
            ("/", "/", ["", ""]),
        ];
        for (path, template, expected) in cases {
            let Found { route, names } = find(path).expect(path);
            assert_eq!((route.template, names.map(|name| &path[name])), (template, expected));
        }
    }

    #[test]
    fn other_paths_have_no_route() {
        for path in [
            "/v2",
            "/v1x",
            "/v1/lock",
            "/v1/wait_chains",
            "/v1/sessions/a/b",
            "/v1/sessions/a/",
            "/v1/tables/a/b",
            "/v1/keys/a/rotate/x",
            "/v1/cluster/x/y",
        ] {
            assert!(find(path).is_none(), "{path}");
        }
    }
}
