//! What wakes an open wait, on both backends.

use std::future::poll_fn;
use std::sync::Arc;

use tenure_api::{Code, OpenSessionRequest, ReleaseRequest};
use tenure_core::{RequestId, SessionHandle};
use tenure_database::{Database, Options, Scope};
use tenure_log::Log;
use tenure_runtime::TokioRuntime;
use tenure_store::Memory;
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::requests::tests::{acquire, operator, release};

const HOLD: Seconds = Seconds::from_secs(20);
const LONG: Seconds = Seconds::from_secs(600);

async fn over_database(store: &Memory) -> Service {
    let options = Options {
        store: Arc::new(store.clone()),
        format_version: None,
        scope: Scope::All,
        runtime: Arc::new(TokioRuntime::current()),
        observer: None,
    };
    Service::in_process(Arc::new(Database::open(options).await.unwrap()))
}

/// A new session, and its first wait.
async fn open(service: &Service) -> (SessionHandle, SessionWaitRequest) {
    let mut request = OpenSessionRequest::default();
    request.ttl = Some(LONG);
    let session = service.open_session(&operator(), request).await.unwrap().session;
    (session, SessionWaitRequest::new(session, service.backend.cursor().to_string(), HOLD))
}

/// Queues the session behind a holder. Returns the holder's release.
async fn queue(service: &Service, session: SessionHandle) -> ReleaseRequest {
    let held = service.acquire(&operator(), acquire("a")).await.unwrap();
    let mut request = acquire("a");
    request.request_id = Some(RequestId::new("waiter-0123456789abcdef").unwrap());
    (request.session, request.wait, request.hold) =
        (Some(session), Some(LONG), Some(Seconds::ZERO));
    assert_eq!(service.acquire(&operator(), request).await.unwrap_err().code, Code::Waiting);
    release(held.lease)
}

#[tokio::test(start_paused = true)]
async fn idle_wait_is_woken_only_by_the_end_of_its_hold() {
    let service = over_database(&Memory::new()).await;
    let ((_, request), other) = (open(&service).await, service.clone());
    let others = tokio::spawn(async move {
        for number in 0..10 {
            sleep(Duration::from_secs(1)).await;
            other.acquire(&operator(), acquire(&number.to_string())).await.unwrap();
        }
    });
    // The start of the backend may still wake this task.
    tokio::task::yield_now().await;
    let (identity, mut polls) = (operator(), 0);
    let mut wait = service.wait_in_session(&identity, request);
    let counted = poll_fn(|context| {
        polls += 1;
        wait.poll_unpin(context)
    });
    assert_eq!(counted.await.unwrap().cursor, service.backend.cursor().to_string());
    assert_eq!(polls, 2);
    others.await.unwrap();
}

/// While a wait is open at `service`, `other` notices the end of an earlier connection.
async fn assert_absent_waiter_is_served(service: &Service, other: &Service) {
    let (identity, (session, request)) = (operator(), open(service).await);
    let release = queue(other, session).await;
    let holder = async {
        let mut absences = other.backend.absences(session.id);
        other.backend.mark_absent(session.id);
        timeout(HOLD.0, poll_fn(|task| absences.poll_signal(task))).await.unwrap();
        other.release(&identity, release).await.unwrap();
    };
    let (updates, ()) = tokio::join!(biased; service.wait_in_session(&identity, request), holder);
    let updates = updates.unwrap();
    assert_eq!(updates.granted.len() + updates.changed.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn open_wait_makes_an_absent_waiter_present_over_a_database() {
    let store = Memory::new();
    let (one, two) = (over_database(&store).await, over_database(&store).await);
    let begun = Instant::now();
    assert_absent_waiter_is_served(&one, &two).await;
    assert!(begun.elapsed() < PRESENCE_RETRY_DELAY);
}

#[tokio::test]
async fn open_wait_makes_an_absent_waiter_present_on_a_log() {
    let log = Log::open(tenure_log::Options::memory()).await.unwrap();
    let service = Service::in_process(Arc::new(log));
    assert_absent_waiter_is_served(&service, &service).await;
}

#[tokio::test(start_paused = true)]
async fn wait_with_a_cursor_from_before_the_start_gets_resync_and_its_updates_at_once() {
    let (store, identity) = (Memory::new(), operator());
    let earlier = over_database(&store).await;
    let (session, request) = open(&earlier).await;
    let release = queue(&earlier, session).await;
    let service = over_database(&store).await;
    service.release(&identity, release).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    let updates = service.wait_in_session(&identity, request).now_or_never().unwrap().unwrap();
    assert_eq!((updates.resync, updates.changed.len()), (true, 1));
    assert_eq!(updates.cursor, service.backend.cursor().to_string());
}
