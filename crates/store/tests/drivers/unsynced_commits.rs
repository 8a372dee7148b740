//! MariaDB shows a commit before it is synced. No read may return it, because a crash gives its revision to another write.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use tenure_store::{Expected, Found, Key, KeyWrite, Page, Revision, Store};
use tenure_test_databases::disk::FaultyDisk;
use tenure_test_databases::mariadb::MariaDb;
use tokio::task::JoinHandle;

use crate::operations::{
    all, create, current_cursor, in_time, key, open, read, value, wait_until, write_until_resolved,
};

/// Two keys of one partition.
const CHANGED: &str = "locks/a";
const NEVER_WRITTEN: &str = "locks/q";
const DELETED: &str = "locks/b";

/// A read, and whether it has succeeded.
type Read = fn(Arc<dyn Store>) -> BoxFuture<'static, bool>;

const READS: [Read; 5] = [
    |store| async move { store.get(&key(CHANGED)).await.is_ok() }.boxed(),
    |store| async move { store.get(&key(DELETED)).await.is_ok() }.boxed(),
    |store| {
        async move { store.get_batch(&[NEVER_WRITTEN, DELETED].map(key)).await.is_ok() }.boxed()
    },
    |store| async move { store.list(&all(), Page { after: None, limit: 9 }).await.is_ok() }.boxed(),
    |store| async move { store.latest_cursor().await.is_ok() }.boxed(),
];

#[tokio::test(flavor = "multi_thread")]
async fn no_read_returns_a_commit_that_a_crash_takes_back() {
    let (disk, server) = FaultyDisk::under(|| MariaDb::start_outside_shared_memory(&[])).unwrap();
    let database = server.fresh_database().unwrap();
    let url = format!("mysql://{}@127.0.0.1:{}/{database}?timeout=60", server.login(), server.port);
    let count = |query, text| server.sql(&database, query).unwrap().matches(text).count();
    let store = open(&url).await;
    let watcher = open(&url).await;
    let kept = create(&*store, CHANGED).await;
    let writes = [
        write_over(key(CHANGED), kept, Some("lost")),
        write_over(key(DELETED), create(&*store, DELETED).await, None),
    ];
    let mut watch = watcher.watch(all(), current_cursor(&*watcher).await);

    disk.hang();
    let writer = store.clone();
    let write = tokio::spawn(async move { writer.write_batch(&writes).await });
    wait_until(async || count("SELECT value FROM tenure_kv", "lost") == 1).await;
    // This key does not depend on the commit, so its read does not wait.
    assert_eq!(read(&*store, NEVER_WRITTEN).await, Found::Absent { floor: kept.order() });
    let reads = READS.map(|read| tokio::spawn(read(store.clone())));
    let change = tokio::spawn(async move { watch.next().await });
    wait_until(async || {
        // One barrier for each read, and one for the watch.
        count("SHOW PROCESSLIST", "INSERT INTO tenure_change") > READS.len()
            || reads.iter().any(JoinHandle::is_finished)
    })
    .await;
    server.server.kill().unwrap();
    disk.repair();
    assert!(write.await.unwrap().unwrap_err().is_unknown());
    for (index, read) in reads.into_iter().enumerate() {
        assert!(!read.await.unwrap(), "read {index} has returned");
    }

    server.start_again().unwrap();
    write_until_resolved(&*store, CHANGED, Expected::Revision(kept)).await;
    let change = in_time(change).await.unwrap().unwrap().unwrap();
    assert_eq!((change.value, change.revision.order()), (value("settled"), kept.order() + 1));
}

fn write_over(key: Key, revision: Revision, text: Option<&str>) -> KeyWrite {
    let expected = Expected::Revision(revision);
    KeyWrite { key, value: text.and_then(value), expected, floor: None }
}
