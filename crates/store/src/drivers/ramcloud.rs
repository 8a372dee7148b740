//! RAMCloud: conditional writes of single objects, in one table on one master.
//!
//! Keys are distributed over buckets. A write is committed by replacing the head of its bucket, an object that contains
//! the latest change. The next writer copies that change to its row and to the log before it replaces the head. So a
//! writer can end after any step. `docs/design/store.md` has the details.

mod cluster;
mod connection;
mod error;
mod feed;
mod layout;
mod protocol;
mod rows;
#[cfg(test)]
mod tests;
mod writes;

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;

use cluster::Cluster;
use writes::Writer;

use crate::limits::check_size;
use crate::{
    CallLimits, Capabilities, Change, Cursor, DriverInfo, Event, Expected, Found, Key, Listed,
    MESSAGE_BYTES_MAX, OpenError, Page, Position, Prefix, Reads, Store, StoreError, StoreUrl,
    Survives, Topic, WatchError, Written,
};

/// The default port of the coordinator.
const PORT: u16 = 12246;
const WARNING: &str =
    "efficiency only: RAMCloud can lose the table and its locks if all servers stop at once";

/// Connections that are left to watches.
const WATCH_CONNECTIONS: usize = 2;

/// Facts about the driver.
pub(super) const INFO: DriverInfo = DriverInfo {
    driver: "ramcloud",
    database: "RAMCloud (only with the cargo feature `ramcloud`)",
    examples: &["ramcloud://coordinator:12246/tenure"],
    port: Some(PORT),
    options: &["timeout", "discover"],
    oldest: "commit b1866af1",
    tested: "only a stand-in, no real server",
    native_watch: false,
    native_publish: false,
    total_order: false,
    // A master that was replaced responds to reads until it notices that.
    reads: Reads::MayBeStale,
    survives: Survives::Nothing,
    // An object has at most 1 MiB, including the key.
    value_bytes_max: 1_000_000,
    refused: "a master without the transport `tcp`; a table with several tablets; a table of another program or version",
    efficiency_only: "always: the table can be lost if all servers stop at once, or the only one",
};

pub(super) struct RamCloud {
    cluster: Arc<Cluster>,
    writer: Writer,
}

/// Connects, and creates the table if necessary.
pub(super) async fn open(url: &StoreUrl) -> Result<RamCloud, OpenError> {
    let cluster = Arc::new(Cluster::open(url).await?);
    Ok(RamCloud { writer: Writer::new(cluster.clone()), cluster })
}

#[async_trait]
impl Store for RamCloud {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            driver: INFO.driver,
            native_watch: INFO.native_watch,
            native_publish: INFO.native_publish,
            total_order: INFO.total_order,
            reads: INFO.reads,
            survives: INFO.survives,
            value_bytes_max: INFO.value_bytes_max,
            warnings: vec![WARNING.into()],
            calls: CallLimits {
                calls_max: cluster::CONNECTIONS_MAX - WATCH_CONNECTIONS,
                ..CallLimits::default()
            },
        }
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        let mut session = self.cluster.session(self.cluster.deadline()).await?;
        let (_, found) = rows::read(&mut session, key).await?;
        Ok(found)
    }

    async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        check_size(value.as_ref(), INFO.value_bytes_max)?;
        self.writer.write_if(key, value, expected).await
    }

    async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        let mut session = self.cluster.session(self.cluster.deadline()).await?;
        Ok(rows::list(&mut session, prefix, &page).await?)
    }

    async fn latest_cursor(&self) -> Result<Option<Cursor>, StoreError> {
        let mut session = self.cluster.session(self.cluster.deadline()).await?;
        let heads = rows::read_key_heads(&mut session).await?;
        Ok(Some(session.identity().cursor(heads.iter().map(|head| head.number))))
    }

    fn position(&self, cursor: &Cursor) -> Position {
        Position::parse(cursor, ':')
    }

    fn watch(
        &self,
        prefix: Prefix,
        from: Cursor,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        feed::watch(self.cluster.clone(), prefix, &from)
    }

    async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), StoreError> {
        check_size(Some(&message), MESSAGE_BYTES_MAX)?;
        self.writer.publish(topic, message).await
    }

    fn subscribe(&self, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        feed::subscribe(self.cluster.clone(), topics)
    }
}
