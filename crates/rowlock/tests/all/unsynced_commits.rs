//! MariaDB shows a commit before it is synced. Nothing may rely on it, because a crash takes it back.

use std::sync::OnceLock;
use std::time::Duration;

use tenure_rowlock::{Database, Engine, News};
use tenure_test_databases::disk::FaultyDisk;
use tenure_test_databases::mariadb::MariaDb;

use crate::fixture::{Fixture, Server, eventually, ours, resources};

#[tokio::test(flavor = "multi_thread")]
async fn nothing_relies_on_a_commit_that_a_crash_takes_back() {
    static SERVER: OnceLock<Server> = OnceLock::new();
    let (disk, server) = FaultyDisk::under(|| MariaDb::start_outside_shared_memory(&[])).unwrap();
    let fixture = Fixture::new(SERVER.get_or_init(|| Server::MariaDb(server))).await;
    let Server::MariaDb(server) = fixture.server else { unreachable!() };
    let database = Database::connect(&format!("{}?timeout=60", fixture.url)).await.unwrap();
    let migration = database.migration_with_changes("resource", "id").await.unwrap();
    database.apply(&migration, |_| {}).await.unwrap();
    let hour = Duration::from_secs(3_600);
    let rows = resources(&Engine::register_as(&database, hour, "").await.unwrap()).await;
    let leaving = Engine::register_as(&database, hour, "").await.unwrap();
    let mut row = ours(rows.take(fixture.id(1)).await.unwrap());
    let _orphan = ours(resources(&leaving).await.take(fixture.id(2)).await.unwrap());
    let mut collector = database.changes("resource", None).await.unwrap();
    let mut reader = database.changes("resource", None).await.unwrap();
    let shows = async |rows: &str| {
        let query = format!("SELECT '' FROM {rows}");
        eventually(rows, async || fixture.texts(&query).await.pop()).await;
    };

    disk.hang();
    tokio::select! {
        written = row.write([("status", "LOST")]) => panic!("{written:?}"),
        () = shows("resource WHERE status = 'LOST'") => {}
    }
    tokio::spawn(leaving.leave());
    shows("tenure_engines WHERE state = 'dead'").await;
    tokio::spawn(async move { collector.next(Duration::ZERO).await });
    shows("resource_feed WHERE round = 1").await;
    let id = fixture.id(2);
    let calls = [
        tokio::spawn(async move { row.write([("status", "LOST")]).await.is_ok() }),
        tokio::spawn(async move { rows.take_over(id).await.is_ok() }),
        tokio::spawn(async move { matches!(reader.next(hour).await, Ok(News::Changes(_))) }),
    ];
    eventually("all calls wait for the disk", async || {
        let running = server.sql("", "SHOW PROCESSLIST").unwrap();
        let commits = running.matches("UPDATE").count() + running.matches("COMMIT").count();
        let has_ended = calls.iter().any(tokio::task::JoinHandle::is_finished);
        // The first three commits, and one for each call.
        (has_ended || commits == 3 + calls.len()).then_some(())
    })
    .await;
    let holders = fixture.column("engine_id").await;
    server.server.kill().unwrap();
    disk.repair();
    for (index, call) in calls.into_iter().enumerate() {
        assert!(!call.await.unwrap(), "call {index} has succeeded");
    }
    assert_ne!(holders[1], holders[2], "the row was taken over before the death was durable");
}
