//! Delayed responses and requests, and data that outlives its record.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tenure_core::{
    Acquire, Answer, Cancel, Command, FormatVersion, Granted, Life, Refusal, RequestId, SubmitError,
};
use tenure_database::{Database, Scope};
use tenure_store::{Expected, Found, Key, Store, StoreError};

use crate::faulty_store::{WriteFault, with_write_faults};
use crate::fixture::*;
use crate::format_versions::start_with;

async fn holders(coordinator: &Database, lock: &str) -> usize {
    coordinator.lock(&name(lock)).await.unwrap().holders.len()
}

/// Acquires a lock, and waits for it if necessary.
async fn acquire_or_wait(coordinator: &Database, lock: &str) -> Granted {
    let reply =
        submit_acquire(coordinator, Acquire { life: Life::Own(LONG), ..acquire(lock, LONG) }).await;
    match (reply.answer, reply.outcome) {
        (Answer::Granted(granted), _) => *granted,
        (_, Some(outcome)) => granted(outcome).await,
        (other, None) => panic!("not granted: {other:?}"),
    }
}

/// Deletes a record like a server after an idle hour.
async fn delete_record(store: &Arc<dyn Store>, lock: &str) {
    let key = Key::new(&format!("locks/{lock}")).unwrap();
    let Found::Row(row) = store.get(&key).await.unwrap() else { panic!("it is not there") };
    store.write_if(&key, None, Expected::Revision(row.revision)).await.unwrap();
}

/// A store whose writes of locks have a fault that depends on a number of milliseconds.
fn slow(
    store: &Arc<dyn Store>,
    fault: impl Fn(Duration) -> WriteFault + Send + Sync + 'static,
) -> (Arc<dyn Store>, Arc<AtomicU64>) {
    let millis = Arc::new(AtomicU64::new(0));
    let now = millis.clone();
    let store = with_write_faults(store, move |key| match key.as_str().starts_with("locks/") {
        true => fault(Duration::from_millis(now.load(Ordering::Relaxed))),
        false => WriteFault::default(),
    });
    (store, millis)
}

#[tokio::test(start_paused = true)]
async fn deadline_of_a_deleted_record_ends_nothing_in_the_next() {
    const LOCKS: usize = 100;
    let ttl = Duration::from_secs(3);
    let own = |lock: &str| Acquire { life: Life::Own(ttl), ..acquire(lock, Duration::ZERO) };
    let store = store();
    let program = coordinator(&store, Scope::Own).await;
    let other = coordinator(&store, Scope::Own).await;
    let names: Vec<String> = (0..LOCKS).map(|number| format!("nightly-{number}")).collect();
    for lock in &names {
        let held = take(&other, own(lock)).await;
        refused(&program, own(lock)).await;
        release(&other, &held).await;
        delete_record(&store, lock).await;
    }
    tokio::time::sleep(ttl).await;
    let next = coordinator(&store, Scope::Own).await;
    for lock in &names {
        take(&next, own(lock)).await;
        refused(&program, own(lock)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn new_record_reuses_no_ticket_of_a_deleted_one() {
    let store = store();
    let mut tickets = Vec::new();
    for _ in 0..2 {
        let one = coordinator(&store, Scope::Own).await;
        let held = take(&one, acquire("a", Duration::ZERO)).await;
        tickets.push(held.ticket);
        release(&one, &held).await;
        delete_record(&store, "a").await;
    }
    // Otherwise a waiter that was suspended meanwhile could take over the grant of another client.
    assert_ne!(tickets[0], tickets[1]);
}

#[tokio::test(start_paused = true)]
async fn grant_without_a_caller_is_released() {
    let (late, millis) = slow(&store(), |before| WriteFault { before, ..WriteFault::default() });
    let one = coordinator(&late, Scope::All).await;
    let session = open(&one, LONG).await;
    millis.store(300, Ordering::Relaxed);
    let asked = Command::Acquire(Box::new(in_session(acquire("a", Duration::ZERO), session)));
    let hangs_up = tokio::time::timeout(Duration::from_millis(100), one.submit(asked)).await;
    assert!(hangs_up.is_err());
    millis.store(0, Ordering::Relaxed);
    acquire_or_wait(&one, "a").await;
}

#[tokio::test(start_paused = true)]
async fn request_whose_caller_left_is_executed_later_and_before_newer_ones() {
    let (late, millis) = slow(&store(), |before| WriteFault { before, ..WriteFault::default() });
    let one = coordinator(&late, Scope::All).await;
    millis.store(300, Ordering::Relaxed);
    let asked = Command::Acquire(Box::new(named(lasting("a", Duration::ZERO), "request-1")));
    assert!(tokio::time::timeout(Duration::from_millis(5), one.submit(asked)).await.is_err());
    assert_eq!(holders(&one, "a").await, 0, "a read does not wait for the write");
    let refusal = refused(&one, acquire("a", Duration::ZERO)).await;
    assert!(matches!(refusal, Refusal::Held(_)), "{refusal:?}");
}

#[tokio::test(start_paused = true)]
async fn grant_that_is_too_late_to_report_has_an_unknown_outcome() {
    let plain = store();
    let (late, millis) = slow(&plain, |after| WriteFault { after, ..WriteFault::default() });
    let (one, other) =
        (coordinator(&late, Scope::All).await, coordinator(&plain, Scope::All).await);
    let session = open(&one, Duration::from_secs(1)).await;
    let coordinator = other.clone();
    let keep_alives = tokio::spawn(async move {
        loop {
            coordinator.submit(Command::KeepAlive { session }).await.unwrap();
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
    });
    millis.store(1500, Ordering::Relaxed);
    let asked = in_session(acquire("a", Duration::ZERO), session);
    let answer = one.submit(Command::Acquire(Box::new(asked))).await;
    assert!(matches!(answer, Err(SubmitError::Unknown)), "{answer:?}");
    millis.store(0, Ordering::Relaxed);
    // The client has no request id to return with: the lock is free again, although the session lives.
    acquire_or_wait(&other, "a").await;
    keep_alives.abort();
}

#[tokio::test(start_paused = true)]
async fn client_that_returned_elsewhere_keeps_a_late_grant() {
    let plain = store();
    let (late, millis) = slow(&plain, |after| WriteFault { after, ..WriteFault::default() });
    let (one, other) =
        (coordinator(&late, Scope::All).await, coordinator(&plain, Scope::All).await);
    let asked = || Acquire { life: Life::Own(Duration::from_secs(2)), ..acquire("a", LONG) };
    let held = take(&one, Acquire { life: Life::Own(LONG), ..asked() }).await;
    let (queued, outcome) = queue(&one, asked()).await;
    millis.store(3000, Ordering::Relaxed);
    let releasing = one.clone();
    let released = tokio::spawn(async move { release(&releasing, &held).await });
    wait_until(async || other.lock(&name("a")).await.unwrap().queue_length == 0).await;
    // The client has received the id of its request, and uses another server from now on.
    outcome.leave(true);
    for _ in 0..16 {
        take(&other, named(asked(), queued.request.as_str())).await;
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    released.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn late_copy_of_a_numbered_request_is_rejected() {
    let one = coordinator(&store(), Scope::All).await;
    let session = open(&one, LONG).await;
    let asked = || named(in_session(acquire("a", Duration::ZERO), session), "seq-0000000001");
    let held = take(&one, asked()).await;
    release(&one, &held).await;
    for number in 0..20 {
        let other = named(acquire("a", Duration::ZERO), &format!("other-request-{number}"));
        let other = take(&one, other).await;
        release(&one, &other).await;
    }
    refused(&one, asked()).await;
}

#[tokio::test(start_paused = true)]
async fn numbered_request_that_was_cancelled_before_it_arrived_is_rejected() {
    let one = coordinator(&store(), Scope::All).await;
    let session = open(&one, LONG).await;
    let id = "seq-0000000001";
    let (names, request) = (vec![name("a")], RequestId::new(id).unwrap());
    let cancel = Cancel {
        caller: caller(),
        names,
        session: Some(session),
        request,
        attributes: Default::default(),
    };
    let answer = one.submit(Command::Cancel(Box::new(cancel))).await.unwrap().answer;
    assert!(matches!(answer, Answer::Released(released) if released.cancelled));
    refused(&one, named(in_session(acquire("a", Duration::ZERO), session), id)).await;
}

#[tokio::test(start_paused = true)]
async fn creation_of_a_record_is_not_retried_for_long() {
    let plain = store();
    // With a later format, only a server can delete a record safely.
    drop(start_with(&plain, FormatVersion::OLDEST_WRITTEN).await.unwrap());
    let (cut_off, cut) = slow(&plain, |cut| {
        let error = (!cut.is_zero()).then(|| StoreError::Unknown("cut".into()));
        WriteFault { error, ..WriteFault::default() }
    });
    let one = coordinator(&cut_off, Scope::All).await;
    let other = coordinator(&plain, Scope::Own).await;
    cut.store(1, Ordering::Relaxed);
    let asked = Command::Acquire(Box::new(named(lasting("a", Duration::ZERO), "request-1")));
    assert!(one.submit(asked).await.is_err());
    let mut last = 0;
    for _ in 0..40 {
        let held = take(&other, acquire("a", Duration::ZERO)).await;
        last = held.token().get();
        release(&other, &held).await;
    }
    delete_record(&plain, "a").await;
    tokio::time::sleep(Duration::from_secs(600)).await;
    cut.store(0, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(holders(&other, "a").await, 0, "the creation was executed after all");
    let next = coordinator(&plain, Scope::Own).await;
    let token = acquire_or_wait(&next, "a").await.token().get();
    assert!(token > last, "{token} after {last}");
}
