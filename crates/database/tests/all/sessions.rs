//! Sessions.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{Answer, Command, EndSession, EndedBy, Refusal, SessionEnd};
use tenure_database::Scope;
use tenure_store::{Memory, Store};
use tokio::time::timeout;

use crate::fixture::*;
use crate::pooled_store::PooledStore;

#[tokio::test(start_paused = true)]
async fn lock_of_a_session_without_keep_alives_goes_to_the_next_waiter() {
    let coordinator = coordinator(&store(), Scope::All).await;
    let session = open(&coordinator, TTL).await;
    take(&coordinator, in_session(acquire("a", Duration::ZERO), session)).await;
    let (_, next) = queue(&coordinator, acquire("a", Duration::from_secs(10))).await;
    granted(next).await;
    let again = in_session(acquire("b", Duration::ZERO), session);
    let refusal = refused(&coordinator, again).await;
    assert!(matches!(refusal, Refusal::SessionEnded(SessionEnd::Expired)), "{refusal:?}");
}

#[tokio::test(start_paused = true)]
async fn session_lives_and_costs_one_write_for_each_keep_alive() {
    let coordinator = coordinator(&store(), Scope::All).await;
    let session = open(&coordinator, TTL).await;
    for lock in 0..20 {
        take(&coordinator, in_session(acquire(&format!("l{lock}"), Duration::ZERO), session)).await;
    }
    let writes = coordinator.metrics().writes();
    for _ in 0..6 {
        tokio::time::sleep(TTL / 3).await;
        let kept = coordinator.submit(Command::KeepAlive { session }).await.expect("is answered");
        assert!(matches!(kept.answer, Answer::KeptAlive(_)), "{kept:?}");
    }
    assert_eq!(coordinator.metrics().writes() - writes, 6);
    let view = coordinator.session(session.id).await.expect("is read").expect("lives");
    assert_eq!(view.grants.len(), 20);
}

/// A client gives up the copy of a late keep-alive as soon as the original is answered.
#[tokio::test(start_paused = true)]
async fn keep_alive_whose_client_has_left_does_not_delay_the_next_one() {
    let call_time = Duration::from_secs(1);
    let store: Arc<dyn Store> = PooledStore::new(call_time);
    let coordinator = coordinator(&store, Scope::Own).await;
    let session = open(&coordinator, Duration::from_secs(15)).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let keep_alive = || coordinator.submit(Command::KeepAlive { session });
    assert!(timeout(call_time / 2, keep_alive()).await.is_err());
    let kept = timeout(call_time * 2, keep_alive()).await.expect("it has no conflict").unwrap();
    assert!(matches!(kept.answer, Answer::KeptAlive(_)), "{kept:?}");
}

#[tokio::test(start_paused = true)]
async fn closed_session_releases_all_its_locks() {
    let coordinator = coordinator(&store(), Scope::All).await;
    let session = open(&coordinator, Duration::from_secs(60)).await;
    for lock in ["a", "b"] {
        take(&coordinator, in_session(acquire(lock, Duration::ZERO), session)).await;
    }
    let by = EndedBy::Itself(session.secret);
    let end = EndSession { caller: caller(), id: session.id, by };
    let ended = coordinator.submit(Command::EndSession(Box::new(end))).await.expect("is answered");
    let Answer::SessionEnded(ended) = ended.answer else { panic!("{ended:?}") };
    assert_eq!(ended.released, 2);
    take(&coordinator, acquire("a", Duration::ZERO)).await;
    take(&coordinator, acquire("b", Duration::ZERO)).await;
}

#[test]
fn session_views_do_not_block_changes_of_locks() {
    const LOCKS: usize = 4;
    // Real threads, and so the real clock. Threads that wait for each other would also block the end of an asynchronous test.
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (sender, finished) = std::sync::mpsc::channel();
    runtime.spawn(async move {
        let store: Arc<dyn Store> = Arc::new(Memory::new());
        let coordinator = coordinator(&store, Scope::All).await;
        let session = open(&coordinator, LONG).await;
        let mut tasks = Vec::new();
        for lock in 0..LOCKS {
            let coordinator = coordinator.clone();
            tasks.push(tokio::spawn(async move {
                for _ in 0..500 {
                    let asked = acquire(&format!("l{lock}"), Duration::ZERO);
                    let held = take(&coordinator, in_session(asked, session)).await;
                    coordinator.session(session.id).await.expect("is read").expect("lives");
                    release(&coordinator, &held).await;
                }
            }));
        }
        for task in tasks {
            task.await.expect("no request fails");
        }
        sender.send(()).expect("the test waits");
    });
    let result = finished.recv_timeout(WAIT_MAX);
    runtime.shutdown_background();
    result.expect("the threads do not block each other");
}
