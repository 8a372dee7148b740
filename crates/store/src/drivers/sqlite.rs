//! SQLite: one file, for processes on one machine.

mod dialect;
mod file_location;
mod setup;
mod statements;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use tokio::time::timeout_at;

use super::sql::{
    self, ChangeRange, Changes, KeyRead, MessageRows, Messages, Pool, QueryError, Range, Row,
    Shared, SqlOptions, SqlStore, Tables, Write,
};
use crate::capabilities::{Capabilities, Reads, Survives};
use crate::driver_info::DriverInfo;
use crate::error::{OpenError, StoreError};
use crate::key::{Key, Topic};
use crate::limits::VALUE_BYTES_MAX;
use crate::store::Event;
use crate::url::StoreUrl;

pub(super) use dialect::executor;
use setup::SqliteFile;

/// How often watches check whether another connection has written, by a number in shared memory.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Delay before an unreadable file is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Facts about the driver.
pub(super) const INFO: DriverInfo = DriverInfo {
    driver: "sqlite",
    database: "SQLite, in this process",
    examples: &["sqlite:/path/to/file"],
    options: &["timeout", "changes", "connections"],
    oldest: "built in",
    tested: "built in",
    native_watch: false,
    native_publish: false,
    survives: Survives::Restart,
    refused: "network and cluster file systems (NFS, SMB, 9p, Ceph, Lustre, GFS2, OCFS2 and \
        others); a file with hard links, or mounted without its directory; files that belong to \
        other programs",
    efficiency_only: "files on FUSE (sshfs, GlusterFS, folders shared by Docker Desktop)",
    ..DriverInfo::DEFAULTS
};

pub(super) struct Sqlite {
    id: String,
    options: SqlOptions,
    /// A single connection: SQLite has one writer at a time, and this queue serves requests in order.
    writer: Pool<SqliteFile>,
    readers: Pool<SqliteFile>,
    warnings: Vec<String>,
}

pub(super) async fn open(url: &StoreUrl) -> Result<SqlStore<Sqlite>, OpenError> {
    Ok(SqlStore::new(setup::open(url).await?))
}

#[async_trait]
impl Tables for Sqlite {
    const PARTITIONS: usize = 1;

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            driver: "sqlite",
            native_watch: false,
            native_publish: false,
            total_order: true,
            reads: Reads::Fresh,
            survives: Survives::Restart,
            value_bytes_max: VALUE_BYTES_MAX,
            warnings: self.warnings.clone(),
            calls: self.options.call_limits(),
        }
    }

    fn id(&self) -> &str {
        &self.id
    }

    async fn get(&self, keys: &[(usize, &Key)]) -> Result<Vec<KeyRead>, StoreError> {
        let mut pooled = self.readers.take().await?;
        let deadline = pooled.deadline();
        let read = timeout_at(deadline, statements::get(pooled.connection(), keys)).await;
        pooled.finish(read).map_err(QueryError::into_read_error)
    }

    async fn write(&self, write: Write<'_>) -> Result<Option<u64>, StoreError> {
        let revision = self.write_batch(&[write]).await?.pop().flatten();
        revision.filter(|revision| *revision != 0).map(sql::number).transpose()
    }

    async fn write_batch(&self, writes: &[Write<'_>]) -> Result<Vec<Option<i64>>, StoreError> {
        let mut pooled = self.writer.take().await?;
        let deadline = pooled.deadline();
        let written = statements::write(pooled.connection(), writes, deadline).await?;
        pooled.finish(Ok(Ok(()))).map_err(QueryError::into_read_error)?;
        Ok(written.into_iter().map(Some).collect())
    }

    async fn rows(&self, range: Range<'_>) -> Result<Vec<Row>, StoreError> {
        let mut pooled = self.readers.take().await?;
        let deadline = pooled.deadline();
        let read = timeout_at(deadline, statements::rows(pooled.connection(), &range)).await;
        pooled.finish(read).map_err(QueryError::into_read_error)
    }

    async fn counters(&self) -> Result<Vec<u64>, StoreError> {
        let mut pooled = self.readers.take().await?;
        let deadline = pooled.deadline();
        let read = timeout_at(deadline, statements::counters(pooled.connection())).await;
        let read = pooled.finish(read).map_err(QueryError::into_read_error)?;
        read.into_iter().map(sql::number).collect()
    }

    async fn changes(&self, range: &ChangeRange<'_>) -> Result<Vec<Changes>, StoreError> {
        let mut pooled = self.readers.take().await?;
        let deadline = pooled.deadline();
        let read = timeout_at(deadline, statements::changes(pooled.connection(), range)).await;
        pooled.finish(read).map_err(QueryError::into_read_error)
    }

    async fn trim(&self, partition: usize) -> Result<bool, StoreError> {
        let mut pooled = self.writer.take().await?;
        let deadline = pooled.deadline();
        let table = if partition == 0 { &statements::CHANGES } else { &statements::MESSAGES };
        let kept = if partition == 0 { self.options.changes_max } else { statements::MESSAGES_MAX };
        let more = statements::trim(pooled.connection(), table, kept, deadline).await?;
        pooled.finish(Ok(Ok(()))).map_err(QueryError::into_read_error)?;
        Ok(more)
    }

    async fn publish(&self, topic: &Topic, message: &[u8]) -> Result<(), StoreError> {
        let mut pooled = self.writer.take().await?;
        let deadline = pooled.deadline();
        statements::publish(pooled.connection(), topic, message, deadline).await?;
        pooled.finish(Ok(Ok(()))).map_err(QueryError::into_read_error)
    }

    fn subscribe(shared: Arc<Shared<Self>>, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        sql::subscribe_to_rows(shared, topics)
    }

    /// The `data_version` of a connection changes when another connection has written.
    async fn listen(shared: Arc<Shared<Self>>) {
        loop {
            // An unreadable file is tried again.
            let _ = poll_data_version(&shared).await;
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Polls until an error occurs.
async fn poll_data_version(shared: &Shared<Sqlite>) -> Result<(), StoreError> {
    let failed = |error: sqlx::Error| StoreError::Unavailable(error.to_string());
    let mut connection = shared.tables.readers.connection().await?;
    let mut last = None;
    loop {
        let version = statements::data_version(&mut connection).await.map_err(failed)?;
        if last != Some(version) {
            last = Some(version);
            shared.refresh().await?;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[async_trait]
impl MessageRows for Sqlite {
    async fn messages(&self, after: u64) -> Result<Messages, StoreError> {
        let mut pooled = self.readers.take().await?;
        let deadline = pooled.deadline();
        let read = timeout_at(deadline, statements::messages(pooled.connection(), after)).await;
        pooled.finish(read).map_err(QueryError::into_read_error)
    }
}
