//! Requests that share a call of the database.

mod batching_store;
mod late_calls;
mod locked_rows;
mod slow_commits;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tenure_core::{Acquire, Answer, Caller, Command, KeyName, SessionHandle};
use tenure_database::{Database, Options, Scope};
use tenure_runtime::TokioRuntime;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::fixture::*;
use batching_store::{BatchingStore, CALL_TIME, STUCK_TIME};

const SESSION_TTL: Duration = Duration::from_secs(15);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Some calls, and the waits for their batches.
const PROMPTLY: Duration = Duration::from_millis(70);

async fn server() -> (Arc<BatchingStore>, Database) {
    server_of("memory").await
}

async fn server_of(driver: &'static str) -> (Arc<BatchingStore>, Database) {
    let store = BatchingStore::new(driver);
    let options = Options {
        store: store.clone(),
        scope: Scope::All,
        runtime: Arc::new(TokioRuntime::current()),
        observer: None,
        format_version: None,
    };
    (store, Database::open(options).await.unwrap())
}

/// Acquires 20 locks at once; the last has this name. Returns the time until each grant.
async fn acquire_beside(server: &Database, last: &str) -> Vec<Option<Duration>> {
    let names = (1..20).map(|number| number.to_string()).chain([last.to_owned()]);
    join_all(names.map(|name| time_to_grant(server.clone(), lasting(&name, Duration::ZERO)))).await
}

async fn time_to_grant(server: Database, acquire: Acquire) -> Option<Duration> {
    let began = Instant::now();
    let reply = server.submit(Command::Acquire(Box::new(acquire))).await.ok()?;
    matches!(reply.answer, Answer::Granted(_)).then(|| began.elapsed())
}

async fn time_to_keep_alive(server: &Database, session: SessionHandle) -> Duration {
    let began = Instant::now();
    let reply = server.submit(Command::KeepAlive { session }).await.unwrap();
    assert!(matches!(reply.answer, Answer::KeptAlive(_)));
    began.elapsed()
}

async fn open_sessions(server: &Database, count: usize) -> Vec<SessionHandle> {
    join_all((0..count).map(|_| open(server, SESSION_TTL))).await
}

async fn time_of_periodic(server: &Database, session: SessionHandle) -> Duration {
    let began = Instant::now();
    let answer = server.keep_alive_periodically(session).await.unwrap().answer;
    assert!(matches!(answer, Answer::KeptAlive(_)), "{answer:?}");
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn many_clients_share_writes() {
    let (store, server) = server().await;
    join_all((0..64).map(async |client| {
        for cycle in 0..10 {
            let grant = take(&server, lasting(&format!("{client}/{cycle}"), Duration::ZERO)).await;
            assert!(matches!(release(&server, &grant).await, Answer::Released(_)));
        }
    }))
    .await;
    let calls = store.take_write_calls();
    assert!(calls.len() < 128, "{calls:?}");
}

#[tokio::test(start_paused = true)]
async fn two_clients_are_not_delayed() {
    let (_, server) = server().await;
    let sessions = open_sessions(&server, 2).await;
    sleep(KEEP_ALIVE_INTERVAL).await;
    let times = sessions.iter().map(|session| time_of_periodic(&server, *session));
    assert_eq!(join_all(times).await, [CALL_TIME; 2]);
}

#[tokio::test(start_paused = true)]
async fn skipped_or_refused_write_affects_no_other() {
    for (fault, is_granted) in [("skipped", true), ("refused", false)] {
        let mut times = acquire_beside(&server().await.1, fault).await;
        assert_eq!(times.pop().unwrap().is_some(), is_granted);
        assert!(times.iter().all(|time| time.unwrap() < PROMPTLY), "{times:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_write_of_a_batch_without_a_response_is_settled() {
    let times = acquire_beside(&server().await.1, "unknown").await;
    assert!(times.iter().all(Option::is_some), "{times:?}");
}

#[tokio::test(start_paused = true)]
async fn stuck_batch_delays_later_writes_only_briefly() {
    let (_, server) = server().await;
    assert!(timeout(4 * CALL_TIME, acquire_beside(&server, "stuck")).await.is_err());
    assert!(time_to_grant(server, lasting("later", Duration::ZERO)).await.unwrap() < PROMPTLY);
}

#[tokio::test(start_paused = true)]
async fn flood_of_stuck_batches_delays_no_keep_alive() {
    let (_, server) = server().await;
    let session = open(&server, LONG).await;
    for number in 0..500 {
        tokio::spawn(time_to_grant(server.clone(), lasting(&format!("{number}/stuck"), LONG)));
    }
    let began = Instant::now();
    while began.elapsed() < STUCK_TIME {
        // It shares the one reserved call with the health check.
        assert!(time_to_keep_alive(&server, session).await <= 2 * CALL_TIME);
    }
}

#[tokio::test(start_paused = true)]
async fn backlog_of_one_key_delays_another_only_briefly() {
    let (_, server) = server().await;
    let acquire = |number: usize| time_to_grant(server.clone(), lasting(&number.to_string(), LONG));
    let backlog: Vec<_> = (0..4_000).map(|number| tokio::spawn(acquire(number))).collect();
    sleep(CALL_TIME).await;
    let other =
        Acquire { caller: Caller::new(KeyName::new("other").unwrap()), ..lasting("a", LONG) };
    assert!(time_to_grant(server, other).await.unwrap() < PROMPTLY);
    assert!(backlog.iter().filter(|task| !task.is_finished()).count() > 1_000);
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_do_not_affect_their_batch() {
    let (store, server) = server().await;
    store.take_write_calls();
    // Two keep the others waiting. The third leaves during the next batch; the fourth has left before.
    let limits = [LONG, LONG, CALL_TIME * 3 / 2, CALL_TIME / 2, LONG, LONG];
    let began = Instant::now();
    let time_to_open = async |index| {
        // Paused clock.
        sleep(if index < 2 { Duration::ZERO } else { CALL_TIME / 4 }).await;
        open(&server, SESSION_TTL).await;
        began.elapsed()
    };
    let times = (0..).zip(limits).map(|(index, limit)| timeout(limit, time_to_open(index)));
    assert_eq!(join_all(times).await[4..], [Ok(2 * CALL_TIME), Ok(2 * CALL_TIME)]);
    assert_eq!(store.take_write_calls(), [2, 3]);
}

#[tokio::test(start_paused = true)]
async fn thousand_idle_sessions_need_four_writes_a_second() {
    let (store, server) = server().await;
    let began = Instant::now();
    let clients = join_all((0..1_000).map(async |number| {
        let opened_at = began + KEEP_ALIVE_INTERVAL * number / 1_000;
        sleep_until(opened_at).await;
        let session = open(&server, SESSION_TTL).await;
        for round in 1..=3 {
            sleep_until(opened_at + KEEP_ALIVE_INTERVAL * round).await;
            assert!(time_of_periodic(&server, session).await < SESSION_TTL / 50);
        }
    }));
    let forget_openings = async {
        sleep(KEEP_ALIVE_INTERVAL).await;
        store.take_write_calls();
    };
    tokio::join!(clients, forget_openings);
    let calls = store.take_write_calls();
    assert!(calls.len() <= 60, "{calls:?}");
}

#[tokio::test(start_paused = true)]
async fn only_periodic_keep_alives_that_are_on_time_wait() {
    let (_, server) = server().await;
    let sessions = open_sessions(&server, 100).await;
    let periodic = |index: usize| time_of_periodic(&server, sessions[index]);
    assert_eq!(periodic(0).await, CALL_TIME, "it is early");
    sleep(KEEP_ALIVE_INTERVAL).await;
    let (waiting, awaited) = tokio::join!(periodic(1), time_to_keep_alive(&server, sessions[1]));
    assert!(waiting > PROMPTLY && awaited == CALL_TIME, "{waiting:?}, {awaited:?}");
    sleep(KEEP_ALIVE_INTERVAL).await;
    assert_eq!(periodic(2).await, CALL_TIME, "it is late");
}

#[tokio::test(start_paused = true)]
async fn client_that_serves_its_sessions_in_turn_waits_for_two_rounds() {
    let (_, server) = server().await;
    let sessions = open_sessions(&server, 100).await;
    sleep(KEEP_ALIVE_INTERVAL - Duration::from_millis(450)).await;
    let mut waits = 0;
    for session in sessions {
        waits += usize::from(time_of_periodic(&server, session).await > CALL_TIME);
    }
    assert_eq!(waits, 2);
}
