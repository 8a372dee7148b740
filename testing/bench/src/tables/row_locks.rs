//! Measures one row that is locked and released repeatedly, each time with a new status: with two plain statements, and
//! with our crate, which also handles lost responses and dead engines.

use std::time::Duration;

use sqlx::query;
use tenure_bench::BenchError;
use tenure_bench::contender::{Client, Contender};
use tenure_bench::cycles::{self, Cycles};
use tenure_bench::process::Process;
use tenure_rowlock::{AtomicKey, HeldRow, Rows, Take};

use super::resources::{Connection, Ground};
use crate::databases::writes::failed;

/// The holder that the plain statements write. It is as long as the id of an engine.
const HOLDER: &str = "00000000-0000-4000-8000-000000000000";
/// The row of each client.
const BARE_ID: i64 = 1;
const KNOWN_ID: i64 = 2;
const READ_ID: i64 = 3;

/// Two writes of a row, by three clients.
#[derive(Debug, Clone)]
pub(crate) struct RowLocks {
    pub(crate) database: String,
    /// Two `UPDATE`s.
    pub(crate) bare: Cycles,
    /// A row whose last write is known to the client.
    pub(crate) known: Cycles,
    /// A row that is read first.
    pub(crate) read: Cycles,
}

impl RowLocks {
    /// The median of each figure over several runs.
    pub(super) fn median(runs: &[Self]) -> Self {
        let of = |cycles: fn(&Self) -> Cycles| {
            Cycles::median(&runs.iter().map(cycles).collect::<Vec<_>>())
        };
        let database = runs.first().expect("there is at least one round").database.clone();
        let (bare, known, read) = (of(|run| run.bare), of(|run| run.known), of(|run| run.read));
        RowLocks { database, bare, known, read }
    }
}

/// One run of each on each database.
pub(super) async fn round(
    grounds: &[Ground],
    period: Duration,
) -> Result<Vec<RowLocks>, BenchError> {
    let mut round = Vec::new();
    for ground in grounds {
        let locking =
            |id, sends_last_key| Locking { rows: ground.rows.clone(), id, sends_last_key };
        round.push(RowLocks {
            database: ground.driver.clone(),
            bare: cycles::run(&Bare(ground), 1, period).await?,
            known: cycles::run(&locking(KNOWN_ID, true), 1, period).await?,
            read: cycles::run(&locking(READ_ID, false), 1, period).await?,
        });
    }
    Ok(round)
}

/// The database's own client.
struct Bare<'a>(&'a Ground);

struct BareRow {
    connection: Connection,
    atomic_key: i64,
}

impl Contender for Bare<'_> {
    type Client = BareRow;

    async fn client(&self, _: &str) -> Result<BareRow, BenchError> {
        let mut row = BareRow { connection: self.0.connect().await?, atomic_key: 0 };
        row.begin_anew().await?;
        Ok(row)
    }

    fn process(&self) -> Option<Process> {
        None
    }
}

/// Runs a statement on one row: PostgreSQL numbers its values, the others take them in order.
macro_rules! update {
    ($row:expr, $numbered:literal, $in_order:literal, $($value:expr),+) => {{
        let matched = match &mut $row.connection {
            Connection::Postgres(connection) => query($numbered)$(.bind($value))+
                .execute(connection).await.map(|done| done.rows_affected()),
            Connection::MySql(connection) => query($in_order)$(.bind($value))+
                .execute(connection).await.map(|done| done.rows_affected()),
            Connection::Sqlite(connection) => query($in_order)$(.bind($value))+
                .execute(connection).await.map(|done| done.rows_affected()),
        };
        match matched.map_err(failed)? {
            1 => Ok(()),
            _ => Err(failed("somebody else was there")),
        }
    }};
}

impl BareRow {
    async fn begin_anew(&mut self) -> Result<(), BenchError> {
        update!(
            self,
            "UPDATE bench_resource SET engine_id = NULL, atomic_key = 0 WHERE id = $1",
            "UPDATE bench_resource SET engine_id = NULL, atomic_key = 0 WHERE id = ?",
            BARE_ID
        )
    }
}

impl Client for BareRow {
    async fn acquire(&mut self) -> Result<(), BenchError> {
        let before = self.atomic_key;
        self.atomic_key += 1;
        update!(
            self,
            "UPDATE bench_resource SET engine_id = $1, atomic_key = $2, status = $3 \
             WHERE id = $4 AND engine_id IS NULL AND atomic_key = $5",
            "UPDATE bench_resource SET engine_id = ?, atomic_key = ?, status = ? \
             WHERE id = ? AND engine_id IS NULL AND atomic_key = ?",
            HOLDER,
            self.atomic_key,
            "IN_PROGRESS",
            BARE_ID,
            before
        )
    }

    async fn acquire_in_turn(&mut self) -> Result<(), BenchError> {
        Err(failed("a row has no queue"))
    }

    async fn release(&mut self) -> Result<(), BenchError> {
        let before = self.atomic_key;
        self.atomic_key += 1;
        update!(
            self,
            "UPDATE bench_resource SET engine_id = NULL, atomic_key = $1, status = $2 \
             WHERE id = $3 AND engine_id = $4 AND atomic_key = $5",
            "UPDATE bench_resource SET engine_id = NULL, atomic_key = ?, status = ? \
             WHERE id = ? AND engine_id = ? AND atomic_key = ?",
            self.atomic_key,
            "COMPLETE",
            BARE_ID,
            HOLDER,
            before
        )
    }
}

/// Our crate.
struct Locking {
    rows: Rows,
    id: i64,
    /// Whether the client sends the `atomic_key` that it saw last, which saves a read.
    sends_last_key: bool,
}

struct LockedRow {
    rows: Rows,
    id: i64,
    sends_last_key: bool,
    seen: Option<AtomicKey>,
    held: Option<HeldRow>,
}

impl Contender for Locking {
    type Client = LockedRow;

    async fn client(&self, _: &str) -> Result<LockedRow, BenchError> {
        let Locking { rows, id, sends_last_key } = self;
        Ok(LockedRow {
            rows: rows.clone(),
            id: *id,
            sends_last_key: *sends_last_key,
            seen: None,
            held: None,
        })
    }

    fn process(&self) -> Option<Process> {
        None
    }
}

impl Client for LockedRow {
    async fn acquire(&mut self) -> Result<(), BenchError> {
        let taking = self.rows.take(self.id).set([("status", "IN_PROGRESS")]);
        let taking = match self.seen.filter(|_| self.sends_last_key) {
            Some(seen) => taking.at(seen),
            None => taking,
        };
        match taking.await.map_err(failed)? {
            Take::Ours(row) => self.held = Some(row),
            Take::No(why) => return Err(failed(format!("{why:?}"))),
        }
        Ok(())
    }

    async fn acquire_in_turn(&mut self) -> Result<(), BenchError> {
        Err(failed("a row has no queue"))
    }

    async fn release(&mut self) -> Result<(), BenchError> {
        let mut row = self.held.take().ok_or_else(|| failed("nothing is held"))?;
        row.release_with([("status", "COMPLETE")]).await.map_err(failed)?;
        self.seen = Some(row.atomic_key());
        Ok(())
    }
}
