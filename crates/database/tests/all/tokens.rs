//! Tokens follow the date, and keep rising under a wrong one.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::BoxFuture;
use tenure_core::{FormatVersion, Token};
use tenure_database::{Database, Scope};
use tenure_runtime::{Moment, Runtime, TokioRuntime};
use tenure_store::{Found, Key, Store};
use tokio::time::sleep;

use crate::fixture::*;
use crate::format_versions::start_with;

const RETENTION: Duration = Duration::from_secs(3_610);

/// A machine whose date is always 1970.
struct WithoutDate(TokioRuntime);

impl Runtime for WithoutDate {
    fn now(&self) -> Moment {
        self.0.now()
    }

    fn date(&self) -> SystemTime {
        UNIX_EPOCH
    }

    fn random(&self) -> u64 {
        self.0.random()
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.0.spawn(task);
    }

    fn sleep_until(&self, at: Moment) -> BoxFuture<'static, ()> {
        self.0.sleep_until(at)
    }
}

async fn without_date(store: &Arc<dyn Store>, scope: Scope) -> Database {
    try_coordinator(store, scope, Arc::new(WithoutDate(TokioRuntime::current()))).await.unwrap()
}

async fn next_token(coordinator: &Database) -> Token {
    let grant = take(coordinator, lasting("a", LONG)).await;
    release(coordinator, &grant).await;
    grant.token()
}

async fn await_deletion(store: &Arc<dyn Store>) {
    // Paused clock.
    sleep(RETENTION).await;
    let found = store.get(&Key::new("locks/a").unwrap()).await.unwrap();
    assert!(matches!(found, Found::Absent { .. }), "{found:?}");
}

#[tokio::test(start_paused = true)]
async fn empty_database_begins_above_the_date() {
    let micros = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() * 1_000;
    let token = next_token(&coordinator(&store(), Scope::Own).await).await;
    assert!(u128::from(token.get()) > micros, "{token}");
}

#[tokio::test(start_paused = true)]
async fn deleted_record_continues_above_its_token_without_a_date() {
    for scope in [Scope::All, Scope::Own] {
        let store = store();
        let server = coordinator(&store, Scope::All).await;
        let earlier = without_date(&store, scope).await;
        let mut last = next_token(&server).await;
        await_deletion(&store).await;
        for creator in [earlier, without_date(&store, scope).await] {
            let token = next_token(&creator).await;
            assert!(token > last, "{token} after {last}");
            last = token;
            await_deletion(&store).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn program_from_before_the_raise_continues_above_a_deleted_token() {
    let store = store();
    drop(start_with(&store, FormatVersion::OLDEST_WRITTEN).await.unwrap());
    let program = without_date(&store, Scope::Own).await;
    let server = start_with(&store, FormatVersion::LATEST).await.unwrap();
    let last = next_token(&server).await;
    await_deletion(&store).await;
    assert!(next_token(&program).await > last);
}
