//! A server creates the record of a new lock without a read.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::{Answer, FormatVersion, Token};
use tenure_database::{Database, Scope};
use tenure_store::{Found, Interceptor, Key, Request, Store, intercept};
use tokio::time::sleep;

use crate::counted_store::{CountedStore, Watches};
use crate::fixture::*;
use crate::format_versions::start_with;

#[derive(Default)]
struct LockReads(Mutex<Vec<String>>);

impl Interceptor for LockReads {
    fn inspect(&self, request: Request<'_>) {
        if let Request::Get(key) = request {
            self.0.lock().extend(key.as_str().strip_prefix("locks/").map(str::to_owned));
        }
    }
}

async fn cycle(server: &Database, lock: &str) -> Token {
    let grant = take(server, lasting(lock, Duration::ZERO)).await;
    release(server, &grant).await;
    grant.token()
}

#[tokio::test(start_paused = true)]
async fn only_a_server_with_a_recent_floor_needs_no_read() {
    for (scope, expected) in [(Scope::All, "a d"), (Scope::Own, "a b c d")] {
        let reads = Arc::new(LockReads::default());
        let coordinator = coordinator(&intercept(store(), reads.clone()), scope).await;
        for lock in ["a", "b", "c", "d"] {
            cycle(&coordinator, lock).await;
            // Paused clock.
            sleep(Duration::from_secs(11)).await;
        }
        assert_eq!(reads.0.lock().join(" "), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn lock_that_the_watch_has_not_reported_is_not_granted() {
    let store = store();
    let lagging = Arc::new(CountedStore::new(&store));
    let server = coordinator(&(lagging.clone() as Arc<dyn Store>), Scope::All).await;
    cycle(&server, "first").await;
    lagging.watches.send_replace(Watches::Stall);
    take(&coordinator(&store, Scope::All).await, lasting("a", Duration::ZERO)).await;
    let reply = submit_acquire(&server, lasting("a", Duration::ZERO)).await;
    assert!(matches!(reply.answer, Answer::Refused(_)), "{reply:?}");
}

#[tokio::test(start_paused = true)]
async fn tokens_rise_across_a_deletion_that_follows_the_read_of_the_floor() {
    let store = store();
    // In this format, only the floor keeps tokens rising.
    let server = start_with(&store, FormatVersion::OLDEST_WRITTEN).await.unwrap();
    cycle(&server, "early").await;
    let last = cycle(&server, "a").await;
    // Paused clock.
    sleep(Duration::from_secs(3_590)).await;
    cycle(&server, "late").await;
    // Paused clock.
    sleep(Duration::from_secs(15)).await;
    let found = store.get(&Key::new("locks/a").unwrap()).await.unwrap();
    assert!(matches!(found, Found::Absent { .. }), "{found:?}");
    let token = cycle(&server, "a").await;
    assert!(token > last, "{token} after {last}");
}
