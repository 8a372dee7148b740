//! Servers over a real database, mostly several over one file of SQLite.

use std::time::Duration;

use bytes::Bytes;
use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;
use tenure_server::{Exit, Service};
use tenure_store::{Expected, Found, Key, StoreUrl};

use crate::fixture::{Server, answer, config, soon};
use crate::stores::{ok, refused};

/// A file that servers share.
struct Shared(TempDir);

impl Shared {
    fn new() -> Self {
        Shared(tempfile::tempdir().unwrap())
    }

    fn url(&self) -> String {
        format!("sqlite:{}", self.0.path().join("locks.db").display())
    }

    async fn server(&self) -> Server {
        Server::over(&self.url()).await
    }
}

#[tokio::test]
async fn servers_over_one_database_share_grants() {
    let shared = Shared::new();
    let (one, other) = (shared.server().await, shared.server().await);
    let session = ok(one.post("/v1/sessions", json!({"ttl": 30})).await);
    let handle = &session["session"];
    let acquire = json!({"session": handle, "note": "held at one"});
    let grant = ok(one.post("/v1/locks/a/acquire", acquire).await);
    let held = other.post("/v1/locks/a/acquire", json!({"ttl": 30})).await;
    refused(&held, 409, "held");
    assert_eq!(held.body["holders"][0]["token"], grant["token"]);
    let alive = format!("/v1/sessions/{}/keepalive", session["id"].as_str().unwrap());
    ok(other.post(&alive, json!({"session": handle})).await);
    let lease = &grant["lease"];
    assert_eq!(ok(other.post("/v1/release", json!({"lease": lease})).await)["released"], true);
    assert_eq!(ok(one.get("/v1/locks/a").await)["state"], "free");
    let sessions = ok(one.get("/v1/sessions").await);
    assert_eq!(sessions["sessions"][0]["id"], session["id"]);
}

#[tokio::test]
async fn a_release_grants_the_lock_to_a_waiter_at_another_server() {
    let shared = Shared::new();
    let (one, other) = (shared.server().await, shared.server().await);
    let mut feed = Feed::open(&other, "a").await;
    let grant = ok(one.post("/v1/locks/a/acquire", json!({"ttl": 60})).await);
    let wait = json!({"ttl": 30, "wait": 60, "hold": 20});
    let waiting =
        tokio::spawn(answer(other.request(Method::POST, "/v1/locks/a/acquire").json(&wait)));
    feed.until("queued").await;
    ok(one.post("/v1/release", json!({"lease": grant["lease"]})).await);
    let next = ok(soon(waiting).await.unwrap());
    assert!(next["token"].as_u64() > grant["token"].as_u64());
    feed.until("released").await;
}

#[tokio::test]
async fn the_queue_position_is_kept_at_another_server() {
    let shared = Shared::new();
    let (one, other) = (shared.server().await, shared.server().await);
    let grant = ok(one.post("/v1/locks/a/acquire", json!({"ttl": 60})).await);
    let ask = json!({"ttl": 30, "wait": 60, "hold": 0.05, "request_id": "the-same-request"});
    refused(&one.post("/v1/locks/a/acquire", ask.clone()).await, 409, "waiting");
    let behind = json!({"ttl": 30, "wait": 60, "hold": 0.05, "request_id": "another-request"});
    refused(&other.post("/v1/locks/a/acquire", behind).await, 409, "waiting");
    let again = other.post("/v1/locks/a/acquire", ask.clone()).await;
    refused(&again, 409, "waiting");
    assert_eq!(again.body["position"], 1, "it is still the first: {again:?}");
    ok(other.post("/v1/release", json!({"lease": grant["lease"]})).await);
    let next = ok(other.post("/v1/locks/a/acquire", ask.clone()).await);
    // The first server returns the same grant.
    let same = ok(one.post("/v1/locks/a/acquire", ask).await);
    assert_eq!((&same["token"], &same["lease"]), (&next["token"], &next["lease"]));
}

#[tokio::test]
async fn a_key_created_at_one_server_is_valid_at_another() {
    let shared = Shared::new();
    let (one, other) = (shared.server().await, shared.server().await);
    let made = json!({"name": "ci", "roles": ["lock"], "prefixes": ["ci/"]});
    let key = ok(one.post("/v1/keys", made).await);
    let ask = |path: &str| {
        let path = format!("{}{path}", other.url);
        other.client.post(path).bearer_auth(key["key"].as_str().unwrap()).json(&json!({"ttl": 30}))
    };
    let lease = ok(answer(ask("/v1/locks/ci%2Fbuild/acquire")).await)["lease"].clone();
    refused(&answer(ask("/v1/locks/prod/acquire")).await, 403, "forbidden");
    // The request names no lock. The lease determines it, and the key must cover its name.
    let path = format!("{}/v1/release", one.url);
    let release = one.client.post(path).bearer_auth(key["key"].as_str().unwrap());
    assert_eq!(ok(answer(release.json(&json!({"lease": lease}))).await)["released"], true);
}

#[tokio::test]
async fn waiters_of_a_draining_server_keep_their_positions() {
    let shared = Shared::new();
    let (one, other) = (shared.server().await, shared.server().await);
    let mut feed = Feed::open(&other, "a").await;
    let grant = ok(other.post("/v1/locks/a/acquire", json!({"ttl": 60})).await);
    let ask = json!({"ttl": 30, "wait": 60, "hold": 20, "request_id": "the-same-request"});
    let waiting = tokio::spawn(answer(one.request(Method::POST, "/v1/locks/a/acquire").json(&ask)));
    feed.until("queued").await;
    one.service.app().drain.begin(Duration::ZERO);
    let told = soon(waiting).await.unwrap();
    refused(&told, 503, "unavailable");
    ok(other.post("/v1/release", json!({"lease": grant["lease"]})).await);
    ok(other.post("/v1/locks/a/acquire", ask).await);
}

#[tokio::test]
async fn an_upgrade_continues_at_another_server() {
    let shared = Shared::new();
    let (one, other) = (shared.server().await, shared.server().await);
    let ask = json!({"ttl": 60, "mode": "shared"});
    let ours = ok(one.post("/v1/locks/a/acquire", ask.clone()).await);
    let theirs = ok(one.post("/v1/locks/a/acquire", ask).await);
    let mut feed = Feed::open(&other, "a").await;
    let upgrade = json!({"lease": ours["lease"], "mode": "exclusive", "wait": 60, "hold": 20});
    let convert = |server: &Server| {
        tokio::spawn(answer(server.request(Method::POST, "/v1/locks/a/convert").json(&upgrade)))
    };
    let broken_off = convert(&one);
    feed.until("queued").await;
    let again = convert(&other);
    broken_off.abort();
    let answers = &one.service.app().metrics;
    soon(async {
        while answers.delayed_responses() > 0 {
            tokio::task::yield_now().await
        }
    })
    .await;
    ok(one.post("/v1/release", json!({"lease": theirs["lease"]})).await);
    let told = feed.until("converted").await;
    assert_eq!(ok(soon(again).await.unwrap())["mode"], "exclusive");
    assert!(!told.iter().any(|action| action == "left"), "{told:?}");
}

#[tokio::test]
async fn an_unusable_database_stops_the_start_with_its_name() {
    let dir = tempfile::tempdir().unwrap();
    let foreign = dir.path().join("foreign.db");
    std::fs::write(&foreign, "this is a text and no database, and it is somebody's").unwrap();
    for (url, exit) in [
        ("etcd://127.0.0.1:1/?timeout=1", Exit::Unreachable),
        (&format!("sqlite:{}", foreign.display()), Exit::Unreachable),
        ("sqlite:/no/such/directory/locks.db", Exit::Unreachable),
        ("memory:?colour=red", Exit::Usage),
    ] {
        let mut config = config(&dir, "");
        config.store = Some(url.parse().unwrap());
        let Err(error) = soon(Service::start(config)).await else { panic!("{url} was opened") };
        assert_eq!(error.exit(), exit, "{url}: {error}");
    }
    let text = std::fs::read_to_string(&foreign).unwrap();
    assert!(text.starts_with("this is a text"), "nothing was touched");
}

#[tokio::test]
async fn tokens_of_a_new_epoch_are_higher_than_earlier_ones() {
    let shared = Shared::new();
    let url: StoreUrl = shared.url().parse().unwrap();
    let mut last = 0;
    for epoch in [None, Some(1), Some(101), Some(101), None, Some(103)] {
        let server = Server::start(|config| {
            (config.store, config.epoch) = (Some(url.clone()), epoch);
        });
        let server = server.await;
        let grant = ok(server.post("/v1/locks/a/acquire", json!({"ttl": 60})).await);
        let token = grant["token"].as_u64().unwrap();
        assert!(token > last && token >> 46 >= epoch.unwrap_or_default(), "{token:x}");
        last = token;
        ok(server.post("/v1/release", json!({"lease": grant["lease"]})).await);
    }
    let log = Server::start(|config| config.epoch = Some(102)).await;
    let grant = ok(log.post("/v1/locks/a/acquire", json!({"ttl": 60})).await);
    assert_eq!(grant["token"].as_u64().unwrap() >> 46, 102);
}

#[tokio::test]
async fn data_of_another_program_is_rejected_and_unchanged() {
    let shared = Shared::new();
    let url: StoreUrl = shared.url().parse().unwrap();
    let store = tenure_store::open(&url).await.unwrap();
    let (meta, theirs) = (Key::new("meta").unwrap(), Bytes::from_static(b"of a version to come"));
    store.write_if(&meta, Some(theirs.clone()), Expected::Absent).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(&dir, "");
    config.store = Some(url);
    let Err(error) = Service::start(config).await else { panic!("it was opened") };
    assert_eq!(error.exit(), Exit::Data, "{error}");
    let Found::Row(row) = store.get(&meta).await.unwrap() else { panic!("it is gone") };
    assert_eq!(row.value, theirs);
}

/// Changes of one lock, by long polls.
struct Feed<'a> {
    server: &'a Server,
    prefix: String,
    after: String,
}

impl<'a> Feed<'a> {
    async fn open(server: &'a Server, prefix: &str) -> Self {
        let locks = ok(server.get("/v1/locks").await);
        let after = locks["cursor"].as_str().unwrap().to_owned();
        Feed { server, prefix: prefix.to_owned(), after }
    }

    /// Reads until this action occurs, and returns all actions up to then.
    async fn until(&mut self, action: &str) -> Vec<String> {
        soon(async {
            let mut told_so_far = Vec::new();
            loop {
                let path =
                    format!("/v1/changes?prefix={}&after={}&hold=5", self.prefix, self.after);
                let request = self.server.request(Method::GET, &path);
                let told = ok(answer(request.header("accept", "application/json")).await);
                self.after = told["cursor"].as_str().unwrap().to_owned();
                let changes = told["changes"].as_array().unwrap().iter();
                told_so_far.extend(changes.map(|c| c["action"].as_str().unwrap().to_owned()));
                if told_so_far.iter().any(|told| told == action) {
                    return told_so_far;
                }
            }
        })
        .await
    }
}

async fn poll(server: &Server, after: &str) -> Value {
    let path = format!("/v1/changes?after={after}&hold=0");
    ok(answer(server.request(Method::GET, &path).header("accept", "application/json")).await)
}

async fn create(server: &Server, row: &str) {
    let put = server.request(Method::PUT, &format!("/v1/tables/t/rows/{row}"));
    ok(answer(put.header("if-none-match", "*").json(&1)).await);
}

#[tokio::test]
async fn a_poll_without_hold_returns_changes_from_before_the_start() {
    let shared = Shared::new();
    let first = shared.server().await;
    let place = ok(first.get("/v1/tables").await)["cursor"].clone();
    create(&first, "a").await;
    // It observes the database from its start on, which is after that change.
    let second = shared.server().await;
    for _ in 0..20 {
        let heard = poll(&second, place.as_str().unwrap()).await;
        assert_eq!(heard["changes"][0]["key"], "a", "{heard}");
    }
}

#[tokio::test]
async fn a_cursor_of_an_empty_feed_misses_no_later_change() {
    let shared = Shared::new();
    let first = shared.server().await;
    let nothing = poll(&first, "0").await;
    assert_eq!(nothing["changes"], json!([]));
    create(&first, "a").await;
    create(&first, "b").await;
    let second = shared.server().await;
    let heard = poll(&second, nothing["cursor"].as_str().unwrap()).await;
    assert_eq!(heard["changes"][0]["key"], "a", "{heard}");
}
