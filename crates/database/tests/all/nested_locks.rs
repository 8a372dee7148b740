//! Requests that run under a grant, at different coordinators.

use std::sync::Arc;

use tenure_core::{Acquire, Change, Granted, Refusal, WaitLink};
use tenure_database::{Database, Event, Scope};
use tenure_store::Store;

use crate::counted_store::{CountedStore, Watches};
use crate::fixture::*;

pub(crate) fn under(outer: &Granted, lock: &str) -> Acquire {
    Acquire { under: outer.lease.map(|lease| lease.hash()), ..lasting(lock, LONG) }
}

/// Two coordinators, and the store that controls the watch of the second.
pub(crate) async fn two_coordinators() -> (Database, Database, Arc<CountedStore>) {
    let store = store();
    let counted = Arc::new(CountedStore::new(&store));
    let second: Arc<dyn Store> = counted.clone();
    (coordinator(&store, Scope::All).await, coordinator(&second, Scope::All).await, counted)
}

#[tokio::test(start_paused = true)]
async fn coordinator_that_starts_later_finds_the_deadlock() {
    let store = store();
    let one = coordinator(&store, Scope::All).await;
    let (a, b) = (take(&one, lasting("a", LONG)).await, take(&one, lasting("b", LONG)).await);
    let _waiting = queue(&one, under(&a, "b")).await;
    let other = coordinator(&store, Scope::All).await;
    assert!(matches!(refused(&other, under(&b, "a")).await, Refusal::Deadlock(_)));
    assert_eq!(other.lock(&name("b")).await.unwrap().queue[0].under, Some(name("a")));
    let waits = other.waits_of_holder(&name("a"), a.token()).await.unwrap();
    assert_eq!((&waits[0].lock, waits[0].link), (&name("b"), WaitLink::Nested));
}

#[tokio::test(start_paused = true)]
async fn link_is_stored_before_the_outer_grant_is_observed() {
    let (one, lagging, store) = two_coordinators().await;
    store.watches.send_replace(Watches::Stall);
    let (a, b) = (take(&one, lasting("a", LONG)).await, take(&one, lasting("b", LONG)).await);
    let _waiting = queue(&lagging, under(&a, "b")).await;
    one.catch_up().await.unwrap();
    assert!(matches!(refused(&one, under(&b, "a")).await, Refusal::Deadlock(_)));
}

#[tokio::test(start_paused = true)]
async fn released_link_is_no_deadlock_before_its_release_is_observed() {
    for is_link_of_the_last_request in [false, true] {
        let (one, lagging, store) = two_coordinators().await;
        let (a, b) = (take(&one, lasting("a", LONG)).await, take(&one, lasting("b", LONG)).await);
        let link = take(&one, under(&a, "link")).await;
        let (first, last) = match is_link_of_the_last_request {
            false => (under(&link, "b"), under(&b, "a")),
            true => (under(&b, "a"), under(&link, "b")),
        };
        let _waiting = queue(&one, first).await;
        lagging.catch_up().await.unwrap();
        assert!(matches!(refused(&lagging, last.clone()).await, Refusal::Deadlock(_)));
        store.watches.send_replace(Watches::Stall);
        release(&one, &link).await;
        queue(&lagging, last).await;
    }
}

#[tokio::test(start_paused = true)]
async fn changes_at_another_coordinator_name_the_outer_lock() {
    let (one, other, _) = two_coordinators().await;
    let (mut changes, mut reported) = (other.changes(None), Vec::new());
    let a = take(&one, lasting("a", LONG)).await;
    release(&one, &take(&one, under(&a, "b")).await).await;
    while reported.len() < 3 {
        let Event::Changes(more) = changes.next().await else { panic!("changes are missing") };
        for (_, change) in more {
            let Change::Lock(change) = change else { continue };
            assert_eq!(change.attributes, None);
            reported.push(change.under);
        }
    }
    assert_eq!(reported, [None, Some(name("a")), Some(name("a"))]);
}

#[tokio::test(start_paused = true)]
async fn program_without_a_server_finds_that_it_would_wait_for_its_outer_lock() {
    let store = store();
    let a = take(&coordinator(&store, Scope::Own).await, lasting("a", LONG)).await;
    let inner = coordinator(&store, Scope::Own).await;
    assert!(matches!(refused(&inner, under(&a, "a")).await, Refusal::Deadlock(_)));
}
