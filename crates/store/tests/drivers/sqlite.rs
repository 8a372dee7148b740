//! SQLite: the fixture of the conformance suite, and special files.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use tempfile::TempDir;
use tenure_store::conformance::Fixture;
use tenure_store::{
    Expected, Found, OpenError, Page, Prefix, Store, StoreError, StoreUrl, WatchError, Written,
};

use crate::operations::{all, current_cursor, in_time, key, wait_until};
use crate::watches::assert_dropped_watches_end;

async fn try_open(path: &Path, options: &str) -> Result<Arc<dyn Store>, OpenError> {
    let url: StoreUrl = format!("sqlite:{}{options}", path.display()).parse().unwrap();
    tenure_store::open(&url).await
}

async fn open(path: &Path) -> Arc<dyn Store> {
    try_open(path, "").await.unwrap()
}

fn file() -> (TempDir, PathBuf) {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("locks.db");
    (directory, path)
}

/// Accesses the file like another program.
async fn by_hand(path: &Path, sql: &'static str) -> sqlx::SqliteConnection {
    use sqlx::{ConnectOptions, Executor};
    let options = sqlx::sqlite::SqliteConnectOptions::new().filename(path).create_if_missing(true);
    let mut connection = options.connect().await.unwrap();
    connection.execute(sqlx::raw_sql(sql)).await.unwrap();
    connection
}

pub(crate) async fn fixture() -> Fixture {
    static FILE: LazyLock<(TempDir, PathBuf)> = LazyLock::new(file);
    super::fixture(open(&FILE.1).await, open(&FILE.1).await)
}

#[tokio::test]
async fn acknowledged_writes_survive_closing_the_file() {
    let (_directory, path) = file();
    let store = open(&path).await;
    let written = store.write_if(&key("k"), Some("v".into()), Expected::Absent).await.unwrap();
    drop(store);
    let Written::At(revision) = written else { panic!("there is no other writer") };
    let Found::Row(row) = open(&path).await.get(&key("k")).await.unwrap() else { panic!("lost") };
    assert_eq!((row.value, row.revision), (Bytes::from("v"), revision));
}

#[tokio::test]
async fn new_files_are_private_and_an_existing_one_keeps_its_mode() {
    let (directory, shared) = file();
    std::fs::write(&shared, "").unwrap();
    std::fs::set_permissions(&shared, Permissions::from_mode(0o660)).unwrap();
    let [new, link, target] = ["new", "link", "target"].map(|name| directory.path().join(name));
    std::os::unix::fs::symlink(&target, &link).unwrap();
    for (path, file, mode) in
        [(&new, &new, 0o600), (&link, &target, 0o600), (&shared, &shared, 0o660)]
    {
        let store = open(path).await;
        store.write_if(&key("k"), Some("v".into()), Expected::Absent).await.unwrap();
        for suffix in ["", "-wal", "-shm"] {
            let file = format!("{}{suffix}", file.display());
            let found = std::fs::metadata(&file).unwrap().permissions().mode();
            assert_eq!(found & 0o777, mode, "{file}");
        }
    }
}

#[tokio::test]
async fn a_new_file_can_be_opened_concurrently() {
    let (_directory, path) = file();
    let stores = futures::future::join_all((0..8).map(|_| open(&path))).await;
    for (number, store) in stores.iter().enumerate() {
        let key = key(&format!("k{number}"));
        let written = store.write_if(&key, Some("v".into()), Expected::Absent).await.unwrap();
        assert!(matches!(written, Written::At(_)));
    }
    let page = Page { after: None, limit: 100 };
    let listed = stores[0].list(&Prefix::new("k").unwrap(), page).await.unwrap();
    assert_eq!(listed.rows.len(), stores.len());
}

#[tokio::test]
async fn opening_waits_for_another_writer() {
    let (_directory, path) = file();
    let writer =
        by_hand(&path, "CREATE TABLE theirs (n); BEGIN IMMEDIATE; INSERT INTO theirs VALUES (1)")
            .await;
    let opened = try_open(&path, "");
    let written = async {
        // Real time: SQLite does not show that a connection waits for the lock.
        tokio::time::sleep(Duration::from_millis(200)).await;
        drop(writer);
    };
    assert!(futures::join!(opened, written).0.is_ok());
}

#[tokio::test]
async fn a_file_of_another_version_is_not_modified() {
    let (_directory, path) = file();
    drop(open(&path).await);
    drop(by_hand(&path, "UPDATE tenure_meta SET value = '77' WHERE name = 'version'").await);
    let Err(OpenError::Unfit { why, .. }) = try_open(&path, "").await else { panic!("opened") };
    assert!(why.contains("77"), "{why}");
}

#[tokio::test]
async fn a_file_that_is_not_a_database_is_not_modified() {
    let (_directory, path) = file();
    let text =
        "a letter to a friend, longer than the hundred bytes of a database's header. ".repeat(9);
    std::fs::write(&path, &text).unwrap();
    assert!(matches!(try_open(&path, "").await, Err(OpenError::Unfit { .. })));
    assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
}

#[tokio::test]
async fn a_missing_directory_is_reported() {
    let Err(error) = try_open(Path::new("/nowhere/locks.db"), "").await else { panic!("opened") };
    assert!(error.to_string().contains("/nowhere"), "{error}");
}

#[tokio::test]
async fn a_file_locked_by_another_program_is_unavailable() {
    let (_directory, path) = file();
    let store = try_open(&path, "?timeout=0.2").await.unwrap();
    let holder = by_hand(&path, "BEGIN IMMEDIATE").await;
    let held = store.write_if(&key("k"), Some("v".into()), Expected::Absent).await;
    assert!(matches!(held, Err(StoreError::Unavailable(_))), "{held:?}");
    // Reads do not wait for writers.
    assert!(matches!(store.get(&key("k")).await.unwrap(), Found::Absent { .. }));
    drop(holder);
    let free = async {
        while store.write_if(&key("k"), Some("v".into()), Expected::Absent).await.is_err() {}
    };
    in_time(free).await;
}

#[tokio::test]
async fn a_cursor_before_trimmed_changes_causes_a_resync() {
    let (_directory, path) = file();
    let store = try_open(&path, "?changes=10").await.unwrap();
    let early = current_cursor(&*store).await;
    for number in 0..50 {
        let key = key(&format!("k{number}"));
        store.write_if(&key, Some("v".into()), Expected::Absent).await.unwrap();
    }
    let late = current_cursor(&*store).await;
    // The first trim runs some seconds after the store was opened.
    wait_until(async || {
        store.watch(all(), early.clone()).next().await == Some(Err(WatchError::Resync))
    })
    .await;
    let mut watch = store.watch(all(), late);
    store.write_if(&key("new"), Some("v".into()), Expected::Absent).await.unwrap();
    let change = in_time(watch.next()).await.unwrap().unwrap();
    assert_eq!(change.key, key("new"));
}

#[tokio::test]
async fn restoring_a_backup_causes_a_resync() {
    let (_directory, path) = file();
    let store = open(&path).await;
    for number in 0..5 {
        let key = key(&format!("k{number}"));
        store.write_if(&key, Some("v".into()), Expected::Absent).await.unwrap();
    }
    let mut watch = store.watch(all(), current_cursor(&*store).await);
    let waiting = async { watch.next().await };
    let restored =
        by_hand(&path, "UPDATE tenure_feed SET n = 2; DELETE FROM tenure_change WHERE n > 2");
    let (reported, _hands) = in_time(async { tokio::join!(waiting, restored) }).await;
    assert_eq!(reported, Some(Err(WatchError::Resync)));
}

#[tokio::test]
async fn a_file_with_hard_links_is_refused() {
    let (directory, path) = file();
    drop(open(&path).await);
    let other = directory.path().join("elsewhere");
    std::fs::create_dir(&other).unwrap();
    let second = other.join("locks.db");
    std::fs::hard_link(&path, &second).unwrap();
    for name in [&path, &second] {
        let Err(OpenError::Unfit { why, .. }) = try_open(name, "").await else { panic!("opened") };
        assert!(why.contains("2 names"), "{why}");
    }
    std::fs::remove_file(&second).unwrap();
    // SQLite resolves symbolic links, so both paths lead to the same file name.
    std::os::unix::fs::symlink(&path, &second).unwrap();
    let (store, linked) = (open(&path).await, open(&second).await);
    crate::operations::create(&*store, "k").await;
    let again = linked.write_if(&key("k"), Some("v".into()), Expected::Absent).await;
    assert_eq!(again, Ok(Written::Conflict));
}

#[tokio::test]
async fn a_replaced_file_is_reopened() {
    let (directory, path) = file();
    let before = open(&path).await;
    crate::operations::create(&*before, "old").await;
    std::fs::rename(&path, directory.path().join("kept.db")).unwrap();
    for log in ["locks.db-wal", "locks.db-shm"] {
        std::fs::remove_file(directory.path().join(log)).unwrap();
    }
    let lost = before.write_if(&key("k"), Some("v".into()), Expected::Absent).await;
    assert!(matches!(lost, Err(StoreError::Unavailable(_))), "{lost:?}");
    let after = open(&path).await;
    crate::operations::create(&*after, "k").await;
    let again = before.write_if(&key("k"), Some("v".into()), Expected::Absent).await;
    assert_eq!(again, Ok(Written::Conflict), "the URLs led to different files");
}

#[tokio::test]
async fn dropped_watches_end() {
    let (_directory, path) = file();
    // A file has no count of its readers.
    let runtime = tokio::runtime::Handle::current().metrics();
    assert_dropped_watches_end(&*open(&path).await, async || runtime.num_alive_tasks()).await;
}
