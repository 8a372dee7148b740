//! Slow databases and lost responses.

use std::sync::mpsc;
use std::time::Duration;

use tenure_rowlock::{Database, Engine, Error, Refusal, Rows, Take};
use tenure_store::SqlDatabase;
use tenure_store::vet::Proxy;

use crate::fixture::{Fixture, Server, TTL, eventually, ours, resources};

pub(crate) async fn lock_wait_timeout_is_reported_as_not_executed(fixture: Fixture) {
    let database = Database::connect(&format!("{}?timeout=8", fixture.url)).await.unwrap();
    let rows = resources(&Engine::register(&database).await.unwrap()).await;
    let sql = SqlDatabase::open(&fixture.url.parse().unwrap()).await.unwrap();
    let begin = if matches!(fixture.server, Server::Sqlite) { "BEGIN IMMEDIATE" } else { "BEGIN" };
    let statements = [begin, "UPDATE resource SET n = 1", "ROLLBACK"].map(str::to_owned);
    let ((began, has_begun), (end, ended)) = (mpsc::channel(), mpsc::channel::<()>());
    // A forgotten transaction that locks all rows.
    let forgotten = tokio::spawn(async move {
        let mut hold = move |statement: &str| {
            if statement.starts_with("UPDATE") {
                began.send(()).unwrap();
                tokio::task::block_in_place(|| ended.recv().unwrap());
            }
        };
        sql.alter(&statements, &mut hold).await.unwrap();
    });
    tokio::task::spawn_blocking(move || has_begun.recv().unwrap()).await.unwrap();
    let take = rows.take(fixture.id(1)).await;
    assert!(matches!(take, Err(Error::Unavailable(_))), "{take:?}");
    end.send(()).unwrap();
    forgotten.await.unwrap();
    let row = ours(rows.take(fixture.id(1)).await.unwrap());
    assert_eq!(row.atomic_key().get(), 1, "the first take came late");
}

/// A proxy, and a URL that leads through it. Its timeout also limits the login.
async fn proxied(fixture: &Fixture) -> (Proxy, String) {
    let port = fixture.server.port();
    let proxy = Proxy::to(port).await.unwrap();
    let url = fixture.url.replace(&format!(":{port}/"), &format!(":{}/", proxy.port()));
    (proxy, format!("{url}?timeout=3"))
}

/// Rows that are accessed through a proxy, and the same rows without it.
async fn proxied_rows(server: &'static Server) -> (Fixture, Proxy, Rows, Rows) {
    let fixture = Fixture::new(server).await;
    let (proxy, url) = proxied(&fixture).await;
    let database = Database::connect(&url).await.unwrap();
    let proxied_rows = resources(&Engine::register(&database).await.unwrap()).await;
    // Prepares the statements, so that the proxy holds back an execution and not a preparation.
    ours(proxied_rows.take(fixture.id(0)).await.unwrap()).release().await.unwrap();
    let direct = fixture.rows().await;
    (fixture, proxy, proxied_rows, direct)
}

async fn take_without_a_response_is_unknown_and_released(server: &'static Server) {
    let (fixture, proxy, proxied_rows, direct) = proxied_rows(server).await;
    let read = tenure_rowlock::AtomicKey::new(0);
    proxy.hold_answers();
    let take = proxied_rows.take(fixture.id(1)).at(read).await;
    assert!(matches!(take, Err(Error::Unknown(_))), "{take:?}");
    // The row is locked for a live engine, so only that engine can release it.
    assert!(matches!(direct.take(fixture.id(1)).await.unwrap(), Take::No(Refusal::Held { .. })));
    proxy.let_go();
    let take = direct.take(fixture.id(1)).wait(Duration::from_secs(60)).await.unwrap();
    ours(take).release().await.unwrap();
}

async fn a_take_that_arrives_late_locks_nothing(server: &'static Server) {
    let (fixture, proxy, proxied_rows, direct) = proxied_rows(server).await;
    let read = tenure_rowlock::AtomicKey::new(0);
    proxy.hold_requests();
    let take = proxied_rows.take(fixture.id(1)).at(read).await;
    assert!(matches!(take, Err(Error::Unknown(_))), "{take:?}");
    let mut row = ours(direct.take(fixture.id(1)).await.unwrap());
    row.release().await.unwrap();
    proxy.let_go();
    let take = eventually("the row is settled", async || {
        // Until then the engine does not try to lock the row again.
        proxied_rows.take(fixture.id(1)).await.ok().and_then(Take::ours)
    });
    take.await.release().await.unwrap();
    assert!(fixture.database.held_rows("resource").await.unwrap().is_empty());
}

async fn write_without_a_response_happens_once(server: &'static Server) {
    let (fixture, proxy, proxied_rows, _) = proxied_rows(server).await;
    let mut row = ours(proxied_rows.take(fixture.id(1)).await.unwrap());
    proxy.hold_answers();
    let lost = row.write([("status", "ONCE")]).await;
    assert!(matches!(lost, Err(Error::Unknown(_))), "{lost:?}");
    proxy.let_go();
    eventually("it is settled", async || row.write([("status", "ONCE")]).await.ok()).await;
    assert_eq!(row.atomic_key().get(), 2);
    proxy.hold_answers();
    let lost = row.release_with([("status", "DONE")]).await;
    assert!(matches!(lost, Err(Error::Unknown(_))), "{lost:?}");
    proxy.let_go();
    eventually("it is released", async || row.release_with([("status", "DONE")]).await.ok()).await;
    assert_eq!(fixture.column("atomic_key").await[1].as_deref(), Some("3"));
    assert_eq!(fixture.column("status").await[1].as_deref(), Some("DONE"));
}

/// Heat raises the key of a locked row when it writes metadata.
async fn repeated_release_after_a_foreign_write_reports_the_loss(server: &'static Server) {
    let (fixture, proxy, proxied_rows, direct) = proxied_rows(server).await;
    let mut row = ours(proxied_rows.take(fixture.id(1)).await.unwrap());
    fixture.run("UPDATE resource SET atomic_key = atomic_key + 1").await;
    proxy.hold_answers();
    let lost = row.release().await;
    assert!(matches!(lost, Err(Error::Unknown(_))), "{lost:?}");
    proxy.let_go();
    let is_settled = |result: &Result<(), Error>| !matches!(result, Err(Error::Unknown(_)));
    let repeated =
        eventually("it is settled", async || Some(row.release().await).filter(is_settled));
    let repeated = repeated.await;
    assert!(matches!(repeated, Err(Error::Lost { .. })), "{repeated:?}");
    drop(row);
    let take = direct.take(fixture.id(1)).wait(Duration::from_secs(60)).await.unwrap();
    ours(take).release().await.unwrap();
}

async fn invalid_value_is_rejected_after_an_unknown_outcome(server: &'static Server) {
    let (fixture, proxy, proxied_rows, _) = proxied_rows(server).await;
    let mut row = ours(proxied_rows.take(fixture.id(1)).await.unwrap());
    proxy.hold_requests();
    let lost = row.write([("n", None::<i64>)]).await;
    assert!(matches!(lost, Err(Error::Unknown(_))), "{lost:?}");
    proxy.let_go();
    eventually("it is refused", async || {
        let response = row.write([("n", None::<i64>)]).await;
        matches!(response, Err(Error::Refused(_))).then_some(())
    })
    .await;
    row.release_with([("n", 1)]).await.unwrap();
}

async fn engine_that_could_not_deregister_is_declared_dead(server: &'static Server) {
    let fixture = Fixture::new(server).await;
    let (proxy, url) = proxied(&fixture).await;
    let database = Database::connect(&url).await.unwrap();
    let engine = Engine::register_as(&database, TTL, "it leaves").await.unwrap();
    let _row = ours(resources(&engine).await.take(fixture.id(1)).await.unwrap());
    let watching = Engine::register_as(&fixture.database, TTL, "it watches").await.unwrap();
    proxy.down();
    let response = engine.leave().await;
    assert!(response.is_err(), "{response:?}");
    proxy.up();
    let others = resources(&watching).await;
    let taken =
        eventually("it is dead", async || others.take_over(fixture.id(1)).await.unwrap().ours());
    taken.await.release().await.unwrap();
}

on_servers! {
    engine_that_could_not_deregister_is_declared_dead,
    take_without_a_response_is_unknown_and_released,
    a_take_that_arrives_late_locks_nothing,
    write_without_a_response_happens_once,
    repeated_release_after_a_foreign_write_reports_the_loss,
    invalid_value_is_rejected_after_an_unknown_outcome
}
