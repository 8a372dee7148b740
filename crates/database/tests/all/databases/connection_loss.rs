//! The connection to the database breaks, or delays responses, during a write.

use std::time::Duration;

use tenure_core::{Acquire, Answer, Command, Granted, SubmitError};
use tenure_database::Database;
use tenure_store::vet::Proxy;

use super::servers::*;
use super::test_over;
use crate::fixture::*;

test_over! {
    postgres: write_without_a_response_is_reported_correctly,
        delayed_write_does_not_grant_a_lock_twice,
        requests_are_answered_while_a_write_is_unsettled;
    etcd: write_without_a_response_is_reported_correctly,
        delayed_write_does_not_grant_a_lock_twice,
        requests_are_answered_while_a_write_is_unsettled;
    redis: write_without_a_response_is_reported_correctly,
        delayed_write_does_not_grant_a_lock_twice;
}

/// A coordinator behind a proxy, and one with its own connection.
async fn coordinators(server: &Server) -> (Proxy, Database, Database) {
    let (proxy, store) = server.store_behind_proxy().await;
    (proxy, real_coordinator(&store).await, real_coordinator(&server.store().await).await)
}

/// How many writes the driver has given up.
fn failed_writes(coordinator: &Database) -> u64 {
    coordinator.metrics().writes_failed() + coordinator.metrics().unknown()
}

fn submit(
    coordinator: &Database,
    asked: &Acquire,
) -> tokio::task::JoinHandle<Result<Option<Granted>, SubmitError>> {
    let (coordinator, asked) = (coordinator.clone(), asked.clone());
    tokio::spawn(async move {
        let reply = coordinator.submit(Command::Acquire(Box::new(asked))).await?;
        Ok(match reply.answer {
            Answer::Granted(granted) => Some(*granted),
            _ => None,
        })
    })
}

async fn holder(coordinator: &Database, lock: &str) -> Option<tenure_core::Token> {
    let view = coordinator.lock(&name(lock)).await.unwrap();
    assert!(view.holders.len() <= 1, "{view:?}");
    view.holders.first().map(|holder| holder.holder.token)
}

/// Makes a lock known to a coordinator, so that the next request only writes.
async fn make_known(coordinator: &Database, lock: &str) {
    let held = take(coordinator, lasting(lock, Duration::ZERO)).await;
    release(coordinator, &held).await;
}

async fn write_without_a_response_is_reported_correctly(server: Server) {
    let (proxy, wired, direct) = coordinators(&server).await;
    for (round, cuts) in [true, false].into_iter().enumerate() {
        let lock = format!("a{round}");
        make_known(&wired, &lock).await;
        let asked = named(lasting(&lock, Duration::ZERO), "request-1");
        let failures = failed_writes(&wired);
        proxy.hold_answers_to(&format!("locks/{lock}"));
        let submitted = submit(&wired, &asked);
        wait_until(async || holder(&direct, &lock).await.is_some()).await;
        if cuts {
            proxy.cut();
        } else {
            // The driver gives up, and the write is repeated over another connection.
            wait_until(async || failed_writes(&wired) > failures).await;
        }
        proxy.let_go();
        let told = expect_soon(submitted).await.unwrap();
        let holding_token = holder(&direct, &lock).await.expect("it was granted");
        match told {
            Ok(granted) => assert_eq!(granted.expect("it is granted").token(), holding_token),
            Err(SubmitError::Unknown) => {}
            Err(error) => panic!("it was executed, but reported as {error}"),
        }
        assert_eq!(
            take(&wired, asked.clone()).await.token(),
            holding_token,
            "one request, one grant"
        );
        assert_eq!(take(&direct, asked).await.token(), holding_token, "one request, one grant");
    }
}

async fn delayed_write_does_not_grant_a_lock_twice(server: Server) {
    let (proxy, wired, direct) = coordinators(&server).await;
    make_known(&wired, "a").await;
    let late = named(lasting("a", Duration::ZERO), "request-1");
    let failures = failed_writes(&wired);
    proxy.hold_requests();
    let submitted = submit(&wired, &late);
    // The driver gives up its first connection, but what it sent there arrives.
    wait_until(async || failed_writes(&wired) > failures).await;
    // Only now: a coordinator that has heard of this grant would not write at all.
    let held = take(&direct, lasting("a", Duration::ZERO)).await;
    proxy.let_go();
    let told = expect_soon(submitted).await.unwrap();
    assert!(!matches!(told, Ok(Some(_))), "another client holds the lock: {told:?}");
    assert_eq!(holder(&direct, "a").await, Some(held.token()));
    assert!(matches!(release(&direct, &held).await, Answer::Released(_)));
    assert!(take(&wired, late).await.token() > held.token());
}

async fn requests_are_answered_while_a_write_is_unsettled(server: Server) {
    let (proxy, wired, direct) = coordinators(&server).await;
    make_known(&wired, "a").await;
    let session = open(&wired, LONG).await;
    proxy.hold_answers_to("locks/a");
    // Without a request id no client could return for the grant, and the coordinator would release it.
    let first = submit(&wired, &named(lasting("a", Duration::ZERO), "request-1"));
    wait_until(async || holder(&direct, "a").await.is_some()).await;
    let keep_alive = {
        let wired = wired.clone();
        tokio::spawn(async move { wired.submit(Command::KeepAlive { session }).await.map(drop) })
    };
    // The first caller was answered. Its write stays unsettled for now.
    assert_eq!(expect_soon(first).await.unwrap().err(), Some(SubmitError::Unknown));
    let second = expect_soon(submit(&wired, &lasting("a", Duration::ZERO))).await.unwrap();
    assert!(is_store_error(&second), "{second:?}");
    let kept = expect_soon(keep_alive).await.unwrap();
    assert!(is_store_error(&kept), "{kept:?}");
    proxy.let_go();
    wait_until(async || wired.submit(Command::KeepAlive { session }).await.is_ok()).await;
    let held = holder(&direct, "a").await;
    assert!(held.is_some(), "the lock is still held");
}
