//! Deadlocks whose requests arrive together at different coordinators.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tenure_core::{
    Acquire, Answer, Claim, Command, Convert, Granted, Owner, Refusal, Settled, Want,
};
use tenure_database::{Database, Outcome, Reply, Scope};
use tokio::time::Instant;

use crate::counted_store::{Cost, Watches};
use crate::fixture::*;
use crate::nested_locks::{two_coordinators, under};

fn by(owner: &str, lock: &str) -> Acquire {
    Acquire { owner: Some(Owner::new(owner).unwrap()), ..lasting(lock, LONG) }
}

fn shared(acquire: Acquire) -> Acquire {
    let wants = vec![Want { claim: Claim::Shared, ..acquire.wants[0].clone() }];
    Acquire { wants, ..acquire }
}

fn is_deadlock(answer: &Answer) -> bool {
    matches!(answer, Answer::Refused(it) if matches!(**it, Refusal::Deadlock(_)))
}

async fn ends_in_deadlock(outcome: Outcome) -> bool {
    let settled = expect_soon(outcome).await;
    matches!(settled, Ok(Settled::Refused(it)) if matches!(*it, Refusal::Deadlock(_)))
}

#[derive(Clone, Copy, Debug)]
enum Wait {
    OfOwner,
    InSession,
    Nested,
    ForSeveral,
    Upgrade,
}

/// Lets an owner take `own`, and returns its command that waits for `next`.
async fn prepare(server: &Database, wait: Wait, own: &str, next: &str) -> Command {
    let mut request = by(own, next);
    let mut first = by(own, own);
    match wait {
        Wait::InSession => {
            let session = open(server, Duration::from_secs(600)).await;
            (first, request) = (in_session(first, session), in_session(request, session));
        }
        Wait::Upgrade => first = shared(first),
        Wait::ForSeveral => request = of_many(&[&format!("-{own}"), next], request),
        Wait::OfOwner | Wait::Nested => {}
    }
    let grant: Granted = take(server, first).await;
    match wait {
        Wait::Nested => Command::Acquire(Box::new(under(&grant, next))),
        Wait::Upgrade => Command::Convert(Box::new(Convert {
            caller: caller(),
            name: name(next),
            lease: take(server, shared(request)).await.lease.unwrap().hash(),
            to: Claim::Exclusive,
            if_token: None,
            wait: LONG,
            attributes: Default::default(),
        })),
        _ => Command::Acquire(Box::new(named(request, "second-request"))),
    }
}

#[tokio::test(start_paused = true)]
async fn simultaneous_deadlocks_are_refused() {
    use Wait::{ForSeveral, InSession, Nested, OfOwner, Upgrade};
    for trial in 0..100 {
        let store = store_with_latency(Duration::from_millis(trial as u64 + 1));
        let wait = [OfOwner, InSession, Nested, ForSeveral, Upgrade][trial % 5];
        let locks = &["a", "b", "c"][..2 + trial % 2];
        let mut requests = Vec::new();
        for (index, own) in locks.iter().enumerate() {
            let server = Arc::new(coordinator(&store, Scope::All).await);
            let command = prepare(&server, wait, own, locks[(index + 1) % locks.len()]).await;
            requests.push((server, command));
        }
        let replies = join_all(requests.iter().map(|(server, it)| server.submit(it.clone()))).await;
        let replies: Vec<Reply> = replies.into_iter().map(Result::unwrap).collect();
        assert!(replies.iter().any(|it| is_deadlock(&it.answer)), "{trial}, {wait:?}: {replies:?}");
        for (reply, next) in replies.iter().zip(locks.iter().cycle().skip(1)) {
            let waiters = requests[0].0.lock(&name(next)).await.unwrap().queue_length;
            assert_eq!(waiters == 0, is_deadlock(&reply.answer), "{trial}, {wait:?}: {reply:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn owner_that_holds_nothing_pays_for_no_search() {
    let (one, other, store) = two_coordinators().await;
    take(&one, by("ann", "a")).await;
    other.catch_up().await.unwrap();
    store.take_cost();
    let started_at = Instant::now();
    let _waiting = queue(&other, by("bob", "a")).await;
    assert_eq!(started_at.elapsed(), LATENCY);
    assert_eq!(store.take_cost(), Cost { writes: 1, ..Cost::default() });
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(store.take_cost().cursors, 0);
}

#[tokio::test(start_paused = true)]
async fn deadlock_is_found_once_the_owners_grant_is_observed() {
    let (one, lagging, store) = two_coordinators().await;
    store.watches.send_replace(Watches::Stall);
    take(&one, by("ann", "a")).await;
    take(&one, by("bob", "b")).await;
    let _waiting = queue(&one, by("ann", "b")).await;
    let request = named(by("bob", "a"), "second-request");
    let (_, outcome) = queue(&lagging, request.clone()).await;
    store.watches.send_replace(Watches::Report);
    assert!(ends_in_deadlock(outcome).await);
    assert!(matches!(refused(&lagging, request).await, Refusal::RequestFinished { .. }));
    assert!(matches!(refused(&lagging, by("bob", "a")).await, Refusal::Deadlock(_)));
}

#[tokio::test(start_paused = true)]
async fn search_delays_no_grant_and_no_other_client() {
    let (one, lagging, store) = two_coordinators().await;
    take(&lagging, by("bob", "b")).await;
    store.watches.send_replace(Watches::Stall);
    let a = take(&one, by("ann", "a")).await;
    let started_at = Instant::now();
    let ((_, outcome), _) = tokio::join!(queue(&lagging, by("bob", "a")), async {
        wait_until(async || one.lock(&name("a")).await.unwrap().queue_length == 1).await;
        release(&lagging, &a).await
    });
    granted(outcome).await;
    assert!(started_at.elapsed() < Duration::from_millis(100));
}

#[tokio::test(start_paused = true)]
async fn failed_search_leaves_the_request_waiting() {
    let (one, lagging, store) = two_coordinators().await;
    take(&lagging, by("bob", "b")).await;
    store.watches.send_replace(Watches::Stall);
    let a = take(&one, by("ann", "a")).await;
    let (_, outcome) = queue(&lagging, by("bob", "a")).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    release(&one, &a).await;
    granted(outcome).await;
}
