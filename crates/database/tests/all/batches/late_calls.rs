//! Calls of a driver with a pool get no response, or a slow one.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tenure_core::budget::{LATE, LATE_IF_SLOW, SPARE};
use tenure_database::{Database, Scope};
use tenure_store::{Interceptor, Request, StoreError, intercept};
use tokio::time::sleep;

use super::batching_store::BatchingStore;
use super::{PROMPTLY, SESSION_TTL, open_sessions, time_to_grant, time_to_keep_alive};
use crate::fixture::*;

const COMMIT_TIME: Duration = Duration::from_secs(3);

#[derive(Clone, Copy)]
enum Fault {
    LostRequest,
    LostResponse,
    /// The row is locked until the response.
    SlowCommit,
}

/// The next writes, and what happens to them.
struct Faults {
    store: Arc<BatchingStore>,
    next: Mutex<Vec<Fault>>,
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
        let Request::Write { key, .. } = request else { return send().await };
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
        }
        std::future::pending().await
    }
}

async fn server() -> (Arc<Faults>, Database) {
    let store = BatchingStore::new("postgres");
    let faults = Arc::new(Faults { store: store.clone(), next: Mutex::default() });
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
    let (faults, server) = server().await;
    let sessions = open_sessions(&server, 20).await;
    *faults.next.lock() = vec![Fault::LostRequest; 5];
    let keep_alive = async |(number, session)| {
        sleep(Duration::from_millis(30) * number).await;
        time_to_keep_alive(&server, session).await
    };
    let times = join_all((0..).zip(sessions).map(keep_alive)).await;
    assert!(times.iter().all(|took| *took < LATE + PROMPTLY), "{times:?}");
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
