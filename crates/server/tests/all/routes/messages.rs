//! Messages: delivered as published, to listeners with a suitable key.

use axum::body::{Body, BodyDataStream};
use futures::StreamExt;
use http::{Method, header};
use serde_json::{Value, json};

use super::{Api, KEY, request};

/// The response to a subscription, read event by event.
struct MessageStream(BodyDataStream);

impl MessageStream {
    async fn of(api: &Api, key: &str, query: &str) -> Self {
        let listen = request(Method::GET, &format!("/v1/messages?{query}"), key);
        let listen = listen.body(Body::empty()).expect("a request");
        let response = api.call(listen).await;
        assert_eq!(response.headers()[header::CONTENT_TYPE], "text/event-stream");
        let mut heard = MessageStream(response.into_body().into_data_stream());
        assert_eq!(heard.next().await, ": connected\n\n");
        heard
    }

    async fn next(&mut self) -> String {
        let chunk = self.0.next().await.expect("the stream goes on").expect("it is whole");
        String::from_utf8(chunk.to_vec()).expect("it is UTF-8")
    }
}

#[tokio::test]
async fn a_message_is_delivered_as_published() {
    let api = Api::start().await;
    let nobody = api.post("/v1/topics/t-1", json!("into the void")).await;
    assert_eq!((nobody.status, &nobody.json), (200, &json!({"receivers": 0})));
    let mut heard = MessageStream::of(&api, KEY, "topic=t-1&topic=a%2Fb").await;
    for (topic, count) in [("t-1", 1), ("a/b", 2)] {
        let event = format!(
            "event: subscribe\ndata: {{\"type\":\"subscribe\",\"channel\":\"{topic}\",\"data\":{count},\"pattern\":null}}\n\n"
        );
        assert_eq!(heard.next().await, event);
    }
    let published = api.post("/v1/topics/a/b", json!({"up": true})).await;
    assert_eq!(published.json, json!({"receivers": 1}));
    let event = "event: message\ndata: {\"type\":\"message\",\"channel\":\"a/b\",\"data\":{\"up\":true},\"pattern\":null}\n\n";
    assert_eq!(heard.next().await, event);
    let lines = request(Method::POST, "/v1/topics/t-1", KEY)
        .header(header::CONTENT_TYPE, "application/json")
        .body(Body::from("{\"n\":\r\n1.10}"));
    api.send(lines.expect("a request")).await;
    let event = heard.next().await;
    assert!(event.contains("\"data\":{\"n\": \ndata: 1.10}"), "{event}");
}

#[tokio::test]
async fn a_topic_needs_a_key_that_covers_it() {
    let api = Api::start().await;
    let ci = api.key("ci", &["write"], &["ci/"]).await;
    let reader = api.key("reader", &["read"], &[]).await;
    let mut heard = MessageStream::of(&api, &reader, "topic=ci/1").await;
    heard.next().await;
    assert_eq!(api.post_as(&ci, "/v1/topics/ci/1", json!(1)).await.json["receivers"], 1);
    assert!(heard.next().await.contains("\"data\":1,"));
    for refused in [
        api.post_as(&ci, "/v1/topics/prod/1", json!(1)).await,
        api.get_as(&ci, "/v1/messages?topic=ci/1&topic=prod/1").await,
        api.post_as(&reader, "/v1/topics/ci/1", json!(1)).await,
    ] {
        assert_eq!(refused.code(), (403, "forbidden"), "{}", refused.text);
    }
}

#[tokio::test]
async fn invalid_messages_and_topics_are_rejected() {
    let api = Api::start().await;
    let posted = async |path: &str, kind: &'static str, body: String| {
        let request = request(Method::POST, path, KEY).header(header::CONTENT_TYPE, kind);
        api.send(request.body(Body::from(body)).expect("a request")).await
    };
    let json = "application/json";
    let longest = format!("\"{}\"", "x".repeat(64_000 - 2));
    assert_eq!(posted("/v1/topics/t", json, longest.clone()).await.status, 200);
    for (path, kind, body, status, code) in [
        ("/v1/topics/t", json, format!("{longest} "), 413, "too_large"),
        ("/v1/topics/t", json, "{".to_owned(), 400, "bad_request"),
        ("/v1/topics/t", "text/plain", "1".to_owned(), 415, "unsupported_media_type"),
        ("/v1/topics/", json, "1".to_owned(), 400, "bad_request"),
        ("/v1/topics/t?wait=1", json, "1".to_owned(), 400, "bad_request"),
    ] {
        let refused = posted(path, kind, body).await;
        assert_eq!(refused.code(), (status, code), "{path}: {}", refused.text);
    }
    for (query, field, reason) in [
        ("", "topic", "missing"),
        ("?topic=", "topic", "range"),
        ("?topic=a&after=0", "after", "unknown"),
    ] {
        let refused = api.get(&format!("/v1/messages{query}")).await;
        assert_eq!(refused.code(), (400, "bad_request"), "{query}: {}", refused.text);
        let said = (&refused.json["field"], &refused.json["reason"]);
        assert_eq!(said, (&json!(field), &json!(reason)), "{query}");
    }
    let poll = request(Method::GET, "/v1/messages?topic=t", KEY).header(header::ACCEPT, json);
    let refused = api.send(poll.body(Body::empty()).expect("a request")).await;
    assert_eq!((refused.status, &refused.json["field"]), (400, &Value::from("accept")));
}

#[tokio::test]
async fn a_slow_listener_is_told_that_messages_are_missing() {
    let api = Api::start().await;
    let mut heard = MessageStream::of(&api, KEY, "topic=t").await;
    for number in 0..2_000 {
        api.post("/v1/topics/t", json!(number)).await;
    }
    let mut last = heard.next().await;
    let mut messages = 0;
    while !last.starts_with("event: recovered") {
        messages += usize::from(last.starts_with("event: message"));
        last = heard.next().await;
    }
    assert_eq!(last, "event: recovered\ndata: {\"channels\":[\"t\"]}\n\n");
    assert!((1_000..2_000).contains(&messages), "{messages} were kept");
    api.post("/v1/topics/t", json!("again")).await;
    assert!(heard.next().await.contains("\"again\""));
}

#[tokio::test]
async fn a_message_stream_ends_with_its_key_and_with_the_server() {
    let api = Api::start().await;
    let key = api.key("gone", &["read"], &[]).await;
    let mut heard = MessageStream::of(&api, &key, "topic=t").await;
    let mut other = MessageStream::of(&api, KEY, "topic=t").await;
    heard.next().await;
    other.next().await;
    api.send(request(Method::DELETE, "/v1/keys/gone", KEY).body(Body::empty()).unwrap()).await;
    assert_eq!(heard.next().await, "event: end\ndata: {\"reason\":\"unauthenticated\"}\n\n");
    assert!(heard.0.next().await.is_none());
    api.service.app().drain.begin(std::time::Duration::ZERO);
    assert_eq!(other.next().await, "event: end\ndata: {\"reason\":\"draining\"}\n\n");
}
