//! The [`Store`] trait.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;

use crate::capabilities::Capabilities;
use crate::cursor::Cursor;
use crate::error::{StoreError, WatchError};
use crate::key::{Key, Prefix, Topic};
use crate::position::Position;
use crate::revision::{Expected, Revision};

/// A key-value store with conditional writes. Each sentence here that needs no crash is checked by
/// [`conformance`](mod@crate::conformance).
///
/// - The revision of a key increases strictly over its whole life, also across deletion and re-creation.
/// - [`write_if`](Store::write_if) is atomic and linearizable for each key: exactly one of several concurrent writers
///   wins.
/// - No read, list or watch returns a write that a crash of the database can take back. So a revision that anybody has
///   seen never names another write.
/// - Writes that were not executed and writes with an unknown outcome have different errors ([`StoreError`]).
/// - A [`watch`](Store::watch) reports every change after its cursor, in the order of each key's revisions, or
///   [`WatchError::Resync`].
///
/// There is one exception. A revision never comes back after the next write, but absence does. A creation
/// ([`Expected::Absent`]) that is based on an old read, or arrives late after [`StoreError::Unknown`], can succeed
/// after other clients have created *and deleted* the key; then its `floor` is outdated. So a caller must not delete
/// a key while such a creation may be under way: the database backend keeps a record for an hour after its last use.
///
/// Dropping the future of a write leaves its outcome unknown.
///
/// Drivers implement this trait. Wrappers use [`intercept`](crate::intercept()), which forwards every method.
#[async_trait]
pub trait Store: Send + Sync + 'static {
    /// What the database supports, and what it guarantees with its present settings.
    fn capabilities(&self) -> Capabilities;

    /// Changes tables of an older layout to the present one. Contents, revisions and cursors stay, and the store also works after
    /// an error. It can delay all writes, so only an operator's request calls it.
    async fn upgrade_layout(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// A call is late, so the driver replaces the connections that have fallen silent, and keeps those that are only slow.
    /// Calls on a replaced connection fail, and watches continue on a new one.
    ///
    /// Returns true if the late call can be lost all the same, so that the caller should send a copy of it. In a pool, a
    /// connection that carries a call cannot be checked. In etcd, a call can be lost behind a healthy connection.
    async fn check_connections(&self) -> bool {
        false
    }

    /// Drops old versions of rows if they are about to fill a database that keeps them. A server calls it every few seconds.
    /// [`StoreError::Refused`]: that is needed, but not allowed.
    async fn compact_history(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Reads a key. Never returns [`StoreError::Unknown`].
    async fn get(&self, key: &Key) -> Result<Found, StoreError>;

    /// The keys of one partition share their floor: that of an [absent](Found::Absent) key is also at least as high as the
    /// revisions of the others. `None`: the driver has no such partitions.
    fn partition(&self, key: &Key) -> Option<usize> {
        let _ = key;
        None
    }

    /// Writes a value, or deletes the key (`None`), if the condition holds. A conflict changes nothing.
    async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError>;

    /// No write of this key that the database has lost had a higher revision, and all new writes have one. Rises when
    /// this client notices a failover. 0 for a database that loses no writes, or does not show it.
    fn failover_floor(&self, key: &Key) -> u64 {
        let _ = key;
        0
    }

    /// Whether a failover may have lost writes of this key after `revision`. The
    /// [`failover_floor`](Store::failover_floor) of some drivers also rises without one.
    fn has_failed_over_since(&self, key: &Key, revision: u64) -> bool {
        revision < self.failover_floor(key)
    }

    /// Identifies the last time that the database may have lost writes, as far as this client has noticed; 0: never. It changes
    /// before the [`failover_floor`](Store::failover_floor) does, and before any call returns data from after the loss.
    ///
    /// `None`: the database loses no writes, does not show it, or the URL accepts the risk.
    fn last_loss(&self) -> Option<u64> {
        None
    }

    /// Asks all parts of the database for the [`last_loss`](Store::last_loss). Afterwards it is the same for all clients.
    async fn find_last_loss(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Whether a write that a read or a watch has returned is known to be as durable as an acknowledged one. If not, call
    /// [`confirm`](Store::confirm) before relying on it. The default is for databases that show no other writes.
    fn is_confirmed(&self, key: &Key, revision: Revision) -> bool {
        let _ = (key, revision);
        true
    }

    /// Waits until a write that a read or a watch has returned is as durable as an acknowledged one. `false`: a failover may
    /// have lost it, so read the key again. Never returns [`StoreError::Unknown`].
    async fn confirm(&self, key: &Key, revision: Revision) -> Result<bool, StoreError> {
        let _ = (key, revision);
        Ok(true)
    }

    /// Another client waits for the last write. A driver that collects notifications sends them now.
    fn announce_writes(&self) {}

    /// Like [`write_if`](Store::write_if), for a value with numbers above `floor`, such as tokens. It also conflicts if
    /// the [`failover_floor`](Store::failover_floor) is higher by now: a lost write may have had the same numbers.
    async fn write_above(
        &self,
        key: &Key,
        value: Bytes,
        expected: Expected,
        floor: u64,
    ) -> Result<Written, StoreError> {
        // Only databases whose counters jump after a failover need it.
        let _ = floor;
        self.write_if(key, Some(value), expected).await
    }

    /// Reads different keys in one call, each like [`get`](Store::get). Returns a result for each, in their order.
    /// `None`: the key was skipped, and must be read alone.
    async fn get_batch(&self, keys: &[Key]) -> Result<Vec<Option<Found>>, StoreError> {
        Ok(vec![None; keys.len()])
    }

    /// Writes different keys in one call, each on its own condition. The values have at most
    /// [`BATCH_BYTES_MAX`](crate::BATCH_BYTES_MAX) together. Returns a result for each write, in their order.
    /// `None`: the write was skipped and changed nothing. It must be sent alone, or later if its
    /// [row is locked](crate::CallLimits::skips_locked_rows).
    ///
    /// An error applies to all writes: after [`StoreError::Unknown`], any of them may be executed. Concurrent batches do not
    /// deadlock, whatever the order of their keys.
    async fn write_batch(&self, writes: &[KeyWrite]) -> Result<Vec<Option<Written>>, StoreError> {
        Ok(vec![None; writes.len()])
    }

    /// Reads the keys with this prefix, in byte order. The rows may be from different moments; a watch from the
    /// returned cursor reports every change that the page lacks.
    async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError>;

    /// Reports changes of keys with this prefix after a cursor. It reconnects by itself. It may repeat changes that a
    /// list already contained: compare their revisions.
    fn watch(&self, prefix: Prefix, from: Cursor)
    -> BoxStream<'static, Result<Change, WatchError>>;

    /// Like [`watch`](Store::watch), for a reader that can wait.
    fn watch_with_delay(
        &self,
        prefix: Prefix,
        from: Cursor,
        delay: WatchDelay,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        // Databases that send changes by themselves gain nothing from a delay.
        let _ = delay;
        self.watch(prefix, from)
    }

    /// A cursor after every write that a read would return now. `None`: the driver cannot tell.
    ///
    /// A watch of all keys has reported these writes once the [position](Store::position) of a change includes that of this
    /// cursor. That can take further writes: the last numbers may have been skipped, or taken by other users of the database.
    async fn latest_cursor(&self) -> Result<Option<Cursor>, StoreError> {
        Ok(None)
    }

    /// Makes a cursor comparable. The position of each change of a watch includes those before it. With the default, a server
    /// cannot find a cursor among the changes in its memory.
    fn position(&self, cursor: &Cursor) -> Position {
        Position::opaque(cursor)
    }

    /// Sends a message to the present subscribers, at most once.
    async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), StoreError>;

    /// Receives the messages of these topics. [`Event::Listening`] marks the moment when the subscription is active,
    /// at first and after each interruption.
    fn subscribe(&self, topics: Vec<Topic>) -> BoxStream<'static, Event>;
}

/// Selects keys.
pub type KeyFilter = Arc<dyn Fn(&Key) -> bool + Send + Sync>;

/// How much later the reader of a watch may get changes. The default is no delay.
#[derive(Clone, Default)]
pub struct WatchDelay {
    /// For each change. The database then reads the changes of that time at once, and not after each write.
    pub time: Duration,
    /// The changes of other keys may be some seconds late, unless an urgent one follows. `None`: all are urgent.
    pub is_urgent: Option<KeyFilter>,
}

/// A value and its revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versioned {
    /// The value.
    pub value: Bytes,
    /// The write that stored it.
    pub revision: Revision,
}

/// The result of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// The key has a value.
    Row(Versioned),
    /// The key is absent. Its earlier revisions are at most `floor`; a creation that starts
    /// later gets a higher one.
    Absent {
        /// The highest possible revision so far.
        floor: u64,
    },
}

/// One conditional write of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyWrite {
    /// The key.
    pub key: Key,
    /// The new value; `None` deletes the key.
    pub value: Option<Bytes>,
    /// The condition.
    pub expected: Expected,
    /// The floor of [`Store::write_above`]. A deletion has none.
    pub floor: Option<u64>,
}

impl KeyWrite {
    /// Sends this write without a batch.
    pub async fn send_alone(&self, store: &dyn Store) -> Result<Written, StoreError> {
        let KeyWrite { key, expected, .. } = self;
        match (self.value.clone(), self.floor) {
            (Some(value), Some(floor)) => store.write_above(key, value, *expected, floor).await,
            (value, _) => store.write_if(key, value, *expected).await,
        }
    }
}

/// The result of a conditional write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// It was executed. A deletion has a revision, too.
    At(Revision),
    /// The condition did not hold. Nothing changed.
    Conflict,
}

/// The requested part of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// Return the rows after this key; `None`: from the first.
    pub after: Option<Key>,
    /// Most rows to return, 1 to [`PAGE_ROWS_MAX`](crate::PAGE_ROWS_MAX).
    pub limit: usize,
}

/// A page of rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The rows, in byte order of their keys.
    pub rows: Vec<(Key, Versioned)>,
    /// Whether more rows may follow.
    pub more: bool,
    /// A position from before the page was read.
    pub cursor: Cursor,
}

/// A committed write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The key that was written.
    pub key: Key,
    /// The new value; `None`: the key was deleted.
    pub value: Option<Bytes>,
    /// The revision of the write.
    pub revision: Revision,
    /// The previous revision of this key, if the database knows it. A reader that has seen another one has missed
    /// changes. `Some(0)`: there was none.
    pub previous: Option<u64>,
    /// The position after this change, for a watch of the same prefix.
    pub cursor: Cursor,
}

/// An item of a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The subscription is active. After an interruption, messages may have been missed.
    Listening,
    /// A message.
    Message {
        /// Its topic.
        topic: Topic,
        /// Its content.
        message: Bytes,
    },
}
