//! Helper functions for the tests.

use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use tempfile::TempDir;
use tenure_store::{
    Change, Cursor, Expected, Found, Key, OpenError, Page, Prefix, Revision, Store, StoreError,
    WatchError, Written,
};
use tokio::time::Instant;

/// Time limit for everything that must happen.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(60);
/// Delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(20);

pub(crate) async fn try_open(url: &str) -> Result<Arc<dyn Store>, OpenError> {
    tenure_store::open(&url.parse().unwrap()).await
}

pub(crate) async fn open(url: &str) -> Arc<dyn Store> {
    try_open(url).await.unwrap()
}

/// The error of opening a store.
pub(crate) async fn open_error(url: &str) -> OpenError {
    try_open(url).await.err().expect("the store was opened")
}

pub(crate) fn key(name: &str) -> Key {
    Key::new(name).unwrap()
}

pub(crate) fn value(text: &str) -> Option<Bytes> {
    Some(Bytes::copy_from_slice(text.as_bytes()))
}

/// The revision of a write that must succeed.
pub(crate) fn revision_of(written: Result<Written, StoreError>) -> Revision {
    match written {
        Ok(Written::At(revision)) => revision,
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn create(store: &dyn Store, name: &str) -> Revision {
    revision_of(store.write_if(&key(name), value("first"), Expected::Absent).await)
}

/// Repeats a write until its outcome is known, as callers must do after `Unknown`.
pub(crate) async fn write_until_resolved(store: &dyn Store, name: &str, over: Expected) -> Written {
    eventually(async || match store.write_if(&key(name), value("settled"), over).await {
        Err(StoreError::Refused(why)) => panic!("refused: {why}"),
        written => written,
    })
    .await
}

/// Writes this value over any other until it is stored; reads it after an unknown outcome.
pub(crate) async fn write_until_stored(store: &dyn Store, name: &str, last: &str) {
    eventually(async || {
        let expected = match store.get(&key(name)).await.map_err(|error| error.to_string())? {
            Found::Row(row) if row.value == last => return Ok(()),
            Found::Row(row) => Expected::Revision(row.revision),
            Found::Absent { .. } => Expected::Absent,
        };
        // The next read tells the outcome.
        let written = store.write_if(&key(name), value(last), expected).await;
        Err(format!("not read after {written:?}"))
    })
    .await;
}

/// Repeats a read until it succeeds.
pub(crate) async fn read(store: &dyn Store, name: &str) -> Found {
    eventually(async || match store.get(&key(name)).await {
        found @ (Ok(_) | Err(StoreError::Unavailable(_))) => found,
        Err(error) => panic!("a read failed: {error}"),
    })
    .await
}

/// Repeats an attempt until it succeeds.
pub(crate) async fn eventually<T, E: Display>(mut attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
    let begun = Instant::now();
    loop {
        match in_time(attempt()).await {
            Ok(result) => return result,
            Err(error) => assert!(begun.elapsed() < WAIT_MAX, "still {error}"),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Waits until a condition holds.
pub(crate) async fn wait_until(mut condition: impl AsyncFnMut() -> bool) {
    eventually(async || condition().await.then_some(()).ok_or("false")).await;
}

/// The text stored at a key.
pub(crate) async fn text(store: &dyn Store, name: &str) -> String {
    let Found::Row(row) = read(store, name).await else { panic!("{name} does not exist") };
    String::from_utf8(row.value.to_vec()).unwrap()
}

pub(crate) fn all() -> Prefix {
    Prefix::new("").unwrap()
}

/// The cursor of a watch that begins now.
pub(crate) async fn current_cursor(store: &dyn Store) -> Cursor {
    let page = Page { after: None, limit: 1 };
    store.list(&all(), page).await.unwrap().cursor
}

pub(crate) async fn in_time<T>(coming: impl Future<Output = T>) -> T {
    tokio::time::timeout(WAIT_MAX, coming).await.expect("expected in time")
}

pub(crate) type Watch = BoxStream<'static, Result<Change, WatchError>>;

/// Watches all keys from now on.
pub(crate) async fn watch(store: &dyn Store) -> Watch {
    store.watch(all(), current_cursor(store).await)
}

/// The first change of this key, or the error that changes are missing.
pub(crate) async fn next_change_of(watch: &mut Watch, name: &str) -> Result<Change, WatchError> {
    in_time(async {
        loop {
            match watch.next().await.expect("the watch continues") {
                Ok(change) if change.key == key(name) => return Ok(change),
                Ok(_) => {}
                Err(resync) => return Err(resync),
            }
        }
    })
    .await
}

/// The values that a watch of all keys reports, up to this one.
pub(crate) async fn values_until(store: &dyn Store, from: Cursor, last: &str) -> Vec<Bytes> {
    let mut watch = store.watch(all(), from);
    let mut reported = Vec::new();
    while reported.last() != value(last).as_ref() {
        reported.extend(in_time(watch.next()).await.unwrap().unwrap().value);
    }
    reported
}

/// A self-signed certificate for the loopback addresses and its key, in PEM.
pub(crate) fn certificate() -> (String, String) {
    let names = vec!["127.0.0.1".to_owned(), "localhost".to_owned()];
    let made = rcgen::generate_simple_self_signed(names).unwrap();
    (made.cert.pem(), made.signing_key.serialize_pem())
}

/// A self-signed certificate and its key, as files in a temporary directory.
pub(crate) struct Certificate {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
    _directory: TempDir,
}

impl Certificate {
    pub(crate) fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let (text, key) = certificate();
        let write = |name: &str, text: String| {
            let file = directory.path().join(name);
            std::fs::write(&file, text).unwrap();
            file
        };
        let certificate = write("certificate.pem", text);
        let key = write("key.pem", key);
        Certificate { certificate, key, _directory: directory }
    }

    /// The URL options that trust this certificate and present it.
    pub(crate) fn options(&self) -> String {
        let (certificate, key) = (self.certificate.display(), self.key.display());
        format!("ca={certificate}&cert={certificate}&key={key}")
    }
}
