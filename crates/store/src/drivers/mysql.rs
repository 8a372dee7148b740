//! MariaDB and MySQL: a stored procedure writes in one round trip. Changes and messages are polled.

mod batches;
mod connector;
mod dialect;
mod durability;
mod losses;
mod role;
mod settings;
mod setup;
mod statements;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use tokio::time::timeout_at;

use super::sql::{
    self, ChangeRange, Changes, KeyRead, LowMarks, MessageRows, Messages, Pool, QueryError, Range,
    Row, Shared, SqlOptions, SqlStore, Tables, Write,
};
use crate::capabilities::{CallLimits, Capabilities, Reads, Survives};
use crate::driver_info::DriverInfo;
use crate::error::{OpenError, StoreError};
use crate::key::{Key, Topic};
use crate::limits::VALUE_BYTES_MAX;
use crate::store::{Event, KeyFilter};
use crate::url::StoreUrl;

use connector::MySqlConnector;
pub use connector::connect_to_mysql;
pub(super) use dialect::executor;
use durability::{DurableCounters, PoolConnection};

/// Polling interval of the counters after a change, and the longest one without changes.
const POLL_DELAY_MIN: Duration = Duration::from_millis(10);
const POLL_DELAY_MAX: Duration = Duration::from_millis(250);

/// Facts about the driver.
pub(super) const INFO: DriverInfo = DriverInfo {
    driver: "mysql",
    database: "MariaDB, MySQL",
    examples: &["mysql://user:password@host:3306/database"],
    port: Some(3306),
    options: &["timeout", "changes", "connections", "tls", "ca", "cert", "key", "lost_writes"],
    oldest: "MariaDB 10.11, MySQL 8.0.29",
    tested: "MariaDB 10.11.19 and the newest MySQL, but not Galera",
    native_watch: false,
    native_publish: false,
    total_order: false,
    survives: Survives::Restart,
    refused: "`innodb_flush_log_at_trx_commit` other than 1; a binary log with `sync_binlog` other \
        than 1 or `binlog_format=STATEMENT`; `innodb_flush_method=nosync`; `max_allowed_packet` \
        below 1.1 MB; `read_only`; tables with another engine than InnoDB; Galera",
    efficiency_only: "with `lost_writes=accept`: several hosts, semi-synchronous replication or Galera; versions that lose writes",
    ..DriverInfo::DEFAULTS
};

pub(super) struct MySql {
    id: String,
    options: SqlOptions,
    pool: Pool<MySqlConnector>,
    low_marks: LowMarks,
    accepts_lost_writes: bool,
    durable: DurableCounters,
    /// Whether the user can call the procedure for batches.
    has_batches: bool,
    has_binary_log: bool,
    warnings: Vec<String>,
}

pub(super) async fn open(url: &StoreUrl) -> Result<SqlStore<MySql>, OpenError> {
    Ok(SqlStore::new(setup::open(url).await?))
}

/// Runs a statement on a pooled connection within its time limit. It is repeated on another server if this one is no
/// longer the primary.
macro_rules! query {
    ($pool:expr, |$connection:ident| $operation:expr) => {
        $pool.retry(|mut pooled| {
            Box::pin(async move {
                let deadline = pooled.deadline();
                let $connection = pooled.connection();
                let result = timeout_at(deadline, $operation).await;
                QueryError::classify(pooled.finish(result))
            })
        })
    };
}

#[async_trait]
impl Tables for MySql {
    const PARTITIONS: usize = 16;
    /// To save a barrier, a floor can be below the latest revisions of other keys.
    const SHARES_FLOORS: bool = false;

    fn capabilities(&self) -> Capabilities {
        let calls = CallLimits {
            skips_locked_rows: true,
            // InnoDB frees the counters before its own sync, but after that of a binary log.
            commits_in_turn: self.has_binary_log,
            favours_polling: true,
            ..self.options.call_limits()
        };
        Capabilities {
            driver: "mysql",
            native_watch: false,
            native_publish: false,
            total_order: false,
            reads: Reads::Fresh,
            survives: Survives::Restart,
            value_bytes_max: VALUE_BYTES_MAX,
            warnings: self.warnings.clone(),
            calls: if self.has_batches { calls } else { calls.without_batches() },
        }
    }

    fn id(&self) -> &str {
        &self.id
    }

    async fn check_connections(&self) -> bool {
        self.pool.check(|connection| &mut **connection).await;
        true
    }

    async fn get(&self, keys: &[(usize, &Key)]) -> Result<Vec<KeyRead>, StoreError> {
        query!(self.pool, |connection| async {
            let barrier = self.durable.before_read();
            let mut reads = match *keys {
                [(partition, key)] => vec![statements::get(connection, partition, key).await?],
                _ => batches::get(connection, keys).await?,
            };
            barrier.confirm_keys(connection, keys, &mut reads).await?;
            Ok(reads)
        })
        .await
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
        Ok(read.await??)
    }

    async fn write(&self, write: Write<'_>) -> Result<Option<u64>, StoreError> {
        let drawn = self.pool.retry(|mut pooled| {
            Box::pin(async move {
                // The connection has already checked whether a replica took over.
                if write.floor < self.low_mark(write.partition) {
                    return QueryError::classify(pooled.finish(Ok(Ok(0))));
                }
                let deadline = pooled.deadline();
                let result =
                    timeout_at(deadline, statements::write(pooled.connection(), write)).await;
                statements::classify(pooled.finish(result))
            })
        });
        match drawn.await? {
            0 => Ok(None),
            revision => {
                self.durable.raise(write.partition, revision);
                sql::number(revision).map(Some)
            }
        }
    }

    async fn write_batch(&self, writes: &[Write<'_>]) -> Result<Vec<Option<i64>>, StoreError> {
        if !self.has_batches {
            return Ok(vec![None; writes.len()]);
        }
        let written = self.pool.retry(|mut pooled| {
            Box::pin(async move {
                let (writes, deadline) = (self.low_marks.check(writes), pooled.deadline());
                let result =
                    timeout_at(deadline, batches::write(pooled.connection(), &writes)).await;
                statements::classify(pooled.finish(result))
            })
        });
        let revisions = written.await?;
        for (write, revision) in writes.iter().zip(&revisions) {
            self.durable.raise(write.partition, revision.unwrap_or_default());
        }
        Ok(revisions)
    }

    async fn rows(&self, range: Range<'_>) -> Result<Vec<Row>, StoreError> {
        let range = &range;
        query!(self.pool, |connection| async {
            let rows = statements::rows(connection, range).await?;
            // The revisions of the rows would not tell of a deletion.
            self.durable_counters(connection).await?;
            Ok(rows)
        })
        .await
    }

    async fn counters(&self) -> Result<Vec<u64>, StoreError> {
        let counters = query!(self.pool, |connection| self.durable_counters(connection));
        counters.await?.into_iter().map(sql::number).collect()
    }

    async fn urgent_counters(&self, is_urgent: &KeyFilter) -> Result<Vec<u64>, StoreError> {
        let counters = query!(self.pool, |connection| async {
            let barrier = self.durable.before_read();
            let counters = statements::counters(connection).await?;
            barrier.confirm_urgent(connection, counters, is_urgent).await
        });
        counters.await?.into_iter().map(sql::number).collect()
    }

    async fn changes(&self, range: &ChangeRange<'_>) -> Result<Vec<Changes>, StoreError> {
        let barrier = self.durable.before_read();
        let mut read =
            query!(self.pool, |connection| statements::changes(connection, range)).await?;
        read.iter_mut().for_each(|changes| barrier.keep_durable(changes));
        Ok(read)
    }

    async fn trim(&self, partition: usize) -> Result<bool, StoreError> {
        let kept = self.options.changes_max;
        if partition == Self::PARTITIONS {
            return query!(self.pool, |connection| statements::trim_messages(connection)).await;
        }
        query!(self.pool, |connection| statements::trim(connection, partition, kept)).await
    }

    async fn publish(&self, topic: &Topic, message: &[u8]) -> Result<(), StoreError> {
        let published = self.pool.retry(|mut pooled| {
            Box::pin(async move {
                let deadline = pooled.deadline();
                let result = statements::publish(pooled.connection(), topic, message);
                let result = timeout_at(deadline, result).await;
                statements::classify(pooled.finish(result))
            })
        });
        published.await
    }

    fn subscribe(shared: Arc<Shared<Self>>, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        sql::subscribe_to_rows(shared, topics)
    }

    async fn listen(shared: Arc<Shared<Self>>) {
        sql::poll(&shared, POLL_DELAY_MIN, POLL_DELAY_MAX).await;
    }
}

#[async_trait]
impl MessageRows for MySql {
    async fn messages(&self, after: u64) -> Result<Messages, StoreError> {
        query!(self.pool, |connection| async {
            let barrier = self.durable.before_read();
            let messages = statements::messages(connection, after).await?;
            barrier.confirm(connection, [(Self::PARTITIONS, messages.newest)]).await?;
            Ok(messages)
        })
        .await
    }
}

impl MySql {
    /// Reads the counters, and waits until all writes up to them are durable.
    async fn durable_counters(
        &self,
        connection: &mut PoolConnection,
    ) -> Result<Vec<i64>, sqlx::Error> {
        let barrier = self.durable.before_read();
        let counters = statements::counters(connection).await?;
        barrier.confirm(connection, counters.iter().copied().enumerate()).await?;
        Ok(counters)
    }
}
