//! The tables, the stored procedures that write, and the other statements.

use std::iter::once;

use sqlx::mysql::{MySqlConnection, MySqlDatabaseError};
use sqlx::{query, query_as, query_scalar};

use super::batches::read_union;
use super::role::{if_primary, is_primary, role, role_of};
use crate::drivers::sql::{
    CHANGES_AGE_MAX, CHANGES_READ_MAX, ChangeRange, Changes, KeyRead, Messages, QueryError, Range,
    Row, Write, database_message, int, prefix_end,
};
use crate::error::StoreError;
use crate::key::{Key, Topic};
use crate::long_timer::long_timer;

/// Rows that one step of a trim checks.
const TRIM_ROWS: i64 = 1_000;
/// Most messages to keep, and for how many seconds.
const MESSAGES_MAX: i64 = 10_000;
const MESSAGES_AGE_SECONDS_MAX: i64 = 60;
/// The counter of messages. It follows those of the partitions.
const MESSAGE_COUNTER: i32 = 16;

/// Each statement is committed separately, and can be repeated.
pub(super) const CREATE: [&str; 8] = [
    "CREATE TABLE IF NOT EXISTS tenure_feed (p INT PRIMARY KEY, n BIGINT NOT NULL, low BIGINT NOT NULL) ENGINE=InnoDB",
    "CREATE TABLE IF NOT EXISTS tenure_kv (`key` VARBINARY(640) PRIMARY KEY, rev BIGINT NOT NULL, \
     value LONGBLOB NOT NULL) ENGINE=InnoDB",
    "CREATE TABLE IF NOT EXISTS tenure_change (p INT, n BIGINT, `key` VARBINARY(640) NOT NULL, prev BIGINT NOT NULL, \
     value LONGBLOB, at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP, PRIMARY KEY (p, n)) ENGINE=InnoDB",
    "CREATE TABLE IF NOT EXISTS tenure_message (n BIGINT PRIMARY KEY, topic VARBINARY(640) NOT NULL, \
     message MEDIUMBLOB NOT NULL, at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP) ENGINE=InnoDB",
    "INSERT IGNORE INTO tenure_feed VALUES (0,0,0),(1,0,0),(2,0,0),(3,0,0),(4,0,0),(5,0,0),(6,0,0),(7,0,0),(8,0,0),\
     (9,0,0),(10,0,0),(11,0,0),(12,0,0),(13,0,0),(14,0,0),(15,0,0),(16,0,0)",
    WRITE_IF,
    PUBLISH,
    "CREATE TABLE IF NOT EXISTS tenure_meta (name VARBINARY(32) PRIMARY KEY, value VARBINARY(64) NOT NULL) ENGINE=InnoDB",
];

/// The procedures of [`CREATE`] by their names.
pub(super) const PROCEDURES: [(&str, &str); 2] =
    [("tenure_write_if", WRITE_IF), ("tenure_publish", PUBLISH)];

/// Locks the key's row before the counter. Absent keys are not locked, since gap locks cause deadlocks; the primary
/// key decides instead. Any error rolls back the whole transaction: a lock timeout would roll back only its
/// statement, and Galera can reject a commit after it has reported a changed row.
const WRITE_IF: &str = "
CREATE PROCEDURE IF NOT EXISTS tenure_write_if(IN k VARBINARY(640), IN part INT, IN v LONGBLOB, IN expected BIGINT)
MODIFIES SQL DATA SQL SECURITY INVOKER
BEGIN
  DECLARE drawn BIGINT DEFAULT 0;
  DECLARE there BIGINT DEFAULT 0;
  DECLARE EXIT HANDLER FOR 1062 BEGIN ROLLBACK; SELECT CAST(0 AS SIGNED) AS n; END;
  DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN ROLLBACK; RESIGNAL; END;
  START TRANSACTION;
  IF expected > 0 THEN
    SELECT COUNT(*) INTO there FROM tenure_kv WHERE `key` = k AND rev = expected FOR UPDATE;
  ELSE
    SELECT 1 - COUNT(*) INTO there FROM tenure_kv WHERE `key` = k;
  END IF;
  IF there = 1 THEN
    UPDATE tenure_feed SET n = n + 1 WHERE p = part;
    SELECT n INTO drawn FROM tenure_feed WHERE p = part;
    IF expected > 0 AND v IS NULL THEN
      DELETE FROM tenure_kv WHERE `key` = k;
    ELSEIF expected > 0 THEN
      UPDATE tenure_kv SET rev = drawn, value = v WHERE `key` = k;
    ELSEIF v IS NULL THEN
      SELECT 1 - COUNT(*) INTO there FROM tenure_kv WHERE `key` = k;
    ELSE
      INSERT INTO tenure_kv (`key`, rev, value) VALUES (k, drawn, v);
    END IF;
  END IF;
  IF there = 1 THEN
    INSERT INTO tenure_change (p, n, `key`, prev, value) VALUES (part, drawn, k, expected, v);
    COMMIT;
  ELSE
    ROLLBACK;
    SET drawn = 0;
  END IF;
  SELECT drawn AS n;
END";

const PUBLISH: &str = "
CREATE PROCEDURE IF NOT EXISTS tenure_publish(IN t VARBINARY(640), IN m MEDIUMBLOB)
MODIFIES SQL DATA SQL SECURITY INVOKER
BEGIN
  DECLARE drawn BIGINT DEFAULT 0;
  DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN ROLLBACK; RESIGNAL; END;
  START TRANSACTION;
  UPDATE tenure_feed SET n = n + 1 WHERE p = 16;
  SELECT n INTO drawn FROM tenure_feed WHERE p = 16;
  INSERT INTO tenure_message (n, topic, message) VALUES (drawn, t, m);
  COMMIT;
END";

pub(super) async fn get(
    connection: &mut MySqlConnection,
    partition: usize,
    key: &Key,
) -> Result<KeyRead, sqlx::Error> {
    let (role, newest, revision, value): (String, i64, Option<i64>, Option<Vec<u8>>) =
        query_as(concat!(
            "SELECT ",
            role!(),
            ", f.n, k.rev, k.value FROM tenure_feed f LEFT JOIN tenure_kv k ON k.`key` = ? WHERE f.p = ?",
        ))
        .bind(key.as_str().as_bytes())
        .bind(int(partition))
        .fetch_one(connection)
        .await?;
    if_primary(&role, (newest, revision, value))
}

/// Returns the new revision, or 0 after a conflict. All results are read, since the last one ends the procedure.
///
/// A privileged user can write to a read-only server. There the procedure gets no key, which its tables reject
/// ([`is_missing_key`]).
pub(super) async fn write(
    connection: &mut MySqlConnection,
    write: Write<'_>,
) -> Result<i64, sqlx::Error> {
    let drawn: Vec<i64> = query_scalar(concat!(
        "CALL tenure_write_if(IF(",
        is_primary!(),
        ", ?, NULL), ?, ?, IF(",
        is_primary!(),
        ", ?, 0))"
    ))
    .bind(write.key.as_str().as_bytes())
    .bind(int(write.partition))
    .bind(write.value)
    .bind(write.expected)
    .fetch_all(connection)
    .await?;
    drawn.last().copied().ok_or(sqlx::Error::RowNotFound)
}

pub(super) async fn publish(
    connection: &mut MySqlConnection,
    topic: &Topic,
    message: &[u8],
) -> Result<(), sqlx::Error> {
    query(concat!("CALL tenure_publish(IF(", is_primary!(), ", ?, NULL), ?)"))
        .bind(topic.as_str().as_bytes())
        .bind(message)
        .execute(connection)
        .await
        .map(drop)
}

pub(super) async fn rows(
    connection: &mut MySqlConnection,
    range: &Range<'_>,
) -> Result<Vec<Row>, sqlx::Error> {
    let rows: Vec<(String, Vec<u8>, i64, Vec<u8>)> = query_as(concat!(
        "SELECT ",
        role!(),
        ", `key`, rev, value FROM tenure_kv \
         WHERE `key` >= ? AND `key` < ? AND NOT (? AND `key` = ?) ORDER BY `key` LIMIT ?",
    ))
    .bind(range.from)
    .bind(range.below)
    .bind(range.is_exclusive)
    .bind(range.from)
    .bind(int(range.limit))
    .fetch_all(&mut *connection)
    .await?;
    let role = match rows.first() {
        Some((role, ..)) => role.clone(),
        None => role_of(connection).await?,
    };
    let row = |(_, key, revision, value)| (key, revision, value);
    if_primary(&role, rows.into_iter().map(row).collect())
}

pub(super) async fn counters(connection: &mut MySqlConnection) -> Result<Vec<i64>, sqlx::Error> {
    let counters: Vec<(String, i64)> =
        query_as(concat!("SELECT ", role!(), ", n FROM tenure_feed ORDER BY p"))
            .fetch_all(connection)
            .await?;
    let role = counters.first().map(|(role, _)| role.clone()).unwrap_or_default();
    if_primary(&role, counters.into_iter().map(|(_, counter)| counter).collect())
}

/// A union of the counters and the changes. For a left join with a limited subquery, MariaDB would create a temporary table on
/// disk, because the rows have a `BLOB`.
pub(super) async fn changes(
    connection: &mut MySqlConnection,
    range: &ChangeRange<'_>,
) -> Result<Vec<Changes>, sqlx::Error> {
    let (from, below) = (hex::encode(range.prefix.as_str()), hex::encode(prefix_end(range.prefix)));
    let (role, limit) = (role!(), range.limit);
    let partitions: Vec<String> = range.after.iter().map(|(it, _)| it.to_string()).collect();
    let counters = format!(
        "SELECT {role}, p, n, low, NULL, NULL, NULL, NULL FROM tenure_feed WHERE p IN ({})",
        partitions.join(", ")
    );
    let select = |(partition, after): &(usize, i64)| {
        format!(
            "(SELECT {role}, f.p, f.n, f.low, c.n, c.`key`, c.prev, c.value FROM tenure_feed f, tenure_change c \
              WHERE f.p = {partition} AND c.p = {partition} AND c.n > {after} \
              AND c.`key` >= x'{from}' AND c.`key` < x'{below}' ORDER BY c.n LIMIT {limit})"
        )
    };
    let selects: Vec<String> = once(counters).chain(range.after.iter().map(select)).collect();
    let rows: Vec<(String, _, _, _, _, _, _, _)> = read_union(connection, &selects).await?;
    let role = rows.first().map(|row| row.0.clone()).unwrap_or_default();
    let row = |(_, partition, newest, low, order, key, previous, value)| {
        (partition, newest, low, order, key, previous, value)
    };
    if_primary(&role, Changes::of(rows.into_iter().map(row).collect()))
}

/// A union for the same reason as in [`changes`].
pub(super) async fn messages(
    connection: &mut MySqlConnection,
    after: u64,
) -> Result<Messages, sqlx::Error> {
    let role = role!();
    let selects = [
        format!(
            "SELECT {role}, n, low, NULL, NULL, NULL FROM tenure_feed WHERE p = {MESSAGE_COUNTER}"
        ),
        format!(
            "(SELECT {role}, f.n, f.low, m.n, m.topic, m.message FROM tenure_feed f, tenure_message m \
              WHERE f.p = {MESSAGE_COUNTER} AND m.n > {after} ORDER BY m.n LIMIT {CHANGES_READ_MAX})"
        ),
    ];
    let rows: Vec<(String, i64, i64, _, _, _)> = read_union(connection, &selects).await?;
    let role = rows.first().map(|row| row.0.clone()).unwrap_or_default();
    let row = |(_, newest, low, order, topic, message)| (newest, low, order, topic, message);
    if_primary(&role, Messages::of(rows.into_iter().map(row).collect()))
}

/// The low mark is raised first. A concurrent reader may see rows that are marked as deleted, but never misses rows
/// that are not.
pub(super) async fn trim(
    connection: &mut MySqlConnection,
    partition: usize,
    kept: i64,
) -> Result<bool, sqlx::Error> {
    let (cut, rows): (Option<i64>, i64) = query_as(
        "SELECT max(n), count(*) FROM \
         (SELECT n, at FROM tenure_change WHERE p = ? ORDER BY n LIMIT ?) old \
         WHERE at < now() - INTERVAL ? SECOND OR n <= (SELECT n FROM tenure_feed WHERE p = ?) - ?",
    )
    .bind(int(partition))
    .bind(TRIM_ROWS)
    .bind(i64::try_from(long_timer(CHANGES_AGE_MAX).as_secs()).unwrap_or(i64::MAX))
    .bind(int(partition))
    .bind(kept)
    .fetch_one(&mut *connection)
    .await?;
    if let Some(cut) = cut {
        raise_low(connection, int(partition), cut).await?;
        query("DELETE FROM tenure_change WHERE p = ? AND n <= ?")
            .bind(int(partition))
            .bind(cut)
            .execute(connection)
            .await?;
    }
    Ok(rows == TRIM_ROWS)
}

pub(super) async fn trim_messages(connection: &mut MySqlConnection) -> Result<bool, sqlx::Error> {
    let (cut, rows): (Option<i64>, i64) = query_as(
        "SELECT max(n), count(*) FROM (SELECT n, at FROM tenure_message ORDER BY n LIMIT ?) old \
         WHERE at < now() - INTERVAL ? SECOND OR n <= (SELECT n FROM tenure_feed WHERE p = ?) - ?",
    )
    .bind(TRIM_ROWS)
    .bind(MESSAGES_AGE_SECONDS_MAX)
    .bind(MESSAGE_COUNTER)
    .bind(MESSAGES_MAX)
    .fetch_one(&mut *connection)
    .await?;
    if let Some(cut) = cut {
        raise_low(connection, MESSAGE_COUNTER, cut).await?;
        query("DELETE FROM tenure_message WHERE n <= ?").bind(cut).execute(connection).await?;
    }
    Ok(rows == TRIM_ROWS)
}

async fn raise_low(
    connection: &mut MySqlConnection,
    counter: i32,
    cut: i64,
) -> Result<(), sqlx::Error> {
    query("UPDATE tenure_feed SET low = ? WHERE p = ? AND low < ?")
        .bind(cut)
        .bind(counter)
        .bind(cut)
        .execute(connection)
        .await
        .map(drop)
}

pub(super) fn error_number(error: &dyn sqlx::error::DatabaseError) -> u16 {
    error.try_downcast_ref::<MySqlDatabaseError>().map_or(0, MySqlDatabaseError::number)
}

/// Whether a write was rejected because it had no key: the server is read-only.
pub(super) fn is_missing_key(error: &sqlx::Error) -> bool {
    error.as_database_error().is_some_and(|error| error_number(error) == 1048)
}

/// The outcome of a write; `None`: it was rolled back and can be repeated. Only errors that exclude an execution are
/// reported as such.
pub(super) fn classify<T>(result: Result<T, QueryError>) -> Option<Result<T, StoreError>> {
    match result {
        Ok(result) => Some(Ok(result)),
        Err(failed) => classify_error(failed).map(Err),
    }
}

fn classify_error(failed: QueryError) -> Option<StoreError> {
    let error = match failed {
        QueryError::NotPrimary(_) => return None,
        QueryError::ConnectionLost(why) => return Some(StoreError::Unknown(why)),
        QueryError::Database(error) => error,
    };
    let why = database_message(&*error);
    match error_number(&*error) {
        // Lock wait timeout, deadlock (Galera reports it at commit), record changed since the last read.
        1205 | 1213 | 1020 => None,
        // Full disk or table.
        1021 | 1114 => Some(StoreError::Full { why, is_unknown: false }),
        // A write of a file, the storage engine or the commit has failed. The message has the system's number: 28 is ENOSPC.
        3 | 1026 | 1030 | 1180 if error.message().split([' ', ')']).any(|word| word == "28") => {
            Some(StoreError::Full { why, is_unknown: true })
        }
        // Out of memory, read-only, node not ready (Galera), locked tables.
        1037 | 1041 | 1047 | 1099 | 1100 | 1290 | 1792 | 1836 => Some(StoreError::Unavailable(why)),
        // Missing permission, table, column or procedure; too much data; no triggers or functions with a binary log;
        // no more instant changes of a table. Repeating does not help.
        1044 | 1054 | 1142 | 1143 | 1146 | 1153 | 1227 | 1305 | 1318 | 1370 | 1406 | 1418
        | 1419 | 4092 => Some(StoreError::Refused(why)),
        _ => Some(StoreError::Unknown(why)),
    }
}
