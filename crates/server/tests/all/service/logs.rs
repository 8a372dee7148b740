//! The log output of a server.

use reqwest::StatusCode;
use serde_json::{Value, json};

use super::child;
use crate::fixture::KEY;

#[tokio::test]
async fn the_steps_of_a_start_are_logged_in_order() {
    let server = child::spawn("", None).await;
    server.signal("TERM").await;
    let (_, stderr) = server.ended().await;
    let at = |event| {
        let event = format!("\"event\":\"{event}\"");
        stderr.find(&event).unwrap_or_else(|| panic!("no {event}: {stderr}"))
    };
    assert!(at("log_reading") < at("log_read") && at("log_read") < at("started"), "{stderr}");
}

#[tokio::test]
async fn no_lease_handle_key_or_request_id_reaches_the_log() {
    let server = child::spawn(
        "[log]\nlevel = \"trace\"\naccess = true\nslow = 0\n[doubledutch]\nenabled = true\n",
        None,
    )
    .await;
    let id = "a-request-id-canary";
    let (status, session) = server.post("/v1/sessions", json!({"note": "who"})).await;
    assert_eq!(status, StatusCode::CREATED);
    let handle = session["session"].as_str().unwrap().to_owned();
    let (_, grant) =
        server.post("/v1/locks/a/acquire", json!({"session": handle, "request_id": id})).await;
    let lease = grant["lease"].as_str().unwrap().to_owned();
    server.post("/v1/locks/a/acquire", json!({"wait": 0.2})).await;
    server.post("/v1/locks/a/renew", json!({"lease": lease})).await;
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    let urls = [
        format!("{}/getlock?auth={KEY}&lockname=dd", server.url),
        format!("{}/releaselock?auth={KEY}&lockname=a&token={lease}", server.url),
        format!("{}/v1/locks?after={lease}&auth={KEY}", server.url),
    ];
    for url in urls {
        client.get(url).send().await.unwrap();
    }
    let (_, made) = server.post("/v1/keys", json!({"name": "k", "roles": ["read"]})).await;
    let made = made["key"].as_str().unwrap().to_owned();
    server.post("/v1/locks/a/break", json!({"any": true, "reason": "host died"})).await;
    server.end_at_once().await;
    let (_, stderr) = server.ended().await;
    assert!(stderr.contains("lock_broken") && stderr.contains("access"), "{stderr}");
    let secret = handle.split_once('.').unwrap().1;
    for canary in [KEY, lease.as_str(), secret, id, made.as_str()] {
        let line = stderr.lines().find(|line| line.contains(canary));
        assert_eq!(line, None, "`{canary}` is in the log");
    }
}

#[tokio::test]
async fn a_secret_in_a_url_is_cut_from_the_log_and_the_response() {
    let server = child::spawn("[log]\naccess = true\n", None).await;
    let (_, session) = server.post("/v1/sessions", json!({})).await;
    let (id, secret) = session["session"].as_str().unwrap().split_once('.').unwrap();
    let hexadecimal = "/v1/locks/a%2F0123456789abcdef0123456789abcdef/release";
    for path in [
        format!("/v1/sessions/{id}.{secret}/keepalive"),
        format!("/v1/sessions/{id}%2E{secret}/end"),
        format!("/v1/leases/{secret}"),
        format!("/v1/release?{secret}"),
        hexadecimal.to_owned(),
    ] {
        let (status, problem) = server.post(&path, json!({})).await;
        assert!(status.is_client_error() && !problem.to_string().contains(secret), "{problem}");
    }
    server.end_at_once().await;
    let (_, stderr) = server.ended().await;
    assert!(!stderr.contains(secret), "{stderr}");
    let paths = logged(&stderr, "access", &["path"]);
    assert!(paths.contains(&json!([format!("/v1/sessions/{id}.***/keepalive")])), "{paths:?}");
    assert!(paths.contains(&json!([hexadecimal])), "{paths:?}");
}

/// These fields of each line with this event.
fn logged(stderr: &str, event: &str, fields: &[&str]) -> Vec<Value> {
    let lines = stderr.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let lines = lines.filter(|line| line["event"] == event);
    lines.map(|line| fields.iter().map(|field| line[field].clone()).collect()).collect()
}

#[tokio::test]
async fn requests_are_logged_with_key_and_address() {
    let server = child::spawn("[log]\naccess = true\n[doubledutch]\nenabled = true\n", None).await;
    let (_, made) = server.post("/v1/keys", json!({"name": "ci", "roles": ["lock"]})).await;
    let secret = made["key"].as_str().unwrap();
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    for (path, bearer) in [("/getlock?lockname=a&", KEY), ("/v1/locks?", "wrong")] {
        let url = format!("{}{path}auth={secret}", server.url);
        client.get(url).bearer_auth(bearer).send().await.unwrap();
    }
    server.post("/v1/locks/a/break", json!({"any": true, "reason": "hangs"})).await;
    server.signal("TERM").await;
    let (_, stderr) = server.ended().await;
    let operator = &logged(&stderr, "lock_broken", &["by"])[0][0];
    let [create, end] =
        ["/v1/keys", "/v1/locks/a/break"].map(|path| json!([path, operator, "127.0.0.1"]));
    assert_eq!(
        logged(&stderr, "operator_request", &["path", "by", "address"]),
        [create.clone(), end.clone()]
    );
    assert_eq!(
        logged(&stderr, "access", &["path", "key", "address"]),
        [
            create,
            json!(["/getlock", "ci", "127.0.0.1"]),
            json!(["/v1/locks", null, "127.0.0.1"]),
            end
        ]
    );
}

#[cfg(feature = "redis-port")]
#[tokio::test]
async fn redis_commands_are_logged_with_their_key_and_without_secrets() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("r.sock");
    let config = format!("[log]\naccess = true\n[redis]\nlisten = 'unix:{}'\n", socket.display());
    let server = child::spawn(&config, None).await;
    let (_, made) = server.post("/v1/keys", json!({"name": "ci", "roles": ["lock"]})).await;
    let (secret, set) = (made["key"].as_str().unwrap(), "SET a canary NX EX 600\r\n");
    let mut port = tokio::net::UnixStream::connect(socket).await.unwrap();
    let commands = format!("{secret}\r\nAUTH {secret}\r\n{set}{set}QUIT\r\n");
    port.write_all(commands.as_bytes()).await.unwrap();
    port.read_to_end(&mut Vec::new()).await.unwrap();
    server.end_at_once().await;
    let (_, stderr) = server.ended().await;
    let expected = [
        json!(["***", null, "NOAUTH", null]),
        json!(["AUTH", null, "", "ci"]),
        json!(["SET", "a", "", "ci"]),
        json!(["SET", "a", "nil", "ci"]),
        json!(["QUIT", null, "", "ci"]),
    ];
    assert_eq!(logged(&stderr, "redis_access", &["command", "locks", "code", "key"]), expected);
    assert!(!stderr.contains(secret) && !stderr.contains("canary"), "{stderr}");
}
