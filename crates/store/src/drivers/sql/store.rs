//! A [`Store`] made of SQL tables.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;

use super::change_poller::KnownCounters;
use super::partitions::{self, partition, prefix_end};
use super::tables::{Range, Shared, Tables, Write, number};
use super::{trimmer, watch};
use crate::capabilities::Capabilities;
use crate::cursor::Cursor;
use crate::error::{StoreError, WatchError};
use crate::key::{Key, Prefix, Topic};
use crate::limits::{MESSAGE_BYTES_MAX, PAGE_ROWS_MAX, check_size};
use crate::position::Position;
use crate::revision::{Expected, Revision};
use crate::store::{Change, Event, Found, Listed, Page, Store, Versioned, Written};

/// Connections of the pool that are left to watches and trimming.
const OWN_CONNECTIONS: usize = 2;

/// A store made of tables. Clones of `Shared` keep it alive.
pub(crate) struct SqlStore<T: Tables>(pub(crate) Arc<Shared<T>>);

impl<T: Tables> SqlStore<T> {
    /// Creates a store, and starts a task that trims its changes.
    pub(crate) fn new(tables: T) -> Self {
        let shared = Arc::new(Shared {
            tables,
            newest: KnownCounters::new(T::PARTITIONS),
            poller: Default::default(),
        });
        tokio::spawn(trimmer::trim(Arc::downgrade(&shared)));
        SqlStore(shared)
    }

    async fn write(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
        floor: i64,
    ) -> Result<Written, StoreError> {
        let expected = match expected {
            Expected::Absent => 0,
            Expected::Revision(revision) => match i64::try_from(revision.order()) {
                Ok(order) if order > 0 => order,
                _ => return Ok(Written::Conflict),
            },
        };
        check_size(value.as_ref(), self.0.tables.capabilities().value_bytes_max)?;
        let partition = partition(key, T::PARTITIONS);
        let write = Write { partition, key, value: value.as_deref(), expected, floor };
        let Some(revision) = self.0.tables.write(write).await? else {
            return Ok(Written::Conflict);
        };
        self.0.newest.raise(partition, revision);
        T::after_write(&self.0, partition, revision);
        Ok(Written::At(Revision::new(revision)))
    }
}

#[async_trait]
impl<T: Tables> Store for SqlStore<T> {
    fn capabilities(&self) -> Capabilities {
        self.0.tables.capabilities()
    }

    fn calls_max(&self) -> usize {
        self.0.tables.connections_max().saturating_sub(OWN_CONNECTIONS).max(1)
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        let (newest, row) = self.0.tables.get(partition(key, T::PARTITIONS), key).await?;
        Ok(match row {
            Some((_, revision, value)) => Found::Row(versioned(revision, value)?),
            None => Found::Absent { floor: number(newest)? },
        })
    }

    async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        self.write(key, value, expected, i64::MAX).await
    }

    fn announce_writes(&self) {
        self.0.tables.announce_writes();
    }

    fn failover_floor(&self, key: &Key) -> u64 {
        u64::try_from(self.0.tables.low_mark(partition(key, T::PARTITIONS))).unwrap_or(0)
    }

    fn has_failed_over_since(&self, key: &Key, revision: u64) -> bool {
        // Trimming raises the floor, too, but only by one for each write.
        self.failover_floor(key).saturating_sub(revision) >= super::COUNTER_JUMP_MIN as u64
    }

    async fn write_above(
        &self,
        key: &Key,
        value: Bytes,
        expected: Expected,
        floor: u64,
    ) -> Result<Written, StoreError> {
        self.write(key, Some(value), expected, i64::try_from(floor).unwrap_or(i64::MAX)).await
    }

    async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        let limit = page.limit.clamp(1, PAGE_ROWS_MAX);
        // Read before the rows, so that later writes are after the cursor.
        let counters = self.0.tables.counters().await?;
        let cursor = partitions::cursor(self.0.tables.id(), &counters[..T::PARTITIONS]);
        let behind = page.after.as_ref().filter(|after| after.as_str() >= prefix.as_str());
        let range = Range {
            from: behind.map_or(prefix.as_str(), Key::as_str).as_bytes(),
            is_exclusive: behind.is_some(),
            below: &prefix_end(prefix),
            limit: limit + 1,
        };
        let found = self.0.tables.rows(range).await?;
        let more = found.len() > limit;
        let row =
            |(key, revision, value)| Ok((partitions::key_of(key)?, versioned(revision, value)?));
        let rows = found.into_iter().take(limit).map(row).collect::<Result<_, StoreError>>()?;
        Ok(Listed { rows, more, cursor })
    }

    fn position(&self, cursor: &Cursor) -> Position {
        Position::parse(cursor, ':')
    }

    fn watch(
        &self,
        prefix: Prefix,
        from: Cursor,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        self.watch_with_delay(prefix, from, Duration::ZERO)
    }

    fn watch_with_delay(
        &self,
        prefix: Prefix,
        from: Cursor,
        delay: Duration,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        watch::watch(self.0.clone(), prefix, from, delay)
    }

    async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), StoreError> {
        check_size(Some(&message), MESSAGE_BYTES_MAX)?;
        self.0.tables.publish(topic, &message).await
    }

    fn subscribe(&self, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        T::subscribe(self.0.clone(), topics)
    }
}

fn versioned(revision: i64, value: Vec<u8>) -> Result<Versioned, StoreError> {
    Ok(Versioned { value: value.into(), revision: Revision::new(number(revision)?) })
}
