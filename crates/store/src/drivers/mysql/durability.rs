//! Keeps reads from returning writes that a crash can take back.
//!
//! InnoDB shows a commit, and frees its rows, before the redo log is synced. After a crash, the commit is gone and its
//! revision is used again.
//!
//! So a read that has seen a revision which is not known to be durable commits a write of its own, the *barrier*, before it
//! returns. The redo log is synced in order, so the barrier's response proves that all that was visible before it is durable.
//! The barrier uses the connection of the read, because a new one could lead to a server that has crashed in between.
//!
//! A binary log is synced before the commit is shown, so it makes barriers needless, unless a filter leaves the database out of
//! it. Reading the filters takes a privilege. Instead, the first barrier of a connection tells: only a transaction that is
//! written to the binary log is committed in two phases.

use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut};

use parking_lot::Mutex;
use sqlx::mysql::MySqlConnection;
use sqlx::{AssertSqlSafe, Executor, Row as _, query, query_as, raw_sql};

use super::role::{is_primary, role};
use super::statements::error_number;
use crate::drivers::sql::{Changes, KeyRead, key_of};
use crate::key::Key;
use crate::store::KeyFilter;

/// It always changes its row, or there would be nothing to sync. The rows are in a table that every write needs anyway, in a
/// partition that does not exist. A binary log keeps a row locked during the sync, so connections use different rows. On a
/// read-only server the barrier gets no key, like any write.
const BARRIER: &str = concat!(
    "INSERT INTO tenure_change (p, n, `key`, prev) VALUES (-1, CONNECTION_ID() % 64, IF(",
    is_primary!(),
    ", 'barrier', NULL), 0) ON DUPLICATE KEY UPDATE prev = 1 - prev"
);
/// Changes nothing, but needs a permission without which no write succeeds.
const EMPTY_INSERT: &str =
    "INSERT INTO tenure_change (p, n, `key`, prev) SELECT 0, 0, '', 0 FROM DUAL WHERE FALSE";
/// Searching more changes would cost more than a barrier.
const CHANGES_SEARCHED_MAX: i64 = 256;

/// A connection, and what is known of its server.
pub(super) struct PoolConnection {
    connection: MySqlConnection,
    /// `None` until its first barrier.
    needs_barriers: Option<bool>,
}

/// A partition, the number before its first change, and that of its last.
type ChangeRanges = BTreeSet<(usize, i64, i64)>;

/// For each counter, the highest number that is known to be durable.
pub(super) struct DurableCounters(Mutex<Vec<i64>>);

/// Makes the result of one read durable.
pub(super) struct ReadBarrier<'a> {
    counters: &'a DurableCounters,
    /// From before the read. What becomes durable later may be another write with the same number, after a crash.
    durable: Vec<i64>,
}

impl PoolConnection {
    /// Galera has replicated a commit before it shows it, and would refuse barriers of different nodes as deadlocks.
    pub(super) fn new(connection: MySqlConnection, is_galera: bool) -> Self {
        PoolConnection { connection, needs_barriers: is_galera.then_some(false) }
    }

    fn shows_only_durable(&self) -> bool {
        self.needs_barriers == Some(false)
    }

    async fn make_durable(&mut self) -> Result<(), sqlx::Error> {
        match self.needs_barriers {
            Some(false) => {}
            Some(true) => commit_barrier(self).await?,
            None => {
                let before = count_prepares(self).await?;
                commit_barrier(self).await?;
                self.needs_barriers = Some(count_prepares(self).await? == before);
            }
        }
        Ok(())
    }
}

impl Deref for PoolConnection {
    type Target = MySqlConnection;

    fn deref(&self) -> &MySqlConnection {
        &self.connection
    }
}

impl DerefMut for PoolConnection {
    fn deref_mut(&mut self) -> &mut MySqlConnection {
        &mut self.connection
    }
}

impl DurableCounters {
    pub(super) fn new(counters: usize) -> Self {
        DurableCounters(Mutex::new(vec![0; counters]))
    }

    /// The write with this number is durable, and with it all earlier ones.
    pub(super) fn raise(&self, counter: usize, number: i64) {
        if let Some(durable) = self.0.lock().get_mut(counter) {
            *durable = number.max(*durable);
        }
    }

    /// Must be called before the read is sent.
    pub(super) fn before_read(&self) -> ReadBarrier<'_> {
        ReadBarrier { counters: self, durable: self.0.lock().clone() }
    }
}

impl ReadBarrier<'_> {
    /// Returns when the writes up to these numbers, which the connection has shown for these counters, are durable.
    pub(super) async fn confirm(
        &self,
        connection: &mut PoolConnection,
        shown: impl IntoIterator<Item = (usize, i64)>,
    ) -> Result<(), sqlx::Error> {
        let is_new = |(counter, number): &(usize, i64)| {
            self.durable.get(*counter).is_some_and(|durable| number > durable)
        };
        let new = Vec::from_iter(shown.into_iter().filter(is_new));
        if !new.is_empty() {
            connection.make_durable().await?;
        }
        new.into_iter().for_each(|(counter, number)| self.counters.raise(counter, number));
        Ok(())
    }

    /// Like [`Self::confirm`], for reads of keys. Under load, the newest writes of a partition are rarely durable. So unless
    /// they have changed one of the keys, an absent key gets the durable number as its floor, which needs no barrier.
    pub(super) async fn confirm_keys(
        &self,
        connection: &mut PoolConnection,
        keys: &[(usize, &Key)],
        reads: &mut [KeyRead],
    ) -> Result<(), sqlx::Error> {
        let partitions = || keys.iter().map(|(partition, _)| *partition);
        if !connection.shows_only_durable() && self.are_durable(connection, keys, reads).await? {
            for (partition, (newest, ..)) in partitions().zip(reads) {
                *newest = self.durable[partition].min(*newest);
            }
            return Ok(());
        }
        self.confirm(connection, partitions().zip(reads.iter().map(|read| read.0))).await
    }

    /// Returns durable counters. Unless one of the later changes is urgent, they are those that were known, which needs no
    /// barrier. Otherwise each of many idle programs would commit one for each keep-alive of every other.
    pub(super) async fn confirm_urgent(
        &self,
        connection: &mut PoolConnection,
        shown: Vec<i64>,
        is_urgent: &KeyFilter,
    ) -> Result<Vec<i64>, sqlx::Error> {
        let pairs = || self.durable.iter().copied().zip(shown.iter().copied());
        // The counter of messages has no changes, so a new message counts as urgent.
        let new = pairs().enumerate().filter(|(_, (durable, shown))| shown > durable);
        let ranges = new.map(|(counter, (durable, shown))| (counter, durable, shown)).collect();
        if are_unchanged(connection, &ranges, &**is_urgent).await? {
            return Ok(pairs().map(|(durable, shown)| durable.min(shown)).collect());
        }
        self.confirm(connection, shown.iter().copied().enumerate()).await?;
        Ok(shown)
    }

    /// Leaves out the changes that are not known to be durable. A watch reads them again after the next poll of the counters.
    pub(super) fn keep_durable(&self, changes: &mut Changes) {
        let durable = self.durable[changes.partition];
        changes.newest = changes.newest.min(durable);
        changes.rows.retain(|(number, ..)| *number <= durable);
    }

    /// Whether the last write of each key is known to be durable.
    async fn are_durable(
        &self,
        connection: &mut PoolConnection,
        keys: &[(usize, &Key)],
        reads: &[KeyRead],
    ) -> Result<bool, sqlx::Error> {
        let mut absent = Vec::new();
        let mut ranges = ChangeRanges::new();
        for (&(partition, key), &(newest, revision, _)) in keys.iter().zip(reads) {
            let durable = self.durable[partition];
            match revision {
                Some(revision) if revision > durable => return Ok(false),
                None if newest > durable => {
                    absent.push(key);
                    ranges.insert((partition, durable, newest));
                }
                _ => {}
            }
        }
        are_unchanged(connection, &ranges, |key| absent.contains(&key)).await
    }
}

/// A user who may only read needs no barrier, because its program grants nothing and overwrites nothing.
async fn commit_barrier(connection: &mut MySqlConnection) -> Result<(), sqlx::Error> {
    let is_denied = |result: &Result<_, sqlx::Error>| {
        let error = result.as_ref().err().and_then(sqlx::Error::as_database_error);
        error.is_some_and(|error| error_number(error) == 1142)
    };
    let committed = query(BARRIER).execute(&mut *connection).await;
    if is_denied(&committed) && is_denied(&connection.execute(EMPTY_INSERT).await) {
        return Ok(());
    }
    committed.map(drop)
}

/// How often the connection has begun a commit in two phases.
async fn count_prepares(connection: &mut MySqlConnection) -> Result<Option<String>, sqlx::Error> {
    let status = query_as("SHOW SESSION STATUS LIKE 'Handler_prepare'").fetch_optional(connection);
    Ok(status.await?.map(|(_, count): (String, String)| count))
}

/// Whether all changes in the ranges are still stored, and none has a selected key.
async fn are_unchanged(
    connection: &mut MySqlConnection,
    ranges: &ChangeRanges,
    is_selected: impl Fn(&Key) -> bool,
) -> Result<bool, sqlx::Error> {
    let changes: i64 = ranges.iter().map(|(_, after, last)| last - after).sum();
    if changes == 0 || changes > CHANGES_SEARCHED_MAX {
        return Ok(changes == 0);
    }
    let ranges = ranges
        .iter()
        .map(|(partition, after, last)| format!("p = {partition} AND n > {after} AND n <= {last}"));
    let keys =
        format!("SELECT `key` FROM tenure_change WHERE {}", Vec::from_iter(ranges).join(" OR "));
    let rows = connection.fetch_all(raw_sql(AssertSqlSafe(keys))).await?;
    let keys = rows.iter().filter_map(|row| key_of(row.try_get(0).ok()?).ok());
    Ok(keys.filter(|key| !is_selected(key)).count() == changes.unsigned_abs() as usize)
}
