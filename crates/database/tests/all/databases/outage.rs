//! The database is not available, at the start or while clients wait.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{Command, SubmitError, Unready};
use tenure_database::{Database, OpenError, Scope};
use tenure_runtime::SystemRuntime;

use super::servers::*;
use super::test_over;
use crate::fixture::*;

test_over! {
    postgres: start_without_a_database_fails_and_can_be_repeated,
        waiters_keep_their_places_during_an_outage;
    etcd: start_without_a_database_fails_and_can_be_repeated,
        waiters_keep_their_places_during_an_outage;
    redis: waiters_keep_their_places_during_an_outage;
}

async fn start_without_a_database_fails_and_can_be_repeated(server: Server) {
    let store = server.store().await;
    server.kill();
    let refused = expect_soon(server.try_store()).await.err().expect("the database is not running");
    assert!(matches!(refused, tenure_store::OpenError::Unavailable { .. }), "{refused}");
    let runtime = Arc::new(SystemRuntime::current());
    let refused = expect_soon(try_coordinator(&store, Scope::All, runtime)).await.unwrap_err();
    assert!(matches!(refused, OpenError::Store(_)), "{refused}");
    server.start_again();
    let coordinator = real_coordinator(&server.store().await).await;
    take(&coordinator, lasting("a", Duration::ZERO)).await;
}

async fn waiters_keep_their_places_during_an_outage(server: Server) {
    let one = real_coordinator(&server.store().await).await;
    let other = real_coordinator(&server.store().await).await;
    let held = take(&one, lasting("a", Duration::ZERO)).await;
    let session = open(&one, LONG).await;
    let in_session = |request| in_session(named(lasting("a", LONG), request), session);
    let (_, first) = queue(&one, in_session("request-1")).await;
    let (_, second) = queue(&other, in_session("request-2")).await;
    let (_, third) = queue(&one, in_session("request-3")).await;

    server.kill();
    tokio::join!(
        acquire_fails(&one, "a"),
        acquire_fails(&one, "b"),
        acquire_fails(&other, "a"),
        acquire_fails(&other, "b"),
        async {
            let read = expect_soon(one.lock(&name("a"))).await;
            assert!(matches!(read, Err(SubmitError::Unavailable(_))), "{read:?}");
        },
    );
    assert_eq!(one.status().reason, Some(Unready::StoreDown));
    server.start_again();
    wait_until(async || one.status().ready && other.status().ready).await;

    let mut before = held;
    for outcome in [first, second, third] {
        wait_until(async || try_release(&one, &before).await.is_ok()).await;
        let next = granted(outcome).await;
        assert!(next.token() > before.token());
        before = next;
    }
}

async fn acquire_fails(coordinator: &Database, lock: &str) {
    let asked = Command::Acquire(Box::new(lasting(lock, Duration::ZERO)));
    let answer = expect_soon(coordinator.submit(asked)).await;
    assert!(is_store_error(&answer), "{answer:?}");
}

async fn try_release(
    coordinator: &Database,
    granted: &tenure_core::Granted,
) -> Result<(), SubmitError> {
    let lease = granted.lease.expect("it is known");
    let release = tenure_core::Release {
        caller: caller(),
        name: Some(granted.locks[0].name.clone()),
        target: tenure_core::Target::Lease(lease.hash()),
        names: vec![],
        request: None,
        receipt: None,
    };
    coordinator.submit(Command::Release(Box::new(release))).await.map(drop)
}
