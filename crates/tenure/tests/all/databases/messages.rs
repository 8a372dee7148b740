//! Messages through real databases that are killed, and the load of their subscribers.

use std::collections::BTreeSet;

use serde_json::Value;
use tenure::{Subscription, Tenure, TopicEvent};
use tenure_test_databases::etcd::Etcd;
use tenure_test_databases::nats::Nats;
use tenure_test_databases::postgres::Postgres;
use tenure_test_databases::redis::{Cluster, Redis};

use super::{cluster_url, nats_url, postgres_url, redis_url};
use crate::behavior::messages::message;
use crate::messages::gap;
use crate::world::soon;

/// Enough topics for each shard to have some.
const TOPICS: usize = 100;

/// Kills a database and starts it again during a subscription.
async fn gap_is_reported(url: &str, kill: impl FnOnce(), start_again: impl FnOnce()) {
    let (one, other) = (Tenure::connect(url).await.unwrap(), Tenure::connect(url).await.unwrap());
    let mut subscription = one.topics().subscribe(["t"]).await.unwrap();
    other.topics().publish("t", &1).await.unwrap();
    assert_eq!(message(&mut subscription).await.1, 1);
    kill();
    start_again();
    assert_eq!(gap(&mut subscription).await, ["t"]);
    let publishing = async { while other.topics().publish("t", &2).await.is_err() {} };
    soon(publishing).await;
    assert_eq!(message(&mut subscription).await.1, 2);
}

#[tokio::test]
async fn a_gap_is_reported_after_a_restart_of_postgres() {
    let postgres = Postgres::start(&[]).unwrap();
    let start_again = || postgres.start_again().unwrap();
    gap_is_reported(&postgres_url(&postgres), || postgres.kill().unwrap(), start_again).await;
}

#[tokio::test]
async fn a_gap_is_reported_after_a_restart_of_redis() {
    let redis = Redis::start(&[]).unwrap();
    let start_again = || redis.start_again().unwrap();
    gap_is_reported(&redis_url(&redis), || redis.server.kill().unwrap(), start_again).await;
}

#[tokio::test]
async fn a_gap_is_reported_after_a_restart_of_nats() {
    let nats = Nats::start().unwrap();
    let start_again = || nats.start_again().unwrap();
    gap_is_reported(&nats_url(&nats), || nats.server.kill().unwrap(), start_again).await;
}

#[tokio::test]
async fn a_gap_is_reported_after_a_restart_of_etcd() {
    let etcd = Etcd::start(1).unwrap();
    let (url, member) = (format!("etcd://{}", etcd.addresses()), &etcd.members[0]);
    let start_again = || member.start_again().unwrap();
    gap_is_reported(&url, || member.server.kill().unwrap(), start_again).await;
}

/// Reads until each topic has delivered this round, or a gap is reported. No message arrives twice.
async fn receive_all(
    subscription: &mut Subscription,
    round: u64,
    seen: &mut BTreeSet<(String, u64)>,
) -> bool {
    let mut left = TOPICS;
    while left > 0 {
        let Ok(event) =
            tokio::time::timeout(std::time::Duration::from_secs(2), subscription.next()).await
        else {
            return false;
        };
        let TopicEvent::Message(message) = event.expect("it goes on").unwrap() else { continue };
        let number: u64 = message.read().unwrap();
        assert!(number <= round, "{number} was not published");
        assert!(seen.insert((message.topic().to_string(), number)), "{number} arrived twice");
        left -= usize::from(number == round);
    }
    true
}

#[tokio::test]
async fn a_failover_reports_lost_messages_and_repeats_none() {
    let cluster = Cluster::start().unwrap();
    let url = cluster_url(&cluster);
    let (one, other) = (Tenure::connect(&url).await.unwrap(), Tenure::connect(&url).await.unwrap());
    let names: Vec<String> = (0..TOPICS).map(|number| format!("t-{number}")).collect();
    let mut subscription = one.topics().subscribe(&names).await.unwrap();
    let mut seen = BTreeSet::new();
    let publish = async |round: u64| {
        for name in &names {
            // A failed message may have been published, so it is not repeated.
            let _ = other.topics().publish(name, &round).await;
        }
    };
    publish(0).await;
    assert!(receive_all(&mut subscription, 0, &mut seen).await);
    let victim = cluster.masters()[0];
    victim.await_replica().unwrap();
    victim.server.kill().unwrap();
    gap(&mut subscription).await;
    let mut round = 1;
    loop {
        publish(round).await;
        if receive_all(&mut subscription, round, &mut seen).await {
            break;
        }
        round += 1;
        assert!(round < 20, "it does not recover");
    }
}

#[tokio::test]
async fn a_thousand_listeners_share_one_subscription_until_the_last_ends() {
    let redis = Redis::start(&[]).unwrap();
    let tenure = Tenure::connect(&redis_url(&redis)).await.unwrap();
    let topics = tenure.topics();
    let mut listeners = Vec::new();
    for _ in 0..1_000 {
        listeners.push(topics.subscribe(["t"]).await.unwrap());
    }
    let channels = || redis.ask(&["PUBSUB", "CHANNELS", "tenure:0:topic:*"]).unwrap();
    let all = channels();
    assert!(all.starts_with("*1\r\n"), "{all}");
    let channel = all.lines().last().unwrap();
    let subscribers = redis.ask(&["PUBSUB", "NUMSUB", channel]).unwrap();
    assert!(subscribers.ends_with(":1\r\n"), "{subscribers}");
    topics.publish("t", &"to all").await.unwrap();
    for listener in &mut listeners {
        assert_eq!(message(listener).await, ("t".to_owned(), Value::from("to all")));
    }
    drop(listeners);
    soon(async {
        while !channels().starts_with("*0\r\n") {
            tokio::task::yield_now().await;
        }
    })
    .await;
}
