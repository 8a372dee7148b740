//! What the usual tool of a database saves by default restores to a store that works.

use std::path::Path;
use std::process;
use std::time::Duration;

use tenure_core::{Granted, Token};
use tenure_store::Topic;
use tenure_test_databases::etcd::Etcd;
use tenure_test_databases::mariadb::MariaDb;
use tenure_test_databases::postgres::Postgres;
use tenure_test_databases::redis::Redis;
use tenure_test_databases::zookeeper::ZooKeeper;

use super::servers::{open_store, real_coordinator};
use crate::fixture::{LONG, granted, lasting, queue, release, take, wait_until};
use crate::tables::create_row;

/// A grant that is in the backup, and a later token of its lock.
struct BeforeRestore {
    held: Granted,
    lost: Token,
}

async fn use_around_backup(url: &str, back_up: impl FnOnce()) -> BeforeRestore {
    let coordinator = real_coordinator(&open_store(url).await).await;
    let held = take(&coordinator, lasting("job", Duration::ZERO)).await;
    create_row(&coordinator, "kept").await;
    back_up();
    release(&coordinator, &held).await;
    let lost = take(&coordinator, lasting("job", Duration::ZERO)).await.token();
    BeforeRestore { held, lost }
}

async fn check_restored(url: &str, BeforeRestore { held, lost }: &BeforeRestore) {
    let store = open_store(url).await;
    let coordinator = real_coordinator(&store).await;
    let other = real_coordinator(&open_store(url).await).await;
    let (_, outcome) = queue(&other, lasting("job", LONG)).await;
    release(&coordinator, held).await;
    assert!(granted(outcome).await.token() > *lost);
    create_row(&coordinator, "new").await;
    wait_until(async || other.tables(None, 1).await.is_ok_and(|it| it.tables[0].rows == 2)).await;
    store.publish(&Topic::new("t").unwrap(), "hello".into()).await.unwrap();
}

fn shell(directory: &Path, script: &str) {
    let mut shell = process::Command::new("sh");
    let output = shell.args(["-ec", script]).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test(flavor = "multi_thread")]
async fn pg_dump_is_restored() {
    let server = Postgres::start(&[]).unwrap();
    let address = format!("postgres://{}@127.0.0.1:{}", server.login(), server.port);
    let [old, new] = [(); 2].map(|()| format!("{address}/{}", server.fresh_database().unwrap()));
    let copy = format!("pg_dump {old} > dump.sql; psql -X -v ON_ERROR_STOP=1 {new} < dump.sql");
    let before = use_around_backup(&old, || shell(server.server.directory(), &copy)).await;
    check_restored(&new, &before).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_dump_is_restored() {
    let server = MariaDb::start(&[]).unwrap();
    let url = |name| format!("mysql://{}@127.0.0.1:{}/{name}", server.login(), server.port);
    let [old, new] = [(); 2].map(|()| server.fresh_database().unwrap());
    let login = "--no-defaults --user=root --socket=socket";
    let copy = format!(
        "mariadb-dump {login} --single-transaction {old} > dump.sql; mariadb {login} {new} < dump.sql"
    );
    let before = use_around_backup(&url(old), || shell(server.server.directory(), &copy)).await;
    check_restored(&url(new), &before).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sqlite_backup_and_dump_are_restored() {
    let directory = tenure_test_databases::scratch(&std::env::temp_dir(), "tenure-backup").unwrap();
    let url = |name| format!("sqlite:{}/{name}.db", directory.path().display());
    let copy = "sqlite3 old.db '.backup backup.db'; sqlite3 old.db .dump | sqlite3 dump.db";
    let before = use_around_backup(&url("old"), || shell(directory.path(), copy)).await;
    check_restored(&url("backup"), &before).await;
    check_restored(&url("dump"), &before).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn redis_snapshot_is_restored() {
    let (old, new) = (Redis::start(&[]).unwrap(), Redis::start(&[("appendonly", "no")]).unwrap());
    new.server.kill().unwrap();
    let url = |redis: &Redis| format!("redis://127.0.0.1:{}", redis.port);
    let copy = format!("redis-cli -u {} --rdb dump.rdb", url(&old));
    let before = use_around_backup(&url(&old), || shell(new.server.directory(), &copy)).await;
    new.start_again().unwrap();
    new.ask(&["CONFIG", "SET", "appendonly", "yes"]).unwrap();
    check_restored(&url(&new), &before).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_snapshot_is_restored() {
    let (old, new) = (Etcd::start(1).unwrap(), Etcd::start(1).unwrap());
    let server = &new.members[0].server;
    server.kill().unwrap();
    let url = |etcd: &Etcd| format!("etcd://{}", etcd.addresses());
    let copy = format!(
        "etcdctl --endpoints {} snapshot save backup.db; rm -r data; \
         etcdctl snapshot restore backup.db --data-dir data",
        old.addresses()
    );
    let before = use_around_backup(&url(&old), || shell(server.directory(), &copy)).await;
    new.start_again().unwrap();
    check_restored(&url(&new), &before).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copied_files_of_zookeeper_are_restored() {
    let (old, new) = (ZooKeeper::start(1).unwrap(), ZooKeeper::start(1).unwrap());
    let server = &new.members[0].server;
    server.kill().unwrap();
    let url = |zookeeper: &ZooKeeper| format!("zookeeper://{}", zookeeper.addresses());
    let from = old.members[0].server.directory().display();
    let copy = format!("rm -r data/version-2; cp -r '{from}/data/version-2' data");
    let before = use_around_backup(&url(&old), || shell(server.directory(), &copy)).await;
    new.members[0].start_again().unwrap();
    check_restored(&url(&new), &before).await;
}
