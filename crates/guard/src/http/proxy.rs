//! A guard in front of a service that cannot check tokens itself.

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Version, header};
use futures::future::BoxFuture;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use reqwest::{Client, Url};
use tenure_api::Code;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::ServiceExt;

use super::{bad_request, problem, unavailable};

/// Concurrent client connections; further ones wait to be accepted.
const CONNECTIONS_MAX: usize = 4_096;
/// How long a client may take to send the head of a request, and how long it may be idle between two
/// requests.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Size of a request's head.
const HEAD_BYTES_MAX: usize = 64 * 1024;
/// How long connecting to the upstream service may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay after a failed `accept`, for example when no file descriptor is left.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Hop-by-hop headers (RFC 9110, 7.6.1), besides those that `Connection` names. `Expect` and `Trailer` are
/// included because the proxy answers the first itself and does not forward the second.
const HOP_BY_HOP_HEADERS: [&str; 8] = [
    "connection",
    "expect",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
const X_FORWARDED_FOR: &str = "x-forwarded-for";

/// The service to which a proxy forwards requests.
#[derive(Clone, Debug)]
pub struct Upstream {
    client: Client,
    /// Without a trailing slash.
    origin: String,
    response_timeout: Duration,
}

/// Why a URL cannot be used for an [`Upstream`].
#[derive(Debug, thiserror::Error)]
#[error("`{url}` {why}")]
pub struct BadUpstream {
    url: String,
    why: String,
}

impl Upstream {
    /// The service at `url` (`http://127.0.0.1:8080`). A request is given up if no response begins within
    /// `response_timeout`.
    pub fn new(url: &str, response_timeout: Duration) -> Result<Self, BadUpstream> {
        // A login or a query can contain a password.
        let shown = if url.contains(['@', '=']) { "…" } else { url };
        let bad = |why: String| BadUpstream { url: shown.to_owned(), why };
        let parsed: Url = url.parse().map_err(|error| bad(format!("is not a URL: {error}")))?;
        let origin = parsed.origin().ascii_serialization();
        if !["http", "https"].contains(&parsed.scheme()) || parsed.as_str() != format!("{origin}/")
        {
            return Err(bad(
                "must have the form http://HOST:PORT or https://HOST:PORT, without a login, \
                 path or query"
                    .into(),
            ));
        }
        // Another crate can enable features of reqwest that replace the TLS library, or decompress responses.
        let mut client =
            Client::builder().tls_backend_rustls().no_brotli().no_deflate().no_gzip().no_zstd();
        if parsed.scheme() == "http" {
            // Plain HTTP needs no certificates, so it works on a machine without any.
            client = client.tls_certs_only([]);
        }
        let client = client
            .http1_only()
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy()
            // The service may close an idle connection just when it is reused, and the outcome of that
            // request would be unknown.
            .pool_max_idle_per_host(0)
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(response_timeout)
            .build();
        let client = client.map_err(|error| {
            let why = std::iter::successors(Some(&error as &dyn std::error::Error), |e| e.source());
            let why: Vec<_> = why.map(ToString::to_string).collect();
            let hint = "are CA certificates installed (ca-certificates, SSL_CERT_FILE)?";
            bad(format!("cannot be used: {} ({hint})", why.join(": ")))
        })?;
        Ok(Upstream { client, origin, response_timeout })
    }

    /// A router that forwards every request. Put a [`GuardLayer`](super::GuardLayer) in front of it.
    pub fn into_router(self) -> Router {
        Router::new().fallback(async move |request| self.forward(request).await)
    }

    async fn forward(&self, request: Request<Body>) -> Response<Body> {
        let request = match self.outgoing(request) {
            Ok(request) => request,
            Err(error) => return bad_request(error.to_string()),
        };
        match timeout(self.response_timeout, self.client.execute(request)).await {
            Ok(Ok(response)) => {
                let mut response = Response::<reqwest::Body>::from(response).map(Body::new);
                remove_hop_by_hop_headers(response.headers_mut());
                response
            }
            Ok(Err(error))
                if error.is_connect() && format!("{error:?}").contains("Certificate") =>
            {
                let why = "the guard rejects the certificate of the service behind it: check the name in --upstream, \
                    or name the file of its authority in SSL_CERT_FILE";
                unavailable(why.into())
            }
            Ok(Err(error)) if error.is_connect() => unavailable(
                "cannot connect to the service behind the guard: check that it runs at \
                 the address in --upstream"
                    .into(),
            ),
            Ok(Err(_)) => unknown(
                "the service behind the guard disconnected before it responded: check whether \
                 it has executed the request before you repeat it",
            ),
            Err(_) => unknown(
                "the service behind the guard did not respond in time: check whether it has \
                 executed the request before you repeat it",
            ),
        }
    }

    fn outgoing(&self, request: Request<Body>) -> Result<reqwest::Request, reqwest::Error> {
        let (mut head, body) = request.into_parts();
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        let url = format!("{}{path}", self.origin);
        remove_hop_by_hop_headers(&mut head.headers);
        head.headers.append(header::VIA, via(head.version));
        if let Some(ClientAddress(address)) = head.extensions.get() {
            let address = address.to_string().parse().expect("an address is a value");
            head.headers.append(X_FORWARDED_FOR, address);
        }
        // HTTP/2 has the host in `:authority`.
        let host = head.uri.authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok());
        if let Some(host) = host {
            head.headers.insert(header::HOST, host);
        }
        let has_body = !body.is_end_stream();
        if has_body && !head.headers.contains_key(header::CONTENT_LENGTH) {
            // Without this header reqwest assumes that a GET has no body.
            head.headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
        let request = self.client.request(head.method, url).headers(head.headers);
        if !has_body {
            return request.build();
        }
        request.body(reqwest::Body::wrap_stream(body.into_data_stream())).build()
    }
}

/// The `Via` header that a gateway adds to a forwarded request (RFC 9110, 7.6.3).
fn via(version: Version) -> HeaderValue {
    HeaderValue::from_static(match version {
        Version::HTTP_10 => "1.0 tenure-guard",
        Version::HTTP_2 => "2.0 tenure-guard",
        _ => "1.1 tenure-guard",
    })
}

fn remove_hop_by_hop_headers(headers: &mut HeaderMap) {
    let named = headers.get_all(header::CONNECTION).iter().filter_map(|value| value.to_str().ok());
    let named: Vec<String> =
        named.flat_map(|value| value.split(',')).map(|name| name.trim().to_owned()).collect();
    for name in named.iter().map(String::as_str).chain(HOP_BY_HOP_HEADERS) {
        headers.remove(name);
    }
}

/// The request may have been executed.
fn unknown(why: &str) -> Response<Body> {
    problem(Code::Unknown, StatusCode::GATEWAY_TIMEOUT, "Outcome unknown", why.to_owned())
}

#[derive(Clone, Copy)]
struct ClientAddress(IpAddr);

/// Serves clients until `stopped` completes, then waits for requests in flight, for `drain_timeout` at most.
pub async fn serve(
    listener: TcpListener,
    service: Router,
    stopped: impl Future<Output = ()>,
    drain_timeout: Duration,
) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let (connections, stop) = (TaskTracker::new(), CancellationToken::new());
    let accepting = async {
        loop {
            let permit =
                permits.clone().acquire_owned().await.expect("the semaphore is never closed");
            let Ok((stream, peer)) = listener.accept().await else {
                // The peer disconnected at once, or no file descriptor is left, which may change soon.
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };
            let serving = serve_client(stream, peer, service.clone(), stop.clone());
            connections.spawn(async move {
                serving.await;
                drop(permit);
            });
        }
    };
    tokio::select! {
        () = accepting => {}
        () = stopped => {}
    }
    stop.cancel();
    connections.close();
    // Connections that are still open after that are closed.
    let _ = timeout(drain_timeout, connections.wait()).await;
}

/// Serves HTTP/1.1 or HTTP/2 on one connection. Boxed, so that it is compiled here, and not in each crate that awaits it.
fn serve_client(
    stream: TcpStream,
    peer: SocketAddr,
    service: Router,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    // This fails only on a closed connection, which serving it will report.
    let _ = stream.set_nodelay(true);
    let mut builder = auto::Builder::new(TokioExecutor::new());
    let http1 = &mut builder.http1();
    http1.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(HEAD_BYTES_MAX);
    let service = service.map_request(move |request: Request<hyper::body::Incoming>| {
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(ClientAddress(peer.ip().to_canonical()));
        request
    });
    let service = TowerToHyperService::new(service);
    Box::pin(async move {
        let mut connection =
            std::pin::pin!(builder.serve_connection(TokioIo::new(stream), service));
        tokio::select! {
            // An error means that the peer disconnected or sent an invalid request, to which hyper has responded.
            _ = connection.as_mut() => return,
            () = stop.cancelled() => connection.as_mut().graceful_shutdown(),
        }
        let _ = connection.await;
    })
}
