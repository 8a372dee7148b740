//! Grants that end earlier than their TTL said.

use std::time::Duration;

use tenure_core::{
    Acquire, Answer, Command, FirstHolder, Granted, Life, Occupancy, Refusal, Renew, Shorten,
    Target,
};
use tenure_database::{Database, Scope};
use tokio::time::sleep;

use crate::fixture::*;

async fn holder(coordinator: &Database, lock: &str) -> FirstHolder {
    match occupancy(coordinator, &name(lock)).await.unwrap() {
        Occupancy::Held(holder) => holder,
        other => panic!("{lock} is {other:?}"),
    }
}

async fn shorten(coordinator: &Database, granted: &Granted, ttl: Duration) {
    let (lease, if_expires_at) =
        (granted.lease.unwrap().hash(), holder(coordinator, "a").await.expires_at);
    let shorten =
        Shorten { name: name("a"), lease, ttl, if_expires_at, attributes: Default::default() };
    let answer = coordinator.submit(Command::Shorten(Box::new(shorten))).await.unwrap().answer;
    assert!(matches!(&answer, Answer::Renewed(it) if it.locks == granted.locks), "{answer:?}");
}

#[tokio::test(start_paused = true)]
async fn all_locks_of_a_grant_are_shortened_at_another_coordinator() {
    let store = store();
    let one = coordinator(&store, Scope::Own).await;
    let granted = take(&one, of_many(&["a", "b"], lasting("a", Duration::ZERO))).await;
    let other = coordinator(&store, Scope::All).await;
    shorten(&other, &granted, TTL).await;
    sleep(2 * TTL).await;
    take(&one, of_many(&["a", "b"], acquire("a", Duration::ZERO))).await;
}

#[tokio::test(start_paused = true)]
async fn deadline_that_returns_after_a_shortening_is_counted_anew() {
    let (store, ttl) = (store(), Duration::from_secs(10));
    let first = coordinator(&store, Scope::Own).await;
    let granted =
        take(&first, Acquire { life: Life::Own(ttl), ..acquire("a", Duration::ZERO) }).await;
    sleep(ttl / 2).await;
    // It has not seen the record yet, so its logical time is behind.
    let second = coordinator(&store, Scope::Own).await;
    shorten(&second, &granted, TTL).await;
    let shortened = holder(&second, "a").await;
    let to_first_deadline = shortened.expires_in + granted.expires_at.since(shortened.expires_at);
    let target = Target::Lease(granted.lease.unwrap().hash());
    let renew = Renew {
        caller: caller(),
        name: None,
        target,
        ttl: Some(to_first_deadline),
        note: None,
        attributes: Default::default(),
    };
    second.submit(Command::Renew(Box::new(renew))).await.unwrap();
    assert_eq!(holder(&second, "a").await.expires_at, granted.expires_at);
    sleep(ttl * 3 / 4).await;
    assert!(matches!(refused(&first, acquire("a", Duration::ZERO)).await, Refusal::Held(_)));
}
