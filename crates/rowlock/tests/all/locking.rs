//! The guarantees of row locks on every database.

use std::sync::mpsc;
use std::time::Duration;

use tenure_rowlock::{
    AtomicKey, Database, Engine, EngineState, Error, Refusal, Take, Value, Written,
};

use crate::fixture::{Fixture, MARIADB, POSTGRES, TTL, Transaction, eventually, ours, resources};

pub(crate) async fn one_of_many_concurrent_takes_succeeds(fixture: Fixture) {
    let mut takers = Vec::new();
    for _ in 0..4 {
        takers.push(fixture.rows().await);
    }
    for number in 0..10 {
        let id = fixture.id(number);
        let asked = takers.iter().flat_map(|rows| [rows.clone(), rows.clone()]).map(|rows| {
            let id = id.clone();
            tokio::spawn(async move { rows.take(id).await.unwrap().ours() })
        });
        let asked: Vec<_> = asked.collect();
        let mut won = Vec::new();
        for asked in asked {
            won.extend(asked.await.unwrap());
        }
        assert_eq!(won.len(), 1, "row {number}");
        won[0].release().await.unwrap();
    }
}

pub(crate) async fn a_stale_atomic_key_loses(fixture: Fixture) {
    let (one, two) = (fixture.rows().await, fixture.rows().await);
    let id = fixture.id(1);
    let read = AtomicKey::new(0);
    let mut row = ours(one.take(id.clone()).at(read).await.unwrap());
    row.release_with([("status", "COMPLETE")]).await.unwrap();
    // The row is free again, but has another key than the second engine has read.
    let changed = Refusal::Changed { atomic_key: AtomicKey::new(2) };
    let take = two.take(id.clone()).at(read).set([("status", "STALE")]).await.unwrap();
    assert!(matches!(take, Take::No(why) if why == changed));
    let written = two.write_at(id, read, [("status", "STALE")]).await.unwrap();
    assert_eq!(written, Written::No(changed));
    assert_eq!(fixture.column("status").await[1].as_deref(), Some("COMPLETE"));
}

pub(crate) async fn null_atomic_key_counts_as_zero(fixture: Fixture) {
    assert_eq!(fixture.column("atomic_key").await[3], None);
    let rows = fixture.rows().await;
    let written = rows.write(fixture.id(3), [("n", 7)]).await.unwrap();
    assert_eq!(written, Written::At(AtomicKey::new(1)));
    let row = ours(rows.take(fixture.id(3)).at(AtomicKey::new(1)).await.unwrap());
    assert_eq!(row.atomic_key(), AtomicKey::new(2));
}

pub(crate) async fn engine_that_lost_the_row_cannot_write_it(fixture: Fixture) {
    let (one, two) = (fixture.rows().await, fixture.rows().await);
    let mut row = ours(one.take(fixture.id(1)).await.unwrap());
    // As if an operator had given the row to another engine by hand.
    fixture.run("UPDATE resource SET engine_id = 'another'").await;
    let lost = row.write([("status", "MINE")]).await;
    assert!(matches!(lost, Err(Error::Lost { .. })), "{lost:?}");
    assert!(matches!(row.release().await, Err(Error::Lost { .. })));
    assert_eq!(row.valid_for(), Duration::ZERO);
    assert_eq!(fixture.column("status").await[1], None);
    let Take::No(Refusal::Held { by, state }) = two.take(fixture.id(1)).await.unwrap() else {
        panic!("taken")
    };
    assert_eq!((by.as_str(), state), ("another", EngineState::Unregistered));
}

pub(crate) async fn unlocked_write_is_refused_while_the_row_is_held(fixture: Fixture) {
    let (one, two) = (fixture.rows().await, fixture.rows().await);
    let mut row = ours(one.take(fixture.id(1)).set([("status", "IN_PROGRESS")]).await.unwrap());
    let refused = two.write(fixture.id(1), [("status", "OTHER")]).await.unwrap();
    assert!(matches!(refused, Written::No(Refusal::Held { state: EngineState::Live, .. })));
    row.write([("status", "ALMOST")]).await.unwrap();
    assert_eq!(fixture.column("status").await[1].as_deref(), Some("ALMOST"));
    row.release().await.unwrap();
    assert!(matches!(two.write(fixture.id(1), [("n", 1)]).await.unwrap(), Written::At(_)));
    assert_eq!(two.write(fixture.id(99), [("n", 1)]).await.unwrap(), Written::No(Refusal::Absent));
}

/// An engine on its own thread and runtime, which is blocked until the test sends a message.
fn paused(
    url: &str,
    id: tenure_rowlock::Value,
) -> (mpsc::Receiver<Engine>, mpsc::Sender<()>, std::thread::JoinHandle<()>) {
    let (url, (engine_sender, engine_receiver), (wake, woken)) =
        (url.to_owned(), mpsc::channel(), mpsc::channel());
    let thread = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let database = Database::connect(&url).await.unwrap();
            let engine = Engine::register_as(&database, TTL, "it will be paused").await.unwrap();
            let mut row = ours(resources(&engine).await.take(id).await.unwrap());
            engine_sender.send(engine.clone()).unwrap();
            // Blocks the whole runtime, heartbeats included.
            woken.recv().unwrap();
            let late = row.write([("status", "LATE")]).await;
            assert!(matches!(late, Err(Error::Lost { .. })), "{late:?}");
            let late = row.release_with([("status", "LATE")]).await;
            assert!(matches!(late, Err(Error::Lost { .. })), "{late:?}");
            // It notices that it is dead, and returns the error for it.
            eventually("the engine knows", async || {
                let take = resources(&engine).await.take(1).await;
                matches!(take, Err(Error::Dead(_))).then_some(())
            })
            .await;
        });
    });
    (engine_receiver, wake, thread)
}

pub(crate) async fn a_paused_engine_changes_nothing_after_a_take_over(fixture: Fixture) {
    let id = fixture.id(1);
    let (engine_receiver, wake, thread) = paused(&fixture.url, id.clone());
    let first = tokio::task::spawn_blocking(move || engine_receiver.recv().unwrap()).await.unwrap();
    let second = Engine::register_as(&fixture.database, TTL, "it watches").await.unwrap();
    let rows = resources(&second).await;
    let mut row = eventually("the paused one is dead", async || {
        match rows.take_over(id.clone()).await.unwrap() {
            Take::Ours(row) => {
                assert_eq!(first.alive_for(), Duration::ZERO, "it still believes");
                Some(row)
            }
            Take::No(why) => {
                assert!(matches!(why, Refusal::Held { state: EngineState::Live, .. }));
                None
            }
        }
    })
    .await;
    assert_eq!(row.taken_from(), Some(first.id()));
    row.write([("status", "SECOND")]).await.unwrap();
    wake.send(()).unwrap();
    tokio::task::spawn_blocking(move || thread.join().unwrap()).await.unwrap();
    row.release().await.unwrap();
    assert_eq!(fixture.column("status").await[1].as_deref(), Some("SECOND"));
}

/// Whether each engine has sent the heartbeats of two TTLs, and has watched the others for as long.
async fn have_outlived_their_ttl(fixture: &Fixture) -> bool {
    fixture.texts("SELECT state FROM tenure_engines WHERE beat < 60000000").await.is_empty()
}

pub(crate) async fn rows_of_live_engines_cannot_be_taken_over(fixture: Fixture) {
    let one = Engine::register_as(&fixture.database, TTL, "one").await.unwrap();
    let two = Engine::register_as(&fixture.database, TTL, "two").await.unwrap();
    let mut row = ours(resources(&one).await.take(fixture.id(1)).await.unwrap());
    let others = resources(&two).await;
    eventually("both have outlived their TTL", async || {
        let take = others.take_over(fixture.id(1)).await.unwrap();
        let Take::No(Refusal::Held { by, state: EngineState::Live }) = take else {
            panic!("{take:?}")
        };
        assert_eq!(by, *one.id());
        have_outlived_their_ttl(&fixture).await.then_some(())
    })
    .await;
    assert!(others.orphans().await.unwrap().is_empty());
    row.release().await.unwrap();
    let take = others.take_over(fixture.id(1)).await.unwrap();
    assert!(matches!(take, Take::No(Refusal::Changed { .. })), "{take:?}");
}

pub(crate) async fn wall_clock_jumps_kill_no_engine(fixture: Fixture) {
    let one = Engine::register_as(&fixture.database, TTL, "one").await.unwrap();
    let _two = Engine::register_as(&fixture.database, TTL, "two").await.unwrap();
    eventually("both have outlived their TTL", async || {
        // As if the clock jumped back by half a century, and forward again with the next heartbeat.
        fixture.run("UPDATE tenure_engines SET beat_at = 0, registered_at = 0").await;
        have_outlived_their_ttl(&fixture).await.then_some(())
    })
    .await;
    assert!(fixture.database.engines().await.unwrap().iter().all(|engine| !engine.is_dead));
    assert!(one.alive_for() > Duration::ZERO);
}

pub(crate) async fn waiter_gets_a_released_row(fixture: Fixture) {
    let (one, two) = (fixture.rows().await, fixture.rows().await);
    let mut row = ours(one.take(fixture.id(1)).await.unwrap());
    let short = two.take(fixture.id(1)).wait(Duration::from_millis(50)).await.unwrap();
    assert!(matches!(short, Take::No(Refusal::Held { .. })));
    let id = fixture.id(1);
    let waiter = tokio::spawn(async move {
        let take = two.take(id).wait(Duration::from_secs(60)).await.unwrap();
        ours(take).release().await.unwrap();
    });
    row.release().await.unwrap();
    waiter.await.unwrap();
}

pub(crate) async fn a_dropped_row_is_freed(fixture: Fixture) {
    let (one, two) = (fixture.rows().await, fixture.rows().await);
    drop(ours(one.take(fixture.id(1)).await.unwrap()));
    ours(two.take(fixture.id(1)).wait(Duration::from_secs(60)).await.unwrap())
        .release()
        .await
        .unwrap();
}

pub(crate) async fn rows_of_an_engine_that_left_can_be_taken_over(fixture: Fixture) {
    let one = fixture.engine().await;
    let row = ours(resources(&one).await.take(fixture.id(1)).await.unwrap());
    let rows = fixture.rows().await;
    one.leave().await.unwrap();
    let orphans = rows.orphans().await.unwrap();
    assert_eq!(orphans.len(), 1);
    let mut taken = ours(rows.take_over(orphans[0].id.as_str()).await.unwrap());
    // The old handle must not unlock the row when it is dropped.
    drop(row);
    taken.release_with([("status", "DONE")]).await.unwrap();
}

pub(crate) async fn one_of_many_concurrent_take_overs_succeeds(fixture: Fixture) {
    let dead = fixture.engine().await;
    let _left = ours(resources(&dead).await.take(fixture.id(1)).await.unwrap());
    dead.leave().await.unwrap();
    let mut attempts = Vec::new();
    for _ in 0..4 {
        let (rows, id) = (fixture.rows().await, fixture.id(1));
        attempts.push(tokio::spawn(async move { rows.take_over(id).await.unwrap().ours() }));
    }
    let mut won = Vec::new();
    for attempt in attempts {
        won.extend(attempt.await.unwrap());
    }
    assert_eq!(won.len(), 1);
}

pub(crate) async fn engine_that_was_declared_dead_notices_and_gets_no_row(fixture: Fixture) {
    let engine = Engine::register_as(&fixture.database, TTL, "it lives").await.unwrap();
    let rows = resources(&engine).await;
    fixture.run("UPDATE tenure_engines SET state = 'dead'").await;
    eventually("it hears", async || {
        matches!(rows.take(fixture.id(1)).await, Err(Error::Dead(_))).then_some(())
    })
    .await;
    assert_eq!(engine.alive_for(), Duration::ZERO);
    let others = fixture.rows().await;
    // A row that it took before it noticed can be taken over, and all others are free.
    let free = others.take(fixture.id(1)).await.unwrap().ours();
    let _row = match free {
        Some(row) => row,
        None => ours(others.take_over(fixture.id(1)).await.unwrap()),
    };
}

pub(crate) async fn recovery_frees_only_rows_of_dead_engines(fixture: Fixture) {
    let living = Engine::register_as(&fixture.database, TTL, "living").await.unwrap();
    let _kept = ours(resources(&living).await.take(fixture.id(1)).await.unwrap());
    let url = fixture.url.clone();
    let ids = [fixture.id(2), fixture.id(3)];
    // The engine dies with its runtime, as in a killed process.
    let dead = tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let database = Database::connect(&url).await.unwrap();
            let engine = Engine::register_as(&database, TTL, "killed").await.unwrap();
            let mut held = Vec::new();
            for id in ids {
                held.push(ours(resources(&engine).await.take(id).await.unwrap()));
            }
            engine.id().clone()
        })
    });
    let dead = dead.await.unwrap();
    let none = fixture.database.recover(Some(living.id()), |_, _| {}).await.unwrap();
    assert!(none.freed.is_empty() && none.alive.contains(living.id()));
    let recovered = fixture.database.recover(None, |_, _| {}).await.unwrap();
    assert!(recovered.dead.contains(&dead) && recovered.alive.contains(living.id()));
    assert_eq!(recovered.freed.len(), 2);
    let held = fixture.database.held_rows("resource").await.unwrap();
    assert_eq!(held.len(), 1);
    assert_eq!(held[0].holder.as_ref(), Some(living.id()));
}

pub(crate) async fn sql_in_names_and_values_is_not_executed(fixture: Fixture) {
    let rows = fixture.rows().await;
    let mut row = ours(rows.take(fixture.id(1)).await.unwrap());
    let hostile = "'; DROP--`\"\\";
    row.write([("status", hostile)]).await.unwrap();
    assert_eq!(fixture.column("status").await[1].as_deref(), Some(hostile));
    let refused = row.write([("n = 1; --", 1)]).await;
    assert!(matches!(refused, Err(Error::Refused(_))), "{refused:?}");
    for id in ["1' OR '1'='1", "resource-1", "Resource-1 "] {
        // An id of the wrong type is rejected; any other does not exist.
        let take = rows.take(id).await;
        assert!(matches!(take, Ok(Take::No(Refusal::Absent)) | Err(Error::Refused(_))), "{take:?}");
    }
}

pub(crate) async fn different_spellings_of_an_id_cannot_lock_a_row_twice(fixture: Fixture) {
    let rows = fixture.rows().await;
    let (id, other) = match fixture.id(7) {
        // PostgreSQL accepts a UUID in several spellings, texts are compared exactly, and numbers may have a
        // sign and leading zeros.
        Value::Text(text) => (text.clone(), text.replace("0000-4000", "00004000").to_uppercase()),
        _ => ("7".to_owned(), "+07".to_owned()),
    };
    let _row = ours(rows.take(id).await.unwrap());
    let again = rows.take(other).await.unwrap();
    // The engine knows without a query that it holds the row, or there is no row with that id.
    assert!(matches!(again, Take::No(Refusal::Held { .. } | Refusal::Absent)), "{again:?}");
    let asked = rows.take(fixture.id(7)).await.unwrap();
    assert!(matches!(asked, Take::No(Refusal::Held { .. })), "{asked:?}");
    // With another id column the row would have a second name.
    let engine = fixture.engine().await;
    fixture.run("CREATE UNIQUE INDEX by_status ON resource (status)").await;
    engine.rows("resource", "id").await.unwrap();
    let refused = engine.rows("resource", "status").await;
    assert!(matches!(refused, Err(Error::Unfit { .. })), "{refused:?}");
    fixture.engine().await.rows("resource", "status").await.unwrap();
}

pub(crate) async fn a_row_that_is_deleted_while_it_is_held_is_lost(fixture: Fixture) {
    let rows = fixture.rows().await;
    let mut row = ours(rows.take(fixture.id(1)).await.unwrap());
    fixture.run("DELETE FROM resource").await;
    for _ in 0..2 {
        let lost = row.write([("status", "MINE")]).await;
        assert!(matches!(lost, Err(Error::Lost { .. })), "{lost:?}");
    }
    drop(row);
    // A new row with the same id is not affected by the lost one.
    fixture.add_rows(2).await;
    let take = rows.take(fixture.id(1)).wait(Duration::from_secs(60)).await.unwrap();
    ours(take).release().await.unwrap();
}

pub(crate) async fn invalid_value_is_rejected_and_the_row_stays_held(fixture: Fixture) {
    let rows = fixture.rows().await;
    let mut row = ours(rows.take(fixture.id(1)).await.unwrap());
    let refused = row.release_with([("n", None::<i64>)]).await;
    assert!(matches!(refused, Err(Error::Refused(_))), "{refused:?}");
    row.release_with([("n", 5)]).await.unwrap();
    assert_eq!(fixture.column("n").await[1].as_deref(), Some("5"));
}

/// Heat's stack lock prevented this: an update starts while the last one still waits for a slow resource.
pub(crate) async fn a_thousand_rows_are_updated_while_one_is_held(fixture: Fixture) {
    fixture.run("DELETE FROM resource").await;
    fixture.add_rows(1_000).await;
    let (first, second) = (fixture.rows().await, fixture.rows().await);
    let mut slow =
        ours(first.take(fixture.id(500)).set([("status", "IN_PROGRESS")]).await.unwrap());
    let mut workers = Vec::new();
    for worker in 0..8 {
        let rows = second.clone();
        let ids: Vec<_> = (worker..1_000).step_by(8).map(|number| fixture.id(number)).collect();
        workers.push(tokio::spawn(async move {
            let mut left = Vec::new();
            for id in ids {
                match rows.take(id.clone()).set([("status", "IN_PROGRESS")]).await.unwrap() {
                    Take::Ours(mut row) => {
                        row.release_with([("status", "COMPLETE")]).await.unwrap()
                    }
                    Take::No(_) => left.push(id),
                }
            }
            left
        }));
    }
    let mut left = Vec::new();
    for worker in workers {
        left.extend(worker.await.unwrap());
    }
    assert_eq!(left, [fixture.id(500)], "all but the one that is held");
    slow.release_with([("status", "COMPLETE")]).await.unwrap();
    ours(second.take(fixture.id(500)).await.unwrap()).release().await.unwrap();
    let statuses = fixture.column("status").await;
    assert!(statuses.iter().all(|status| status.as_deref() == Some("COMPLETE")));
}

/// PostgreSQL pads texts of a fixed length with blanks, and ignores trailing blanks when it compares them.
#[tokio::test(flavor = "multi_thread")]
async fn trailing_blanks_make_no_second_id_of_a_row() {
    let fixture = Fixture::new(&POSTGRES).await;
    fixture.run("CREATE TABLE port (id CHAR(8) PRIMARY KEY)").await;
    fixture.run("INSERT INTO port VALUES ('web-1')").await;
    let migration = fixture.database.migration("port", "id").await.unwrap();
    fixture.database.apply(&migration, |_| {}).await.unwrap();
    let ports = fixture.engine().await.rows("port", "id").await.unwrap();
    let _row = ours(ports.take("web-1").await.unwrap());
    let take = ports.take("web-1  ").await.unwrap();
    assert!(matches!(take, Take::No(Refusal::Absent)), "{take:?}");
}

/// For example a trigger that counts the versions of a row.
#[tokio::test(flavor = "multi_thread")]
async fn a_trigger_that_writes_the_atomic_key_leaves_no_row_locked() {
    let fixture = Fixture::new(&MARIADB).await;
    fixture
        .run(
            "CREATE TRIGGER versions BEFORE UPDATE ON resource FOR EACH ROW \
             SET NEW.atomic_key = NEW.atomic_key + 1",
        )
        .await;
    let (one, two) = (fixture.rows().await, fixture.rows().await);
    let mut row = ours(one.take(fixture.id(1)).await.unwrap());
    let lost = row.write([("status", "MINE")]).await;
    assert!(matches!(lost, Err(Error::Lost { .. })), "{lost:?}");
    drop(row);
    let _row = ours(two.take(fixture.id(1)).wait(Duration::from_secs(60)).await.unwrap());
}

/// Databases can be configured with any default isolation level.
#[tokio::test(flavor = "multi_thread")]
async fn takes_work_with_serializable_as_default_isolation() {
    let mut fixture = Fixture::new(&POSTGRES).await;
    fixture
        .run(
            "DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET default_transaction_isolation = \
             serializable', current_database()); END $$",
        )
        .await;
    fixture.database = Database::connect(&fixture.url).await.unwrap();
    one_of_many_concurrent_takes_succeeds(fixture).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn engine_that_leaves_during_a_take_gets_no_row() {
    let fixture = Fixture::new(&POSTGRES).await;
    let engine = fixture.engine().await;
    let (rows, id) = (resources(&engine).await, fixture.id(1));
    let others = Transaction::begin(&fixture, &["UPDATE resource SET n = 1".to_owned()]).await;
    let asked = tokio::spawn(async move { rows.take(id).await });
    let waiting = "SELECT pid::text FROM pg_stat_activity \
                   WHERE datname = current_database() AND wait_event_type = 'Lock'";
    eventually("it waits for the row", async || fixture.texts(waiting).await.pop()).await;
    engine.leave().await.unwrap();
    others.commit().await;
    let take = asked.await.unwrap();
    assert!(matches!(take, Err(Error::Dead(_))), "{take:?}");
    ours(fixture.rows().await.take_over(fixture.id(1)).await.unwrap()).release().await.unwrap();
}
