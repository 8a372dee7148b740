//! Commits are slow, and wait for each other, as at the counters of PostgreSQL.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tenure_core::{Acquire, Answer, Caller, Command, KeptAlive, KeyName, SubmitError};
use tenure_database::{Database, Reply, Scope};
use tenure_store::Store;
use tokio::time::sleep;

use super::batching_store::BatchingStore;
use super::{
    KEEP_ALIVE_INTERVAL, PROMPTLY, SESSION_TTL, server_of, time_to_grant, time_to_keep_alive,
};
use crate::fixture::*;
use crate::tables::create_row_with;

const COMMIT_TIME: Duration = Duration::from_millis(900);

async fn server() -> (Arc<BatchingStore>, Database) {
    server_of("postgres").await
}

/// Asks for so many new locks, one after each pause, without waiting for them.
fn ask_for_new_locks(server: &Database, prefix: &'static str, count: usize, pause: Duration) {
    let server = server.clone();
    tokio::spawn(async move {
        for number in 0..count {
            tokio::spawn(time_to_grant(
                server.clone(),
                lasting(&format!("{prefix}{number}"), LONG),
            ));
            // Paused clock.
            sleep(pause).await;
        }
    });
}

fn kept_alive(reply: Result<Reply, SubmitError>) -> KeptAlive {
    match reply.unwrap().answer {
        Answer::KeptAlive(kept) => kept,
        other => panic!("not kept alive: {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn keep_alive_waits_for_two_commits_of_each_server() {
    let (store, server) = server().await;
    let other = coordinator(&(store.clone() as Arc<dyn Store>), Scope::All).await;
    let sessions = join_all((0..200).map(|_| open(&server, LONG))).await;
    store.slow_down(COMMIT_TIME);
    ask_for_new_locks(&server, "a", 1_000, Duration::from_millis(50));
    ask_for_new_locks(&other, "b", 1_000, Duration::from_millis(50));
    let keep_alive = async |(number, session)| {
        // Paused clock.
        sleep(4 * KEEP_ALIVE_INTERVAL + Duration::from_millis(100) * number).await;
        time_to_keep_alive(&server, session).await
    };
    let longest = join_all((0..).zip(sessions).map(keep_alive)).await.into_iter().max().unwrap();
    assert!(longest < 4 * COMMIT_TIME + PROMPTLY, "{longest:?}");
}

#[tokio::test(start_paused = true)]
async fn keep_alive_waits_for_two_commits_beside_large_rows() {
    const COMMIT_TIME: Duration = Duration::from_millis(300);
    let (store, server) = server().await;
    let session = open(&server, LONG).await;
    store.slow_down(COMMIT_TIME);
    for (writer, bytes) in [40_000, 200_000].repeat(2).into_iter().enumerate() {
        let (server, value) = (server.clone(), "1".repeat(bytes));
        tokio::spawn(async move {
            for number in 0..1_000 {
                create_row_with(&server, &format!("{writer}-{number}"), &value).await;
            }
        });
    }
    for _ in 0..5 {
        // Paused clock.
        sleep(KEEP_ALIVE_INTERVAL).await;
        let took = time_to_keep_alive(&server, session).await;
        assert!(took < 2 * COMMIT_TIME + PROMPTLY, "{took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn backlog_of_one_key_delays_another_for_one_commit() {
    let (store, server) = server().await;
    store.slow_down(COMMIT_TIME);
    ask_for_new_locks(&server, "a", 4_000, Duration::from_millis(1));
    // Paused clock.
    sleep(3 * COMMIT_TIME).await;
    let caller = Caller::new(KeyName::new("other").unwrap());
    let took = time_to_grant(server, Acquire { caller, ..lasting("b", LONG) }).await.unwrap();
    assert!(took < 2 * COMMIT_TIME + PROMPTLY, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn repeated_keep_alive_shares_the_write_in_flight_and_counts_from_its_start() {
    let (store, server) = server().await;
    let session = open(&server, SESSION_TTL).await;
    store.slow_down(COMMIT_TIME);
    store.take_write_calls();
    let keep_alive_after = async |pause| {
        // Paused clock.
        sleep(pause).await;
        kept_alive(server.keep_alive_periodically(session).await)
    };
    let pause = COMMIT_TIME / 2;
    let (first, repeated) = tokio::join!(keep_alive_after(pause), keep_alive_after(2 * pause));
    assert_eq!((first.ttl, first.expires_in), (SESSION_TTL, SESSION_TTL));
    assert_eq!((repeated.ttl, repeated.expires_in), (SESSION_TTL, SESSION_TTL - pause));
    assert_eq!(store.take_write_calls(), [1]);

    // Operations and the Redis port need a proof that the session is alive after their request.
    let (_, proof) = tokio::join!(keep_alive_after(pause), async {
        // Paused clock.
        sleep(2 * pause).await;
        kept_alive(server.submit(Command::KeepAlive { session }).await)
    });
    assert_eq!(proof.expires_in, SESSION_TTL);
    assert_eq!(store.take_write_calls(), [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn idle_records_are_deleted_in_batches() {
    let (store, server) = server().await;
    for number in 0..40 {
        release(&server, &take(&server, lasting(&number.to_string(), LONG)).await).await;
    }
    store.slow_down(COMMIT_TIME);
    store.take_write_calls();
    // Paused clock.
    sleep(2 * LONG).await;
    let calls = store.take_write_calls();
    assert_eq!(calls.iter().sum::<usize>(), 41, "the deleted token, and the records");
    assert!(calls.len() <= 10, "{calls:?}");
}

#[tokio::test(start_paused = true)]
async fn write_of_a_busy_client_waits_for_two_commits() {
    let (store, server) = server().await;
    store.slow_down(COMMIT_TIME);
    let times = join_all((0..16).map(async |client| {
        let mut took = None;
        for cycle in 0..5 {
            took = time_to_grant(server.clone(), lasting(&format!("{client}/{cycle}"), LONG)).await;
        }
        took.unwrap()
    }));
    let longest = times.await.into_iter().max().unwrap();
    assert!(longest < 2 * COMMIT_TIME + PROMPTLY, "{longest:?}");
}
