//! Topics deliver messages to the present subscribers.

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;

use super::fixture::{Fixture, Violation, bytes, ensure, wait_for};
use crate::{Event, MESSAGE_BYTES_MAX, Store, StoreError, Topic};

pub(super) async fn a_message_reaches_every_subscriber(fixture: &Fixture) -> Result<(), Violation> {
    let topic = fixture.topic("t");
    let mut listeners = Vec::new();
    for store in [&fixture.store, &fixture.other, &fixture.other] {
        listeners.push(subscribe(&**store, &[&topic]).await?);
    }
    fixture.store.publish(&topic, bytes("news")).await?;
    for listener in &mut listeners {
        expect_message(listener, &topic, "news").await?;
    }
    Ok(())
}

pub(super) async fn a_subscriber_receives_only_its_topics(
    fixture: &Fixture,
) -> Result<(), Violation> {
    let (one, two, three) = (fixture.topic("1"), fixture.topic("2"), fixture.topic("3"));
    let pattern = fixture.topic("*");
    let mut listener = subscribe(&*fixture.other, &[&one, &three, &pattern]).await?;
    fixture.store.publish(&two, bytes("not for us")).await?;
    fixture.store.publish(&one, bytes("first")).await?;
    // Messages of different topics have no order.
    expect_message(&mut listener, &one, "first").await?;
    fixture.store.publish(&three, bytes("third")).await?;
    expect_message(&mut listener, &three, "third").await
}

pub(super) async fn messages_of_one_publisher_arrive_in_order(
    fixture: &Fixture,
) -> Result<(), Violation> {
    let topic = fixture.topic("t");
    let mut listener = subscribe(&*fixture.other, &[&topic]).await?;
    for number in 0..50 {
        fixture.store.publish(&topic, bytes(&number.to_string())).await?;
    }
    for number in 0..50 {
        expect_message(&mut listener, &topic, &number.to_string()).await?;
    }
    Ok(())
}

pub(super) async fn publishing_without_subscribers_succeeds(
    fixture: &Fixture,
) -> Result<(), Violation> {
    let topic = fixture.topic("nobody");
    fixture.store.publish(&topic, bytes("into the void")).await?;
    let mut late = subscribe(&*fixture.other, &[&topic]).await?;
    fixture.store.publish(&topic, bytes("heard")).await?;
    expect_message(&mut late, &topic, "heard").await
}

pub(super) async fn a_message_that_is_too_large_is_refused(
    fixture: &Fixture,
) -> Result<(), Violation> {
    let topic = fixture.topic("t");
    let mut listener = subscribe(&*fixture.other, &[&topic]).await?;
    let largest = Bytes::from(vec![b'm'; MESSAGE_BYTES_MAX]);
    let too_large = Bytes::from(vec![b'm'; MESSAGE_BYTES_MAX + 1]);
    let published = fixture.store.publish(&topic, too_large).await;
    let refused = matches!(published, Err(StoreError::Refused(_)));
    ensure!(refused, "a message above the limit was not refused: {published:?}");
    fixture.store.publish(&topic, largest.clone()).await?;
    let received = wait_for("the largest message", listener.next()).await?;
    let expected = Event::Message { topic, message: largest };
    ensure!(received == Some(expected), "the largest message arrived changed");
    Ok(())
}

async fn subscribe(
    store: &dyn Store,
    topics: &[&Topic],
) -> Result<BoxStream<'static, Event>, Violation> {
    let mut listener = store.subscribe(topics.iter().map(|topic| (*topic).clone()).collect());
    let first = wait_for("the event that the subscription is active", listener.next()).await?;
    ensure!(first == Some(Event::Listening), "a subscription begins with {first:?}");
    Ok(listener)
}

async fn expect_message(
    listener: &mut BoxStream<'static, Event>,
    topic: &Topic,
    text: &str,
) -> Result<(), Violation> {
    let received = wait_for("a message", listener.next()).await?;
    let expected = Event::Message { topic: topic.clone(), message: bytes(text) };
    ensure!(received.as_ref() == Some(&expected), "received {received:?} instead of {expected:?}");
    Ok(())
}
