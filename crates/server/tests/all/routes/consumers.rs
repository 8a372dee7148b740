//! Consumers: stored cursors that do not go back by accident.

use http::Method;
use serde_json::json;
use tenure_api::ConsumerRequest;
use tenure_core::{Caller, Command, Condition, KeyName, Put, RowKey, RowName, TableName, WriteRow};

use super::tables::{over_a_database, send, send_as};
use super::{Api, Reply};

const BILLING: &str = "/v1/consumers/billing/eu";

async fn keep(api: &Api, condition: (&str, &str), cursor: &str) -> Reply {
    let body = json!({"cursor": cursor}).to_string();
    send(api, Method::PUT, BILLING, &[condition], &body).await
}

#[tokio::test]
async fn a_cursor_moves_only_on_its_condition() {
    for api in [Api::start().await, over_a_database().await] {
        assert_eq!(api.get(BILLING).await.code(), (404, "not_found"));
        let cursors = [api.cursor(), "0".to_owned()];
        let without = json!({"cursor": "0"}).to_string();
        let without = send(&api, Method::PUT, BILLING, &[], &without).await;
        assert_eq!(without.code(), (428, "condition_required"));

        let first = keep(&api, ("if-none-match", "*"), &cursors[0]).await;
        assert_eq!(first.status, 201, "{}", first.text);
        let first = first.header("etag").to_owned();
        let second = keep(&api, ("if-match", &first), &cursors[1]).await;
        assert_eq!(second.status, 200, "{}", second.text);
        let late = keep(&api, ("if-match", &first), &cursors[0]).await;
        assert_eq!(late.code(), (412, "conflict"), "a late request does not move it back");

        let seen = api.get(BILLING).await;
        assert_eq!(seen.header("etag"), second.header("etag"));
        assert_eq!(
            (&seen.json["consumer"], &seen.json["cursor"]),
            (&json!("billing/eu"), &json!("0"))
        );
        assert_eq!(keep(&api, ("if-match", "*"), &cursors[0]).await.status, 200, "`*` allows it");
        assert_eq!(send(&api, Method::DELETE, BILLING, &[("if-match", "*")], "").await.status, 200);
        assert_eq!(api.get(BILLING).await.status, 404);
        assert_eq!(api.get("/v1/tables").await.json["tables"], json!([]));
    }
}

#[tokio::test]
async fn an_invalid_cursor_is_rejected() {
    let api = Api::start().await;
    let refused = keep(&api, ("if-none-match", "*"), "nonsense").await;
    assert_eq!((refused.code(), &refused.json["field"]), ((400, "bad_request"), &json!("cursor")));
    assert_eq!(api.get(BILLING).await.status, 404);
}

#[tokio::test]
async fn a_reader_stores_cursors_under_its_prefixes_up_to_its_share() {
    let api = Api::start().await;
    let reader = api.key("reader", &["read"], &["ci/"]).await;
    let put = async |name: &str| {
        let (path, new) = (format!("/v1/consumers/{name}"), [("if-none-match", "*")]);
        send_as(&api, &reader, Method::PUT, &path, &new, r#"{"cursor":"0"}"#).await
    };
    assert_eq!(put("prod/1").await.code(), (403, "forbidden"));
    for number in 0..875 {
        assert_eq!(put(&format!("ci/{number}")).await.status, 201);
    }
    let refused = put("ci/1000").await;
    assert_eq!((refused.code(), &refused.json["limit"]), ((429, "limit"), &json!("consumers")));
    assert_eq!(put("ci/1").await.code(), (412, "exists"));
    assert_eq!(keep(&api, ("if-none-match", "*"), "0").await.status, 201);
}

#[tokio::test]
async fn long_cursors_count_toward_the_limit() {
    let api = over_a_database().await;
    let cursor = "x".repeat(8 * 1024);
    let value = ConsumerRequest::new(cursor).to_value().unwrap();
    for number in 0..1_000 {
        let key = RowKey::new(format!("{number}")).unwrap();
        let write = WriteRow {
            caller: Caller::new(KeyName::new("reader").unwrap()),
            name: RowName::new(TableName::of_consumers(), key).unwrap(),
            condition: Condition::Absent,
            put: Put::Value { value: value.clone(), topic: None, session: None },
            request: None,
        };
        api.service.app().backend.submit(Command::WriteRow(Box::new(write))).await.unwrap();
    }
    assert_eq!(keep(&api, ("if-none-match", "*"), "0").await.code(), (429, "limit"));
}
