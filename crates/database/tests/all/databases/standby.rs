//! PostgreSQL's wait for its synchronous standby is interrupted.

use std::time::Duration;

use tenure_core::{Answer, Command, SubmitError};
use tenure_test_databases::postgres::Postgres;

use super::servers::{open_store, real_coordinator};
use crate::fixture::{LONG, in_session, lasting, named, open, refused, wait_until};

async fn check_grant_waits_for_the_standby(interrupt: impl FnOnce(&Postgres)) {
    let primary = Postgres::start(&[]).unwrap();
    let standby = primary.replica().unwrap();
    let connect = async |server: &Postgres, options: &str| {
        let url = format!("postgres://{}@127.0.0.1:{}/postgres", server.login(), server.port);
        real_coordinator(&open_store(&format!("{url}?timeout=6{options}")).await).await
    };
    let (first, second) = (connect(&primary, "").await, connect(&primary, "").await);
    let session = open(&first, LONG).await;
    second.submit(Command::KeepAlive { session }).await.unwrap();
    let request = named(lasting("payroll", Duration::ZERO), "request-of-the-test-1");
    let request = Command::Acquire(in_session(request, session).into());

    standby.kill().unwrap();
    let (reply, repeated) = tokio::join!(first.submit(request.clone()), async {
        wait_until(async || primary.has_waiting_commit().unwrap()).await;
        interrupt(&primary);
        let visible = "SELECT count(*) FROM tenure.kv WHERE key = 'locks/payroll'::bytea";
        wait_until(async || primary.sql("postgres", visible).unwrap().trim() == "1").await;
        second.submit(request.clone()).await
    });
    assert!(matches!(reply, Err(SubmitError::Unknown)), "{reply:?}");
    assert!(repeated.is_err(), "{repeated:?}");

    standby.start_again().unwrap();
    wait_until(async || {
        second.submit(request.clone()).await.is_ok_and(|it| matches!(it.answer, Answer::Granted(_)))
    })
    .await;
    primary.kill().unwrap();
    standby.promote().unwrap();
    // Without a pause, only the data of the standby can refuse it.
    refused(&connect(&standby, "&lost_writes=accept").await, lasting("payroll", Duration::ZERO))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restart_of_the_primary_grants_nothing() {
    check_grant_waits_for_the_standby(|primary| {
        primary.kill().unwrap();
        primary.start_again().unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn terminated_commit_grants_nothing() {
    check_grant_waits_for_the_standby(|primary| {
        primary.interrupt_commits("pg_terminate_backend").unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_commit_grants_nothing() {
    check_grant_waits_for_the_standby(|primary| {
        primary.interrupt_commits("pg_cancel_backend").unwrap();
    })
    .await;
}
