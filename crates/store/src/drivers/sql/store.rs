//! A [`Store`] made of SQL tables.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;

use super::change_poller::{KnownCounters, NumberedChange};
use super::partitions::{self, partition, prefix_end};
use super::tables::{NO_REVISION, Range, Shared, Tables, Write, number};
use super::{trimmer, watch};
use crate::capabilities::Capabilities;
use crate::cursor::Cursor;
use crate::error::{StoreError, WatchError};
use crate::key::{Key, Prefix, Topic};
use crate::limits::{MESSAGE_BYTES_MAX, PAGE_ROWS_MAX, VALUE_BYTES_MAX, check_size};
use crate::position::Position;
use crate::revision::{Expected, Revision};
use crate::store::{
    Change, Event, Found, KeyWrite, Listed, Page, Store, Versioned, WatchDelay, Written,
};

/// A store made of tables. Clones of `Shared` keep it alive.
pub(crate) struct SqlStore<T: Tables>(pub(crate) Arc<Shared<T>>);

impl<T: Tables> SqlStore<T> {
    /// Creates a store, and starts a task that trims its changes.
    pub(crate) fn new(tables: T) -> Self {
        let shared = Arc::new(Shared {
            tables,
            newest: KnownCounters::new(T::PARTITIONS),
            trimming: Default::default(),
            poller: Default::default(),
        });
        tokio::spawn(trimmer::trim(Arc::downgrade(&shared)));
        SqlStore(shared)
    }

    async fn read(&self, keys: &[Key]) -> Result<Vec<Found>, StoreError> {
        let keys: Vec<_> = keys.iter().map(|key| (partition(key, T::PARTITIONS), key)).collect();
        let states = if keys.is_empty() { Vec::new() } else { self.0.tables.get(&keys).await? };
        if states.len() != keys.len() {
            return Err(StoreError::Unavailable(
                "a row with a change counter is missing from Tenure's tables: check whether \
                 another program writes to them"
                    .into(),
            ));
        }
        let found = |state| match state {
            (_, Some(revision), Some(value)) => Ok(Found::Row(versioned(revision, value)?)),
            (newest, ..) => Ok(Found::Absent { floor: number(newest)? }),
        };
        states.into_iter().map(found).collect()
    }

    async fn write(&self, request: KeyWrite) -> Result<Written, StoreError> {
        let write = Self::prepare(&request)?;
        if write.expected == NO_REVISION {
            return Ok(Written::Conflict);
        }
        let Some(revision) = self.0.tables.write(write).await? else {
            return Ok(Written::Conflict);
        };
        self.after_commit(&[numbered(&request, &write, revision)]).await;
        Ok(Written::At(Revision::new(revision)))
    }

    fn prepare(request: &KeyWrite) -> Result<Write<'_>, StoreError> {
        check_size(request.value.as_ref(), VALUE_BYTES_MAX)?;
        let expected = match request.expected {
            Expected::Absent => 0,
            Expected::Revision(revision) => match i64::try_from(revision.order()) {
                Ok(order) if order > 0 => order,
                _ => NO_REVISION,
            },
        };
        Ok(Write {
            partition: partition(&request.key, T::PARTITIONS),
            key: &request.key,
            value: request.value.as_deref(),
            expected,
            floor: request.floor.and_then(|floor| floor.try_into().ok()).unwrap_or(i64::MAX),
        })
    }

    async fn after_commit(&self, changes: &[NumberedChange]) {
        self.0.newest.add_own(changes);
        for change in changes {
            T::after_write(&self.0, change.partition, change.revision);
        }
        for change in changes {
            trimmer::trim_early(&self.0, change.partition, change.revision).await;
        }
    }
}

#[async_trait]
impl<T: Tables> Store for SqlStore<T> {
    fn capabilities(&self) -> Capabilities {
        self.0.tables.capabilities()
    }

    async fn upgrade_layout(&self) -> Result<(), StoreError> {
        self.0.tables.upgrade_layout().await
    }

    async fn check_connections(&self) -> bool {
        self.0.tables.check_connections().await
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        Ok(self.read(std::slice::from_ref(key)).await?.remove(0))
    }

    fn partition(&self, key: &Key) -> Option<usize> {
        T::SHARES_FLOORS.then(|| partition(key, T::PARTITIONS))
    }

    async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        self.write(KeyWrite { key: key.clone(), value, expected, floor: None }).await
    }

    fn is_confirmed(&self, key: &Key, revision: Revision) -> bool {
        self.0.tables.is_confirmed(partition(key, T::PARTITIONS), revision.order())
    }

    async fn confirm(&self, key: &Key, revision: Revision) -> Result<bool, StoreError> {
        self.0.tables.await_standbys(partition(key, T::PARTITIONS), revision.order()).await?;
        // The server that has answered may be a new primary, which never had the write.
        Ok(revision.order() > self.failover_floor(key)
            || matches!(self.get(key).await?, Found::Row(row) if row.revision == revision))
    }

    fn announce_writes(&self) {
        self.0.tables.announce_writes();
    }

    fn failover_floor(&self, key: &Key) -> u64 {
        u64::try_from(self.0.tables.low_mark(partition(key, T::PARTITIONS))).unwrap_or(0)
    }

    fn has_failed_over_since(&self, key: &Key, revision: u64) -> bool {
        self.0.tables.has_failed_over_since(partition(key, T::PARTITIONS), revision)
    }

    fn last_loss(&self) -> Option<u64> {
        self.0.tables.reports_losses().then(|| self.0.tables.loss_mark().unsigned_abs())
    }

    async fn find_last_loss(&self) -> Result<(), StoreError> {
        self.0.tables.read_marks().await
    }

    async fn write_above(
        &self,
        key: &Key,
        value: Bytes,
        expected: Expected,
        floor: u64,
    ) -> Result<Written, StoreError> {
        self.write(KeyWrite { key: key.clone(), value: Some(value), expected, floor: Some(floor) })
            .await
    }

    async fn get_batch(&self, keys: &[Key]) -> Result<Vec<Option<Found>>, StoreError> {
        Ok(self.read(keys).await?.into_iter().map(Some).collect())
    }

    async fn write_batch(&self, requests: &[KeyWrite]) -> Result<Vec<Option<Written>>, StoreError> {
        let writes: Vec<_> = requests.iter().map(Self::prepare).collect::<Result<_, _>>()?;
        let revisions = self.0.tables.write_batch(&writes).await?;
        let (mut results, mut changes) = (Vec::new(), Vec::new());
        for ((request, write), revision) in requests.iter().zip(&writes).zip(revisions) {
            results.push(match revision.map(number).transpose()? {
                None => None,
                Some(0) => Some(Written::Conflict),
                Some(revision) => {
                    changes.push(numbered(request, write, revision));
                    Some(Written::At(Revision::new(revision)))
                }
            });
        }
        self.after_commit(&changes).await;
        Ok(results)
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

    async fn latest_cursor(&self) -> Result<Option<Cursor>, StoreError> {
        // This also wakes the watches, which need not wait for the next poll.
        self.0.refresh().await?;
        Ok(Some(partitions::cursor(self.0.tables.id(), &self.0.newest.known()[..T::PARTITIONS])))
    }

    fn position(&self, cursor: &Cursor) -> Position {
        Position::parse(cursor, ':')
    }

    fn watch(
        &self,
        prefix: Prefix,
        from: Cursor,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        self.watch_with_delay(prefix, from, WatchDelay::default())
    }

    fn watch_with_delay(
        &self,
        prefix: Prefix,
        from: Cursor,
        delay: WatchDelay,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        watch::watch(self.0.clone(), prefix, from, delay)
    }

    async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), StoreError> {
        check_size(Some(&message), MESSAGE_BYTES_MAX)?;
        self.0.tables.publish(topic, &message).await?;
        let earlier = self.0.trimming.messages.fetch_add(1, Ordering::Relaxed);
        trimmer::trim_early(&self.0, T::PARTITIONS, earlier).await;
        Ok(())
    }

    fn subscribe(&self, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        T::subscribe(self.0.clone(), topics)
    }
}

fn numbered(request: &KeyWrite, write: &Write<'_>, revision: u64) -> NumberedChange {
    NumberedChange {
        partition: write.partition,
        revision,
        previous: write.expected.unsigned_abs(),
        key: request.key.clone(),
        value: request.value.clone(),
    }
}

fn versioned(revision: i64, value: Vec<u8>) -> Result<Versioned, StoreError> {
    Ok(Versioned { value: value.into(), revision: Revision::new(number(revision)?) })
}
