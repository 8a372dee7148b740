//! The tables and their statements.

use sqlx::sqlite::SqliteConnection;
use sqlx::{Executor, query, query_as, query_scalar, raw_sql};
use tokio::time::{Instant, timeout_at};

use crate::drivers::sql::{
    CHANGES_AGE_MAX, CHANGES_READ_MAX, ChangeRange, Changes, KeyRead, Messages, Range, Row,
    VERSION, Write, prefix_end,
};
use crate::error::StoreError;
use crate::key::{Key, Topic};

/// Most messages to keep, and for how many seconds.
pub(super) const MESSAGES_MAX: i64 = 10_000;
const MESSAGES_AGE_SECONDS_MAX: i64 = 60;
/// Rows that one step of a trim checks.
const TRIM_ROWS: i64 = 1_000;

const CREATE: &str = "
CREATE TABLE IF NOT EXISTS tenure_meta (name TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS tenure_feed (p INTEGER PRIMARY KEY, n INTEGER NOT NULL, low INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS tenure_kv (key BLOB PRIMARY KEY, rev INTEGER NOT NULL, value BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS tenure_change (n INTEGER PRIMARY KEY, key BLOB NOT NULL, prev INTEGER NOT NULL,
  value BLOB, at INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS tenure_message (n INTEGER PRIMARY KEY, topic BLOB NOT NULL, message BLOB NOT NULL,
  at INTEGER NOT NULL);
INSERT OR IGNORE INTO tenure_feed VALUES (0, 0, 0), (1, 0, 0);
";

/// A table that is trimmed, and the row of its counter.
pub(super) struct TrimmedTable {
    counter: i64,
    age_seconds_max: i64,
    /// Finds the last of the oldest rows that can be deleted.
    cut: &'static str,
    delete: &'static str,
}

pub(super) const CHANGES: TrimmedTable = TrimmedTable {
    counter: 0,
    age_seconds_max: CHANGES_AGE_MAX.as_secs() as i64,
    cut: "SELECT max(n), count(*) FROM (SELECT n, at FROM tenure_change ORDER BY n LIMIT ?1) \
          WHERE at < unixepoch() - ?2 OR n <= (SELECT n FROM tenure_feed WHERE p = 0) - ?3",
    delete: "DELETE FROM tenure_change WHERE n <= ?1",
};

pub(super) const MESSAGES: TrimmedTable = TrimmedTable {
    counter: 1,
    age_seconds_max: MESSAGES_AGE_SECONDS_MAX,
    cut: "SELECT max(n), count(*) FROM (SELECT n, at FROM tenure_message ORDER BY n LIMIT ?1) \
          WHERE at < unixepoch() - ?2 OR n <= (SELECT n FROM tenure_feed WHERE p = 1) - ?3",
    delete: "DELETE FROM tenure_message WHERE n <= ?1",
};

/// The version of the tables; `None`: there are none.
pub(super) async fn version(
    connection: &mut SqliteConnection,
) -> Result<Option<String>, sqlx::Error> {
    let there: i64 = query_scalar("SELECT count(*) FROM sqlite_schema WHERE name = 'tenure_meta'")
        .fetch_one(&mut *connection)
        .await?;
    if there == 0 {
        return Ok(None);
    }
    query_scalar("SELECT value FROM tenure_meta WHERE name = 'version'")
        .fetch_optional(connection)
        .await
}

/// Creates the tables. The first process determines the version and the id.
pub(super) async fn create(connection: &mut SqliteConnection, id: &str) -> Result<(), sqlx::Error> {
    connection.execute("BEGIN IMMEDIATE").await?;
    connection.execute(raw_sql(CREATE)).await?;
    query("INSERT OR IGNORE INTO tenure_meta VALUES ('version', ?1), ('id', ?2)")
        .bind(VERSION)
        .bind(id)
        .execute(&mut *connection)
        .await?;
    connection.execute("COMMIT").await?;
    Ok(())
}

pub(super) async fn id(connection: &mut SqliteConnection) -> Result<String, sqlx::Error> {
    query_scalar("SELECT value FROM tenure_meta WHERE name = 'id'").fetch_one(connection).await
}

pub(super) async fn data_version(connection: &mut SqliteConnection) -> Result<i64, sqlx::Error> {
    query_scalar("PRAGMA data_version").fetch_one(connection).await
}

pub(super) async fn get(
    connection: &mut SqliteConnection,
    keys: &[(usize, &Key)],
) -> Result<Vec<KeyRead>, sqlx::Error> {
    let mut states = Vec::new();
    for (_, key) in keys {
        let read = query_as(
            "SELECT f.n, k.rev, k.value FROM tenure_feed f LEFT JOIN tenure_kv k ON k.key = ?1 \
             WHERE f.p = 0",
        );
        states.push(read.bind(key.as_str().as_bytes()).fetch_one(&mut *connection).await?);
    }
    Ok(states)
}

pub(super) async fn rows(
    connection: &mut SqliteConnection,
    range: &Range<'_>,
) -> Result<Vec<Row>, sqlx::Error> {
    query_as(
        "SELECT key, rev, value FROM tenure_kv WHERE key >= ?1 AND key < ?2 AND NOT (?3 AND key = ?1) \
         ORDER BY key LIMIT ?4",
    )
    .bind(range.from)
    .bind(range.below)
    .bind(range.is_exclusive)
    .bind(i64::try_from(range.limit).unwrap_or(i64::MAX))
    .fetch_all(connection)
    .await
}

pub(super) async fn counters(connection: &mut SqliteConnection) -> Result<Vec<i64>, sqlx::Error> {
    query_scalar("SELECT n FROM tenure_feed ORDER BY p").fetch_all(connection).await
}

pub(super) async fn changes(
    connection: &mut SqliteConnection,
    range: &ChangeRange<'_>,
) -> Result<Vec<Changes>, sqlx::Error> {
    let rows = query_as(
        "SELECT f.p, f.n, f.low, c.n, c.key, c.prev, c.value FROM tenure_feed f LEFT JOIN \
         (SELECT n, key, prev, value FROM tenure_change WHERE n > ?1 AND key >= ?2 AND key < ?3 \
          ORDER BY n LIMIT ?4) c ON TRUE WHERE f.p = 0",
    )
    .bind(range.after[0].1)
    .bind(range.prefix.as_str().as_bytes())
    .bind(prefix_end(range.prefix))
    .bind(i64::try_from(range.limit).unwrap_or(i64::MAX))
    .fetch_all(connection)
    .await?;
    Ok(Changes::of(rows))
}

pub(super) async fn messages(
    connection: &mut SqliteConnection,
    after: u64,
) -> Result<Messages, sqlx::Error> {
    let rows = query_as(
        "SELECT f.n, f.low, m.n, m.topic, m.message FROM tenure_feed f LEFT JOIN \
         (SELECT n, topic, message FROM tenure_message WHERE n > ?1 ORDER BY n LIMIT ?2) m ON TRUE \
         WHERE f.p = 1 ORDER BY m.n",
    )
    .bind(i64::try_from(after).unwrap_or(i64::MAX))
    .bind(i64::try_from(CHANGES_READ_MAX).unwrap_or(i64::MAX))
    .fetch_all(connection)
    .await?;
    Ok(Messages::of(rows))
}

/// Returns the revision of each write, or 0 after a conflict. The transaction takes the write lock at the start: one
/// that begins with a read can be rejected in the middle.
pub(super) async fn write(
    connection: &mut SqliteConnection,
    writes: &[Write<'_>],
    deadline: Instant,
) -> Result<Vec<i64>, StoreError> {
    let revisions = before_commit(deadline, async {
        connection.execute("BEGIN IMMEDIATE").await?;
        let mut revisions = Vec::new();
        for write in writes {
            revisions.push(write_uncommitted(connection, *write).await?.unwrap_or(0));
        }
        Ok(revisions)
    })
    .await?;
    commit(connection, deadline).await?;
    Ok(revisions)
}

async fn write_uncommitted(
    connection: &mut SqliteConnection,
    write: Write<'_>,
) -> Result<Option<i64>, sqlx::Error> {
    let key = write.key.as_str().as_bytes();
    let there: Option<i64> = query_scalar("SELECT rev FROM tenure_kv WHERE key = ?1")
        .bind(key)
        .fetch_optional(&mut *connection)
        .await?;
    if there.unwrap_or(0) != write.expected {
        return Ok(None);
    }
    let drawn = next_revision(connection, 0).await?;
    match write.value {
        Some(value) => {
            query("INSERT OR REPLACE INTO tenure_kv (key, rev, value) VALUES (?1, ?2, ?3)")
                .bind(key)
                .bind(drawn)
                .bind(value)
                .execute(&mut *connection)
                .await?
        }
        None => {
            query("DELETE FROM tenure_kv WHERE key = ?1")
                .bind(key)
                .execute(&mut *connection)
                .await?
        }
    };
    query(
        "INSERT INTO tenure_change (n, key, prev, value, at) VALUES (?1, ?2, ?3, ?4, unixepoch())",
    )
    .bind(drawn)
    .bind(key)
    .bind(write.expected)
    .bind(write.value)
    .execute(connection)
    .await?;
    Ok(Some(drawn))
}

async fn next_revision(
    connection: &mut SqliteConnection,
    counter: i64,
) -> Result<i64, sqlx::Error> {
    query_scalar("UPDATE tenure_feed SET n = n + 1 WHERE p = ?1 RETURNING n")
        .bind(counter)
        .fetch_one(connection)
        .await
}

pub(super) async fn publish(
    connection: &mut SqliteConnection,
    topic: &Topic,
    message: &[u8],
    deadline: Instant,
) -> Result<(), StoreError> {
    before_commit(deadline, async {
        connection.execute("BEGIN IMMEDIATE").await?;
        let drawn = next_revision(connection, MESSAGES.counter).await?;
        query("INSERT INTO tenure_message (n, topic, message, at) VALUES (?1, ?2, ?3, unixepoch())")
            .bind(drawn)
            .bind(topic.as_str().as_bytes())
            .bind(message)
            .execute(&mut *connection)
            .await
    })
    .await?;
    commit(connection, deadline).await
}

/// Raises the low mark and deletes the rows below it in one transaction, so that readers see a consistent state.
pub(super) async fn trim(
    connection: &mut SqliteConnection,
    table: &'static TrimmedTable,
    kept: i64,
    deadline: Instant,
) -> Result<bool, StoreError> {
    let cut = before_commit(deadline, async {
        connection.execute("BEGIN IMMEDIATE").await?;
        let (cut, rows): (Option<i64>, i64) = query_as(table.cut)
            .bind(TRIM_ROWS)
            .bind(table.age_seconds_max)
            .bind(kept)
            .fetch_one(&mut *connection)
            .await?;
        if let Some(cut) = cut {
            let raise = query("UPDATE tenure_feed SET low = ?1 WHERE p = ?2").bind(cut);
            raise.bind(table.counter).execute(&mut *connection).await?;
            query(table.delete).bind(cut).execute(&mut *connection).await?;
        }
        Ok(rows == TRIM_ROWS)
    })
    .await?;
    commit(connection, deadline).await?;
    Ok(cut)
}

/// An error here excludes an execution: the connection is closed, which rolls the transaction back.
async fn before_commit<T>(
    deadline: Instant,
    work: impl Future<Output = Result<T, sqlx::Error>>,
) -> Result<T, StoreError> {
    match timeout_at(deadline, work).await {
        Ok(Ok(done)) => Ok(done),
        Ok(Err(error)) if is_full(&error) => {
            Err(StoreError::Full { why: error.to_string(), is_unknown: false })
        }
        Ok(Err(error)) => Err(StoreError::Unavailable(error.to_string())),
        Err(_) => Err(StoreError::Unavailable(
            "another program has locked the file for too long; try again when its \
             transaction has ended"
                .into(),
        )),
    }
}

/// After an error here the outcome is unknown, whatever SQLite reports: a full disk may be reported after the commit
/// record was written.
async fn commit(connection: &mut SqliteConnection, deadline: Instant) -> Result<(), StoreError> {
    match timeout_at(deadline, connection.execute("COMMIT")).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) if is_full(&error) => {
            Err(StoreError::Full { why: error.to_string(), is_unknown: true })
        }
        Ok(Err(error)) => Err(StoreError::Unknown(error.to_string())),
        Err(_) => Err(StoreError::Unknown(
            "the commit took too long: check the disk of the SQLite file".into(),
        )),
    }
}

fn is_full(error: &sqlx::Error) -> bool {
    const SQLITE_FULL: i32 = 13;
    let code = error.as_database_error().and_then(|error| error.code());
    code.is_some_and(|code| super::setup::kind_of(&code) == SQLITE_FULL)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use sqlx::Connection;

    use super::*;

    #[tokio::test]
    async fn database_without_a_free_page_is_full() {
        let mut connection = SqliteConnection::connect("sqlite::memory:").await.unwrap();
        let write = connection.execute("PRAGMA max_page_count = 1; CREATE TABLE t (a)");
        let deadline = Instant::now() + Duration::from_secs(120);
        let error = before_commit(deadline, write).await.unwrap_err();
        assert!(error.is_full() && !error.is_unknown(), "{error}");
    }
}
