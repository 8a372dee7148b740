//! The layer and the proxy, over real connections.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, Uri};
use axum::routing::{post, put};
use parking_lot::Mutex;
use reqwest::{Client, Response, StatusCode};
use tenure::Grant;
use tenure_guard::file::Marks;
use tenure_guard::http::{GuardLayer, Upstream, serve};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, mpsc};

use crate::paused::{Takeover, takeover};

/// How long a test waits for something that must not happen.
const SHORT_WAIT: Duration = Duration::from_millis(200);
/// A time limit for the upstream service that no test reaches.
const LONG_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves on a free port for as long as the test runs.
async fn start(service: Router) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(serve(listener, service, std::future::pending(), Duration::ZERO));
    address
}

/// A proxy in front of the service at this address, with its marks in this directory.
async fn guard(upstream: SocketAddr, marks: &Path, response_timeout: Duration) -> SocketAddr {
    let marks = Arc::new(Marks::open(marks.join("marks")).unwrap());
    let upstream = Upstream::new(&format!("http://{upstream}"), response_timeout).unwrap();
    start(upstream.into_router().layer(GuardLayer::new(marks))).await
}

async fn send(to: SocketAddr, token: u64, body: &str) -> Response {
    let request = Client::new().put(format!("http://{to}/invoices/42"));
    let request = request.header("Tenure-Lock", "billing/42").header("Tenure-Token", token);
    request.body(body.to_owned()).send().await.unwrap()
}

async fn problem(answer: Response) -> (u16, String) {
    let status = answer.status().as_u16();
    assert_eq!(answer.headers()["content-type"], "application/problem+json");
    let problem: serde_json::Value = answer.json().await.unwrap();
    assert_eq!(problem["status"], status);
    (status, problem["code"].as_str().unwrap().to_owned())
}

/// A service that remembers the last write.
fn invoices() -> (Router, Arc<Mutex<String>>) {
    let last = Arc::new(Mutex::new(String::new()));
    let write = async |State(last): State<Arc<Mutex<String>>>, body: String| *last.lock() = body;
    (Router::new().route("/invoices/42", put(write)).with_state(last.clone()), last)
}

#[tokio::test]
async fn a_paused_holders_late_write_is_refused_also_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let (service, last) = invoices();
    let upstream = start(service).await;
    let Takeover { late, next } = takeover("invoices/42").await;
    let write = async |guard, grant: &Grant, body| send(guard, grant.token().get(), body).await;
    let first = guard(upstream, directory.path(), LONG_TIMEOUT).await;
    assert_eq!(write(first, &next, "new").await.status(), StatusCode::OK);
    let stale = (412, "stale".to_owned());
    assert_eq!(problem(write(first, &late, "old").await).await, stale);
    let second = guard(upstream, directory.path(), LONG_TIMEOUT).await;
    assert_eq!(problem(write(second, &late, "old").await).await, stale);
    assert_eq!(*last.lock(), "new");
}

#[tokio::test]
async fn layer_guards_an_axum_service() {
    let directory = tempfile::tempdir().unwrap();
    let layer = GuardLayer::new(Arc::new(Marks::open(directory.path().join("marks")).unwrap()));
    let metrics = start(layer.metrics()).await;
    let (service, last) = invoices();
    let service = start(service.layer(layer)).await;
    assert_eq!(send(service, 2, "new").await.status(), StatusCode::OK);
    assert_eq!(problem(send(service, 1, "old").await).await.0, 412);
    let without = Client::new().put(format!("http://{service}/invoices/42")).send().await.unwrap();
    assert_eq!(problem(without).await, (428, "condition_required".to_owned()));
    assert_eq!(*last.lock(), "new");
    let metrics = reqwest::get(format!("http://{metrics}/metrics")).await.unwrap();
    let metrics = metrics.text().await.unwrap();
    assert!(metrics.contains("\ntenure_fenced_rejections_total{guard=\"http\"} 1\n"), "{metrics}");
}

#[tokio::test]
async fn late_write_is_refused_on_another_path() {
    let directory = tempfile::tempdir().unwrap();
    let upstream = start(Router::new().fallback(async || ())).await;
    let guard = guard(upstream, directory.path(), LONG_TIMEOUT).await;
    assert_eq!(send(guard, 18, "new").await.status(), StatusCode::OK);
    let url = format!("http://{guard}/invoices/42/total");
    let late = || Client::new().put(&url).header("Tenure-Token", 17);
    assert_eq!(problem(late().send().await.unwrap()).await.0, 428);
    let named = late().header("Tenure-Lock", "billing/42");
    assert_eq!(problem(named.send().await.unwrap()).await.0, 412);
}

/// A service whose writes finish when the test notifies it, and a channel that reports those that began.
fn slow() -> (Router, Arc<Notify>, mpsc::UnboundedReceiver<String>) {
    let (began, news) = mpsc::unbounded_channel();
    let go_on = Arc::new(Notify::new());
    let wait = go_on.clone();
    let write = async move |body: String| {
        began.send(body).unwrap();
        wait.notified().await;
    };
    (Router::new().route("/invoices/42", put(write)), go_on, news)
}

#[tokio::test]
async fn next_holder_waits_for_a_request_whose_client_disconnected() {
    let directory = tempfile::tempdir().unwrap();
    let marks = Arc::new(Marks::open(directory.path().join("marks")).unwrap());
    let (service, go_on, mut began) = slow();
    let guard = start(service.layer(GuardLayer::new(marks).patience(SHORT_WAIT))).await;
    let first = tokio::spawn(async move { send(guard, 1, "first").await });
    assert_eq!(began.recv().await.unwrap(), "first");
    first.abort();
    // It waits until its limit, and is not forwarded.
    tokio::select! {
        answer = send(guard, 2, "early") => assert_eq!(problem(answer).await.0, 503),
        _ = began.recv() => panic!("it overtook the first"),
    }
    go_on.notify_one();
    let second = tokio::spawn(async move {
        while send(guard, 2, "second").await.status() == StatusCode::SERVICE_UNAVAILABLE {}
    });
    assert_eq!(began.recv().await.unwrap(), "second");
    go_on.notify_one();
    second.await.unwrap();
}

#[tokio::test]
async fn slow_and_unreachable_upstreams_get_different_statuses() {
    let directory = tempfile::tempdir().unwrap();
    let (service, _go_on, _began) = slow();
    let slow = guard(start(service).await, directory.path(), SHORT_WAIT).await;
    assert_eq!(problem(send(slow, 1, "").await).await, (504, "unknown".to_owned()));
    // No server listens on that port any more.
    let nobody = tenure_test_databases::free_address();
    let gone = guard(nobody, directory.path(), LONG_TIMEOUT).await;
    assert_eq!(problem(send(gone, 1, "").await).await, (503, "unavailable".to_owned()));
    // A service that accepts the request and disconnects.
    let dying = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = dying.local_addr().unwrap();
    tokio::spawn(async move {
        let (stream, _): (TcpStream, _) = dying.accept().await.unwrap();
        stream.readable().await.unwrap();
    });
    let broken = guard(address, directory.path(), LONG_TIMEOUT).await;
    assert_eq!(problem(send(broken, 1, "").await).await, (504, "unknown".to_owned()));
}

#[tokio::test]
async fn hop_by_hop_headers_are_not_forwarded() {
    let directory = tempfile::tempdir().unwrap();
    let echo = async |uri: Uri, headers: HeaderMap, body: String| {
        let mut names: Vec<_> = headers.keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        let via: Vec<_> = headers.get_all("via").iter().map(|by| by.to_str().unwrap()).collect();
        let host = headers["host"].to_str().unwrap();
        let seen = format!("{uri} {} {host} {} {body}", names.join(","), via.join(", "));
        ([("connection", "x-hop"), ("x-hop", "1"), ("x-end", "1")], seen)
    };
    let upstream = start(Router::new().fallback(echo)).await;
    let guard = guard(upstream, directory.path(), LONG_TIMEOUT).await;
    let request = Client::new().post(format!("http://{guard}/a%2Fb?c=d"));
    let request = request.header("Tenure-Token", 1).header("Tenure-Lock", "x").body("text");
    let request = request.header("Connection", "X-Mine").header("X-Mine", "1").header("TE", "gzip");
    let answer = request.header("Via", "1.0 first").send().await.unwrap();
    assert!(answer.headers().get("x-hop").is_none() && answer.headers().get("x-end").is_some());
    let seen = answer.text().await.unwrap();
    let names = "accept,content-length,host,tenure-lock,tenure-token,via,x-forwarded-for";
    let via = "1.0 first, 1.1 tenure-guard";
    assert_eq!(seen, format!("/a%2Fb?c=d {names} {guard} {via} text"));
}

#[tokio::test]
async fn bodies_stream_both_ways() {
    const CHUNKS: usize = 64;
    let directory = tempfile::tempdir().unwrap();
    let mirror = async |body: Body| body;
    let upstream = start(Router::new().route("/a", post(mirror))).await;
    let guard = guard(upstream, directory.path(), LONG_TIMEOUT).await;
    let (chunks, body) = mpsc::channel::<Result<Vec<u8>, std::io::Error>>(1);
    let body = futures::stream::unfold(body, async |mut body| Some((body.recv().await?, body)));
    let request = Client::new().post(format!("http://{guard}/a"));
    let request = request.header("Tenure-Lock", "a").header("Tenure-Token", 1);
    let mut answer = request.body(reqwest::Body::wrap_stream(body)).send().await.unwrap();
    // Each chunk comes back before the next one is sent.
    for number in 0..CHUNKS {
        chunks.send(Ok(vec![u8::try_from(number).unwrap(); 1024])).await.unwrap();
        let mut back = 0;
        while back < 1024 {
            back += answer.chunk().await.unwrap().unwrap().len();
        }
    }
    drop(chunks);
    assert!(answer.chunk().await.unwrap().is_none());
}
