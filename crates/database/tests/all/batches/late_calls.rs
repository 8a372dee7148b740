//! Calls of a driver with a pool get no response, or a slow one.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tenure_core::budget::{LATE, LATE_IF_SLOW, SPARE};
use tenure_database::{Database, Scope};
use tenure_store::{Interceptor, PING_WAIT, Request, StoreError, intercept};
use tokio::time::sleep;

use super::batching_store::{BatchingStore, CALL_TIME};
use super::{PROMPTLY, SESSION_TTL, open_sessions, time_to_grant, time_to_keep_alive};
use crate::fixture::*;

const COMMIT_TIME: Duration = Duration::from_secs(3);

#[derive(Clone, Copy)]
enum Fault {
    LostRequest,
    LostResponse,
    /// The row is locked until the response.
    SlowCommit,
    /// The write is visible before its sync, which reads wait for.
    SlowSync,
    /// The request arrives after its copy.
    SlowRequest,
}

/// The next writes, and what happens to them.
struct Faults {
    store: Arc<BatchingStore>,
    next: Mutex<Vec<Fault>>,
    sync: tokio::sync::Mutex<()>,
    /// Slow requests that were not interrupted.
    finished: AtomicUsize,
}

impl Interceptor for Faults {
    fn allows_batches(&self) -> bool {
        true
    }

    async fn execute<T: Send, F: Future<Output = Result<T, StoreError>> + Send>(
        &self,
        request: Request<'_>,
        send: impl Fn() -> F + Send,
    ) -> Result<T, StoreError> {
        let Request::Write { key, .. } = request else {
            drop(self.sync.lock().await);
            return send().await;
        };
        let fault = self.next.lock().pop();
        match fault {
            None => return send().await,
            Some(Fault::LostRequest) => {}
            Some(Fault::LostResponse) => drop(send().await),
            Some(Fault::SlowCommit) => {
                let written = send().await;
                self.store.lock_rows([key.to_string()]);
                // Paused clock.
                sleep(COMMIT_TIME).await;
                self.store.lock_rows([]);
                return written;
            }
            Some(Fault::SlowSync) => {
                let _sync = self.sync.lock().await;
                let written = send().await;
                // Paused clock.
                sleep(2 * LATE).await;
                return written;
            }
            Some(Fault::SlowRequest) => {
                // Paused clock.
                sleep(COMMIT_TIME).await;
                self.finished.fetch_add(1, Relaxed);
                return send().await;
            }
        }
        std::future::pending().await
    }
}

async fn server() -> (Arc<Faults>, Database) {
    server_of("postgres").await
}

async fn server_of(driver: &'static str) -> (Arc<Faults>, Database) {
    let store = BatchingStore::new(driver);
    let faults = Arc::new(Faults {
        store: store.clone(),
        next: Mutex::default(),
        sync: Default::default(),
        finished: 0.into(),
    });
    let server = coordinator(&intercept(store, faults.clone()), Scope::All).await;
    (faults, server)
}

#[tokio::test(start_paused = true)]
async fn keep_alive_outlasts_a_lost_request_or_response() {
    for fault in [Fault::LostRequest, Fault::LostResponse] {
        let (faults, server) = server().await;
        let session = open(&server, SESSION_TTL).await;
        *faults.next.lock() = vec![fault];
        assert!(time_to_keep_alive(&server, session).await < LATE + PROMPTLY);
    }
}

#[tokio::test(start_paused = true)]
async fn keep_alive_outlasts_the_loss_of_its_copy() {
    let (faults, server) = server().await;
    let session = open(&server, SESSION_TTL).await;
    *faults.next.lock() = vec![Fault::LostRequest; 2];
    assert!(time_to_keep_alive(&server, session).await < SPARE);
}

#[tokio::test(start_paused = true)]
async fn new_lock_is_granted_although_its_request_or_response_is_lost() {
    for fault in [Fault::LostRequest, Fault::LostResponse] {
        let (faults, server) = server().await;
        *faults.next.lock() = vec![fault];
        let took = time_to_grant(server, lasting("a", Duration::ZERO)).await;
        assert!(took.is_some_and(|took| took < LATE_IF_SLOW + PROMPTLY), "{took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn keep_alives_go_on_when_all_slots_are_silent() {
    // PostgreSQL gets one batch at a time.
    for (driver, calls) in [("mysql", 5), ("postgres", 1)] {
        let (faults, server) = server_of(driver).await;
        let sessions = open_sessions(&server, 20).await;
        *faults.next.lock() = vec![Fault::LostRequest; calls];
        let keep_alive = async |(number, session)| {
            sleep(Duration::from_millis(30) * number).await;
            time_to_keep_alive(&server, session).await
        };
        let times = join_all((0..).zip(sessions).map(keep_alive)).await;
        assert!(times.iter().all(|took| *took < LATE + PROMPTLY), "{driver}: {times:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_commit_is_waited_for() {
    let (faults, server) = server().await;
    let session = open(&server, SESSION_TTL).await;
    *faults.next.lock() = vec![Fault::SlowCommit];
    assert!(time_to_keep_alive(&server, session).await < COMMIT_TIME + PROMPTLY);
    assert_eq!(server.metrics().unknown(), 0);

    faults.store.take_write_calls();
    *faults.next.lock() = vec![Fault::SlowCommit];
    server.lock(&name("a")).await.unwrap();
    time_to_keep_alive(&server, session).await;
    assert_eq!(faults.store.take_write_calls(), [1], "commits are known to be slow");

    time_to_keep_alive(&server, session).await;
    faults.store.take_write_calls();
    *faults.next.lock() = vec![Fault::SlowCommit];
    time_to_grant(server, lasting("a", Duration::ZERO)).await.unwrap();
    assert_eq!(faults.store.take_write_calls(), [1], "a copy would wait for the new row");
}

#[tokio::test(start_paused = true)]
async fn copy_that_conflicts_with_its_slow_original_is_no_failure() {
    let (faults, server) = server().await;
    let session = open(&server, SESSION_TTL).await;
    *faults.next.lock() = vec![Fault::SlowSync];
    assert!(time_to_keep_alive(&server, session).await < 2 * LATE + PROMPTLY);
    assert_eq!(server.metrics().unknown(), 0);
}

#[tokio::test(start_paused = true)]
async fn batch_whose_response_is_lost_leaves_the_server_ready() {
    let (faults, server) = server().await;
    let sessions = open_sessions(&server, 8).await;
    let status = server.watch_status();
    *faults.next.lock() = vec![Fault::LostResponse];
    join_all(sessions.into_iter().map(|it| time_to_keep_alive(&server, it))).await;
    assert_eq!(server.metrics().unknown(), 8);
    assert!(!status.has_changed().unwrap());
}

#[tokio::test(start_paused = true)]
async fn neither_a_call_nor_its_copy_is_interrupted() {
    let (faults, server) = server().await;
    let session = open(&server, SESSION_TTL).await;
    for count in [1, 2] {
        *faults.next.lock() = vec![Fault::SlowRequest; count];
        time_to_keep_alive(&server, session).await;
        // Paused clock.
        sleep(COMMIT_TIME).await;
        assert_eq!(faults.finished.swap(0, Relaxed), count);
    }
}

#[tokio::test(start_paused = true)]
async fn keep_alive_outlasts_silent_creations_before_it() {
    let (faults, server) = server().await;
    let session = open(&server, SESSION_TTL).await;
    *faults.next.lock() = vec![Fault::LostRequest; 3];
    // The third shares the keep-alive's batch.
    for lock in ["a", "b", "c"] {
        tokio::spawn(time_to_grant(server.clone(), lasting(lock, Duration::ZERO)));
        // Paused clock.
        sleep(2 * CALL_TIME).await;
    }
    // Paused clock.
    sleep(PROMPTLY).await;
    let took = time_to_keep_alive(&server, session).await;
    assert!(took < 2 * LATE + PING_WAIT + PROMPTLY, "{took:?}");
}
