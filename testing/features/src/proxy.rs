//! The proxy of the HTTP guard.

use std::time::Duration;

use axum::Router;
use axum::http::HeaderMap;
use axum::http::header::{ACCEPT_ENCODING, CONTENT_ENCODING};
use tenure_guard::http::Upstream;
use tokio::net::TcpListener;

const BODY: &str = "only the client may decode this";

pub(crate) async fn forward_compressed_body() {
    let service = Router::new().fallback(async |headers: HeaderMap| {
        assert_eq!(headers.get(ACCEPT_ENCODING), None);
        ([(CONTENT_ENCODING, "gzip")], BODY)
    });
    let upstream = Upstream::new(&serve(service).await, Duration::from_secs(60)).unwrap();
    let client = reqwest::Client::builder().no_gzip().no_proxy().build().unwrap();
    let response = client.get(serve(upstream.into_router()).await).send().await.unwrap();
    assert_eq!(response.headers()[CONTENT_ENCODING], "gzip");
    assert_eq!(response.text().await.unwrap(), BODY);
}

/// Returns its URL.
async fn serve(router: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, router).into_future());
    url
}
