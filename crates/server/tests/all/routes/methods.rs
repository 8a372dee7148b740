//! Every route has its methods, and is in the OpenAPI document and in the reference.

use axum::body::Body;
use http::{Method, header};
use serde_json::{Value, json};

use super::{Api, KEY, request};

const REFERENCE: &str = include_str!("../../../../../docs/reference/http-api.md");

/// Every route, a path that matches it, and its methods.
const ROUTES: &[(&str, &str, &str)] = &[
    ("/v1", "/v1", "GET, HEAD, OPTIONS"),
    ("/v1/websocket", "/v1/websocket", "GET, HEAD, OPTIONS"),
    ("/v1/stats", "/v1/stats", "GET, HEAD, OPTIONS"),
    ("/v1/changes", "/v1/changes", "GET, HEAD, OPTIONS"),
    ("/v1/incidents", "/v1/incidents", "GET, HEAD, OPTIONS"),
    ("/v1/timeline", "/v1/timeline", "GET, HEAD, OPTIONS"),
    ("/v1/wait_chains/{name}", "/v1/wait_chains/a", "GET, HEAD, OPTIONS"),
    ("/v1/folders", "/v1/folders", "GET, HEAD, OPTIONS"),
    ("/v1/consumers", "/v1/consumers", "GET, HEAD, OPTIONS"),
    ("/v1/consumers/{name}", "/v1/consumers/c", "GET, HEAD, PUT, DELETE, OPTIONS"),
    ("/v1/drain", "/v1/drain", "POST, OPTIONS"),
    ("/v1/locks", "/v1/locks", "GET, HEAD, OPTIONS"),
    ("/v1/locks/{name}", "/v1/locks/a", "GET, HEAD, OPTIONS"),
    ("/v1/locks/{name}/acquire", "/v1/locks/a/acquire", "POST, OPTIONS"),
    ("/v1/locks/{name}/renew", "/v1/locks/a/renew", "POST, OPTIONS"),
    ("/v1/locks/{name}/release", "/v1/locks/a/release", "POST, OPTIONS"),
    ("/v1/locks/{name}/convert", "/v1/locks/a/convert", "POST, OPTIONS"),
    ("/v1/locks/{name}/check", "/v1/locks/a/check", "POST, OPTIONS"),
    ("/v1/locks/{name}/find", "/v1/locks/a/find", "POST, OPTIONS"),
    ("/v1/locks/{name}/release_with_delay", "/v1/locks/a/release_with_delay", "POST, OPTIONS"),
    ("/v1/locks/{name}/hand_over", "/v1/locks/a/hand_over", "POST, OPTIONS"),
    ("/v1/locks/{name}/recall", "/v1/locks/a/recall", "POST, OPTIONS"),
    ("/v1/locks/{name}/break", "/v1/locks/a/break", "POST, OPTIONS"),
    ("/v1/locks/{name}/resize", "/v1/locks/a/resize", "POST, OPTIONS"),
    ("/v1/acquire", "/v1/acquire", "POST, OPTIONS"),
    ("/v1/renew", "/v1/renew", "POST, OPTIONS"),
    ("/v1/release", "/v1/release", "POST, OPTIONS"),
    ("/v1/sessions", "/v1/sessions", "GET, HEAD, POST, OPTIONS"),
    ("/v1/sessions/{id}", "/v1/sessions/s-1", "GET, HEAD, OPTIONS"),
    ("/v1/sessions/{id}/compare", "/v1/sessions/s-1/compare", "POST, OPTIONS"),
    ("/v1/sessions/{id}/keepalive", "/v1/sessions/s-1/keepalive", "POST, OPTIONS"),
    ("/v1/sessions/{id}/events", "/v1/sessions/s-1/events", "GET, HEAD, OPTIONS"),
    ("/v1/sessions/{id}/release", "/v1/sessions/s-1/release", "POST, OPTIONS"),
    ("/v1/sessions/{id}/acquire", "/v1/sessions/s-1/acquire", "POST, OPTIONS"),
    ("/v1/sessions/{id}/wait", "/v1/sessions/s-1/wait", "POST, OPTIONS"),
    ("/v1/sessions/{id}/end", "/v1/sessions/s-1/end", "POST, OPTIONS"),
    ("/v1/jobs", "/v1/jobs", "GET, HEAD, OPTIONS"),
    ("/v1/jobs/{name}", "/v1/jobs/a", "GET, HEAD, DELETE, OPTIONS"),
    ("/v1/jobs/{name}/plan", "/v1/jobs/a/plan", "POST, OPTIONS"),
    ("/v1/schedules/{name}/wait", "/v1/schedules/a/wait", "POST, OPTIONS"),
    ("/v1/jobs/{name}/start", "/v1/jobs/a/start", "POST, OPTIONS"),
    ("/v1/jobs/{name}/finish", "/v1/jobs/a/finish", "POST, OPTIONS"),
    ("/v1/jobs/{name}/rerun", "/v1/jobs/a/rerun", "POST, OPTIONS"),
    ("/v1/tables", "/v1/tables", "GET, HEAD, OPTIONS"),
    ("/v1/tables/{table}", "/v1/tables/t", "GET, HEAD, PUT, DELETE, OPTIONS"),
    ("/v1/tables/{table}/rows", "/v1/tables/t/rows", "GET, HEAD, OPTIONS"),
    ("/v1/tables/{table}/keys", "/v1/tables/t/keys", "GET, HEAD, OPTIONS"),
    ("/v1/tables/{table}/rows/{key}", "/v1/tables/t/rows/a", "GET, HEAD, PUT, DELETE, OPTIONS"),
    ("/v1/tables/{table}/ids", "/v1/tables/t/ids", "POST, OPTIONS"),
    ("/v1/tables/{table}/changes", "/v1/tables/t/changes", "GET, HEAD, OPTIONS"),
    ("/v1/resources", "/v1/resources", "GET, HEAD, OPTIONS"),
    ("/v1/resources/{kind}", "/v1/resources/net", "GET, HEAD, OPTIONS"),
    ("/v1/resources/{kind}/{id}", "/v1/resources/net/a", "GET, HEAD, OPTIONS"),
    ("/v1/resources/{kind}/{id}/begin", "/v1/resources/net/a/begin", "POST, OPTIONS"),
    ("/v1/resources/{kind}/{id}/commit", "/v1/resources/net/a/commit", "POST, OPTIONS"),
    ("/v1/resources/{kind}/{id}/fail", "/v1/resources/net/a/fail", "POST, OPTIONS"),
    ("/v1/resources/{kind}/{id}/renew", "/v1/resources/net/a/renew", "POST, OPTIONS"),
    ("/v1/resources/{kind}/claim", "/v1/resources/net/claim", "GET, HEAD, POST, OPTIONS"),
    ("/v1/topics/{topic}", "/v1/topics/a/b", "POST, OPTIONS"),
    ("/v1/messages", "/v1/messages", "GET, HEAD, OPTIONS"),
    ("/v1/keys", "/v1/keys", "GET, HEAD, POST, OPTIONS"),
    ("/v1/keys/{name}", "/v1/keys/k", "DELETE, OPTIONS"),
    ("/v1/keys/{name}/rotate", "/v1/keys/k/rotate", "POST, OPTIONS"),
    ("/v1/cluster", "/v1/cluster", "GET, HEAD, OPTIONS"),
    ("/v1/cluster/members", "/v1/cluster/members", "POST, OPTIONS"),
    ("/v1/cluster/members/{id}", "/v1/cluster/members/2", "DELETE, OPTIONS"),
    ("/v1/cluster/transfer", "/v1/cluster/transfer", "POST, OPTIONS"),
    ("/v1/cluster/backup", "/v1/cluster/backup", "GET, HEAD, OPTIONS"),
    ("/healthz", "/healthz", "GET, HEAD, OPTIONS"),
    ("/readyz", "/readyz", "GET, HEAD, OPTIONS"),
    ("/openapi.json", "/openapi.json", "GET, HEAD, OPTIONS"),
    ("/dashboard/{file}", "/dashboard/main.js", "GET, HEAD, OPTIONS"),
    ("/", "/", "GET, HEAD, OPTIONS"),
];

#[tokio::test]
async fn a_wrong_method_gets_405_with_allow() {
    let api = Api::start().await;
    for (template, path, methods) in ROUTES.iter().copied() {
        let options = request(Method::OPTIONS, path, KEY).body(Body::empty()).unwrap();
        let options = api.send(options).await;
        assert_eq!((options.status, options.header("allow")), (204, methods), "{template}");
        for method in ["GET", "POST", "PUT", "PATCH", "DELETE", "TRACE", "BREW"] {
            if methods.split(", ").any(|allowed| allowed == method) {
                continue;
            }
            let wrong = request(Method::from_bytes(method.as_bytes()).unwrap(), path, KEY);
            let refused = api.send(wrong.body(Body::empty()).unwrap()).await;
            assert_eq!(refused.code(), (405, "method_not_allowed"), "{method} {template}");
            assert_eq!(refused.header("allow"), methods);
        }
    }
}

#[tokio::test]
async fn a_head_is_a_get_without_its_body() {
    let api = Api::start().await;
    for path in [
        "/v1",
        "/v1/locks",
        "/v1/locks/a",
        "/v1/stats",
        "/v1/sessions",
        "/v1/cluster",
        "/healthz",
        "/v1/changes",
    ] {
        let head = api.send(request(Method::HEAD, path, KEY).body(Body::empty()).unwrap()).await;
        assert_eq!((head.status, head.text.as_str()), (200, ""), "{path}");
        assert!(head.headers.contains_key(header::CONTENT_TYPE), "{path}");
        let length = head.headers.get(header::CONTENT_LENGTH);
        assert_eq!(length.is_none(), path == "/v1/changes", "{path}: only a stream has no length");
    }
}

#[tokio::test]
async fn other_paths_are_not_found() {
    let api = Api::start().await;
    for path in ["/v2", "/v1/lock", "/v1/sessions/a/b/c", "/v1/tables/t/x", "/favicon.ico"] {
        assert_eq!(api.get(path).await.code(), (404, "not_found"), "{path}");
    }
}

#[tokio::test]
async fn cluster_operations_are_rejected_by_a_single_node() {
    let api = Api::start().await;
    let members = api.post("/v1/cluster/members", json!({"id": 2, "peer": "a:1"})).await;
    assert_eq!(members.code(), (501, "not_supported"));
    assert_eq!(
        (&members.json["backend"], &members.json["capability"]),
        (&json!("log"), &json!("cluster"))
    );
    for path in ["/v1/cluster/transfer"] {
        assert_eq!(api.post(path, json!({"to": 2})).await.status, 501);
    }
    let cluster = api.get("/v1/cluster").await.json;
    assert_eq!(
        (&cluster["members"][0]["role"], &cluster["members"][0]["id"]),
        (&json!("leader"), &cluster["leader"])
    );
}

#[tokio::test]
async fn the_service_routes_describe_the_server() {
    let api = Api::start().await;
    let info = api.get("/v1").await.json;
    assert_eq!(
        (&info["backend"], &info["durability"], &info["store"]),
        (&json!("log"), &json!("memory"), &Value::Null)
    );
    assert_eq!(info["version"], env!("CARGO_PKG_VERSION"));
    assert!(info["features"].as_array().unwrap().contains(&json!("locks")));
    assert_eq!(
        (&info["limits"]["name_bytes"], &info["capabilities"]["cluster"]),
        (&json!(512), &json!(false))
    );

    api.take("a").await;
    api.session().await;
    let stats = api.get("/v1/stats").await.json;
    assert_eq!(stats["locks"], json!({"held": 1, "waited": 0, "idle": 0}));
    assert_eq!(
        (&stats["waiters"], &stats["sessions"], &stats["top"]),
        (&json!(0), &json!(1), &json!([]))
    );
    assert!(stats["rates"]["grants"].is_number() && stats["oldest_wait"].is_number());
}

#[tokio::test]
async fn every_route_is_documented_twice() {
    let api = Api::start().await;
    let document = api.get("/openapi.json").await.json;
    assert_eq!(document["openapi"], "3.1.0");
    let paths = document["paths"].as_object().unwrap();
    for (template, _, methods) in ROUTES.iter().copied() {
        assert!(
            REFERENCE.contains(&format!("`{template}`")),
            "docs/reference/http-api.md lacks {template}"
        );
        let Some(path) = paths.get(template) else { panic!("/openapi.json lacks {template}") };
        for method in methods.split(", ").filter(|method| !["HEAD", "OPTIONS"].contains(method)) {
            assert!(
                path[method.to_lowercase()].is_object(),
                "/openapi.json lacks {method} {template}"
            );
        }
    }
    assert_eq!(paths.len(), ROUTES.len());
    let acquire = &document["components"]["schemas"]["AcquireRequest"]["properties"];
    assert!(acquire["ttl"].is_object() && acquire["request_id"].is_object());
}
