//! How the dashboard is served. What it shows is tested in a browser, by `dashboard/tests`.

use axum::body::Body;
use http::Request;

use super::{Api, Reply};

const BROWSER: &str = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8";
const JAVA: &str = "text/html, image/gif, image/jpeg, *; q=.2, */*; q=.2";

/// Without a key.
async fn get(api: &Api, path: &str, (name, value): (&str, &str)) -> Reply {
    api.send(Request::get(path).header(name, value).body(Body::empty()).unwrap()).await
}

#[tokio::test]
async fn browsers_get_the_page_and_programs_get_json() {
    let api = Api::start().await;
    for accept in [BROWSER, "text/html"] {
        let page = get(&api, "/", ("accept", accept)).await;
        assert!(page.text.starts_with("<!doctype html>"), "{accept}");
        assert!(page.header("content-security-policy").starts_with("default-src 'none';"));
        assert_eq!(page.header("vary"), "accept");
    }
    for accept in ["*/*", "application/json", "text/html, application/json", JAVA] {
        assert_eq!(get(&api, "/", ("accept", accept)).await.json["name"], "Tenure", "{accept}");
    }
}

#[tokio::test]
async fn an_unchanged_file_is_not_sent_again() {
    let api = Api::start().await;
    let first = get(&api, "/dashboard/main.js", ("if-none-match", "\"older\"")).await;
    assert_eq!((first.status, first.header("cache-control")), (200, "no-cache"));
    let second = get(&api, "/dashboard/main.js", ("if-none-match", first.header("etag"))).await;
    assert_eq!((second.status, second.text.as_str()), (304, ""));
}

#[tokio::test]
async fn other_files_are_not_found() {
    let api = Api::start().await;
    for path in ["/dashboard/", "/dashboard/types.ts", "/dashboard/..%2Fpackage.json"] {
        assert_eq!(api.get(path).await.code(), (404, "not_found"), "{path}");
    }
}

#[tokio::test]
async fn the_dashboard_can_be_turned_off() {
    let api = Api::start_with("[server]\ndashboard = false", |_| {}).await;
    assert_eq!(get(&api, "/", ("accept", BROWSER)).await.json["name"], "Tenure");
    assert_eq!(api.get("/dashboard/main.js").await.code(), (404, "not_found"));
}
