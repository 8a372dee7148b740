//! Coordinators of different format versions over one database.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{Answer, Command, FormatVersion, KeyName, SubmitError, Unready};
use tenure_database::{Database, OpenError, Options, Scope};
use tenure_runtime::TokioRuntime;
use tenure_store::{Found, Key, Store};
use tokio::time::sleep;

use crate::fixture::*;
use crate::foreign_records::{is_untouched, put};

const OLD: FormatVersion = FormatVersion::OLDEST_WRITTEN;
const NEW: FormatVersion = FormatVersion::LATEST;
const LATER_RECORD: &[u8] = &[FormatVersion::LATEST.get() as u8 + 1, 0];
const REFUSED: Option<SubmitError> = Some(SubmitError::Unavailable(Unready::StoreRefused));

pub(crate) async fn start_with(
    store: &Arc<dyn Store>,
    format: FormatVersion,
) -> Result<Database, OpenError> {
    let (store, runtime) = (store.clone(), Arc::new(TokioRuntime::current()));
    let (scope, format_version) = (Scope::All, Some(format));
    Database::open(Options { store, scope, runtime, observer: None, format_version }).await
}

fn key(text: &str) -> Key {
    Key::new(text).unwrap()
}

async fn stored(store: &Arc<dyn Store>, text: &str) -> Vec<u8> {
    let Found::Row(row) = store.get(&key(text)).await.unwrap() else { panic!("no {text}") };
    row.value.to_vec()
}

#[tokio::test(start_paused = true)]
async fn new_database_begins_at_the_setting_or_the_latest_version() {
    assert_eq!(coordinator(&store(), Scope::Own).await.format_version(), FormatVersion::LATEST);
    for setting in [FormatVersion::FIRST, OLD] {
        let store = store();
        assert_eq!(start_with(&store, setting).await.unwrap().format_version(), OLD);
        assert_eq!(stored(&store, "meta").await, [10, 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn database_whose_programs_would_not_notice_a_raise_needs_the_setting() {
    let store = store();
    let revision = put(&store, &key("meta"), &[1, 3]).await;
    let (runtime, scope) = (Arc::new(TokioRuntime::current()), Scope::All);
    let options =
        Options { store: store.clone(), scope, runtime, observer: None, format_version: None };
    let error = Database::open(options).await.unwrap_err();
    assert!(error.to_string().ends_with("once with --format-version 10"), "{error}");
    assert!(is_untouched(&store, &key("meta"), revision).await);
    start_with(&store, OLD).await.unwrap();
    assert_eq!(stored(&store, "meta").await, [10, 3]);
}

#[tokio::test(start_paused = true)]
async fn only_the_setting_raises_a_database_above_the_last_release_and_nothing_lowers_it() {
    let store = store();
    put(&store, &key("meta"), &[5, 3]).await;
    let program = coordinator(&store, Scope::Own).await;
    assert_eq!(coordinator(&store, Scope::All).await.format_version(), OLD);
    start_with(&store, NEW).await.unwrap();
    assert_eq!(start_with(&store, OLD).await.unwrap().format_version(), NEW);
    assert_eq!(stored(&store, "meta").await, [11, 3]);
    program.submit(Command::RaiseEpoch { epoch: 4 }).await.unwrap();
    assert_eq!(stored(&store, "meta").await, [11, 4]);
}

#[tokio::test(start_paused = true)]
async fn running_coordinators_follow_a_raise() {
    let store = store();
    let server = start_with(&store, OLD).await.unwrap();
    let program = coordinator(&store, Scope::Own).await;
    let held = take(&server, lasting("a", Duration::ZERO)).await;
    start_with(&store, NEW).await.unwrap();
    wait_until(async || server.format_version() == NEW).await;
    refused(&server, lasting("a", Duration::ZERO)).await;
    assert_eq!(stored(&store, "locks/a").await[0], 10, "a raise alone rewrites no lock");
    assert!(matches!(release(&server, &held).await, Answer::Released(_)));
    assert_eq!((stored(&store, "locks/a").await[0], program.format_version()), (11, OLD));
    take(&program, lasting("a", Duration::ZERO)).await;
    assert_eq!((stored(&store, "locks/a").await[0], program.format_version()), (11, NEW));
}

#[tokio::test(start_paused = true)]
async fn later_database_is_refused_at_the_start_and_by_a_running_server() {
    let store = store();
    let server = coordinator(&store, Scope::All).await;
    let revision = put(&store, &key("meta"), LATER_RECORD).await;
    let error = start_with(&store, NEW).await.unwrap_err();
    assert!(error.to_string().ends_with("upgrade Tenure on this machine"), "{error}");
    wait_until(async || !server.status().ready).await;
    sleep(WAIT_MAX).await;
    assert_eq!(server.status().reason, Some(Unready::StoreRefused));
    let acquire = Command::Acquire(Box::new(lasting("a", Duration::ZERO)));
    assert_eq!(server.submit(acquire).await.err(), REFUSED);
    assert!(is_untouched(&store, &key("meta"), revision).await);
}

#[tokio::test(start_paused = true)]
async fn later_records_are_not_expired_or_deleted() {
    let store = store();
    let server = coordinator(&store, Scope::All).await;
    release(&server, &take(&server, lasting("idle", Duration::ZERO)).await).await;
    take(&server, lasting("held", Duration::ZERO)).await;
    let session = format!("sessions/{}", open(&server, LONG).await.id);
    let mut written = Vec::new();
    for key in ["locks/idle", "locks/held", &session, "keys/ci"].map(key) {
        written.push((put(&store, &key, LATER_RECORD).await, key));
    }
    let remove = Command::RemoveKey { by: caller().key, name: KeyName::new("ci").unwrap() };
    assert_eq!(server.submit(remove).await.err(), REFUSED);
    sleep(LONG + WAIT_MAX).await;
    for (revision, key) in written {
        assert!(is_untouched(&store, &key, revision).await, "{key}");
    }
}
