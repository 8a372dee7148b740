//! PostgreSQL's wait for its synchronous standby is cancelled.

use std::sync::LazyLock;
use std::time::Duration;

use tenure_rowlock::{Engine, Error};
use tenure_test_databases::postgres::Postgres;

use crate::fixture::{Fixture, Server, eventually, ours, resources};

#[tokio::test(flavor = "multi_thread")]
async fn unconfirmed_lock_and_write_are_unknown() {
    static SERVER: LazyLock<Server> =
        LazyLock::new(|| Server::Postgres(Postgres::start(&[]).unwrap()));
    let Server::Postgres(primary) = &*SERVER else { unreachable!() };
    let standby = primary.replica().unwrap();
    let fixture = Fixture::new(&SERVER).await;
    let engine = Engine::register_as(&fixture.database, Duration::from_secs(3_600), "").await;
    let rows = resources(&engine.unwrap()).await;
    let mut row = ours(rows.take(fixture.id(1)).await.unwrap());

    standby.kill().unwrap();
    let calls = tokio::spawn(async move {
        // The repetition finds the first write in the row.
        for _ in 0..2 {
            let written = row.write([("status", "HALF")]).await;
            assert!(matches!(written, Err(Error::Unknown(_))), "{written:?}");
        }
        let take = rows.take(fixture.id(2)).await;
        assert!(matches!(take, Err(Error::Unknown(_))), "{take:?}");
        row
    });
    eventually("the calls have ended", async || {
        primary.interrupt_commits("pg_cancel_backend").unwrap();
        calls.is_finished().then_some(())
    })
    .await;
    let mut row = calls.await.unwrap();

    standby.start_again().unwrap();
    eventually("the write is confirmed", async || row.write([("status", "HALF")]).await.ok()).await;
    assert_eq!(row.atomic_key().get(), 2);
}
