//! PostgreSQL through sqlx, as a program would use it without Tenure: a row that is polled, and the server's own locks.

use std::time::Duration;

use sqlx::postgres::{PgConnectOptions, PgConnection, PgSslMode};
use sqlx::{ConnectOptions, Executor, query};
use tenure_bench::BenchError;
use tenure_bench::contender::{Client, Contender};
use tenure_bench::process::Process;
use tenure_store::StoreUrl;
use tokio::time::Instant;

use super::failed;

/// How often a waiter polls a lock. 32 waiters cause 3,200 queries per second.
const POLL: Duration = Duration::from_millis(10);
const TABLE: &str = "CREATE TABLE IF NOT EXISTS native_lock (name text PRIMARY KEY, holder bigint)";

/// One connection, without encryption.
pub(crate) async fn connect(url: &StoreUrl) -> Result<PgConnection, BenchError> {
    let (host, port) = url.hosts.first().ok_or_else(|| failed("the URL names no host"))?;
    let mut options = PgConnectOptions::new_without_pgpass()
        .host(host)
        .port(port.unwrap_or(5432))
        .database(&url.path)
        .ssl_mode(PgSslMode::Disable)
        .disable_statement_logging();
    if let Some(user) = &url.user {
        options = options.username(user);
    }
    if let Some(password) = &url.password {
        options = options.password(password);
    }
    options.connect().await.map_err(failed)
}

/// Creates the table of the measurement.
pub(super) async fn prepare(url: &StoreUrl) -> Result<(), BenchError> {
    let mut connection = connect(url).await?;
    connection.execute(sqlx::raw_sql(TABLE)).await.map(drop).map_err(failed)
}

/// A row with its holder, which all waiters poll. After a release, a client waits as long as the others before it tries
/// again: there is no queue, and otherwise one client would have the lock all the time.
pub(super) struct PolledRow {
    pub(super) url: StoreUrl,
}

pub(super) struct Poller {
    connection: PgConnection,
    name: String,
    holder: i64,
    /// The earliest time of the next attempt.
    looks_at: Instant,
}

impl Contender for PolledRow {
    type Client = Poller;

    async fn client(&self, lock: &str) -> Result<Poller, BenchError> {
        let mut connection = connect(&self.url).await?;
        query("INSERT INTO native_lock VALUES ($1, NULL) ON CONFLICT DO NOTHING")
            .bind(lock)
            .execute(&mut connection)
            .await
            .map_err(failed)?;
        let holder = i64::from(getrandom::u32().map_err(failed)?);
        Ok(Poller { connection, name: lock.to_owned(), holder, looks_at: Instant::now() })
    }

    fn process(&self) -> Option<Process> {
        None
    }
}

impl Poller {
    /// Runs a conditional update. Returns whether its condition held.
    async fn change(&mut self, statement: &'static str) -> Result<bool, BenchError> {
        let change = query(statement).bind(&self.name).bind(self.holder);
        let done = change.execute(&mut self.connection).await.map_err(failed)?;
        Ok(done.rows_affected() == 1)
    }

    async fn take(&mut self) -> Result<bool, BenchError> {
        self.change("UPDATE native_lock SET holder = $2 WHERE name = $1 AND holder IS NULL").await
    }
}

impl Client for Poller {
    async fn acquire(&mut self) -> Result<(), BenchError> {
        if self.take().await? { Ok(()) } else { Err(failed("held by another")) }
    }

    async fn acquire_in_turn(&mut self) -> Result<(), BenchError> {
        tokio::time::sleep_until(self.looks_at).await;
        while !self.take().await? {
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    async fn release(&mut self) -> Result<(), BenchError> {
        let release = "UPDATE native_lock SET holder = NULL WHERE name = $1 AND holder = $2";
        if !self.change(release).await? {
            return Err(failed("it was not ours"));
        }
        self.looks_at = Instant::now() + POLL;
        Ok(())
    }
}

/// `pg_advisory_lock`: stored in the server's memory, and lost when the server or the connection ends.
pub(super) struct AdvisoryLock {
    pub(super) url: StoreUrl,
}

pub(super) struct Adviser {
    connection: PgConnection,
}

impl Contender for AdvisoryLock {
    type Client = Adviser;

    async fn client(&self, _: &str) -> Result<Adviser, BenchError> {
        Ok(Adviser { connection: connect(&self.url).await? })
    }

    fn process(&self) -> Option<Process> {
        None
    }
}

impl Adviser {
    async fn call(&mut self, statement: &'static str) -> Result<(), BenchError> {
        query(statement).execute(&mut self.connection).await.map(drop).map_err(failed)
    }
}

impl Client for Adviser {
    async fn acquire(&mut self) -> Result<(), BenchError> {
        self.acquire_in_turn().await
    }

    async fn acquire_in_turn(&mut self) -> Result<(), BenchError> {
        self.call("SELECT pg_advisory_lock(42)").await
    }

    async fn release(&mut self) -> Result<(), BenchError> {
        self.call("SELECT pg_advisory_unlock(42)").await
    }
}
