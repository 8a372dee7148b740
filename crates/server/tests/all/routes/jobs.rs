//! Scheduled jobs. Their rules are tested in `tenure-service`, under a controlled clock.

use http::Method;
use serde_json::{Value, json};

use super::tables::{over_a_database, send};
use super::{Api, Reply};

everywhere! {
    failed_run_is_shown_rerun_and_removed
    lists_have_pages_states_and_only_covered_names
    wrong_requests_name_their_field
    repeated_start_has_one_place_and_one_run
    wait_creates_its_job_and_ends_with_an_allowed_rerun
    plan_needs_a_zone_until_the_job_has_one
}

async fn start(api: &Api, name: &str, session: &str) -> Reply {
    let body = json!({"session": session, "request_id": "request-1", "every": "1d", "host": "a", "note": "report"});
    api.post(&format!("/v1/jobs/{name}/start"), body).await
}

/// Starts a job, and reports the outcome if it runs. Each request is sent twice.
async fn run(api: &Api, name: &str, outcome: &str) -> Value {
    let (_, session) = api.session().await;
    let started = start(api, name, &session).await.json;
    assert_eq!(start(api, name, &session).await.json["grant"]["lease"], started["grant"]["lease"]);
    for _ in 0..2 {
        let body = json!({"session": session, "request_id": "request-1", "outcome": outcome, "exit_status": 3, "detail": "no\nspace"});
        let finished = api.post(&format!("/v1/jobs/{name}/finish"), body).await;
        assert_eq!((finished.status, &finished.json["recorded"]), (200, &started["started"]));
    }
    started
}

async fn repeated_start_has_one_place_and_one_run(api: Api) {
    let (lease, (_, session)) = (api.take("a").await, api.session().await);
    let mut body = json!({"session": session, "request_id": "request-1", "schedule": "0 0 29 2 *", "hold": 60});
    let first = api.post("/v1/jobs/a/start", body.clone()).await.json;
    assert_eq!(
        api.post("/v1/jobs/a/start", body.clone()).await.json["continuation"],
        first["continuation"]
    );
    assert_eq!(api.get("/v1/locks/a").await.json["queue_length"], 1);

    (body["request_id"], body["continuation"]) =
        (json!("request-2"), first["continuation"].clone());
    let release = api.post("/v1/locks/a/release", json!({"lease": lease}));
    let (started, _) = tokio::join!(api.post("/v1/jobs/a/start", body.clone()), release);
    assert_eq!(started.json["started"], true, "{}", started.json);
    let repeated = api.post("/v1/jobs/a/start", body).await.json;
    assert_eq!(repeated["grant"]["lease"], started.json["grant"]["lease"]);
    assert_eq!(api.get("/v1/locks/a").await.json["queue_length"], 0);
}

async fn wait_creates_its_job_and_ends_with_an_allowed_rerun(api: Api) {
    let mut body = json!({"schedule": "0 0 29 2 *", "host_time_zone": "asia/tokyo", "hold": 60});
    let first = api.post("/v1/schedules/a/wait/wait", body.clone()).await.json;
    assert_eq!(json!([first["due"], first["time_zone"]]), json!([false, "Asia/Tokyo"]));
    let job = api.get("/v1/jobs/a/wait").await.json;
    assert_eq!(json!([job["state"], job["due_at"]]), json!(["ok", first["next"][0]]));

    body["after"] = first["cursor"].clone();
    let rerun = api.post("/v1/jobs/a/wait/rerun", json!({"token": 0, "reason": "a trial"}));
    let (woken, _) = tokio::join!(api.post("/v1/schedules/a/wait/wait", body), rerun);
    assert_eq!(woken.json["due"], true);
}

async fn plan_needs_a_zone_until_the_job_has_one(api: Api) {
    let plan = async |body| {
        let plan = api.post("/v1/jobs/a/plan", body).await.json;
        json!([plan["needs_time_zone"], plan["time_zone"]])
    };
    let daily = json!({"schedule": "@daily"});
    assert_eq!(plan(json!({"every": 60})).await, json!([null, null]));
    assert_eq!(plan(daily.clone()).await, json!([true, "UTC"]));
    let (_, session) = api.session().await;
    let mut body = json!({"session": session, "request_id": "request-1", "schedule": "@daily", "time_zone": "Asia/Tokyo"});
    api.post("/v1/jobs/a/start", body.clone()).await;
    (body["session"], body["time_zone"]) = (json!(api.session().await.1), Value::Null);
    assert_eq!(api.post("/v1/jobs/a/start", body).await.status, 200);
    assert_eq!(plan(daily).await, json!([null, "Asia/Tokyo"]));
    assert_eq!(plan(json!({"schedule": "@daily", "time_zone": "UTC"})).await, json!([null, "UTC"]));
}

async fn failed_run_is_shown_rerun_and_removed(api: Api) {
    assert_eq!(run(&api, "a/b", "failed").await["kind"], "scheduled");
    assert_eq!(run(&api, "a/b", "finished").await["reason"], "done");
    let job = api.get("/v1/jobs/a/b").await.json;
    let last = &job["runs"][0];
    assert_eq!(
        json!([job["state"], job["skipped"], last["host"], last["exit_status"], last["detail"]]),
        json!(["failed", 1, "a", 3, "no space"])
    );
    let lock = api.get("/v1/locks/a/b").await.json;
    assert_eq!(lock["last_run"]["note"], "failed, exit status 3: report");
    assert!(lock["opens_in"].as_f64() > Some(70_000.0), "{lock}");

    for is_first in [true, false] {
        let rerun = api
            .post("/v1/jobs/a/b/rerun", json!({"token": last["token"], "reason": "fixed"}))
            .await;
        assert_eq!(rerun.json["allowed"], is_first);
        assert_eq!(run(&api, "a/b", "finished").await["started"], is_first);
    }
    assert_eq!(api.get("/v1/jobs/a/b").await.json["due_at"], job["due_at"]);
    api.take("a/b").await;
    for is_first in [true, false] {
        assert_eq!(
            send(&api, Method::DELETE, "/v1/jobs/a/b", &[], "").await.json["removed"],
            is_first
        );
    }
    assert_eq!(api.get("/v1/jobs/a/b").await.code(), (404, "not_found"));
    assert_eq!(api.get("/v1/jobs").await.json, json!({"jobs": []}));
}

async fn lists_have_pages_states_and_only_covered_names(api: Api) {
    for (name, outcome) in
        [("a/1", "finished"), ("a/2", "stopped"), ("b/1", "failed"), ("c/1", "failed")]
    {
        run(&api, name, outcome).await;
    }
    let key = api.key("team", &["lock"], &["a/", "c/"]).await;
    for (query, expected) in [
        ("limit=2", json!([["a/1", "a/2"], "a/2"])),
        ("after=a/2", json!([["c/1"], null])),
        ("prefix=c", json!([["c/1"], null])),
        ("state=failed,hung&limit=2", json!([["a/2", "c/1"], null])),
    ] {
        let page = api.get_as(&key, &format!("/v1/jobs?{query}")).await.json;
        let names: Vec<_> =
            page["jobs"].as_array().expect("a list").iter().map(|job| &job["name"]).collect();
        assert_eq!(json!([names, page["next"]]), expected, "{query}");
    }
    assert_eq!(api.get_as(&key, "/v1/jobs/b/1").await.status, 403);
    for path in ["b/1/plan", "b/1/start", "b/1/finish", "a/1/rerun"] {
        assert_eq!(api.post_as(&key, &format!("/v1/jobs/{path}"), json!({})).await.status, 403);
    }
}

async fn wrong_requests_name_their_field(api: Api) {
    let key =
        api.post("/v1/keys", json!({"name": "short", "roles": ["lock"], "max_ttl": 60})).await.json;
    let key = key["key"].as_str().expect("a secret");
    for (action, body, field) in [
        ("plan", json!({}), "schedule"),
        ("plan", json!({"every": "1h"}), "every"),
        ("plan", json!({"every": 1, "schedule": "@daily"}), "every"),
        ("plan", json!({"every": 1, "time_zone": "UTC"}), "time_zone"),
        ("start", json!({"every": 1}), "session"),
        ("start", json!({"every": 1, "retries": 11}), "retries"),
        ("start", json!({"every": 1, "continuation": "x"}), "continuation"),
        ("finish", json!({"outcome": "lost"}), "outcome"),
    ] {
        let refused = api.post_as(key, &format!("/v1/jobs/a/{action}"), body).await;
        assert_eq!((refused.status, &refused.json["field"]), (400, &json!(field)));
    }
    assert_eq!(api.get("/v1/jobs?state=late").await.json["field"], "state");
    let daily = json!({"schedule": "@daily"});
    assert_eq!(api.post_as(key, "/v1/jobs/a/plan", daily.clone()).await.json["ttl"], 60);
    assert_eq!(api.post("/v1/jobs/a/plan", daily).await.json["ttl"], 600);
}
