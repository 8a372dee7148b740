//! The past, wait chains, jobs, elections and the search: every behaviour over a log and over a database.

use http::Method;
use serde_json::{Value, json};

use super::tables::{over_a_database, send};
use super::{Api, Reply};

everywhere! {
    changes_are_read_from_a_time_on
    chain_and_timeline_follow_nested_requests
    key_sees_no_name_outside_its_prefixes
    standby_is_no_waiter
    leader_that_waits_for_another_lock_is_no_standby
    own_note_of_a_job_is_no_outcome
    elections_do_not_hide_a_waiter
    failed_job_is_listed_and_allowed_again
    names_are_folded_and_searched
    session_counts_more_locks_than_it_lists
    lagging_consumer_and_kinds_of_resources_are_listed
    invalid_queries_are_rejected
}

/// Sends an acquire, and returns its response without waiting for the lock.
async fn acquire(api: &Api, name: &str, mut body: Value) -> Value {
    (body["wait"], body["hold"]) = (json!(86_400), json!(0));
    let reply = api.post(&format!("/v1/locks/{name}/acquire"), body).await;
    assert!(reply.status == 200 || reply.code() == (409, "waiting"), "{}", reply.text);
    reply.json
}

/// Reads until `is_complete`: a server observes a database with a delay.
pub(super) async fn read(api: &Api, path: &str, is_complete: impl Fn(&Value) -> bool) -> Value {
    let mut changes = api.service.app().backend.changes(None);
    loop {
        let Reply { status, text, json, .. } = api.get(path).await;
        assert_eq!(status, 200, "{text}");
        if is_complete(&json) {
            return json;
        }
        let next = tokio::time::timeout(std::time::Duration::from_secs(60), changes.next()).await;
        assert!(next.is_ok(), "{path}: {text}");
    }
}

/// The value at a JSON pointer in each member of a list.
fn each(list: &Value, pointer: &str) -> Value {
    let members = list.as_array().unwrap().iter();
    members.map(|member| member.pointer(pointer).cloned().unwrap_or_default()).collect()
}

/// `deploy` holds `db/schema`. `job` holds `ci/ledger`, and a command under it waits for `db/schema`.
async fn nested_wait(api: &Api) -> Value {
    acquire(api, "db/schema", json!({"note": "deploy"})).await;
    let outer =
        acquire(api, "ci/ledger", json!({"session": api.session().await.1, "note": "job"})).await;
    let inner = json!({"session": api.session().await.1, "note": "inner", "under": outer["lease"]});
    acquire(api, "db/schema", inner).await;
    outer
}

async fn poll(api: &Api, after: &str) -> Value {
    let path = format!("/v1/changes?hold=60&after={after}");
    send(api, Method::GET, &path, &[("accept", "application/json")], "").await.json
}

async fn changes_are_read_from_a_time_on(api: Api) {
    api.take("early").await;
    let early = poll(&api, "2020-01-01T00:00:00+01:00").await;
    let early_at = early["changes"][0]["at"].as_str().unwrap();
    assert!(api.get("/v1").await.json["changes_since"].as_str().unwrap() <= early_at);
    while tenure_api::Timestamp(tenure_api::today()).to_string().as_str() <= early_at {
        tokio::task::yield_now().await;
    }
    send(&api, Method::PUT, "/v1/tables/t/rows/late", &[("if-none-match", "*")], "1").await;
    let late = poll(&api, early["cursor"].as_str().unwrap()).await;
    let since = poll(&api, late["changes"][0]["at"].as_str().unwrap()).await;
    assert_eq!(each(&since["changes"], "/key"), json!(["late"]), "{since}");
}

async fn chain_and_timeline_follow_nested_requests(api: Api) {
    nested_wait(&api).await;
    let steps = &api.get("/v1/wait_chains/ci/ledger").await.json["steps"];
    assert_eq!(each(steps, "/holder/note"), json!(["job", "deploy"]));
    assert_eq!(each(steps, "/state"), json!(["waits", "root"]));
    assert_eq!(each(steps, "/waiter/link"), json!([null, "nested"]));
    let spans = &api.get("/v1/timeline?name=db/schema").await.json["lanes"][0]["spans"];
    let wait = spans.as_array().unwrap().iter().find(|span| span["kind"] == "wait").unwrap();
    assert_eq!((&wait["under"], &wait["end"]), (&json!("ci/ledger"), &Value::Null));

    api.post("/v1/locks/db/schema/break", json!({"any": true, "reason": "hangs"})).await;
    let has_wait = |past: &Value| past["lanes"][1]["spans"].as_array().unwrap().len() == 3;
    let past = read(&api, "/v1/timeline", |past| {
        has_wait(past) && past.to_string().matches("\"under\"").count() == 2
    })
    .await;
    assert_eq!(each(&past["lanes"], "/name"), json!(["ci/ledger", "db/schema"]));
    let span = |ended: Value| {
        past["lanes"][1]["spans"]
            .as_array()
            .unwrap()
            .iter()
            .find(|span| span["ended"] == ended)
            .unwrap()
    };
    let (broken, wait) = (span(json!("broken")), span(json!("granted")));
    assert_eq!((&broken["note"], &broken["reason"]), (&json!("deploy"), &json!("hangs")));
    assert!(broken["by"].is_string(), "{broken}");
    assert_eq!((&wait["note"], &wait["under"]), (&json!("inner"), &json!("ci/ledger")));
    assert_eq!(span(Value::Null)["note"], "inner");
    let before = api.get("/v1/timeline?to=2020-01-01T00:00:00Z").await.json;
    assert_eq!((&before["lanes"], &before["more"]), (&json!([]), &json!(false)));
}

async fn key_sees_no_name_outside_its_prefixes(api: Api) {
    nested_wait(&api).await;
    let (ci, db) =
        (api.key("ci", &["read"], &["ci/"]).await, api.key("db", &["read"], &["db/"]).await);
    let chain = api.get_as(&ci, "/v1/wait_chains/ci/ledger").await;
    assert_eq!(each(&chain.json["steps"], "/state"), json!(["unknown"]), "it is no root");
    for path in [
        "/v1/wait_chains/ci/ledger",
        "/v1/timeline?name=ci/ledger",
        "/v1/timeline?name=db",
        "/v1/folders?prefix=ci/",
    ] {
        assert_eq!(api.get_as(&db, path).await.status, 403, "{path}");
    }
    for path in ["/v1/timeline", "/v1/timeline?search=e", "/v1/folders"] {
        let text = api.get_as(&db, path).await.text;
        assert!(text.contains("db/schema") && !text.contains("ci/"), "{path}: {text}");
    }
    read(&api, "/v1/timeline", |past| past["activity"]["grants"][59] == 2).await;
    let json = [("accept", "application/json")];
    let changes =
        super::tables::send_as(&api, &db, Method::GET, "/v1/changes?after=0&hold=60", &json, "")
            .await;
    assert!(
        changes.text.contains("db/schema") && !changes.text.contains("ci/"),
        "{}",
        changes.text
    );
}

#[tokio::test]
async fn incidents_are_stored_with_their_root() {
    tokio::join!(record_incidents(None), record_incidents(Some("memory:")));
}

async fn record_incidents(store: Option<&str>) {
    let file = "[limits]\nincidents_kept = '1d'\nlong_wait = 1";
    let api =
        Api::start_with(file, |config| config.store = store.map(|it| it.parse().unwrap())).await;
    let list = async |query: &str, count: usize| {
        let is_complete = |page: &Value| page["incidents"].as_array().unwrap().len() == count;
        read(&api, &format!("/v1/incidents?{query}"), is_complete).await
    };
    nested_wait(&api).await;
    // On a busy machine, a wait can pass without a sample.
    let mut gave_up = Value::Null;
    for count in 1..=15 {
        let note = format!("refunds {count}");
        api.post("/v1/locks/ci/ledger/acquire", json!({"wait": 1.4, "note": note})).await;
        gave_up = list("kind=gave_up", count).await["incidents"][0].take();
        assert_eq!(gave_up["note"], note);
        if !gave_up["root"].is_null() {
            break;
        }
    }
    assert_eq!(gave_up["root"]["note"], "deploy");
    api.post("/v1/locks/db/schema/break", json!({"any": true, "reason": "hangs"})).await;
    let both = list("name=db/schema", 2).await;
    assert_eq!(list("kind=broken", 1).await["incidents"][0]["reason"], "hangs");
    let first = list("prefix=db/&limit=1", 1).await;
    let rest = list(&format!("prefix=db/&after={}", first["next"].as_str().unwrap()), 1).await;
    assert_eq!(rest, json!({"incidents": [both["incidents"][1]], "next": null}));
    let at = gave_up["at"].as_str().unwrap();
    list(&format!("prefix=ci/&from={at}&to={at}"), 1).await;

    let key = api.key("ci", &["read"], &["ci/"]).await;
    let seen = api.get_as(&key, "/v1/incidents").await.text;
    assert!(
        seen.contains("refunds") && !seen.contains("db/") && !seen.contains("deploy"),
        "{seen}"
    );
    assert_eq!(api.get_as(&key, "/v1/incidents?name=db/schema").await.status, 403);
    assert_eq!(api.get("/v1/incidents?kind=odd").await.status, 400);
    assert_eq!(api.get("/v1/stats").await.json["rows"], 0);
    assert_eq!(api.get("/v1/tables").await.json["tables"], json!([]));
}

#[tokio::test]
async fn timeline_finds_a_break_whose_change_was_dropped() {
    let api = Api::start_with("", |config| config.changes_kept = std::time::Duration::ZERO).await;
    api.take("zz").await;
    api.post("/v1/locks/zz/break", json!({"any": true, "reason": "hangs"})).await;
    let broken_at = api.get("/v1/locks/zz").await.json["history"][0]["at"].clone();
    let mut numbers = 0..100_000;
    while api.get("/v1").await.json["changes_since"].as_str() <= broken_at.as_str() {
        api.take(&format!("a{}", numbers.next().unwrap())).await;
    }
    let lanes = &api.get("/v1/timeline?limit=1").await.json["lanes"];
    assert_eq!(each(lanes, "/name"), json!(["zz"]));
}

#[tokio::test]
async fn chain_leaves_out_holders_that_a_request_could_join() {
    let api = Api::start().await;
    acquire(&api, "b", json!({"mode": "shared", "note": "reader"})).await;
    acquire(&api, "c", json!({"note": "writer"})).await;
    acquire(&api, "a", json!({"owner": "ann", "note": "ann"})).await;
    let locks = json!([{"name": "b", "mode": "shared"}, {"name": "c", "mode": "shared"}]);
    let both = json!({"locks": locks, "owner": "ann", "wait": 600, "hold": 0});
    assert_eq!(api.post("/v1/acquire", both).await.code(), (409, "waiting"));
    let steps = &api.get("/v1/wait_chains/a").await.json["steps"];
    assert_eq!(each(steps, "/holder/note"), json!(["ann", "writer"]));
}

async fn elections_do_not_hide_a_waiter(api: Api) {
    for (election, candidate) in (0..25).flat_map(|it| [(it, 1), (it, 2), (it, 3)]) {
        let owner = format!("candidate-{election}-{candidate}");
        acquire(&api, &format!("e{election}"), json!({"owner": owner})).await;
    }
    acquire(&api, "stuck", json!({})).await;
    acquire(&api, "stuck", json!({})).await;
    // It counts more than an election once its wait has a length.
    while api.get("/v1/locks/stuck").await.json["longest_wait"]
        .as_f64()
        .is_some_and(|it| it < 0.002)
    {}
    let path = "/v1/locks?state=waited&prefix=stuck";
    read(&api, path, |list| list["locks"][0].is_object()).await;
    let lanes = &api.get("/v1/timeline?limit=1").await.json["lanes"];
    assert_eq!(each(lanes, "/name"), json!(["stuck"]));
}

async fn standby_is_no_waiter(api: Api) {
    for owner in ["candidate-a", "candidate-b", "candidate-c"] {
        acquire(&api, "scheduler", json!({"session": api.session().await.1, "owner": owner})).await;
    }
    let listed = &api.get("/v1/locks").await.json["locks"][0];
    assert_eq!((&listed["purpose"], &listed["standby"]), (&json!("election"), &json!(2)));
    assert_eq!(listed["longest_wait"], Value::Null);
    let queue = &api.get("/v1/locks/scheduler").await.json["queue"];
    assert_eq!(
        (each(queue, "/standby"), each(queue, "/unlimited")),
        (json!([true, true]), json!([true, true]))
    );
    let waiters = &api.get("/v1/timeline").await.json["activity"]["waiters"];
    assert_eq!(*waiters, json!(vec![0.0; 60]));
    acquire(&api, "scheduler", json!({"session": api.session().await.1})).await;
    assert!(api.get("/v1/locks").await.json["locks"][0]["longest_wait"].is_number());
}

async fn leader_that_waits_for_another_lock_is_no_standby(api: Api) {
    let leader = json!({"session": api.session().await.1, "owner": "candidate-a"});
    acquire(&api, "scheduler", leader.clone()).await;
    let lease = api.take("report").await;
    acquire(&api, "report", leader).await;
    assert!(api.get("/v1/locks/report").await.json["longest_wait"].is_number());
    api.post("/v1/locks/report/release", json!({"lease": lease})).await;
    let ended_wait = |timeline: &Value| {
        let lanes = timeline["lanes"].as_array()?.iter();
        let mut spans = lanes.filter_map(|lane| lane["spans"].as_array()).flatten();
        spans.find(|span| span["ended"] == "granted").cloned()
    };
    let timeline = read(&api, "/v1/timeline?name=report", |it| ended_wait(it).is_some()).await;
    assert_eq!(ended_wait(&timeline).expect("it was found")["standby"], Value::Null);
}

async fn own_note_of_a_job_is_no_outcome(api: Api) {
    let run = json!({"owner": "once-1", "note": "failed: retry payments"});
    let lease = &acquire(&api, "nightly", run).await["lease"];
    api.post("/v1/locks/nightly/release", json!({"lease": lease})).await;
    let finished = json!({"outcome": "finished"});
    assert_eq!(api.get("/v1/locks/nightly").await.json["last_run"]["run"], finished);
    let run = |timeline: &Value| timeline["lanes"][0]["spans"][0]["run"].clone();
    assert_eq!(run(&read(&api, "/v1/timeline", |it| run(it).is_object()).await), finished);
}

async fn failed_job_is_listed_and_allowed_again(api: Api) {
    api.take("plain").await;
    let lease =
        &acquire(&api, "nightly", json!({"owner": "once-1", "at_least": 3600})).await["lease"];
    let allow = async || {
        api.post("/v1/locks/nightly/break", json!({"delay": true, "reason": "again"})).await
    };
    assert_eq!(allow().await.code(), (409, "held"), "a run is not stopped");
    api.post(
        "/v1/locks/nightly/renew",
        json!({"lease": lease, "note": "failed, exit status 3: ann"}),
    )
    .await;
    assert_eq!(api.post("/v1/locks/nightly/release", json!({"lease": lease})).await.status, 200);
    let jobs = &api.get("/v1/locks?state=job").await.json["locks"];
    assert_eq!(each(jobs, "/last_run/run"), json!([{"outcome": "failed", "exit_status": 3}]));
    let lock = api.get("/v1/locks/nightly").await.json;
    assert!(lock["last_run"]["key"].is_string() && lock["history"][0]["key"].is_string());
    assert_eq!(jobs[0]["last_run"].get("key"), None, "a list shows no keys");
    assert_eq!(allow().await.json["opened"], true);
    assert_eq!(allow().await.json, json!({"broken": 0, "next_granted": false}));
    assert_eq!(each(&api.get("/v1/locks?state=job").await.json["locks"], "/opens_in"), json!([0]));
    api.take("nightly").await;
    assert_eq!(api.get("/v1/locks?state=job").await.json["locks"], json!([]));
}

/// Acquires 1,280 locks in one session, more than a page and than a part of a search. Returns the session's id.
async fn import(api: &Api) -> String {
    let (id, session) = api.session().await;
    for part in 0..20 {
        let locks =
            Vec::from_iter((0..64).map(|row| json!({"name": format!("import/rows/{part}-{row}")})));
        let granted = api.post("/v1/acquire", json!({"session": session, "locks": locks})).await;
        assert_eq!(granted.status, 200, "{}", granted.text);
    }
    id
}

async fn names_are_folded_and_searched(api: Api) {
    import(&api).await;
    acquire(&api, "deploy/prod", json!({"note": "ann@Build-7:1 make"})).await;
    api.take("zone").await;
    let first = api.get("/v1/folders?limit=2").await.json;
    assert_eq!(first["entries"][0]["lock"]["name"], "deploy/prod");
    assert_eq!(
        first["entries"][1]["folder"],
        json!({"prefix": "import/rows/", "locks": 1_280, "held": 1_280, "waiters": 0})
    );
    let rest =
        api.get(&format!("/v1/folders?after={}", first["next"].as_str().unwrap())).await.json;
    assert_eq!(
        (each(&rest["entries"], "/lock/name"), &rest["next"]),
        (json!(["zone"]), &Value::Null)
    );
    for search in ["PROD", "build-7"] {
        let found = api.get(&format!("/v1/folders?search={search}")).await.json;
        assert_eq!(each(&found["entries"], "/lock/name"), json!(["deploy/prod"]), "{search}");
    }
    let timeline = api.get("/v1/timeline?limit=3").await.json;
    assert_eq!((timeline["lanes"].as_array().unwrap().len(), &timeline["more"]), (3, &json!(true)));
}

async fn session_counts_more_locks_than_it_lists(api: Api) {
    let id = import(&api).await;
    let session = api.get(&format!("/v1/sessions/{id}")).await.json;
    assert_eq!((&session["grant_count"], &session["wait_count"]), (&json!(1_280), &json!(0)));
}

async fn lagging_consumer_and_kinds_of_resources_are_listed(api: Api) {
    let store = async |name: &str, cursor: &Value| {
        let body = json!({"cursor": cursor}).to_string();
        send(&api, Method::PUT, &format!("/v1/consumers/{name}"), &[("if-none-match", "*")], &body)
            .await
    };
    let start = json!(api.cursor());
    store("slow", &start).await;
    let begin = json!({"op": "create", "value": 1, "session": api.session().await.1});
    assert_eq!(api.post("/v1/resources/net/n1/begin", begin).await.status, 200);
    store("quick", &poll(&api, start.as_str().unwrap()).await["cursor"]).await;
    let consumers = &api.get("/v1/consumers").await.json["consumers"];
    assert_eq!(each(consumers, "/state"), json!(["current", "behind"]));
    assert!(consumers[1]["behind"].is_number(), "{consumers}");
    assert_eq!(
        api.get("/v1/resources").await.json["kinds"],
        json!([{"kind": "net", "resources": 1}])
    );
    let part = api.key("part", &["read"], &["net/n", "sl"]).await;
    assert_eq!(api.get_as(&part, "/v1/resources").await.json["kinds"], json!([{"kind": "net"}]));
    assert_eq!(
        each(&api.get_as(&part, "/v1/consumers").await.json["consumers"], "/consumer"),
        json!(["slow"])
    );
    let other = api.key("other", &["read"], &["ci/"]).await;
    assert_eq!(api.get_as(&other, "/v1/resources").await.json["kinds"], json!([]));
}

async fn invalid_queries_are_rejected(api: Api) {
    for query in [
        "timeline?to=03:12",
        "timeline?duration=0",
        "timeline?limit=201",
        "timeline?name=a&prefix=a",
        "folders?limit=0",
        "locks?state=job&sort=waiters",
    ] {
        assert_eq!(api.get(&format!("/v1/{query}")).await.code(), (400, "bad_request"), "{query}");
    }
    for to in ["0001-01-01T00:00:00Z", "9999-12-31T23:59:59Z"] {
        assert_eq!(api.get(&format!("/v1/timeline?to={to}")).await.status, 200, "{to}");
    }
}
