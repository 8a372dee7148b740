//! A feed of the changes of a user's table, made by any program. It is complete, and for each row in commit
//! order.
//!
//! Triggers write each change into a second table, with a number. A reader cannot simply follow the numbers:
//! a transaction that drew 7 may commit after one that drew 8, and a reader that asks for `number > 8` would
//! never see 7. So readers collect the changes that are committed and in no round yet into the next *round*,
//! and a cursor is a position in a round. A conditional write of the feed's row decides which reader makes a
//! round.
//!
//! Writers never wait for the feed, and it adds no deadlocks. The alternatives cost more: a counter that is
//! locked until the commit makes writers wait for each other; reading only up to PostgreSQL's oldest running
//! transaction stops all readers when one transaction is forgotten; and no fixed delay before reading is long
//! enough.
//!
//! Readers poll, on PostgreSQL too: transactions that `NOTIFY` wait for each other's commit, including the
//! disk sync.

mod feed;
mod setup;
mod triggers;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tenure_runtime::system_time;
use tenure_store::{SqlDatabase, StoreError};

use crate::database::Database;
use crate::error::Error;
use crate::jitter::jittered;

use feed::{Feed, FeedState, Position};

/// Delay between two reads while there are no changes. It grows from the first to the second.
const POLL_DELAY_MIN: Duration = Duration::from_millis(10);
const POLL_DELAY_MAX: Duration = Duration::from_secs(1);
/// Changes that are kept; older ones are deleted.
const CHANGES_KEPT_MAX: i64 = 100_000;
/// Old changes are deleted once in this many rounds.
const ROUNDS_PER_PRUNE: i64 = 32;

/// A reader of one table's changes.
pub struct Changes {
    sql: Arc<SqlDatabase>,
    feed: Feed,
    position: Position,
    /// A state that no crash can take back. Only its rounds are read.
    durable: FeedState,
}

/// What [`Changes::next`] returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum News {
    /// The next changes, the oldest first; empty if there were none in time.
    Changes(Vec<RowChange>),
    /// Changes after the cursor are no longer available. Read the table again; the reader continues from now.
    Resync,
}

/// One change of one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowChange {
    /// The position after this change, from which a reader can continue.
    pub cursor: Cursor,
    /// The row's id, as text; `None` if all rows were cleared at once, or the row has no id.
    pub id: Option<String>,
    /// What happened.
    pub action: RowAction,
    /// The row before the change, as JSON.
    pub old: Option<String>,
    /// The row after the change, as JSON.
    pub new: Option<String>,
}

/// What happened to a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowAction {
    /// It was created.
    Created,
    /// It was updated.
    Set,
    /// It was deleted.
    Deleted,
    /// All rows were deleted by `TRUNCATE` (PostgreSQL).
    Cleared,
}

/// An opaque position in the changes of a table. `0` is before the oldest change that is kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor(String);

impl fmt::Debug for Changes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Changes({} after {})", self.feed.table, self.position)
    }
}

impl From<String> for Cursor {
    fn from(cursor: String) -> Self {
        Cursor(cursor)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl RowAction {
    /// The name of the action, as in other feeds: `create`, `set`, `delete`; and `clear`.
    pub fn as_str(self) -> &'static str {
        match self {
            RowAction::Created => "create",
            RowAction::Set => "set",
            RowAction::Deleted => "delete",
            RowAction::Cleared => "clear",
        }
    }

    fn parse(name: &str) -> Option<Self> {
        let all = [RowAction::Created, RowAction::Set, RowAction::Deleted, RowAction::Cleared];
        all.into_iter().find(|action| action.as_str() == name)
    }
}

impl Database {
    /// Changes of a table after a cursor, or from now on. Without a cursor the first changes may be slightly
    /// older than this call. To copy a table, call this first, then read the table, then follow the changes.
    ///
    /// Triggers record the changes. They do not see writes by replication or with triggers disabled,
    /// `TRUNCATE` on MariaDB and MySQL, and rows that `REPLACE` removes on SQLite. MariaDB and MySQL run no
    /// triggers for cascading foreign keys, so tables with those are refused. Except on PostgreSQL the
    /// triggers name each column: set the feed up again after adding a column, and on MariaDB and MySQL
    /// remove it before dropping one, or writes fail.
    ///
    /// # Errors
    /// [`Error::Unfit`] before `tenure rowlock migrate --changes`.
    pub async fn changes(&self, table: &str, after: Option<&Cursor>) -> Result<Changes, Error> {
        self.shape(table).await?;
        let feed = Feed::of_table(&self.sql, table).await?;
        let is_there = feed.exists(&self.sql).await?;
        let state = if is_there { feed.state(&self.sql).await? } else { None };
        let Some(state) = state else {
            let why =
                "its changes are not recorded: run `tenure rowlock migrate --changes`".to_owned();
            return Err(Error::Unfit { table: table.to_owned(), why });
        };
        let position = match after {
            None => state.end(),
            Some(cursor) if cursor.0 == "0" => state.beginning(),
            Some(cursor) => Position::parse(&cursor.0).ok_or_else(|| {
                Error::Refused(format!(
                    "`{:.100}` is not a cursor of this table's changes: use the cursor \
                     of an earlier change, or 0 for the beginning",
                    cursor.0
                ))
            })?,
        };
        feed.confirm(&self.sql, &state).await?;
        Ok(Changes { sql: self.sql.clone(), feed, position, durable: state })
    }
}

impl Changes {
    /// The position of this reader.
    pub fn cursor(&self) -> Cursor {
        Cursor(self.position.to_string())
    }

    /// Returns the next changes, and waits up to `wait` for them.
    ///
    /// # Errors
    /// Those of a write. Call again; nothing is skipped.
    pub async fn next(&mut self, wait: Duration) -> Result<News, Error> {
        let until = system_time() + wait;
        let mut delay = POLL_DELAY_MIN;
        self.read_state().await?;
        loop {
            // Collect before reading: a change that this read misses was not committed. Another reader may
            // make a round in between.
            self.collect().await?;
            let round = self.durable.round;
            let changes = self.feed.changes_after(&self.sql, &self.position, round).await?;
            // Read the state after the changes, to notice rounds that were deleted meanwhile.
            self.read_state().await?;
            if !self.durable.has_all_changes_after(&self.position) {
                self.position = self.durable.end();
                return Ok(News::Resync);
            }
            if let Some((position, _)) = changes.last() {
                self.position = position.clone();
                return Ok(News::Changes(changes.into_iter().map(|(_, change)| change).collect()));
            }
            if self.durable.round > round {
                continue;
            }
            let left = until.since(system_time());
            if left.is_zero() {
                return Ok(News::Changes(Vec::new()));
            }
            tokio::time::sleep(jittered(delay).min(left)).await;
            delay = (delay * 3 / 2).min(POLL_DELAY_MAX);
        }
    }

    async fn read_state(&mut self) -> Result<(), Error> {
        let gone = || {
            Error::Unavailable(
                "the tables that record the changes were dropped: run `tenure rowlock migrate \
                 --changes`"
                    .into(),
            )
        };
        let state = self.feed.state(&self.sql).await?.ok_or_else(gone)?;
        if state != self.durable {
            self.feed.confirm(&self.sql, &state).await?;
            self.durable = state;
        }
        Ok(())
    }

    /// Makes a round of the committed changes that are in none.
    async fn collect(&mut self) -> Result<(), Error> {
        let uncollected = self.feed.uncollected(&self.sql).await?;
        let Some(newest) = uncollected.last() else { return Ok(()) };
        let [turn, round] = self.feed.next_round(&self.durable, &uncollected);
        match self.sql.change_both(&turn, &round).await {
            Ok(true) => {
                self.durable.round += 1;
                if self.durable.round % ROUNDS_PER_PRUNE == 0 {
                    // If this fails, the reader that makes the next such round deletes them.
                    let _ = self.prune(newest - CHANGES_KEPT_MAX).await;
                }
            }
            // Another reader may have made the round; if the outcome is unknown, the next read shows it.
            Ok(false) | Err(StoreError::Unknown(_) | StoreError::Full { is_unknown: true, .. }) => {
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Deletes the rounds up to that of this change.
    async fn prune(&self, number: i64) -> Result<(), Error> {
        if let Some(round) = self.feed.round_at(&self.sql, number).await? {
            let [mark, removal] = self.feed.pruning(round);
            self.sql.change_both(&mark, &removal).await?;
        }
        Ok(())
    }
}
