//! Requests for a lock that another coordinator writes without a pause.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{Acquire, Answer, Claim, Command, Granted, Life, Want};
use tenure_database::{Database, Scope};
use tenure_store::{Key, Page, Prefix, Store};
use tokio::time::{Instant, sleep};

use crate::faulty_store::{WriteFault, with_write_faults};
use crate::fixture::*;
use crate::overload::renewal_of;

/// Two attempts that conflict, a request to yield, and the attempts until it takes effect.
const CALLS_MAX: u32 = 12;

fn shared(ttl: Duration) -> Acquire {
    let wants = [Want { name: name("a"), claim: Claim::Shared }].into_iter().collect();
    Acquire { wants, life: Life::Own(ttl), ..acquire("a", LONG) }
}

/// Starts a coordinator with one client, which takes and releases the shared lock until an exclusive waiter is before it.
async fn keep_busy(store: &Arc<dyn Store>, scope: Scope) {
    let busy = coordinator(store, scope).await;
    // The library follows the changes of its session.
    let mut changes = busy.session_changes(open(&busy, LONG).await.id.into(), None);
    tokio::spawn(async move { changes.next().await });
    tokio::spawn(async move {
        while let Answer::Granted(grant) = submit_acquire(&busy, shared(LONG)).await.answer {
            release(&busy, &grant).await;
        }
    });
}

async fn renew(coordinator: &Database, grant: &Granted) {
    let answer = coordinator.submit(renewal_of(grant)).await.unwrap().answer;
    assert!(matches!(answer, Answer::Renewed(_)), "{answer:?}");
}

async fn has_yield_request(store: &Arc<dyn Store>) -> bool {
    let (requests, page) = (Prefix::new("yields/").unwrap(), Page { after: None, limit: 1 });
    !store.list(&requests, page).await.unwrap().rows.is_empty()
}

#[tokio::test(start_paused = true)]
async fn holder_renews_and_waiter_joins_within_a_few_calls() {
    for scope in [Scope::All, Scope::Own] {
        for latency in [2, 30, 200].map(Duration::from_millis) {
            let store = store_with_latency(latency);
            let server = coordinator(&store, Scope::All).await;
            let grant = take(&server, shared(LONG)).await;
            keep_busy(&store, scope).await;
            // Paused clock.
            sleep(20 * latency).await;
            let began = Instant::now();
            renew(&server, &grant).await;
            assert!(began.elapsed() < CALLS_MAX * latency, "{scope:?}: {:?}", began.elapsed());
            // Paused clock.
            sleep(20 * latency).await;
            let began = Instant::now();
            queue(&server, lasting("a", LONG)).await;
            assert!(began.elapsed() < CALLS_MAX * latency, "{scope:?}: {:?}", began.elapsed());
            wait_until(async || !has_yield_request(&store).await).await;
        }
    }
}

/// `tenure renew` exits at once, and the others would go on yielding.
#[tokio::test(start_paused = true)]
async fn program_without_a_server_withdraws_its_request_before_it_replies() {
    let store = store();
    let is_slow = |key: &Key| key.as_str().starts_with("yields/");
    let slow = with_write_faults(&store, move |key| WriteFault {
        before: if is_slow(key) { 10 * LATENCY } else { Duration::ZERO },
        ..WriteFault::default()
    });
    let program = coordinator(&slow, Scope::Own).await;
    let grant = take(&program, shared(LONG)).await;
    keep_busy(&store, Scope::All).await;
    // Paused clock.
    sleep(20 * LATENCY).await;
    renew(&program, &grant).await;
    assert!(!has_yield_request(&store).await);
}

#[tokio::test(start_paused = true)]
async fn slow_coordinator_costs_no_holder_its_lock() {
    let (store, ttl) = (store(), Duration::from_secs(1));
    let slow = with_write_faults(&store, move |key| WriteFault {
        before: if key.as_str().starts_with("locks/") { 2 * LATENCY + ttl } else { Duration::ZERO },
        ..WriteFault::default()
    });
    let (server, slow) =
        (coordinator(&store, Scope::All).await, coordinator(&slow, Scope::All).await);
    let grant = take(&server, shared(ttl)).await;
    let waiter = Command::Acquire(Box::new(lasting("a", LONG)));
    tokio::spawn(async move { slow.submit(waiter).await.is_ok() });
    for _ in 0..30 {
        // Paused clock.
        sleep(ttl / 3).await;
        let began = Instant::now();
        renew(&server, &grant).await;
        assert!(began.elapsed() < ttl / 3, "{:?}", began.elapsed());
    }
}
