//! The records of sessions in a database that only programs without a server use.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{Command, EndSession, EndedBy, Occupancy, SessionEnd, SessionHandle};
use tenure_database::{Database, Scope};
use tenure_runtime::TokioRuntime;
use tenure_store::{Expected, Found, Key, Page, Prefix, Store};

use crate::counted_store::CountedStore;
use crate::fixture::*;

pub(crate) async fn close(coordinator: &Database, session: SessionHandle) {
    let end = EndSession { caller: caller(), id: session.id, by: EndedBy::Itself(session.secret) };
    coordinator.submit(Command::EndSession(Box::new(end))).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn closed_sessions_level_off_and_others_stay() {
    let counted = Arc::new(CountedStore::new(&store()));
    // One runtime, because each has its own dates.
    let (store, runtime) = (counted.clone() as Arc<dyn Store>, Arc::new(TokioRuntime::current()));
    let start = async || try_coordinator(&store, Scope::Own, runtime.clone()).await.unwrap();
    let first = start().await;
    let (live, expired, mut closed) =
        (open(&first, LONG * 24).await, open(&first, TTL).await, vec![]);
    wait_until(async || first.is_over(expired.id).await.unwrap()).await;
    for _ in 0..600 {
        let program = start().await;
        let session = open(&program, TTL).await;
        counted.take_cost();
        close(&program, session).await;
        program.stop().await;
        let cost = counted.take_cost();
        assert!(cost.lists <= 1 && cost.listed_rows <= 16 && cost.writes <= 5, "{cost:?}");
        closed.push(session);
        tokio::time::sleep(Duration::from_secs(60)).await;
    }
    let page = Page { after: None, limit: 1_000 };
    let kept = store.list(&Prefix::new("sessions/").unwrap(), page).await.unwrap().rows.len();
    assert!(kept < 120, "{kept}");
    let last = start().await;
    assert_eq!(last.verify_session(&live).await, Ok(Ok(())));
    assert_eq!(last.verify_session(&expired).await, Ok(Err(SessionEnd::Expired)));
    for session in closed.iter().rev().take(60) {
        assert_eq!(last.verify_session(session).await, Ok(Err(SessionEnd::Closed)));
    }
}

#[tokio::test(start_paused = true)]
async fn server_releases_the_locks_of_a_session_that_was_deleted_early() {
    let store = store();
    let server = coordinator(&store, Scope::All).await;
    let session = open(&server, LONG).await;
    take(&server, in_session(acquire("a", Duration::ZERO), session)).await;
    close(&coordinator(&store, Scope::Own).await, session).await;
    let key = Key::new(&format!("sessions/{}", session.id)).unwrap();
    let Ok(Found::Row(record)) = store.get(&key).await else { panic!("it has no record") };
    store.write_if(&key, None, Expected::Revision(record.revision)).await.unwrap();
    wait_until(async || server.observed_occupancy(&name("a")) == Occupancy::Available).await;
}
