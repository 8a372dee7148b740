//! The database has no space left, or does not permit writes.

use std::time::Duration;

use tenure_core::{Answer, Command, SubmitError, Unready};

use super::servers::*;
use super::test_over;
use crate::fixture::*;

test_over! {
    postgres: full_database_rejects_locks_and_loses_none,
        write_of_unknown_outcome_stays_unknown_when_the_next_is_rejected,
        missing_permission_is_not_reported_as_a_full_disk;
    etcd: full_database_rejects_locks_and_loses_none,
        write_of_unknown_outcome_stays_unknown_when_the_next_is_rejected;
    redis: full_database_rejects_locks_and_loses_none;
}

async fn full_database_rejects_locks_and_loses_none(server: Server) {
    let coordinator = real_coordinator(&server.store().await).await;
    let held = take(&coordinator, lasting("a", Duration::ZERO)).await;
    let (_, outcome) = queue(&coordinator, lasting("a", LONG)).await;
    server.fill();
    let asked = Command::Acquire(Box::new(lasting("b", Duration::ZERO)));
    let answer = expect_soon(coordinator.submit(asked)).await;
    let is_expected = |error| match error {
        SubmitError::Unavailable(why) => why == Unready::StorageFull,
        // etcd also reports this for a write that it has executed.
        SubmitError::Unknown => matches!(server, Server::Etcd(_)),
    };
    assert!(answer.err().is_some_and(is_expected), "it was not executed");
    let known = expect_soon(coordinator.check(&name("a"), held.token())).await.unwrap();
    assert!(known.0, "reads still work, and the lock is held");
    assert_eq!(coordinator.status().reason, Some(Unready::StorageFull), "also after a read");
    let asked = Command::Acquire(Box::new(lasting("c", Duration::ZERO)));
    let answer = expect_soon(coordinator.submit(asked)).await;
    assert_eq!(answer.err(), Some(SubmitError::Unavailable(Unready::StorageFull)));
    server.allow_writes();
    wait_until(async || coordinator.status().ready).await;
    assert!(matches!(release(&coordinator, &held).await, Answer::Released(_)));
    let next = granted(outcome).await;
    assert!(next.token() > held.token());
    // A write of `b` that was executed after all is undone first.
    let reply = submit_acquire(&coordinator, lasting("b", LONG)).await;
    match reply.outcome {
        Some(outcome) => drop(granted(outcome).await),
        None => assert!(matches!(reply.answer, Answer::Granted(_)), "{:?}", reply.answer),
    }
}

async fn missing_permission_is_not_reported_as_a_full_disk(server: Server) {
    let coordinator = real_coordinator(&server.store().await).await;
    server.forbid();
    let asked = Command::Acquire(Box::new(lasting("b", Duration::ZERO)));
    let answer = expect_soon(coordinator.submit(asked)).await;
    assert_eq!(answer.err(), Some(SubmitError::Unavailable(Unready::StoreRefused)));
    wait_until(async || coordinator.status().reason == Some(Unready::StoreRefused)).await;
    server.allow_writes();
    wait_until(async || coordinator.status().ready).await;
}

async fn write_of_unknown_outcome_stays_unknown_when_the_next_is_rejected(server: Server) {
    let (proxy, store) = server.store_behind_proxy().await;
    let coordinator = real_coordinator(&store).await;
    let direct = real_coordinator(&server.store().await).await;
    let asked = named(lasting("a", Duration::ZERO), "request-1");
    // The record is known, so that nothing is read before the write. The lock is free, so that its expiry is not
    // written.
    let before = take(&coordinator, lasting("a", Duration::ZERO)).await;
    release(&coordinator, &before).await;
    wait_until(async || direct.lock(&name("a")).await.unwrap().holders.is_empty()).await;
    proxy.hold_answers_to("locks/a");
    let submitted = tokio::spawn({
        let (coordinator, asked) = (coordinator.clone(), asked.clone());
        async move { coordinator.submit(Command::Acquire(Box::new(asked))).await }
    });
    wait_until(async || !direct.lock(&name("a")).await.unwrap().holders.is_empty()).await;
    server.forbid();
    proxy.cut();
    proxy.let_go();
    let answer = expect_soon(submitted).await.unwrap();
    let told = match &answer {
        Err(SubmitError::Unknown) => true,
        Ok(reply) => matches!(reply.answer, Answer::Granted(_)),
        Err(SubmitError::Unavailable(_)) => false,
    };
    assert!(told, "it was executed: {answer:?}");
    server.allow_writes();
    let again = take(&direct, asked).await;
    assert_eq!(direct.lock(&name("a")).await.unwrap().holders[0].holder.token, again.token());
}
