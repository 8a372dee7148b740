//! Messages during outages: gaps are reported, and no message is repeated or invented.

use serde_json::{Value, json};
use tenure::testing;
use tenure::{Error, PublishError, Subscription, Tenure, TopicEvent};

use crate::behavior::messages::message;
use crate::world::{KEY, Server, soon};

/// The topics of which messages may be missing.
pub(crate) async fn gap(subscription: &mut Subscription) -> Vec<String> {
    match soon(subscription.next()).await.expect("it goes on").unwrap() {
        TopicEvent::Recovered { topics } => topics.iter().map(ToString::to_string).collect(),
        message => panic!("a gap comes before {message:?}"),
    }
}

#[tokio::test]
async fn a_subscription_is_restored_and_reports_the_gap() {
    let mut server = Server::start("memory");
    let topics = server.client().await.topics();
    let mut subscription = topics.subscribe(["a", "b"]).await.unwrap();
    topics.publish("a", &1).await.unwrap();
    assert_eq!(message(&mut subscription).await.1, 1);
    server.stop();
    server.run();
    assert_eq!(gap(&mut subscription).await, ["a", "b"]);
    topics.publish("b", &2).await.unwrap();
    assert_eq!(message(&mut subscription).await, ("b".to_owned(), Value::from(2)));
}

#[tokio::test]
async fn a_gap_clears_subscriptions_if_requested() {
    let mut server = Server::start("memory");
    let topics = server.client().await.topics().cleared_by_a_gap();
    let mut subscription = topics.subscribe(["a"]).await.unwrap();
    subscription.add(["b"]).await.unwrap();
    server.stop();
    server.run();
    let mut cleared = gap(&mut subscription).await;
    cleared.sort();
    assert_eq!(cleared, ["a", "b"]);
    assert!(soon(subscription.next()).await.is_none(), "there are no topics left");
    topics.publish("a", &"missed").await.unwrap();
    subscription.add(["a"]).await.unwrap();
    topics.publish("a", &"received").await.unwrap();
    assert_eq!(message(&mut subscription).await.1, "received");
}

#[tokio::test]
async fn a_publish_is_tried_three_times_if_no_server_is_reachable() {
    let (tenure, script) = testing::connect().await.unwrap();
    let topics = tenure.topics();
    let mut subscription = topics.subscribe(["t"]).await.unwrap();
    script.fail_next(2);
    topics.publish("t", &1).await.unwrap();
    script.fail_next(3);
    let failed = topics.publish("t", &"never").await.unwrap_err();
    let is_reported = matches!(failed, PublishError::NotPublished(Error::Unavailable { .. }));
    assert!(is_reported, "{failed:?}");
    script.fail_next(4);
    topics.clone().tries(5).publish("t", &2).await.unwrap();
    for expected in [1, 2] {
        assert_eq!(message(&mut subscription).await.1, expected);
    }
}

#[tokio::test]
async fn a_publish_with_an_unknown_outcome_is_not_repeated() {
    let (tenure, script) = testing::connect().await.unwrap();
    let topics = tenure.topics();
    let mut subscription = topics.subscribe(["t"]).await.unwrap();
    script.lose_next_answers(1);
    let unknown = topics.publish("t", &1).await.unwrap_err();
    assert!(matches!(unknown, PublishError::Unknown { .. }), "{unknown:?}");
    topics.publish("t", &2).await.unwrap();
    for expected in [1, 2] {
        assert_eq!(message(&mut subscription).await.1, expected);
    }
}

#[tokio::test]
async fn a_refused_publish_or_subscription_is_not_retried() {
    let server = Server::start("memory");
    let key = json!({"name": "reader", "roles": ["read"], "prefixes": ["open/"]});
    let key = serde_json::from_value(key).unwrap();
    let key = server.client().await.admin().add_key(key).await.unwrap().key;
    let topics = server.connect().api_key(key).connect().await.unwrap().topics();
    let refused = topics.publish("open/t", &1).await.unwrap_err();
    assert!(matches!(refused, PublishError::NotPublished(Error::Refused(_))), "{refused:?}");
    let refused = topics.subscribe(["closed/t"]).await.unwrap_err();
    assert!(matches!(refused, Error::Refused(_)), "{refused:?}");
    let metrics = reqwest::Client::new().get(format!("{}/metrics", server.url())).bearer_auth(KEY);
    let metrics = metrics.send().await.unwrap().text().await.unwrap();
    for route in ["/v1/topics/{topic}", "/v1/messages"] {
        let asked = format!("tenure_http_requests_total{{route=\"{route}\"");
        let mut lines = metrics.lines().filter(|line| line.starts_with(&asked));
        let line = lines.next().expect("there was a request");
        assert!(line.ends_with(" 1") && lines.next().is_none(), "one request: {line}");
    }
}

#[tokio::test]
async fn a_subscription_that_cannot_begin_is_an_error() {
    let mut server = Server::start("memory");
    let topics = server.client().await.topics();
    server.stop();
    let failed = soon(topics.subscribe(["t"])).await.unwrap_err();
    assert!(matches!(failed, Error::Unavailable { .. }), "{failed:?}");
    server.run();
    assert!(soon(topics.subscribe(["t"])).await.is_ok());
}

#[tokio::test]
async fn a_prefix_in_the_url_is_added_to_topics() {
    let server = Server::start("memory");
    let whole = server.client().await.topics();
    let url = format!("{}?prefix=staging/", server.url());
    let part = Tenure::at(&url).api_key(KEY).connect().await.unwrap().topics();
    let mut outside = whole.subscribe(["t", "staging/t"]).await.unwrap();
    let mut inside = part.subscribe(["t"]).await.unwrap();
    part.publish("t", &1).await.unwrap();
    assert_eq!(message(&mut outside).await, ("staging/t".to_owned(), Value::from(1)));
    assert_eq!(message(&mut inside).await, ("t".to_owned(), Value::from(1)));
}
