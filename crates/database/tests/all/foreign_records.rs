//! Records that were not written by Tenure, or by another version of it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tenure_core::{Answer, Command, SubmitError, Unready};
use tenure_database::{OpenError, Scope};
use tenure_runtime::TokioRuntime;
use tenure_store::{Expected, Found, Key, Revision, Store, Written};
use tokio::time::Instant;

use crate::fixture::*;

const FOREIGN: [&[u8]; 3] = [b"", b"\x09of another version", b"\x01hello, this is somebody else's"];

pub(crate) async fn put(store: &Arc<dyn Store>, key: &Key, value: &'static [u8]) -> Revision {
    let expected = match store.get(key).await.unwrap() {
        Found::Row(row) => Expected::Revision(row.revision),
        Found::Absent { .. } => Expected::Absent,
    };
    match store.write_if(key, Some(Bytes::from_static(value)), expected).await.unwrap() {
        Written::At(revision) => revision,
        Written::Conflict => panic!("there is no other writer"),
    }
}

pub(crate) async fn is_untouched(store: &Arc<dyn Store>, key: &Key, revision: Revision) -> bool {
    matches!(store.get(key).await.unwrap(), Found::Row(row) if row.revision == revision)
}

#[tokio::test(start_paused = true)]
async fn foreign_meta_record_is_rejected_and_not_changed() {
    let (store, meta) = (store(), Key::new("meta").unwrap());
    for value in [FOREIGN[0], b"hello"] {
        let revision = put(&store, &meta, value).await;
        let runtime = Arc::new(TokioRuntime::current());
        let refused = try_coordinator(&store, Scope::All, runtime).await.unwrap_err();
        assert!(matches!(refused, OpenError::Foreign { .. }), "{refused}");
        assert!(is_untouched(&store, &meta, revision).await);
    }
}

#[tokio::test(start_paused = true)]
async fn foreign_record_blocks_only_its_own_lock_and_is_not_changed() {
    let store = store();
    let early = coordinator(&store, Scope::All).await;
    let keys = ["locks/f0", "locks/f1", "locks/f2"].map(|key| Key::new(key).unwrap());
    let mut put_at = Vec::new();
    for (key, value) in keys.iter().zip(FOREIGN) {
        put_at.push(put(&store, key, value).await);
    }
    let late = coordinator(&store, Scope::All).await;
    for coordinator in [&early, &late] {
        for index in 0..keys.len() {
            let begun = Instant::now();
            let asked = acquire(&format!("f{index}"), Duration::ZERO);
            let answer = coordinator.submit(Command::Acquire(Box::new(asked))).await;
            assert_eq!(answer.err(), Some(SubmitError::Unavailable(Unready::StoreRefused)));
            assert_eq!(begun.elapsed(), LATENCY, "the read is not repeated");
        }
        let held = take(coordinator, acquire("other", Duration::ZERO)).await;
        assert!(matches!(release(coordinator, &held).await, Answer::Released(_)));
    }
    for (key, revision) in keys.iter().zip(put_at) {
        assert!(is_untouched(&store, key, revision).await, "{key}");
    }
}
