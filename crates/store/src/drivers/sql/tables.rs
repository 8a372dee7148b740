//! The tables that all SQL drivers have, and the statements that each driver provides.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;

use super::change_poller::{ChangePoller, KnownCounters};
use crate::capabilities::Capabilities;
use crate::error::StoreError;
use crate::key::{Key, Prefix, Topic};
use crate::store::{Event, KeyFilter};

/// An expected revision that no key has. Such a write of a batch conflicts.
pub(super) const NO_REVISION: i64 = -1;

/// Most changes of one partition in a read, since they may be large.
pub(crate) const CHANGES_READ_MAX: usize = 64;

/// How long changes are kept for watches.
pub(crate) const CHANGES_AGE_MAX: Duration = Duration::from_secs(3_600);

/// A failover raises the counters by this much at least.
const COUNTER_JUMP_MIN: i64 = 1 << 24;

/// A conditional write.
#[derive(Clone, Copy)]
pub(crate) struct Write<'a> {
    pub(crate) partition: usize,
    pub(crate) key: &'a Key,
    /// The new value; `None`: delete.
    pub(crate) value: Option<&'a [u8]>,
    /// The expected revision; 0: the key is absent.
    pub(crate) expected: i64,
    /// See [`Store::write_above`](crate::Store::write_above); `i64::MAX` if the value does not depend on a floor.
    #[cfg_attr(
        not(any(feature = "mysql", feature = "postgres")),
        allow(dead_code, reason = "a file has no replica")
    )]
    pub(crate) floor: i64,
}

/// Rows with keys from `from` to before `below`. `is_exclusive`: without `from` itself.
pub(crate) struct Range<'a> {
    pub(crate) from: &'a [u8],
    pub(crate) is_exclusive: bool,
    pub(crate) below: &'a [u8],
    pub(crate) limit: usize,
}

/// The changes of keys with a prefix, in some partitions.
pub(crate) struct ChangeRange<'a> {
    pub(crate) prefix: &'a Prefix,
    /// Each partition, and the number after which its changes are read. Never empty.
    pub(crate) after: Vec<(usize, i64)>,
    /// For each partition.
    pub(crate) limit: usize,
}

/// The counter of a key's partition, and the key's revision and value at the same moment.
pub(crate) type KeyRead = (i64, Option<i64>, Option<Vec<u8>>);

/// A stored row: key, revision, value.
pub(crate) type Row = (Vec<u8>, i64, Vec<u8>);

/// A row of the change table: number, key, previous revision (0: unknown), value.
pub(crate) type ChangeRow = (i64, Vec<u8>, i64, Option<Vec<u8>>);

/// A consistent read of the changes of one partition.
pub(crate) struct Changes {
    pub(crate) partition: usize,
    /// The counter of the partition.
    pub(crate) newest: i64,
    /// Changes up to this number are deleted.
    pub(crate) low: i64,
    /// The changes, in order.
    pub(crate) rows: Vec<ChangeRow>,
}

/// A row of the result: partition, counter, low mark, and a change or none.
pub(crate) type JoinedChange =
    (i32, i64, i64, Option<i64>, Option<Vec<u8>>, Option<i64>, Option<Vec<u8>>);

impl Changes {
    /// Groups rows in any order by their partitions.
    pub(crate) fn of(mut rows: Vec<JoinedChange>) -> Vec<Self> {
        rows.sort_unstable_by_key(|row| (row.0, row.3));
        let take = |(.., order, key, previous, value): &mut JoinedChange| {
            Some(((*order)?, key.take()?, (*previous)?, value.take()))
        };
        let group = |rows: &mut [JoinedChange]| Changes {
            partition: usize::try_from(rows[0].0).expect("a partition of the request"),
            newest: rows[0].1,
            low: rows[0].2,
            rows: rows.iter_mut().filter_map(take).collect(),
        };
        rows.chunk_by_mut(|one, next| one.0 == next.0).map(group).collect()
    }
}

/// The statements of one database. The driver limits their duration. Reads never return [`StoreError::Unknown`].
#[async_trait]
pub(crate) trait Tables: Send + Sync + Sized + 'static {
    /// The number of partitions.
    const PARTITIONS: usize;
    /// Whether the floor of an absent key is the present counter of its partition.
    const SHARES_FLOORS: bool = true;

    /// See [`Store::capabilities`](crate::Store::capabilities).
    fn capabilities(&self) -> Capabilities;

    /// A revision of the partition that is not below any which was lost in a failover.
    fn low_mark(&self, partition: usize) -> i64 {
        let _ = partition;
        0
    }

    /// The number to which the last loss of writes has raised the counters; 0: there was none.
    fn loss_mark(&self) -> i64 {
        0
    }

    /// Whether writes of the partition after this revision may have been lost.
    fn has_failed_over_since(&self, partition: usize, revision: u64) -> bool {
        let revision = i64::try_from(revision).unwrap_or(i64::MAX);
        // Tenure 0.7.0 raises the counters without a mark. Trimming raises the low mark only by one for each write.
        revision < self.loss_mark() || self.low_mark(partition) - revision >= COUNTER_JUMP_MIN
    }

    /// Whether [`Store::last_loss`](crate::Store::last_loss) reports the mark.
    fn reports_losses(&self) -> bool {
        false
    }

    /// Reads the marks again.
    async fn read_marks(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// See [`Store::is_confirmed`](crate::Store::is_confirmed).
    fn is_confirmed(&self, _partition: usize, _revision: u64) -> bool {
        true
    }

    /// Waits until the synchronous standbys have the writes of the primary up to this one, which was visible.
    async fn await_standbys(&self, _partition: usize, _revision: u64) -> Result<(), StoreError> {
        Ok(())
    }

    /// See [`Store::announce_writes`](crate::Store::announce_writes).
    fn announce_writes(&self) {}

    /// The random id of the tables. Cursors of other tables are invalid.
    fn id(&self) -> &str;

    /// See [`Store::upgrade_layout`](crate::Store::upgrade_layout).
    async fn upgrade_layout(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// See [`Store::check_connections`](crate::Store::check_connections).
    async fn check_connections(&self) -> bool {
        false
    }

    /// Reads one or more keys, each in its partition.
    async fn get(&self, keys: &[(usize, &Key)]) -> Result<Vec<KeyRead>, StoreError>;

    /// The revision of the write; `None` after a conflict.
    async fn write(&self, write: Write<'_>) -> Result<Option<u64>, StoreError>;

    /// Writes different keys with one commit. Returns for each its revision, 0 after a conflict, or `None` if it was skipped.
    /// The revisions of a partition rise in the order of the writes.
    async fn write_batch(&self, writes: &[Write<'_>]) -> Result<Vec<Option<i64>>, StoreError>;

    /// Rows in key order.
    async fn rows(&self, range: Range<'_>) -> Result<Vec<Row>, StoreError>;

    /// The counters of the partitions, and the counter of messages if they are stored as rows.
    async fn counters(&self) -> Result<Vec<u64>, StoreError>;

    /// Like [`counters`](Tables::counters), but they may leave out the latest changes if none of these is urgent.
    async fn urgent_counters(&self, _is_urgent: &KeyFilter) -> Result<Vec<u64>, StoreError> {
        self.counters().await
    }

    /// Reads changes in one statement, so that low marks and rows are consistent.
    async fn changes(&self, range: &ChangeRange<'_>) -> Result<Vec<Changes>, StoreError>;

    /// Deletes some old changes. Returns whether there are more.
    async fn trim(&self, partition: usize) -> Result<bool, StoreError>;

    /// See [`Store::publish`](crate::Store::publish).
    async fn publish(&self, topic: &Topic, message: &[u8]) -> Result<(), StoreError>;

    /// See [`Store::subscribe`](crate::Store::subscribe).
    fn subscribe(shared: Arc<Shared<Self>>, topics: Vec<Topic>) -> BoxStream<'static, Event>;

    /// Called before a new [`listen`](Tables::listen). The previous task may not have ended yet.
    fn before_listening(&self) {}

    /// Updates [`KnownCounters`] while there are watches or subscriptions. It never returns.
    async fn listen(shared: Arc<Shared<Self>>);

    /// Called after a write was committed.
    fn after_write(_shared: &Arc<Shared<Self>>, _partition: usize, _revision: u64) {}
}

/// State that the store shares with its watches and its background tasks.
pub(crate) struct Shared<T: Tables> {
    pub(crate) tables: T,
    pub(crate) newest: KnownCounters,
    pub(super) trimming: Trimming,
    pub(super) poller: ChangePoller,
}

/// What decides whether a request trims.
#[derive(Default)]
pub(super) struct Trimming {
    pub(super) has_timer_fired: AtomicBool,
    /// The messages that this store has published.
    pub(super) messages: AtomicU64,
}

/// Converts a counter. Only this program writes the tables, and its counters are never negative.
pub(crate) fn number(counter: i64) -> Result<u64, StoreError> {
    let strange = |_| {
        StoreError::Refused(format!(
            "a counter in Tenure's tables is negative ({counter}): check whether another program \
             writes to them"
        ))
    };
    u64::try_from(counter).map_err(strange)
}
