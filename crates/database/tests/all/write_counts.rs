//! Counts the writes that reach the database.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tenure_core::{Answer, Command, SessionHandle};
use tenure_database::{Database, Scope};
use tenure_store::{Found, Interceptor, Key, Request, intercept};

use crate::fixture::*;

const SESSIONS: usize = 40;
const LOCKS_EACH: usize = 10;
const KEEP_ALIVES: u32 = 3;

/// Records the key and size of each write, and the floors of creations.
#[derive(Default)]
struct WriteLog {
    writes: Mutex<Vec<(Key, usize)>>,
    floors: Mutex<Vec<u64>>,
}

impl Interceptor for WriteLog {
    fn inspect(&self, request: Request<'_>) {
        let Request::Write { key, value, floor } = request else {
            return;
        };
        self.writes.lock().push((key.clone(), value.map_or(0, |value| value.len())));
        self.floors.lock().extend(floor);
    }
}

/// A session that holds locks.
async fn holder(coordinator: &Database, number: usize) -> SessionHandle {
    let session = open(coordinator, TTL).await;
    for lock in 0..LOCKS_EACH {
        let asked = acquire(&format!("s{number}/l{lock}"), Duration::ZERO);
        take(coordinator, in_session(asked, session)).await;
    }
    session
}

/// Sends the keep-alives of one TTL.
async fn send_keep_alives(coordinator: &Database, session: SessionHandle) {
    for _ in 0..KEEP_ALIVES {
        let kept = coordinator.submit(Command::KeepAlive { session }).await.expect("is answered");
        assert!(matches!(kept.answer, Answer::KeptAlive(_)), "{kept:?}");
        // Paused clock.
        tokio::time::sleep(TTL / KEEP_ALIVES).await;
    }
}

#[tokio::test(start_paused = true)]
async fn keep_alive_costs_one_small_write_however_many_locks_are_held() {
    let log = Arc::new(WriteLog::default());
    let store = intercept(store(), log.clone());
    let coordinator = coordinator(&store, Scope::All).await;
    let sessions = join_all((0..SESSIONS).map(|number| holder(&coordinator, number))).await;
    log.writes.lock().clear();
    join_all(sessions.into_iter().map(|session| send_keep_alives(&coordinator, session))).await;
    let writes = std::mem::take(&mut *log.writes.lock());
    assert_eq!(writes.len(), SESSIONS * KEEP_ALIVES as usize);
    for (key, bytes) in writes {
        assert!(key.as_str().starts_with("sessions/") && bytes < 200, "{key}: {bytes} bytes");
    }
}

#[tokio::test(start_paused = true)]
async fn record_is_created_with_the_floor_of_its_tokens() {
    let log = Arc::new(WriteLog::default());
    let store = intercept(store(), log.clone());
    let coordinator = coordinator(&store, Scope::All).await;
    for lock in ["a", "b", "c"] {
        let before = store.get(&Key::new(&format!("locks/{lock}")).unwrap()).await.unwrap();
        let Found::Absent { floor } = before else { panic!("there is no record yet") };
        let grant = take(&coordinator, acquire(lock, Duration::ZERO)).await;
        let passed = log.floors.lock().pop().expect("the floor was passed");
        assert!(
            passed >= floor && grant.token().get() > passed,
            "{passed}, {floor}, {:?}",
            grant.token()
        );
        // Paused clock. A recent floor would be used again.
        tokio::time::sleep(Duration::from_secs(60)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn hand_over_between_coordinators_needs_few_attempts() {
    const TURNS: usize = 25;
    let log = Arc::new(WriteLog::default());
    let store = intercept(store(), log.clone());
    let coordinators = join_all([(); 4].map(|()| coordinator(&store, Scope::All))).await;
    let clients = coordinators.iter().cycle().take(16).map(|coordinator| async move {
        for _ in 0..TURNS {
            let reply = submit_acquire(coordinator, lasting("busy", LONG)).await;
            let grant = match reply.answer {
                Answer::Granted(grant) => *grant,
                _ => granted(reply.outcome.expect("it waits")).await,
            };
            // Paused clock. With pauses, no coordinator can keep the lock among its own clients.
            tokio::time::sleep(3 * LATENCY).await;
            release(coordinator, &grant).await;
            // Paused clock.
            tokio::time::sleep(LATENCY / 2).await;
        }
    });
    let turns = join_all(clients).await.len() * TURNS;
    let attempts = log.writes.lock().len();
    // With a write of its own for each new waiter, it takes three.
    assert!(attempts < 2 * turns, "{attempts} attempts for {turns} turns");
}
