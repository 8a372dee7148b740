//! Tables: every behaviour over a log and over a database.

use axum::body::Body;
use http::{Method, header};
use serde_json::{Value, json};

use super::{Api, KEY, Reply, request};

everywhere! {
    a_write_happens_only_on_its_condition
    a_write_without_a_condition_is_rejected
    a_retry_gets_the_first_response
    a_value_is_returned_as_written
    a_cache_gets_304_for_an_unchanged_row
    a_row_of_a_session_is_deleted_with_it
    a_table_is_listed_in_pages
    deleting_a_table_deletes_its_rows
    no_id_is_given_twice
    every_write_is_a_change
    a_key_sees_the_rows_under_its_prefixes
    invalid_requests_are_rejected_by_field_and_change_nothing
}

pub(super) async fn over_a_database() -> Api {
    Api::start_with("", |config| config.store = Some("memory:".parse().expect("a URL"))).await
}

pub(super) type Headers<'a> = &'a [(&'a str, &'a str)];

pub(super) async fn send(
    api: &Api,
    method: Method,
    path: &str,
    headers: Headers<'_>,
    body: &str,
) -> Reply {
    send_as(api, KEY, method, path, headers, body).await
}

pub(super) async fn send_as(
    api: &Api,
    key: &str,
    method: Method,
    path: &str,
    headers: Headers<'_>,
    body: &str,
) -> Reply {
    let mut request = request(method, path, key);
    for (name, value) in headers {
        request = request.header(*name, value.as_bytes());
    }
    if !body.is_empty() {
        request = request.header(header::CONTENT_TYPE, "application/json");
    }
    api.send(request.body(Body::from(body.to_owned())).expect("a request")).await
}

const CREATE: Headers<'static> = &[("if-none-match", "*")];
const REPLACE: Headers<'static> = &[("if-match", "*")];

async fn put(api: &Api, path: &str, headers: Headers<'_>, body: &str) -> Reply {
    send(api, Method::PUT, &format!("/v1/tables/{path}"), headers, body).await
}

async fn delete(api: &Api, path: &str, headers: Headers<'_>) -> Reply {
    send(api, Method::DELETE, &format!("/v1/tables/{path}"), headers, "").await
}

#[track_caller]
fn revision(reply: &Reply) -> u64 {
    assert!(matches!(reply.status, 200 | 201), "{}", reply.text);
    reply.json["revision"].as_u64().expect("a revision")
}

async fn a_write_happens_only_on_its_condition(api: Api) {
    let row = "lport/rows/p1";
    assert_eq!(put(&api, row, REPLACE, "1").await.code(), (412, "absent"));
    assert_eq!(put(&api, row, &[("if-match", "\"7\"")], "1").await.code(), (412, "absent"));
    let created = put(&api, row, CREATE, "1").await;
    let first = revision(&created);
    assert_eq!((created.status, created.header("etag")), (201, format!("\"{first}\"").as_str()));
    let exists = put(&api, row, CREATE, "2").await;
    assert_eq!((exists.code(), &exists.json["revision"]), ((412, "exists"), &json!(first)));

    let replaced = put(&api, row, REPLACE, "2").await;
    let second = revision(&replaced);
    assert!(replaced.status == 200 && second > first);
    let tag = format!("\"{first}\"");
    let late = put(&api, row, &[("if-match", &tag)], "3").await;
    assert_eq!((late.code(), &late.json["revision"]), ((412, "conflict"), &json!(second)));
    let tag = format!("\"{second}\"");
    let third = revision(&put(&api, row, &[("if-match", &tag)], "3").await);
    assert_eq!(delete(&api, row, &[("if-match", &tag)]).await.code(), (412, "conflict"));
    assert_eq!(api.get("/v1/tables/lport/rows/p1").await.text, "3");

    let tag = format!("\"{third}\"");
    assert!(revision(&delete(&api, row, &[("if-match", &tag)]).await) > third);
    assert_eq!(delete(&api, row, REPLACE).await.code(), (412, "absent"));
    assert!(revision(&put(&api, row, CREATE, "1").await) > third, "revisions are never reused");
}

async fn a_write_without_a_condition_is_rejected(api: Api) {
    let refused = put(&api, "t/rows/a", &[], "1").await;
    assert_eq!(refused.code(), (428, "condition_required"));
    assert!(refused.json["detail"].as_str().unwrap().contains("If-None-Match"));
    assert_eq!(delete(&api, "t/rows/a", &[]).await.code(), (428, "condition_required"));
    let both = [("if-match", "*"), ("if-none-match", "*")];
    assert_eq!(put(&api, "t/rows/a", &both, "1").await.code(), (400, "bad_request"));
}

async fn a_retry_gets_the_first_response(api: Api) {
    let named = [("if-none-match", "*"), ("idempotency-key", "request-1")];
    let first = put(&api, "t/rows/a", &named, "1").await;
    let again = put(&api, "t/rows/a", &named, "1").await;
    assert_eq!((again.status, revision(&again)), (201, revision(&first)));
    let other = put(&api, "t/rows/a", &named, "2").await;
    assert_eq!(other.code(), (422, "request_id_reused"));
}

async fn a_value_is_returned_as_written(api: Api) {
    let value = "{\"b\": 123456789012345678901234567890,\n \"a\": [1.10, \"\u{e4}\"]}";
    let headers = [("if-none-match", "*"), ("tenure-topic", "t-1")];
    let written = put(&api, "t/rows/a%2Fb", &headers, value).await;
    let read = api.get("/v1/tables/t/rows/a/b").await;
    assert_eq!(
        (read.status, read.text.as_str()),
        (200, value),
        "an unescaped slash belongs to the key"
    );
    let tag = format!("\"{}\"", revision(&written));
    assert_eq!((read.header("etag"), read.header("tenure-topic")), (tag.as_str(), "t-1"));
    let known = [("if-none-match", tag.as_str())];
    let unchanged = send(&api, Method::GET, "/v1/tables/t/rows/a/b", &known, "").await;
    assert_eq!((unchanged.status, unchanged.text.as_str()), (304, ""));
    let listed = api.get("/v1/tables/t/rows?topic=t-1").await;
    assert!(listed.text.contains("123456789012345678901234567890"), "{}", listed.text);
    assert_eq!(api.get("/v1/tables/t/rows/b").await.code(), (404, "not_found"));
    // A write without a topic keeps the old one.
    put(&api, "t/rows/a%2Fb", REPLACE, "2").await;
    assert_eq!(api.get("/v1/tables/t/rows/a/b").await.header("tenure-topic"), "t-1");
}

async fn a_cache_gets_304_for_an_unchanged_row(api: Api) {
    let revision = revision(&put(&api, "t/rows/a", CREATE, "1").await);
    let status = async |tags: String| {
        let known = [("if-none-match", tags.as_str())];
        send(&api, Method::GET, "/v1/tables/t/rows/a", &known, "").await.status
    };
    for known in [
        format!("\"{revision}\""),
        format!("W/\"{revision}\""),
        format!("\"another\", \"{revision}\""),
        "*".to_owned(),
    ] {
        assert_eq!(status(known.clone()).await, 304, "{known}");
    }
    for other in [format!("\"{revision}0\""), "\"\"".to_owned(), revision.to_string()] {
        assert_eq!(status(other.clone()).await, 200, "{other}");
    }
}

async fn a_row_of_a_session_is_deleted_with_it(api: Api) {
    let (id, session) = api.session().await;
    let bound = [("if-none-match", "*"), ("tenure-session", session.as_str())];
    revision(&put(&api, "members/rows/a?bound=true", &bound, "1").await);
    revision(&put(&api, "members/rows/b", CREATE, "1").await);
    assert_eq!(api.get("/v1/tables/members/rows/a").await.header("tenure-bound"), id);
    assert_eq!(api.get(&format!("/v1/sessions/{id}")).await.json["rows"], 1);
    let unbound = put(&api, "members/rows/c?bound=true", CREATE, "1").await;
    assert_eq!(unbound.code(), (400, "bad_request"), "no session");

    let ended = api.post(&format!("/v1/sessions/{id}/end"), json!({"session": session})).await;
    assert_eq!((ended.status, &ended.json["rows"]), (200, &json!(1)), "{}", ended.text);
    assert_eq!(api.get("/v1/tables/members/rows/a").await.code(), (404, "not_found"));
    assert_eq!(keys(&api, "members", "").await, ["b"]);
    let late = put(&api, "members/rows/d?bound=true", &bound, "1").await;
    assert_eq!(late.code(), (410, "session_ended"));
}

async fn keys(api: &Api, table: &str, query: &str) -> Vec<String> {
    let page = api.get(&format!("/v1/tables/{table}/keys{query}")).await;
    assert_eq!(page.status, 200, "{}", page.text);
    let keys = page.json["keys"].as_array().unwrap().iter();
    keys.map(|key| key.as_str().unwrap().to_owned()).collect()
}

async fn a_table_is_listed_in_pages(api: Api) {
    for (key, topic) in [("a/1", "x"), ("a/2", "y"), ("b/1", "x"), ("b/2", "y")] {
        let headers = [("if-none-match", "*"), ("tenure-topic", topic)];
        revision(&put(&api, &format!("t/rows/{key}"), &headers, "{}").await);
    }
    let first = api.get("/v1/tables/t/rows?limit=3").await.json;
    assert_eq!(first["rows"][2]["key"], "b/1");
    let next = first["next"].as_str().unwrap().replace('/', "%2F");
    assert_eq!(keys(&api, "t", &format!("?after={next}")).await, ["b/2"]);
    assert_eq!(keys(&api, "t", "?prefix=a%2F").await, ["a/1", "a/2"]);
    assert_eq!(keys(&api, "t", "?topic=x").await, ["a/1", "b/1"]);
    assert_eq!(keys(&api, "missing", "").await, [""; 0]);
    let last = api.get("/v1/tables/t/rows?prefix=b%2F").await.json;
    assert_eq!((&last["next"], &last["rows"][0]["topic"]), (&Value::Null, &json!("x")));
}

async fn deleting_a_table_deletes_its_rows(api: Api) {
    let make = async || send(&api, Method::PUT, "/v1/tables/made", &[], "").await.status;
    assert_eq!((make().await, make().await), (201, 200));
    for key in ["a", "b", "c"] {
        revision(&put(&api, &format!("t/rows/{key}"), CREATE, "1").await);
    }
    let tables = api.get("/v1/tables").await.json;
    assert_eq!(
        tables["tables"],
        json!([{"table": "made", "rows": 0}, {"table": "t", "rows": 3}]),
        "{tables}"
    );
    let first = api.get("/v1/tables?limit=1").await.json;
    assert_eq!((&first["next"], &first["tables"][0]["table"]), (&json!("made"), &json!("made")));
    let second = api.get("/v1/tables?limit=1&after=made").await.json;
    assert_eq!(second["tables"][0]["table"], "t");
    assert_eq!(api.get("/v1/tables/t").await.json["rows"], 3);
    assert_eq!(api.get("/v1/stats").await.json["rows"], 3);

    assert_eq!(delete(&api, "t", &[]).await.json, json!({"deleted": 3}));
    assert_eq!(delete(&api, "t", &[]).await.json, json!({"deleted": 0}));
    assert_eq!(api.get("/v1/tables/t").await.code(), (404, "not_found"));
    assert_eq!(keys(&api, "t", "").await, [""; 0]);
}

async fn no_id_is_given_twice(api: Api) {
    let mut last = 0;
    for count in [1, 5, 1] {
        let ids = api.post("/v1/tables/t/ids", json!({"count": count})).await.json;
        let id = ids["id"].as_u64().unwrap();
        assert!(id > last && ids["count"] == count, "{ids}");
        last = id + count - 1;
    }
    let named = json!({"request_id": "request-1"});
    let first = api.post("/v1/tables/t/ids", named.clone()).await.json;
    assert_eq!(api.post("/v1/tables/t/ids", named).await.json, first);
    delete(&api, "t", &[]).await;
    let next = api.post("/v1/tables/t/ids", json!({})).await.json["id"].as_u64().unwrap();
    assert!(next > first["id"].as_u64().unwrap(), "also when the table was deleted");
    let many = api.post("/v1/tables/t/ids", json!({"count": 0})).await;
    assert_eq!(many.code(), (400, "bad_request"));
}

async fn changes(api: &Api, path: &str, after: &str, wanted: usize) -> Vec<Value> {
    let (mut after, mut seen) = (after.to_owned(), Vec::new());
    while seen.len() < wanted {
        let sign = if path.contains('?') { '&' } else { '?' };
        let poll = request(Method::GET, &format!("{path}{sign}after={after}&hold=10"), KEY)
            .header(header::ACCEPT, "application/json");
        let told = api.send(poll.body(Body::empty()).unwrap()).await;
        assert_eq!(told.status, 200, "{}", told.text);
        seen.extend(told.json["changes"].as_array().unwrap().iter().cloned());
        after = told.json["cursor"].as_str().unwrap().to_owned();
    }
    seen
}

async fn every_write_is_a_change(api: Api) {
    let after = api.get("/v1/tables/t/rows").await.json["cursor"].as_str().unwrap().to_owned();
    let headers = [("if-none-match", "*"), ("tenure-topic", "x")];
    let created = revision(&put(&api, "t/rows/a", &headers, "{\"up\":\n true}").await);
    put(&api, "t/rows/a", CREATE, "2").await;
    put(&api, "other/rows/a", CREATE, "2").await;
    put(&api, "t/rows/a", REPLACE, "2").await;
    delete(&api, "t/rows/a", REPLACE).await;
    for path in ["/v1/tables/t/changes", "/v1/changes?topic=x", "/v1/changes?kind=row&table=t"] {
        let told = changes(&api, path, &after, 3).await;
        let actions: Vec<_> = told.iter().map(|change| &change["action"]).collect();
        assert_eq!(actions, ["create", "set", "delete"], "{path}: {told:?}");
        assert_eq!((&told[0]["kind"], &told[0]["revision"]), (&json!("row"), &json!(created)));
        assert_eq!((&told[0]["value"], &told[2]["value"]), (&json!({"up": true}), &Value::Null));
        assert_eq!(told[2]["topic"], "x", "also for a deleted row");
    }
    // In a stream a value with several lines is one event.
    let stream = request(Method::GET, &format!("/v1/tables/t/changes?after={after}"), KEY);
    let text = first_change(&api, stream.body(Body::empty()).unwrap()).await;
    assert!(text.contains("data: {\"kind\":\"row\"") && text.contains("\ndata:  true}"), "{text}");
}

async fn first_change(api: &Api, request: http::Request<Body>) -> String {
    use futures::StreamExt;
    let response = api.call(request).await;
    let mut chunks = response.into_body().into_data_stream();
    let mut text = String::new();
    while !text.contains("event: change") {
        text += std::str::from_utf8(&chunks.next().await.unwrap().unwrap()).unwrap();
    }
    text
}

async fn a_key_sees_the_rows_under_its_prefixes(api: Api) {
    for path in ["t/rows/a/1", "t/rows/b/1", "other/rows/a"] {
        revision(&put(&api, path, CREATE, "1").await);
    }
    let some = api.key("some", &["write"], &["t/a/"]).await;
    let whole = api.key("whole", &["read"], &["t/"]).await;
    let as_some = async |method, path| send_as(&api, &some, method, path, REPLACE, "").await;
    assert_eq!(as_some(Method::GET, "/v1/tables/t/keys").await.json["keys"], json!(["a/1"]));
    assert_eq!(as_some(Method::DELETE, "/v1/tables/t/rows/a/1").await.status, 200);
    for (method, path) in [
        (Method::GET, "/v1/tables/t/rows/b/1"),
        (Method::DELETE, "/v1/tables/t/rows/b/1"),
        (Method::DELETE, "/v1/tables/t"),
        (Method::POST, "/v1/tables/t/ids"),
        (Method::GET, "/v1/tables/other/rows"),
        (Method::GET, "/v1/tables/other/changes"),
    ] {
        assert_eq!(as_some(method, path).await.code(), (403, "forbidden"), "{path}");
    }
    let tables = api.get_as(&whole, "/v1/tables").await.json;
    assert_eq!(tables["tables"], json!([{"table": "t", "rows": 1}]));
    let page = api.get_as(&whole, "/v1/tables?limit=1").await;
    assert_eq!(page.json["tables"][0]["table"], "t", "hidden tables do not count toward the page");
    assert!(!page.text.contains("other"), "no hidden table is shown: {}", page.text);
    let reader = send_as(&api, &whole, Method::PUT, "/v1/tables/t/rows/x", CREATE, "1").await;
    assert_eq!((reader.code(), &reader.json["needs"]), ((403, "forbidden"), &json!("write")));
}

async fn invalid_requests_are_rejected_by_field_and_change_nothing(api: Api) {
    let long = format!("t/rows/{}", "k".repeat(513));
    let too_long_together = format!("{}/rows/{}", "t".repeat(128), "k".repeat(507));
    let deep = "[".repeat(101) + &"]".repeat(101);
    for (path, headers, body, field) in [
        ("t%2Fu/rows/a", CREATE, "1", "table"),
        ("%2E%2E/rows/a", CREATE, "1", "table"),
        ("t/rows/%2E%2E", CREATE, "1", "key"),
        ("t/rows/a?bound=false", CREATE, "1", "bound"),
        ("t/rows/a", CREATE, &deep, "body"),
        ("t/rows/a", CREATE, "\"\\ud800\"", "body"),
        ("t/rows/a", CREATE, "1e999", "body"),
        // A proxy may send this for `t/rows/b/../../../t`.
        ("t", CREATE, "1", "if-none-match"),
        ("t/rows/", CREATE, "1", "key"),
        (&long, CREATE, "1", "key"),
        (&too_long_together, CREATE, "1", "key"),
        ("t/rows/a", CREATE, "{", "body"),
        ("t/rows/a?colour=red", CREATE, "1", "colour"),
        ("t/rows/a", &[("if-match", "17")], "1", "if-match"),
        ("t/rows/a", &[("if-match", "W/\"17\"")], "1", "if-match"),
        ("t/rows/a", &[("if-match", "\"1\", \"2\"")], "1", "if-match"),
        ("t/rows/a", &[("if-none-match", "\"17\"")], "1", "if-none-match"),
        ("t/rows/a", &[("if-match", "*"), ("tenure-topic", "\u{e4}\u{202e}")], "1", "tenure-topic"),
    ] {
        let refused = put(&api, path, headers, body).await;
        assert_eq!(refused.code(), (400, "bad_request"), "{path} {headers:?}: {}", refused.text);
        assert_eq!(refused.json["field"], field, "{path} {headers:?}");
    }
    let no_json = put(&api, "t/rows/a", CREATE, "").await;
    assert_eq!(no_json.code(), (415, "unsupported_media_type"));
    let large = format!("\"{}\"", "x".repeat(1 << 20));
    assert_eq!(put(&api, "t/rows/a", CREATE, &large).await.code(), (413, "too_large"));
    assert_eq!(api.get("/v1/changes?kind=colour").await.code(), (400, "bad_request"));
    assert_eq!(api.get("/v1/tables").await.json["tables"], json!([]));
}
