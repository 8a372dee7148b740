//! PostgreSQL: a write or a batch is one statement. `NOTIFY` wakes watches and delivers messages.

mod connector;
mod dialect;
mod layout;
mod login;
mod losses;
mod notifications;
mod pooler;
mod settings;
mod setup;
mod standby;
mod statements;
mod warnings;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use tokio::time::timeout_at;

use super::sql::{
    self, ChangeRange, Changes, KeyRead, LowMarks, Pool, QueryError, Range, Row, Shared,
    SqlOptions, SqlStore, Tables, Write,
};
use crate::capabilities::{CallLimits, Capabilities, Reads, Survives};
use crate::driver_info::DriverInfo;
use crate::error::{OpenError, StoreError};
use crate::key::{Key, Topic};
use crate::limits::VALUE_BYTES_MAX;
use crate::store::Event;
use crate::url::StoreUrl;

pub use connector::connect_to_postgres;
use connector::{PgConnector, PgHosts};
pub(super) use dialect::executor;
use notifications::{NotificationListener, Notifier};

/// How often watches check the counters, since notifications can be lost.
const COUNTER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Facts about the driver.
pub(super) const INFO: DriverInfo = DriverInfo {
    driver: "postgres",
    database: "PostgreSQL",
    examples: &["postgres://user:password@host:5432/database"],
    port: Some(5432),
    options: &[
        "timeout",
        "changes",
        "connections",
        "tls",
        "ca",
        "cert",
        "key",
        "tables",
        "lost_writes",
        "application_name",
        "options",
    ],
    oldest: "12",
    tested: "15.18",
    total_order: false,
    refused: "`fsync=off`; replicas; `default_transaction_read_only`; PgBouncer without `pool_mode=session`; PostgreSQL before 12; tables of another version",
    efficiency_only: "asynchronous standbys with `lost_writes=accept`; `full_page_writes=off`; versions that lose writes",
    ..DriverInfo::DEFAULTS
};

pub(super) struct Postgres {
    id: String,
    options: SqlOptions,
    tables: layout::TablesOption,
    pool: Pool<PgConnector>,
    low_marks: LowMarks,
    accepts_lost_writes: bool,
    confirmations: standby::Confirmations,
    /// A separate connection for notifications, so that requests do not wait for them.
    notifier_pool: Pool<PgHosts>,
    hosts: Arc<PgHosts>,
    notifier: Notifier,
    notifications: NotificationListener,
    survives: Survives,
    warnings: Vec<String>,
}

pub(super) async fn open(url: &StoreUrl) -> Result<SqlStore<Postgres>, OpenError> {
    Ok(SqlStore::new(setup::open(url).await?))
}

/// Runs a statement on a pooled connection within its time limit.
macro_rules! query {
    ($pool:expr, |$connection:ident| $operation:expr) => {{
        let mut pooled = $pool.take().await?;
        let deadline = pooled.deadline();
        let $connection = pooled.connection();
        let result = timeout_at(deadline, $operation).await;
        pooled.finish(result)
    }};
}
use query;

#[async_trait]
impl Tables for Postgres {
    const PARTITIONS: usize = 16;

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            driver: "postgres",
            native_watch: true,
            native_publish: true,
            total_order: false,
            reads: Reads::Fresh,
            survives: self.survives,
            value_bytes_max: VALUE_BYTES_MAX,
            warnings: self.warnings.clone(),
            calls: CallLimits {
                skips_locked_rows: true,
                commits_in_turn: true,
                ..self.options.call_limits()
            },
        }
    }

    fn id(&self) -> &str {
        &self.id
    }

    async fn upgrade_layout(&self) -> Result<(), StoreError> {
        let obstacle =
            query!(self.pool, |connection| layout::check_upgrade(connection, self.tables));
        if let Some(why) = obstacle.map_err(QueryError::into_read_error)? {
            return Err(StoreError::Unavailable(why));
        }
        query!(self.pool, |connection| layout::upgrade(connection))
            .map_err(QueryError::into_read_error)
    }

    async fn check_connections(&self) -> bool {
        self.pool.check(|connection| connection).await;
        true
    }

    async fn get(&self, keys: &[(usize, &Key)]) -> Result<Vec<KeyRead>, StoreError> {
        query!(self.pool, |connection| statements::get(connection, keys))
            .map_err(QueryError::into_read_error)
    }

    fn low_mark(&self, partition: usize) -> i64 {
        self.low_marks.of(partition)
    }

    fn loss_mark(&self) -> i64 {
        self.low_marks.loss()
    }

    fn reports_losses(&self) -> bool {
        !self.accepts_lost_writes
    }

    async fn read_marks(&self) -> Result<(), StoreError> {
        let read = query!(self.pool, |connection| losses::notice(connection, &self.low_marks));
        Ok(read.map_err(QueryError::into_read_error)??)
    }

    async fn write(&self, write: Write<'_>) -> Result<Option<u64>, StoreError> {
        let drawn = self.pool.retry(|mut pooled| {
            Box::pin(async move {
                // The connection has already checked whether a standby took over.
                if write.floor < self.low_mark(write.partition) {
                    return QueryError::classify(pooled.finish(Ok(Ok(0))));
                }
                let deadline = pooled.deadline();
                let connection = pooled.connection();
                let confirmed = async {
                    let commit = standby::observe(writes::write(connection, write)).await;
                    commit.confirmed(connection).await
                };
                let result = timeout_at(deadline, confirmed).await;
                statements::classify(pooled.finish(result))
            })
        });
        match drawn.await? {
            0 => Ok(None),
            revision => sql::number(revision).map(Some),
        }
    }

    fn is_confirmed(&self, partition: usize, revision: u64) -> bool {
        // A write from before a jump of the counter may be one that the failover has lost.
        !self.has_failed_over_since(partition, revision)
            && (self.confirmations.has(partition, revision) || self.confirmations.is_unreplicated())
    }

    async fn await_standbys(&self, partition: usize, revision: u64) -> Result<(), StoreError> {
        if !self.confirmations.has(partition, revision) {
            query!(self.pool, |connection| self.confirmations.wait(connection))
                .map_err(QueryError::into_read_error)?;
            self.confirmations.raise(partition, revision);
        }
        Ok(())
    }

    async fn write_batch(&self, writes: &[Write<'_>]) -> Result<Vec<Option<i64>>, StoreError> {
        let written = self.pool.retry(|mut pooled| {
            Box::pin(async move {
                let (writes, deadline) = (self.low_marks.check(writes), pooled.deadline());
                let connection = pooled.connection();
                let result = timeout_at(deadline, async {
                    let written = standby::observe(writes::write_batch(connection, &writes)).await;
                    written.confirmed(connection).await
                });
                let result = result.await;
                statements::classify(pooled.finish(result))
            })
        });
        written.await
    }

    async fn rows(&self, range: Range<'_>) -> Result<Vec<Row>, StoreError> {
        query!(self.pool, |connection| statements::rows(connection, &range))
            .map_err(QueryError::into_read_error)
    }

    async fn counters(&self) -> Result<Vec<u64>, StoreError> {
        let counters = query!(self.pool, |connection| statements::counters(connection));
        counters.map_err(QueryError::into_read_error)?.into_iter().map(sql::number).collect()
    }

    async fn changes(&self, range: &ChangeRange<'_>) -> Result<Vec<Changes>, StoreError> {
        query!(self.pool, |connection| statements::changes(connection, range))
            .map_err(QueryError::into_read_error)
    }

    async fn trim(&self, partition: usize) -> Result<bool, StoreError> {
        if partition == Self::PARTITIONS {
            return Ok(false);
        }
        let kept = self.options.changes_max;
        query!(self.pool, |connection| statements::trim(connection, partition, kept))
            .map_err(QueryError::into_read_error)
    }

    async fn publish(&self, topic: &Topic, message: &[u8]) -> Result<(), StoreError> {
        let pieces = notifications::split_message(topic, message)?;
        let published = self.pool.retry(|mut pooled| {
            let pieces = &pieces;
            Box::pin(async move {
                let deadline = pooled.deadline();
                let result = statements::notify(pooled.connection(), MESSAGES, pieces);
                let result = timeout_at(deadline, result).await;
                statements::classify(pooled.finish(result))
            })
        });
        published.await
    }

    fn subscribe(shared: Arc<Shared<Self>>, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        notifications::subscribe(shared, topics)
    }

    fn before_listening(&self) {
        self.notifications.forget_connection();
    }

    async fn listen(shared: Arc<Shared<Self>>) {
        futures::join!(
            notifications::run_listener(&shared),
            sql::poll(&shared, COUNTER_CHECK_INTERVAL, COUNTER_CHECK_INTERVAL)
        );
    }

    fn announce_writes(&self) {
        self.notifier.hurry();
    }

    fn after_write(shared: &Arc<Shared<Self>>, partition: usize, revision: u64) {
        shared.tables.confirmations.raise(partition, revision);
        shared.tables.notifier.counter_changed(shared, partition, revision);
    }
}

/// The channel for changed counters.
const CHANGES: &str = "tenure_changes";
/// The channel for messages.
const MESSAGES: &str = "tenure_messages";
