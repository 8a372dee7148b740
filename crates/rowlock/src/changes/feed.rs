//! The two tables of a feed: `…_changes` has a row for each change, and `…_feed` has one row with the range
//! of rounds.

use std::fmt;

use tenure_store::{Dialect, SqlDatabase, SqlRow, SqlStatement};

use super::{Cursor, RowAction, RowChange};
use crate::catalogue;
use crate::error::Error;
use crate::statement_builder::{StatementBuilder, quoted_path};

/// Changes in one round, and in one read.
const ROUND_CHANGES_MAX: usize = 200;

/// The names of both tables.
#[derive(Clone, Debug)]
pub(super) struct Feed {
    dialect: Dialect,
    /// The user's table.
    pub(super) table: String,
    /// The table `…_feed`, unquoted.
    pub(super) name: String,
    /// The quoted names of `…_feed` and `…_changes`.
    pub(super) feed: String,
    pub(super) changes: String,
}

/// The row of the table `…_feed`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FeedState {
    /// Changes each time the feed is set up again, which makes older cursors invalid.
    id: String,
    /// The last round that was made.
    pub(super) round: i64,
    /// The last round that was deleted.
    low: i64,
}

/// The position after one change of a round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Position {
    feed: String,
    round: i64,
    number: i64,
}

impl FeedState {
    pub(super) fn beginning(&self) -> Position {
        Position { feed: self.id.clone(), round: self.low, number: i64::MAX }
    }

    pub(super) fn end(&self) -> Position {
        Position { feed: self.id.clone(), round: self.round, number: i64::MAX }
    }

    /// Whether no change after this position was deleted. A position beyond the last round is from before a
    /// backup was restored.
    pub(super) fn has_all_changes_after(&self, position: &Position) -> bool {
        let is_whole = position.round > self.low || *position == self.beginning();
        position.feed == self.id && is_whole && position.round <= self.round
    }
}

impl Position {
    pub(super) fn parse(cursor: &str) -> Option<Self> {
        let mut parts = cursor.split('.');
        let feed = parts.next()?.to_owned();
        let (round, number) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        parts.next().is_none().then_some(Position { feed, round, number })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.feed, self.round, self.number)
    }
}

impl Feed {
    /// The feed of this table. PostgreSQL finds a table in one of several schemas, and the feed must be in
    /// the same one.
    pub(super) async fn of_table(sql: &SqlDatabase, table: &str) -> Result<Self, Error> {
        let dialect = sql.dialect();
        let table = match dialect {
            Dialect::Postgres => catalogue::qualified_name(sql, table).await?,
            Dialect::MySql | Dialect::Sqlite => table.to_owned(),
        };
        let name = format!("{table}_feed");
        let feed = quoted_path(dialect, &name);
        let changes = quoted_path(dialect, &format!("{table}_changes"));
        Ok(Feed { dialect, table, name, feed, changes })
    }

    pub(super) async fn exists(&self, sql: &SqlDatabase) -> Result<bool, Error> {
        Ok(catalogue::shape(sql, &self.name).await?.is_some())
    }

    /// Returns `None` if the feed was not set up completely.
    pub(super) async fn state(&self, sql: &SqlDatabase) -> Result<Option<FeedState>, Error> {
        let statement = self.statement("SELECT id, ").read("round").text(", ").read("low");
        let rows = sql.read(&statement.text(" FROM ").text(&self.feed).done()).await?;
        Ok(rows.into_iter().next().and_then(state))
    }

    /// Returns when no crash can take back the rounds of this state. InnoDB shows a commit before it is synced, but syncs in
    /// order. So this commits two changes that cancel each other, if the rounds are still there.
    pub(super) async fn confirm(&self, sql: &SqlDatabase, state: &FeedState) -> Result<(), Error> {
        let update = |set| self.statement("UPDATE ").text(&self.feed).text(set);
        let raise = update(" SET low = low + 1 WHERE id = ").value(state.id.as_str(), "varchar");
        let raise = raise.text(" AND round >= ").value(state.round, "bigint").done();
        let lower = update(" SET low = low - 1").done();
        if self.dialect != Dialect::MySql || sql.change_both(&raise, &lower).await? {
            return Ok(());
        }
        Err(Error::Unavailable("the database has lost the newest changes; try again".into()))
    }

    /// Numbers of committed changes that are in no round, the oldest first.
    ///
    /// A row is locked from its change until the commit, so its next change has a higher number and is
    /// committed later. A read that shows the second change therefore shows the first, too.
    pub(super) async fn uncollected(&self, sql: &SqlDatabase) -> Result<Vec<i64>, Error> {
        let statement = self.statement("SELECT ").read("number").text(" FROM ").text(&self.changes);
        let end = format!(" WHERE round IS NULL ORDER BY number LIMIT {ROUND_CHANGES_MAX}");
        let rows = sql.read(&statement.text(&end).done()).await?;
        Ok(rows.iter().filter_map(|row| row.first()?.as_deref()?.parse().ok()).collect())
    }

    /// Two statements: the first claims the next round for one reader, the second puts these changes into it.
    /// The changes are listed one by one, because MariaDB would evaluate a subquery while it writes, without
    /// a consistent snapshot.
    pub(super) fn next_round(&self, state: &FeedState, numbers: &[i64]) -> [SqlStatement; 2] {
        let next = state.round + 1;
        let turn = self.statement("UPDATE ").text(&self.feed).text(" SET round = ");
        let turn = turn.value(next, "bigint").text(" WHERE round = ").value(state.round, "bigint");
        let turn = turn.text(" AND id = ").value(state.id.as_str(), "varchar");
        let round = self.statement("UPDATE ").text(&self.changes).text(" SET round = ");
        let mut round = round.value(next, "bigint").text(" WHERE number IN (0");
        // Padded with the last number to a fixed length, so that one statement is prepared and not two
        // hundred.
        let last = numbers.last().copied().unwrap_or_default();
        let padded = numbers.iter().copied().chain(std::iter::repeat(last));
        for number in padded.take(ROUND_CHANGES_MAX) {
            round = round.text(", ").value(number, "bigint");
        }
        [turn.done(), round.text(")").done()]
    }

    /// Changes after a position and up to a round, in order, each with its own position.
    pub(super) async fn changes_after(
        &self,
        sql: &SqlDatabase,
        position: &Position,
        last_round: i64,
    ) -> Result<Vec<(Position, RowChange)>, Error> {
        let statement = self.statement("SELECT ").read("round").text(", ").read("number");
        let statement = statement.text(", row_id, action, old_row, new_row FROM ");
        let statement = statement.text(&self.changes).text(" WHERE round >= ");
        let statement = statement.value(position.round, "bigint").text(" AND (round > ");
        let statement = statement.value(position.round, "bigint").text(" OR number > ");
        let statement = statement.value(position.number, "bigint");
        let statement = statement.text(") AND round <= ").value(last_round, "bigint");
        let end = format!(" ORDER BY round, number LIMIT {ROUND_CHANGES_MAX}");
        let rows = sql.read(&statement.text(&end).done()).await?;
        Ok(rows.into_iter().filter_map(|row| change(&position.feed, row)).collect())
    }

    /// The round of the newest change up to this number.
    pub(super) async fn round_at(
        &self,
        sql: &SqlDatabase,
        number: i64,
    ) -> Result<Option<i64>, Error> {
        let statement = self.statement("SELECT ").read("round").text(" FROM ").text(&self.changes);
        let statement = statement.text(" WHERE number <= ").value(number, "bigint");
        let end = " AND round IS NOT NULL ORDER BY number DESC LIMIT 1";
        let rows = sql.read(&statement.text(end).done()).await?;
        Ok(rows.first().and_then(|row| row.first()?.as_deref()?.parse().ok()))
    }

    /// Two statements: the first tells readers which rounds are gone, the second deletes them.
    pub(super) fn pruning(&self, round: i64) -> [SqlStatement; 2] {
        let mark = self.statement("UPDATE ").text(&self.feed).text(" SET low = ");
        let mark = mark.value(round, "bigint").text(" WHERE low < ").value(round, "bigint");
        let removal = self.statement("DELETE FROM ").text(&self.changes).text(" WHERE round <= ");
        [mark.done(), removal.value(round, "bigint").done()]
    }

    fn statement(&self, text: &str) -> StatementBuilder {
        StatementBuilder::new(self.dialect, text)
    }
}

fn state(row: SqlRow) -> Option<FeedState> {
    let [id, round, low] = <[_; 3]>::try_from(row).ok()?;
    Some(FeedState { id: id?, round: round?.parse().ok()?, low: low?.parse().ok()? })
}

fn change(feed: &str, row: SqlRow) -> Option<(Position, RowChange)> {
    let [round, number, id, action, old, new] = <[_; 6]>::try_from(row).ok()?;
    let (round, number) = (round?.parse().ok()?, number?.parse().ok()?);
    let position = Position { feed: feed.to_owned(), round, number };
    let cursor = Cursor(position.to_string());
    let action = RowAction::parse(&action?)?;
    Some((position, RowChange { cursor, id, action, old, new }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(round: i64, low: i64) -> FeedState {
        FeedState { id: "a".into(), round, low }
    }

    #[test]
    fn cursor_round_trips() {
        let position = state(7, 3).end();
        assert_eq!(Position::parse(&position.to_string()), Some(position));
        for strange in ["", "a", "a.1", "a.1.x", "a.1.2.3"] {
            assert_eq!(Position::parse(strange), None, "{strange}");
        }
    }

    #[test]
    fn reader_that_may_have_missed_changes_is_detected() {
        let position = |text| Position::parse(text).unwrap();
        let now = state(7, 3);
        assert!(
            now.has_all_changes_after(&now.beginning()) && now.has_all_changes_after(&now.end())
        );
        assert!(now.has_all_changes_after(&position("a.4.100")));
        assert!(
            !now.has_all_changes_after(&position("a.3.100")),
            "the rest of its round is forgotten"
        );
        assert!(!now.has_all_changes_after(&position("a.8.100")), "a backup was restored");
        assert!(!now.has_all_changes_after(&position("b.4.100")), "the tables were made again");
    }
}
