//! Resources: every behaviour over a log and over a database.

use axum::body::Body;
use http::{Method, header};
use serde_json::{Value, json};

use super::tables::over_a_database;
use super::{Api, KEY, Reply, request};

everywhere! {
    a_resource_is_created_changed_and_deleted
    a_second_client_is_told_the_owner
    a_waiting_client_gets_the_resource_after_the_first
    a_repeated_begin_returns_the_same_work
    the_work_of_an_ended_session_is_claimed_and_its_commit_is_lost
    a_repeated_claim_returns_the_same_works
    a_commit_before_the_end_of_the_session_is_confirmed_later
    resources_are_filtered_by_status_and_owner
    every_state_is_a_change
    a_key_sees_the_resources_under_its_prefixes
    invalid_requests_are_rejected_by_field_and_change_nothing
}

async fn act(api: &Api, what: &str, session: &str, mut body: Value) -> Reply {
    body["session"] = json!(session);
    api.post(&format!("/v1/resources/{what}"), body).await
}

/// Sends an operation, and returns the response.
#[track_caller]
fn done(reply: Reply) -> Value {
    assert_eq!(reply.status, 200, "{}", reply.text);
    reply.json
}

async fn create(api: &Api, name: &str, session: &str) -> Value {
    let begin = json!({"op": "create", "value": {"up": false}});
    done(act(api, &format!("{name}/begin"), session, begin).await)
}

async fn a_resource_is_created_changed_and_deleted(api: Api) {
    let (id, session) = api.session().await;
    let begun = create(&api, "net/a/1", &session).await;
    assert_eq!(
        (&begun["status"], &begun["owner"], &begun["id"]),
        (&json!("BUILD"), &json!(id), &json!("a/1"))
    );
    assert_eq!(begun["token"], begun["revision"]);
    let seen = api.get("/v1/resources/net/a/1").await.json;
    assert_eq!((&seen["status"], &seen["op"]), (&json!("BUILD"), &json!("create")));

    let note = json!({"token": begun["token"], "note": "half"});
    assert!(
        done(act(&api, "net/a/1/renew", &session, note).await)["valid_for"].as_f64() > Some(1.0)
    );
    let commit = json!({"token": begun["token"], "value": {"up": true}});
    let built = done(act(&api, "net/a/1/commit", &session, commit.clone()).await);
    assert_eq!(built["status"], "ACTIVE");
    assert_eq!(done(act(&api, "net/a/1/commit", &session, commit).await), built, "again");
    let seen = api.get("/v1/resources/net/a/1").await.json;
    assert_eq!((&seen["value"], &seen["owner"]), (&json!({"up": true}), &Value::Null));

    let update = json!({"op": "update", "value": 2, "if_revision": built["revision"]});
    let begun = done(act(&api, "net/a/1/begin", &session, update.clone()).await);
    assert_eq!((&begun["previous"], &begun["value"]), (&json!({"up": true}), &json!(2)));
    let fail = json!({"token": begun["token"], "reason": "no room"});
    assert_eq!(done(act(&api, "net/a/1/fail", &session, fail).await)["status"], "ERROR");
    let stale = act(&api, "net/a/1/begin", &session, update).await;
    assert_eq!(stale.code(), (412, "conflict"));
    assert!(stale.json["revision"].is_u64());

    let begun = done(act(&api, "net/a/1/begin", &session, json!({"op": "delete"})).await);
    let commit = json!({"token": begun["token"]});
    let gone = done(act(&api, "net/a/1/commit", &session, commit.clone()).await);
    assert_eq!(gone["status"], "GONE");
    assert_eq!(done(act(&api, "net/a/1/commit", &session, commit).await), gone, "again");
    assert_eq!(api.get("/v1/resources/net/a/1").await.code(), (404, "not_found"));
    let absent = act(&api, "net/a/1/begin", &session, json!({"op": "delete"})).await;
    assert_eq!(absent.code(), (412, "absent"));
}

async fn a_second_client_is_told_the_owner(api: Api) {
    let ((id, session), (_, other)) = (api.session().await, api.session().await);
    let begun = create(&api, "net/a", &session).await;
    let exists = act(&api, "net/a/begin", &other, json!({"op": "create"})).await;
    assert_eq!((exists.code(), &exists.json["revision"]), ((412, "exists"), &begun["revision"]));
    let owned = act(&api, "net/a/begin", &other, json!({"op": "update"})).await;
    assert_eq!(owned.code(), (409, "owned"));
    let said = &owned.json;
    assert_eq!((&said["owner"], &said["resource_status"]), (&json!(id), &json!("BUILD")));
    assert_eq!((&said["orphaned"], said["held_for"].is_number()), (&json!(false), true));
    let strange = act(&api, "net/a/commit", &other, json!({"token": begun["token"]})).await;
    assert_eq!((strange.code(), &strange.json["reason"]), ((410, "lost"), &json!("unknown")));
    done(act(&api, "net/a/commit", &session, json!({"token": begun["token"]})).await);
    done(act(&api, "net/a/begin", &session, json!({"op": "delete"})).await);
    let wrong = act(&api, "net/a/begin", &other, json!({"op": "update"})).await;
    assert_eq!((wrong.code(), &wrong.json["allowed"]), ((409, "wrong_state"), &json!(["create"])));
}

async fn a_waiting_client_gets_the_resource_after_the_first(api: Api) {
    let ((_, session), (_, other)) = (api.session().await, api.session().await);
    let begun = create(&api, "net/a", &session).await;
    let passed = json!({"op": "update", "wait": 0.05});
    let passed = act(&api, "net/a/begin", &other, passed).await;
    assert_eq!(passed.code(), (409, "timed_out"));
    assert!(passed.json["waited"].as_f64() >= Some(0.05), "{}", passed.text);
    let held = json!({"op": "update", "wait": 60, "hold": 0.05, "request_id": "request-1"});
    let held = act(&api, "net/a/begin", &other, held).await;
    assert_eq!((held.code(), &held.json["request_id"]), ((409, "waiting"), &json!("request-1")));
    assert!(held.json["wait_left"].as_f64() > Some(1.0), "{}", held.text);

    let wait = json!({"op": "update", "wait": 60, "hold": 60});
    let commit = json!({"token": begun["token"]});
    let (second, first) = tokio::join!(
        act(&api, "net/a/begin", &other, wait),
        act(&api, "net/a/commit", &session, commit),
    );
    done(first);
    assert!(done(second)["token"].as_u64() > begun["token"].as_u64());
}

async fn a_repeated_begin_returns_the_same_work(api: Api) {
    let (_, session) = api.session().await;
    let begin = json!({"op": "create", "value": 1, "request_id": "request-1"});
    let begun = done(act(&api, "net/a/begin", &session, begin.clone()).await);
    let again = done(act(&api, "net/a/begin", &session, begin.clone()).await);
    assert_eq!((&again["token"], &again["revision"]), (&begun["token"], &begun["revision"]));
    let other = json!({"op": "create", "value": 2, "request_id": "request-1"});
    let other = act(&api, "net/a/begin", &session, other).await;
    assert_eq!(other.code(), (422, "request_id_reused"));
    done(act(&api, "net/a/commit", &session, json!({"token": begun["token"]})).await);
    let late = act(&api, "net/a/begin", &session, begin).await;
    assert_eq!(late.code(), (409, "request_finished"), "a late repetition does not begin new work");
}

async fn the_work_of_an_ended_session_is_claimed_and_its_commit_is_lost(api: Api) {
    let ((dead, session), (_, other)) = (api.session().await, api.session().await);
    let begun = create(&api, "net/a", &session).await;
    let none = done(act(&api, "net/claim", &other, json!({})).await);
    assert_eq!(none["resources"], json!([]), "no work is taken from a live session");
    done(api.post(&format!("/v1/sessions/{dead}/end"), json!({"session": session})).await);
    let orphaned = api.get("/v1/resources/net?orphaned=true").await.json;
    assert_eq!(orphaned["resources"][0]["id"], "a");
    let named = json!({"request_id": "request-1"});
    let claimed = done(act(&api, "net/claim", &other, named.clone()).await);
    let work = &claimed["resources"][0];
    assert_eq!((&work["from"], &work["op"]), (&json!(dead), &json!("create")));
    assert!(work["token"].as_u64() > begun["token"].as_u64());
    let again = done(act(&api, "net/claim", &other, named).await);
    assert_eq!(
        again["resources"][0]["token"], work["token"],
        "a repeated request gets the lost response"
    );
    let late = act(&api, "net/a/commit", &session, json!({"token": begun["token"]})).await;
    assert_eq!((late.code(), &late.json["reason"]), ((410, "lost"), &json!("session_ended")));
    let late = act(&api, "net/b/begin", &session, json!({"op": "create"})).await;
    assert_eq!(late.code(), (410, "session_ended"));
    done(act(&api, "net/a/commit", &other, json!({"token": work["token"]})).await);
}

async fn end(api: &Api, (id, handle): &(String, String)) {
    done(api.post(&format!("/v1/sessions/{id}/end"), json!({"session": handle})).await);
}

async fn a_repeated_claim_returns_the_same_works(api: Api) {
    let (first, second, (_, heir)) =
        (api.session().await, api.session().await, api.session().await);
    create(&api, "net/a", &first.1).await;
    create(&api, "net/b", &second.1).await;
    end(&api, &second).await;
    let one = json!({"limit": 1, "request_id": "request-1"});
    let claimed = done(act(&api, "net/claim", &heir, one.clone()).await);
    assert_eq!(claimed["resources"][0]["id"], "b");
    // The response is lost, and now another abandoned work comes first.
    end(&api, &first).await;
    let again = done(act(&api, "net/claim", &heir, one).await);
    assert_eq!(again["resources"][0]["token"], claimed["resources"][0]["token"], "{again}");
    let next = done(act(&api, "net/claim", &heir, json!({"request_id": "request-2"})).await);
    assert_eq!(next["resources"][0]["id"], "a");
}

async fn a_commit_before_the_end_of_the_session_is_confirmed_later(api: Api) {
    let owner = api.session().await;
    let begun = create(&api, "net/a", &owner.1).await;
    let commit = json!({"token": begun["token"]});
    let built = done(act(&api, "net/a/commit", &owner.1, commit.clone()).await);
    end(&api, &owner).await;
    assert_eq!(done(act(&api, "net/a/commit", &owner.1, commit).await), built);
    let fail = json!({"token": begun["token"], "reason": "no room"});
    assert_eq!(act(&api, "net/a/fail", &owner.1, fail).await.code(), (410, "lost"));
}

async fn ids(api: &Api, query: &str) -> Vec<String> {
    let page = api.get(&format!("/v1/resources/net{query}")).await;
    assert_eq!(page.status, 200, "{}", page.text);
    let resources = page.json["resources"].as_array().unwrap().iter();
    resources.map(|seen| seen["id"].as_str().unwrap().to_owned()).collect()
}

async fn resources_are_filtered_by_status_and_owner(api: Api) {
    let ((id, session), (other_id, other)) = (api.session().await, api.session().await);
    for (name, who) in [("a/1", &session), ("a/2", &session), ("b/1", &other), ("claim", &other)] {
        create(&api, &format!("net/{name}"), who).await;
    }
    let token = api.get("/v1/resources/net/a/2").await.json["token"].clone();
    done(act(&api, "net/a/2/commit", &session, json!({"token": token})).await);
    assert_eq!(ids(&api, "").await, ["a/1", "a/2", "b/1", "claim"]);
    assert_eq!(ids(&api, "?status=BUILD").await, ["a/1", "b/1", "claim"]);
    assert_eq!(ids(&api, &format!("?owner={id}")).await, ["a/1"]);
    assert_eq!(ids(&api, &format!("?owner={other_id}&limit=1")).await, ["b/1"]);
    assert_eq!(ids(&api, "?prefix=a%2F&after=a%2F1").await, ["a/2"]);
    let first = api.get("/v1/resources/net?limit=3").await.json;
    assert_eq!(first["next"], "b/1");
    assert_eq!(ids(&api, "?after=b%2F1").await, ["claim"]);
    assert_eq!(api.get("/v1/resources/net/claim").await.json["id"], "claim");
    assert_eq!(
        api.get("/v1/tables").await.json["tables"],
        json!([]),
        "tables of resources are not listed"
    );
}

async fn every_state_is_a_change(api: Api) {
    let after = api.get("/v1/resources/net").await.json["cursor"].as_str().unwrap().to_owned();
    let (id, session) = api.session().await;
    create(&api, "other/a", &session).await;
    let begun = create(&api, "net/a", &session).await;
    done(act(&api, "net/a/commit", &session, json!({"token": begun["token"]})).await);
    let begun = done(act(&api, "net/a/begin", &session, json!({"op": "delete"})).await);
    done(act(&api, "net/a/commit", &session, json!({"token": begun["token"]})).await);
    let (mut at, mut seen) = (after, Vec::new());
    while seen.len() < 4 {
        let path = format!("/v1/changes?kind=resource&prefix=net%2F&after={at}&hold=10");
        let poll = request(Method::GET, &path, KEY).header(header::ACCEPT, "application/json");
        let told = done(api.send(poll.body(Body::empty()).unwrap()).await);
        seen.extend(told["changes"].as_array().unwrap().iter().cloned());
        at = told["cursor"].as_str().unwrap().to_owned();
    }
    let actions: Vec<_> = seen.iter().map(|change| &change["action"]).collect();
    assert_eq!(actions, ["BUILD", "ACTIVE", "DELETING", "GONE"], "{seen:?}");
    for change in &seen {
        assert_eq!(
            (&change["kind"], &change["resource"], &change["id"]),
            (&json!("resource"), &json!("net"), &json!("a"))
        );
        assert_eq!(change["owner"], json!(id), "also for a deleted row");
    }
    assert!(seen.is_sorted_by_key(|change| change["revision"].as_u64()), "{seen:?}");
}

async fn a_key_sees_the_resources_under_its_prefixes(api: Api) {
    let (_, session) = api.session().await;
    create(&api, "net/a/1", &session).await;
    create(&api, "net/b/1", &session).await;
    let some = api.key("some", &["write"], &["net/a/"]).await;
    let reader = api.key("reader", &["read"], &["net/"]).await;
    let listed = api.get_as(&some, "/v1/resources/net").await.json;
    assert_eq!(listed["resources"].as_array().unwrap().len(), 1, "{listed}");
    assert_eq!(api.get_as(&some, "/v1/resources/net/b/1").await.code(), (403, "forbidden"));
    assert_eq!(api.get_as(&some, "/v1/resources/other").await.code(), (403, "forbidden"));
    let begin = json!({"op": "create", "session": session});
    let outside = api.post_as(&some, "/v1/resources/net/b/2/begin", begin.clone()).await;
    assert_eq!(outside.code(), (403, "forbidden"));
    let reading = api.post_as(&reader, "/v1/resources/net/a/2/begin", begin.clone()).await;
    assert_eq!((reading.code(), &reading.json["needs"]), ((403, "forbidden"), &json!("write")));
    assert_eq!(api.post_as(&some, "/v1/resources/net/a/2/begin", begin).await.status, 200);
}

async fn invalid_requests_are_rejected_by_field_and_change_nothing(api: Api) {
    let (_, session) = api.session().await;
    let long = format!("{}/a/begin", "k".repeat(128));
    let cursor = api.cursor();
    for (path, body, field) in [
        ("net/a/begin", json!({}), "op"),
        ("net/a/begin", json!({"op": "make"}), "op"),
        ("net/a/begin", json!({"op": "create", "colour": "red"}), "colour"),
        ("net/a/begin", json!({"op": "create", "value": "x".repeat(250_000)}), "value"),
        ("net/a/begin", json!({"op": "create", "wait": -1}), "wait"),
        ("n%2Ft/a/begin", json!({"op": "create"}), "kind"),
        (long.as_str(), json!({"op": "create"}), "kind"),
        ("net/a/commit", json!({}), "token"),
        ("net/a/fail", json!({"token": 1}), "reason"),
        ("net/claim", json!({"limit": 0}), "limit"),
    ] {
        let refused = act(&api, path, &session, body).await;
        assert_eq!(refused.code(), (400, "bad_request"), "{path}: {}", refused.text);
        assert_eq!(refused.json["field"], field, "{path}");
    }
    let deep = serde_json::from_str::<Value>(&format!("{}{}", "[".repeat(101), "]".repeat(101)));
    let deep = json!({"op": "create", "value": deep.unwrap()});
    for (path, body, why) in [
        ("net/a/begin", deep, "levels of nested lists"),
        (
            &format!("{}/a/begin", "k".repeat(120)),
            json!({"op": "create"}),
            "120 bytes, at most 119",
        ),
    ] {
        let refused = act(&api, path, &session, body).await;
        assert!(refused.json["detail"].as_str().unwrap().contains(why), "{}", refused.text);
    }
    let nobody = api.post("/v1/resources/net/a/begin", json!({"op": "create"})).await;
    assert_eq!((nobody.code(), &nobody.json["field"]), ((400, "bad_request"), &json!("session")));
    let status = api.get("/v1/resources/net?status=GONE").await;
    assert_eq!((status.code(), &status.json["field"]), ((400, "bad_request"), &json!("status")));
    assert_eq!(api.cursor(), cursor);
}
