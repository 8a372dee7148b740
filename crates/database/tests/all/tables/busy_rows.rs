//! Many clients change one row, or take IDs of one table.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tenure_store::{Key, Store};
use tokio::time::{Instant, sleep};

use super::*;
use crate::counted_store::CountedStore;
use crate::faulty_store::{WriteFault, with_write_faults};

const COMMIT_TIME: Duration = Duration::from_millis(30);

fn overwrite() -> Command {
    Command::WriteRow(Box::new(write(&row("t", "a"), Condition::Present, put("2"))))
}

fn take_id() -> Command {
    let table = TableName::new("t").unwrap();
    Command::TakeIds(Box::new(TakeIds { caller: caller(), table, count: 1, request: None }))
}

#[tokio::test(start_paused = true)]
async fn overwrites_at_one_server_do_not_conflict() {
    let store = Arc::new(CountedStore::new(&store()));
    let server = coordinator(&(store.clone() as Arc<dyn Store>), Scope::All).await;
    create_row(&server, "a").await;
    store.take_cost();
    assert!(join_all((0..20).map(|_| server.submit(overwrite()))).await.iter().all(Result::is_ok));
    assert_eq!(store.take_cost().writes, 20);
}

#[tokio::test(start_paused = true)]
async fn distant_server_gets_its_turn_beside_a_busy_one() {
    for command in [overwrite, take_id] {
        let store = store();
        let busy = coordinator(&store, Scope::All).await;
        let slow = |_: &Key| WriteFault { before: COMMIT_TIME, ..WriteFault::default() };
        let distant = coordinator(&with_write_faults(&store, slow), Scope::All).await;
        create_row(&busy, "a").await;
        let client = tokio::spawn(async move { while busy.submit(command()).await.is_ok() {} });
        // Paused clock.
        sleep(COMMIT_TIME).await;
        let began = Instant::now();
        distant.submit(command()).await.unwrap();
        assert!(
            began.elapsed() < 8 * COMMIT_TIME && !client.is_finished(),
            "{:?}",
            began.elapsed()
        );
        client.abort();
    }
}
