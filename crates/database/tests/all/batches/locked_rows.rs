//! Another transaction locks rows of the database, and only their own clients wait.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tenure_core::{
    Answer, Command, Condition, Granted, Put, Renew, RowKey, RowName, RowValue, SessionHandle,
    SubmitError, TableName, Target, Unready, WriteRow,
};
use tenure_database::Database;
use tokio::time::{Instant, sleep, timeout};

use super::batching_store::{BatchingStore, CALL_TIME, STUCK_TIME};
use super::{PROMPTLY, SESSION_TTL, open_sessions, server_of, time_to_grant, time_to_keep_alive};
use crate::fixture::*;

const CLIENT_TIMEOUT: Duration = Duration::from_millis(200);
/// More than the store has slots.
const LOCKED_ROWS: usize = 12;

async fn server() -> (Arc<BatchingStore>, Database) {
    server_of("postgres").await
}

fn key_of(session: &SessionHandle) -> String {
    format!("sessions/{}", session.id)
}

fn renewal(grant: &Granted) -> Command {
    Command::Renew(Box::new(Renew {
        caller: caller(),
        name: None,
        target: Target::Lease(grant.lease.unwrap().hash()),
        ttl: None,
        note: None,
        attributes: Default::default(),
    }))
}

fn row_write(number: usize, condition: Condition) -> Command {
    let key = RowKey::new(number.to_string()).unwrap();
    Command::WriteRow(Box::new(WriteRow {
        caller: caller(),
        name: RowName::new(TableName::new("t").unwrap(), key).unwrap(),
        condition,
        put: Put::Value { value: RowValue::new("1").unwrap(), topic: None, session: None },
        request: None,
    }))
}

/// A client sends the command again and again, and leaves each time after `limit`.
fn repeat(server: &Database, command: Command, limit: Duration) {
    let server = server.clone();
    tokio::spawn(async move {
        loop {
            drop(timeout(limit, server.submit(command.clone())).await);
            // Paused clock.
            sleep(CALL_TIME).await;
        }
    });
}

/// Lasts beyond the TTL of the sessions.
async fn assert_others_are_served(server: &Database) {
    let session = open(server, LONG).await;
    for number in 0..200 {
        // Paused clock.
        sleep(SESSION_TTL / 100).await;
        assert!(time_to_keep_alive(server, session).await < PROMPTLY);
        let acquire = lasting(&format!("other/{number}"), Duration::ZERO);
        assert!(time_to_grant(server.clone(), acquire).await.unwrap() < PROMPTLY);
        assert!(server.status().ready);
    }
}

#[tokio::test(start_paused = true)]
async fn locked_sessions_locks_and_rows_delay_no_other_client() {
    for limit in [CLIENT_TIMEOUT, LONG] {
        let (store, server) = server().await;
        let sessions = open_sessions(&server, LOCKED_ROWS).await;
        for (number, session) in sessions.iter().copied().enumerate() {
            let grant = take(&server, lasting(&format!("a/{number}"), Duration::ZERO)).await;
            server.submit(row_write(number, Condition::Absent)).await.unwrap();
            for command in [
                Command::KeepAlive { session },
                renewal(&grant),
                row_write(number, Condition::Present),
            ] {
                repeat(&server, command, limit);
            }
        }
        store.lock_rows(sessions.iter().map(key_of).chain(["locks/a/".into(), "rows/".into()]));
        assert_others_are_served(&server).await;
    }
}

#[tokio::test(start_paused = true)]
async fn waiter_with_a_locked_session_delays_no_renewal_of_the_holder() {
    let (store, server) = server().await;
    let grant = take(&server, lasting("a", Duration::ZERO)).await;
    let session = open(&server, SESSION_TTL).await;
    let _waiter = queue(&server, in_session(acquire("a", LONG), session)).await;
    store.lock_rows([key_of(&session)]);
    let attempt = in_session(acquire("a", Duration::ZERO), session);
    repeat(&server, Command::Acquire(Box::new(attempt)), LONG);
    for _ in 0..100 {
        sleep(SESSION_TTL / 30).await;
        let reply = timeout(PROMPTLY, server.submit(renewal(&grant))).await.unwrap().unwrap();
        assert!(matches!(reply.answer, Answer::Renewed(_)), "{reply:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn write_waits_for_its_row_and_is_then_refused() {
    let (store, server) = server().await;
    let session = open(&server, LONG).await;
    store.lock_rows([key_of(&session)]);
    let refused = server.submit(Command::KeepAlive { session }).await.unwrap_err();
    assert_eq!(refused, SubmitError::Unavailable(Unready::Overloaded));
    let unlock = async {
        sleep(STUCK_TIME).await;
        store.lock_rows([]);
    };
    let (took, ()) = tokio::join!(time_to_keep_alive(&server, session), unlock);
    assert!(took > STUCK_TIME, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn key_has_one_write_in_flight_after_its_callers_have_left() {
    // This store cannot skip the row of a single write.
    let (store, server) = super::server().await;
    let session = open(&server, LONG).await;
    store.lock_rows([key_of(&session)]);
    store.take_write_calls();
    let began = Instant::now();
    let keep_alive = async |number| {
        sleep(CLIENT_TIMEOUT * number).await;
        timeout(CLIENT_TIMEOUT / 2, server.submit(Command::KeepAlive { session })).await
    };
    assert!(join_all((0..10).map(keep_alive)).await.iter().all(Result::is_err));
    assert!(began.elapsed() < STUCK_TIME);
    assert_eq!(store.take_write_calls(), [1]);
}
