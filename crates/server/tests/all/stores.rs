//! A server over a store in memory.

use serde_json::{Value, json};
use tenure_server::{Exit, Service};

use crate::fixture::{Answer, Server, answer, config};

#[track_caller]
pub(crate) fn ok(answer: Answer) -> Value {
    assert!(answer.status.is_success(), "{answer:?}");
    answer.body
}

#[track_caller]
pub(crate) fn refused(answer: &Answer, status: u16, code: &str) {
    assert_eq!(
        (answer.status.as_u16(), &answer.body["code"]),
        (status, &json!(code)),
        "{answer:?}"
    );
}

#[tokio::test]
async fn a_lock_is_acquired_renewed_converted_and_released() {
    let server = Server::over("memory:").await;
    let grant = ok(server.post("/v1/locks/a/acquire", json!({"ttl": 30, "note": "me"})).await);
    let held = server.post("/v1/locks/a/acquire", json!({"ttl": 30})).await;
    refused(&held, 409, "held");
    assert_eq!(held.body["holders"][0]["note"], "me");
    let lease = &grant["lease"];
    let renewed = ok(server.post("/v1/locks/a/renew", json!({"lease": lease, "ttl": 60})).await);
    assert!(renewed["expires_in"].as_f64().unwrap() > 50.0, "{renewed}");
    let seen = ok(server.get("/v1/locks/a").await);
    assert_eq!(seen["holders"][0]["token"], grant["token"]);
    let check = ok(server.post("/v1/locks/a/check", json!({"token": grant["token"]})).await);
    assert_eq!(check["current"], true);
    let shared =
        ok(server.post("/v1/locks/a/convert", json!({"lease": lease, "mode": "shared"})).await);
    assert_eq!(shared["mode"], "shared");
    let over = ok(server.post("/v1/locks/a/hand_over", json!({"lease": lease, "ttl": 30})).await);
    assert!(over["token"].as_u64() > grant["token"].as_u64());
    refused(&server.post("/v1/locks/a/release", json!({"lease": lease})).await, 410, "lost");
    let release = json!({"lease": over["lease"]});
    assert_eq!(ok(server.post("/v1/release", release).await)["released"], true);
    let history = &ok(server.get("/v1/locks/a").await)["history"];
    assert_eq!(history[0]["ended"], "released", "{history}");
    assert_eq!(history[0]["key"], ok(server.get("/v1").await)["key"]["name"]);
}

#[tokio::test]
async fn operators_break_recall_and_resize() {
    let server = Server::over("memory:").await;
    let grant = ok(server.post("/v1/locks/a/acquire", json!({"permits": 2, "ttl": 30})).await);
    let recall = json!({"within": 5, "reason": "a test"});
    assert_eq!(ok(server.post("/v1/locks/a/recall", recall).await)["asked"], 1);
    assert_eq!(ok(server.post("/v1/locks/a/resize", json!({"permits": 3})).await)["permits"], 3);
    let end = json!({"token": grant["token"], "reason": "a test"});
    assert_eq!(ok(server.post("/v1/locks/a/break", end).await)["broken"], 1);
    let release = json!({"lease": grant["lease"]});
    let lost = server.post("/v1/locks/a/release", release).await;
    refused(&lost, 410, "lost");
    assert_eq!(lost.body["reason"], "broken");
}

#[tokio::test]
async fn the_status_has_the_database_and_its_warnings() {
    let server = Server::over("memory:").await;
    let info = ok(server.get("/v1").await);
    assert_eq!(
        (&info["backend"], &info["store"], &info["durability"]),
        (&json!("database"), &json!("memory"), &json!("database"))
    );
    assert_eq!(info["capabilities"]["efficiency_only"], true);
    assert_eq!(info["capabilities"]["ordered_changes"], false);
    assert_eq!(info["limits"]["queue"], 1_000);
    ok(server.get("/readyz").await);
    let session = ok(server.post("/v1/sessions", json!({"ttl": 30})).await);
    let alive = format!("/v1/sessions/{}/keepalive", session["id"].as_str().unwrap());
    ok(server.post(&alive, json!({"session": session["session"]})).await);
    let metrics = ok(server.get("/metrics").await);
    let metrics = metrics.as_str().unwrap();
    for series in [
        "tenure_store_requests_total{op=\"write\",outcome=\"ok\"}",
        "tenure_store_seconds_count{op=\"write\"}",
        "tenure_heartbeat_margin_seconds 2",
        "tenure_verdicts_total",
        "backend=\"database\"",
        "tenure_ready 1",
    ] {
        assert!(metrics.contains(series), "{series}: {metrics}");
    }
    assert!(!metrics.contains("tenure_raft"), "there is no leader");
    let cluster = ok(server.get("/v1/cluster").await);
    assert_eq!(cluster["leader"], Value::Null);
    let log = Server::memory().await;
    assert_eq!(ok(log.get("/v1").await).get("warnings"), None);
}

#[tokio::test]
async fn an_invalid_cursor_is_rejected() {
    let server = Server::over("memory:").await;
    for place in ["a%0Aevent:%20fake", "%20", "%C3%A4"] {
        let answer = server.get(&format!("/v1/changes?after={place}")).await;
        refused(&answer, 400, "bad_request");
    }
}

#[tokio::test]
async fn doubledutch_works_over_a_database() {
    let server = Server::start(|config| {
        config.store = Some("memory:".parse().unwrap());
        config.settings.doubledutch.enabled = true;
    });
    let server = server.await;
    let ask = |path: String| answer(server.client.get(format!("{}{path}", server.url)));
    let key = crate::fixture::KEY;
    let got = ok(ask(format!("/getlock?auth={key}&lockname=a&lifetime=30")).await);
    assert_eq!(got["lockacquired"], true);
    let status = ok(ask(format!("/status?auth={key}")).await);
    assert_eq!(status["locks"][0]["sessiontoken"], got["sessiontoken"], "{status}");
    let token = got["sessiontoken"].as_str().unwrap();
    let path = format!("{}/releaselock?auth={key}&lockname=a&token={token}", server.url);
    let released = ok(answer(server.client.delete(path)).await);
    assert_eq!(released["lockreleased"], true);
}

#[tokio::test]
async fn a_server_over_a_database_creates_no_key() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(&dir, "");
    (config.store, config.api_key) = (Some("memory:".parse().unwrap()), None);
    let Err(error) = Service::start(config).await else { panic!("it started") };
    assert_eq!(error.exit(), Exit::Usage);
    assert!(error.to_string().contains("--api-key-file"), "{error}");
    assert!(!dir.path().join("data").exists());
}
