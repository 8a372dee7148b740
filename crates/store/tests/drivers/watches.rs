//! Checks of watches that the conformance suite cannot make for every implementation of the trait.

use std::time::Duration;

use futures::StreamExt;
use tenure_store::{Event, Page, Prefix, Store, Topic};
use tokio::task::JoinSet;

use crate::operations::{create, in_time, next_change_of, wait_until, watch};

/// Longer than the interval of each driver that polls.
const POLL_WINDOW: Duration = Duration::from_millis(1_500);
/// How long the end of a watch may take. NATS ends an unused consumer by itself after 30 s.
const END_WAIT_MAX: Duration = Duration::from_secs(25);

/// Checks that watches and a subscription to the topic `t` raise a count of the database, and that it falls again when they are
/// dropped while the store stays open.
pub(crate) async fn assert_dropped_watches_end(store: &dyn Store, count: impl AsyncFn() -> usize) {
    create(store, "first").await;
    let (before, mut readers) = (count().await, JoinSet::new());
    for name in ["a", "b", "c"] {
        let mut changes = watch(store).await;
        create(store, name).await;
        next_change_of(&mut changes, name).await.unwrap();
        readers.spawn(changes.count());
    }
    let mut messages = store.subscribe(vec![Topic::new("t").unwrap()]);
    assert_eq!(in_time(messages.next()).await, Some(Event::Listening));
    readers.spawn(messages.count());
    wait_until(async || count().await > before).await;
    readers.shutdown().await;
    let ended = tokio::time::timeout(END_WAIT_MAX, wait_until(async || count().await <= before));
    assert!(ended.await.is_ok(), "{} instead of {before}", count().await);
}

/// How much a counter of requests rises while no request is made, except by polling.
pub(crate) async fn polls(requests: impl AsyncFn() -> usize) -> usize {
    let before = requests().await;
    // Real time: no event shows that a driver has stopped polling.
    tokio::time::sleep(POLL_WINDOW).await;
    requests().await - before
}

/// Checks that the cursors of lists and watches can be compared.
pub(crate) async fn assert_positions_rise(store: &dyn Store) {
    let prefix = Prefix::new(&format!("positions-{}/", std::process::id())).unwrap();
    let cursor = async || store.list(&prefix, Page { after: None, limit: 1 }).await.unwrap().cursor;
    let from = cursor().await;
    let (mut before, mut changes) = (store.position(&from), store.watch(prefix.clone(), from));
    for number in 0..12 {
        let name = format!("{}{number}", prefix.as_str());
        create(store, &name).await;
        let after = store.position(&next_change_of(&mut changes, &name).await.unwrap().cursor);
        assert!(after.includes(&before) && !before.includes(&after), "{before:?}, {after:?}");
        before = after;
    }
    wait_until(async || store.position(&cursor().await).includes(&before)).await;
}

/// Checks that the latest cursor is not before a write of another connection, and that a watch reaches it.
pub(crate) async fn assert_latest_cursor_is_current(store: &dyn Store, other: &dyn Store) {
    let prefix = Prefix::new(&format!("latest-{}/", std::process::id())).unwrap();
    let Some(from) = store.latest_cursor().await.unwrap() else { return };
    let (mut number, mut changes) = (0, store.watch(prefix.clone(), from.clone()));
    let mut write = async || {
        number += 1;
        let name = format!("{}{number}", prefix.as_str());
        create(other, &name).await;
        name
    };
    write().await;
    let (from, latest) = (store.position(&from), store.latest_cursor().await.unwrap().unwrap());
    let latest = store.position(&latest);
    assert!(latest.includes(&from) && latest != from, "{from:?}, {latest:?}");
    wait_until(async || {
        let change = next_change_of(&mut changes, &write().await).await.unwrap();
        store.position(&change.cursor).includes(&latest)
    })
    .await;
}
