//! Messages through a store in this process.

use std::time::Duration;

use tenure_core::ListenerEvent;
use tenure_database::{Options, Scope};
use tenure_runtime::TokioRuntime;
use tenure_store::Memory;
use tokio::time::timeout;

use super::*;
use crate::Listener;

async fn over(store: &Arc<dyn Store>) -> Messages {
    let (store, runtime) = (store.clone(), Arc::new(TokioRuntime::current()));
    let options =
        Options { store, scope: Scope::Own, runtime, observer: None, format_version: None };
    Messages::over_database(Database::open(options).await.expect("the store is empty or ours"))
}

fn store() -> Arc<dyn Store> {
    Arc::new(Memory::new())
}

fn topic(name: &str) -> Topic {
    Topic::new(name).expect("it is a topic")
}

fn message(name: &str, json: &str) -> Message {
    Message { topic: topic(name), data: MessageData::new(json).expect("it is short") }
}

async fn next(listener: &mut Listener) -> ListenerEvent {
    timeout(Duration::from_secs(20), listener.next()).await.expect("an event arrives")
}

async fn listen(messages: &Messages, name: &str) -> Listener {
    let mut listener = messages.listen([topic(name)]);
    assert_eq!(next(&mut listener).await, ListenerEvent::Listening(topic(name)));
    listener
}

#[tokio::test(start_paused = true)]
async fn a_message_reaches_listeners_of_its_topic_in_every_process() {
    let store = store();
    let (one, other) = (over(&store).await, over(&store).await);
    let (mut here, mut there) = (listen(&one, "a").await, listen(&other, "a").await);
    let mut elsewhere = listen(&other, "b").await;
    assert_eq!(one.publish(message("a", "{\"n\":\n1}")).await, Ok(None));
    one.publish(message("b", "2")).await.expect("the store is there");
    for listener in [&mut here, &mut there] {
        assert_eq!(next(listener).await, ListenerEvent::Message(message("a", "{\"n\":\n1}")));
    }
    assert_eq!(next(&mut elsewhere).await, ListenerEvent::Message(message("b", "2")));
}

#[tokio::test(start_paused = true)]
async fn topics_are_added_and_removed_while_others_get_messages() {
    let messages = over(&store()).await;
    let mut listener = listen(&messages, "a").await;
    listener.add(topic("b"));
    assert_eq!(next(&mut listener).await, ListenerEvent::Listening(topic("b")));
    listener.remove(&topic("a"));
    let mut witness = listen(&messages, "a").await;
    messages.publish(message("a", "1")).await.expect("the store is there");
    assert_eq!(next(&mut witness).await, ListenerEvent::Message(message("a", "1")));
    messages.publish(message("b", "2")).await.expect("the store is there");
    assert_eq!(next(&mut listener).await, ListenerEvent::Message(message("b", "2")));
}

#[tokio::test(start_paused = true)]
async fn the_last_listener_ends_the_subscription_and_the_next_one_begins_another() {
    let messages = over(&store()).await;
    let topic_shard = messages.0.shard_of(&topic("a"));
    let (first, second) = (listen(&messages, "a").await, listen(&messages, "a").await);
    let run = topic_shard.lock().run();
    drop(first);
    assert!(topic_shard.lock().is_read_by(run), "one is still there, and both had the same");
    drop(second);
    assert!(!topic_shard.lock().is_read_by(run));
    let mut third = listen(&messages, "a").await;
    messages.publish(message("a", "1")).await.expect("the store is there");
    assert_eq!(next(&mut third).await, ListenerEvent::Message(message("a", "1")));
}

#[tokio::test(start_paused = true)]
async fn foreign_messages_in_our_channels_are_ignored() {
    let store = store();
    let messages = over(&store).await;
    let mut listener = listen(&messages, "a").await;
    let name = name_of(messages.0.index_of(&topic("a")));
    for strange in [&b"a"[..], b"\n1", b"a\x1b\n1", b"\xff\n1"] {
        store.publish(&name, Bytes::copy_from_slice(strange)).await.expect("the store is there");
    }
    messages.publish(message("a", "1")).await.expect("the store is there");
    assert_eq!(next(&mut listener).await, ListenerEvent::Message(message("a", "1")));
}
