//! Many engines work on few rows, while some of them are killed and paused.
//!
//! Each cycle locks a row, reads its number, and releases the row with the number raised by one.
//! `TENURE_ROWLOCK_CYCLES` sets the number of cycles. A long run:
//!
//!     TENURE_ROWLOCK_CYCLES=20000 cargo test -p tenure-rowlock --test all -- --nocapture no_update_is_lost

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use tenure_rowlock::{Database, Engine, EngineState, Error, HeldRow, Refusal, Rows, Take, Value};
use tenure_store::{SqlDatabase, SqlStatement};

use crate::fixture::{Fixture, Server, resources};

const ENGINES: usize = 6;
const ROWS: usize = 4;
/// Enough for every kind of fault, and done in seconds.
const CYCLES: u64 = 300;
/// Short, because many engines must die. One that a stall kills is only another fault.
const TTL: Duration = Duration::from_millis(600);

/// What happened, as the test knows it.
struct Tally {
    cycles: u64,
    /// Rows that were locked.
    turns: AtomicU64,
    /// Rows that were released or lost.
    done: AtomicU64,
    deaths: AtomicU64,
    pauses: AtomicU64,
    take_overs: AtomicU64,
    losses: AtomicU64,
    rows: Vec<RowTally>,
}

#[derive(Default)]
struct RowTally {
    /// The engine that last got the row and has not released it.
    holder: Mutex<Option<Engine>>,
    /// Increments that were acknowledged, and those with an unknown outcome.
    acknowledged: AtomicI64,
    unknown: AtomicI64,
}

impl Tally {
    fn new(cycles: u64) -> Self {
        let zero = AtomicU64::default;
        let rows = (0..ROWS).map(|_| RowTally::default()).collect();
        Tally {
            cycles,
            turns: zero(),
            done: zero(),
            deaths: zero(),
            pauses: zero(),
            take_overs: zero(),
            losses: zero(),
            rows,
        }
    }

    /// An engine got a row: no other engine may believe that it holds it.
    fn record_grant(&self, row: usize, engine: &Engine) {
        let mut holder = self.rows[row].holder.lock().unwrap();
        if let Some(other) = holder.replace(engine.clone()) {
            assert!(other.id() == engine.id() || other.alive_for().is_zero(), "two hold row {row}");
        }
    }

    /// Called before the release is sent, because from then on the engine no longer relies on the row.
    fn record_release(&self, row: usize, engine: &Engine) {
        let mut holder = self.rows[row].holder.lock().unwrap();
        if holder.as_ref().is_some_and(|holder| holder.id() == engine.id()) {
            *holder = None;
        }
    }

    /// Records the outcome of a release that raised the number.
    fn record_outcome(&self, row: usize, released: &Result<(), Error>) {
        let row_tally = &self.rows[row];
        match released {
            Ok(()) => row_tally.acknowledged.fetch_add(1, Ordering::Relaxed),
            Err(Error::Unknown(_)) => row_tally.unknown.fetch_add(1, Ordering::Relaxed),
            Err(_) => 0,
        };
        let is_lost = matches!(released, Err(Error::Lost { .. }));
        self.losses.fetch_add(u64::from(is_lost), Ordering::Relaxed);
        self.done.fetch_add(1, Ordering::Relaxed);
    }
}

pub(crate) async fn no_update_is_lost_while_engines_are_killed_and_paused(fixture: Fixture) {
    let cycles = std::env::var("TENURE_ROWLOCK_CYCLES").ok();
    let cycles = cycles.map_or(CYCLES, |cycles| cycles.parse().unwrap());
    let tally = Arc::new(Tally::new(cycles));
    let begun = std::time::Instant::now();
    let ids: Vec<Value> = (0..ROWS).map(|number| fixture.id(number)).collect();
    let slots: Vec<_> = (0..ENGINES)
        .map(|_| {
            let (tally, url, ids) = (tally.clone(), fixture.url.clone(), ids.clone());
            // Each engine has its own thread and runtime, so blocking it has the effect of a paused process.
            std::thread::spawn(move || {
                while tally.done.load(Ordering::Relaxed) < tally.cycles {
                    run_engine_once(&tally, &url, &ids);
                }
            })
        })
        .collect();
    tokio::task::spawn_blocking(|| slots.into_iter().for_each(|slot| slot.join().unwrap()))
        .await
        .unwrap();
    check_totals(&fixture, &tally, begun.elapsed()).await;
}

/// Compares the numbers in the rows with the tally, and checks that faults have happened.
async fn check_totals(fixture: &Fixture, tally: &Tally, took: Duration) {
    let numbers = fixture.column("n").await;
    for (row, row_tally) in tally.rows.iter().enumerate() {
        let number: i64 = numbers[row].as_deref().unwrap().parse().unwrap();
        let least = row_tally.acknowledged.load(Ordering::Relaxed);
        let most = least + row_tally.unknown.load(Ordering::Relaxed);
        assert!((least..=most).contains(&number), "row {row}: {number}, not {least} to {most}");
    }
    let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let counts = BTreeMap::from([
        ("cycles", count(&tally.done)),
        ("deaths", count(&tally.deaths)),
        ("pauses", count(&tally.pauses)),
        ("taken over", count(&tally.take_overs)),
        ("late writes refused", count(&tally.losses)),
    ]);
    let database = match fixture.server {
        Server::Postgres(_) => "PostgreSQL",
        Server::MariaDb(_) => "MariaDB",
        Server::Sqlite => "SQLite",
    };
    println!("{database}: {counts:?} in {took:?}");
    assert!(counts["deaths"] > 0 && counts["taken over"] > 0, "nothing was tried: {counts:?}");
}

/// One process: registers an engine, works, and dies with everything that it holds.
fn run_engine_once(tally: &Tally, url: &str, ids: &[Value]) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let database = Database::connect(url).await.unwrap();
        let Ok(engine) = Engine::register_as(&database, TTL, "cycles").await else { return };
        let rows = resources(&engine).await;
        let sql = SqlDatabase::open(&url.parse().unwrap()).await.unwrap();
        while tally.done.load(Ordering::Relaxed) < tally.cycles {
            let number = usize::from(random_byte()) % ids.len();
            let mut row = match take(tally, &rows, &ids[number]).await {
                Ok(Take::Ours(row)) => row,
                // It was declared dead, for example during a pause.
                Err(Error::Dead(_)) => return,
                Ok(Take::No(_)) => continue,
                Err(_) => {
                    // Real time: the engine needs a heartbeat before it can take a row again.
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    continue;
                }
            };
            tally.record_grant(number, &engine);
            match accident(tally.turns.fetch_add(1, Ordering::Relaxed)) {
                Accident::Death => {
                    tally.deaths.fetch_add(1, Ordering::Relaxed);
                    // The runtime ends here, and with it all background tasks.
                    return;
                }
                Accident::Pause => {
                    tally.pauses.fetch_add(1, Ordering::Relaxed);
                    // Real time: the pause is the fault.
                    std::thread::sleep(TTL * 2);
                }
                Accident::None => {}
            }
            let Some(n) = number_in(&sql, &row).await else { continue };
            tally.record_release(number, &engine);
            let released = row.release_with([("n", n + 1)]).await;
            tally.record_outcome(number, &released);
        }
    });
}

async fn take(tally: &Tally, rows: &Rows, id: &Value) -> Result<Take, Error> {
    let take = rows.take(id.clone()).wait(Duration::from_millis(100)).await?;
    if !matches!(take, Take::No(Refusal::Held { state: EngineState::Dead, .. })) {
        return Ok(take);
    }
    let take = rows.take_over(id.clone()).await?;
    tally.take_overs.fetch_add(u64::from(matches!(take, Take::Ours(_))), Ordering::Relaxed);
    Ok(take)
}

/// The number in the row; `None` if the database does not respond.
async fn number_in(sql: &SqlDatabase, row: &HeldRow) -> Option<i64> {
    let id = match row.id() {
        Value::Text(text) => format!("'{text}'"),
        Value::Number(number) => number.to_string(),
        other => panic!("{other:?}"),
    };
    let text = format!("SELECT CAST(n AS CHAR(20)) FROM resource WHERE id = {id}");
    let read = sql.read(&SqlStatement { text, values: vec![] }).await.ok()?;
    Some(read[0][0].as_deref().unwrap().trim().parse().unwrap())
}

enum Accident {
    None,
    Death,
    Pause,
}

/// Of a hundred turns two kill their engine, and one pauses it for longer than its time to live.
fn accident(turn: u64) -> Accident {
    match turn % 100 {
        20 | 60 => Accident::Death,
        40 => Accident::Pause,
        _ => Accident::None,
    }
}

/// The order of threads depends on the system, so a seed would not repeat a run.
fn random_byte() -> u8 {
    let mut byte = [0];
    getrandom::fill(&mut byte).unwrap();
    byte[0]
}
