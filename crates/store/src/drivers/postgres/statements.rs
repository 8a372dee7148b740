//! The tables, the function that writes, and the other statements.

use sqlx::postgres::PgConnection;
use sqlx::{Executor, Row as _, query, query_as, query_scalar, raw_sql};

use super::CHANGES;
use crate::drivers::sql::{
    CHANGES_AGE_MAX, CHANGES_READ_MAX, Changes, QueryError, Range, Row, Write, database_message,
    prefix_end,
};
use crate::error::StoreError;
use crate::key::{Key, Prefix};
use crate::long_timer::long_timer;

/// Rows that one step of a trim checks.
const TRIM_ROWS: i64 = 1_000;
/// More writes than a standby can lag behind in one partition.
const COUNTER_JUMP: i64 = 1 << 28;

/// The tables and the write function. The schema may exist already, so that the user needs no permission to create
/// one.
///
/// A write locks the key's row before the counter, which excludes deadlocks. Each statement of the function sees what
/// was committed before it (READ COMMITTED). Absent keys cannot be locked: there the lock of the counter decides the
/// order, `ON CONFLICT` detects the loser, and its number is skipped.
pub(super) const CREATE: &str = "
DO $$ BEGIN
  IF to_regnamespace('tenure') IS NULL THEN CREATE SCHEMA tenure; END IF;
END $$;
CREATE TABLE tenure.meta (name text PRIMARY KEY, value text NOT NULL);
CREATE TABLE tenure.feed (p int PRIMARY KEY, n bigint NOT NULL, low bigint NOT NULL) WITH (fillfactor = 10);
CREATE TABLE tenure.kv (key bytea PRIMARY KEY, rev bigint NOT NULL, value bytea NOT NULL) WITH (fillfactor = 70);
CREATE TABLE tenure.change (p int, n bigint, key bytea NOT NULL, prev bigint NOT NULL, value bytea,
  at timestamptz NOT NULL DEFAULT now(), PRIMARY KEY (p, n));
INSERT INTO tenure.feed SELECT p, 0, 0 FROM generate_series(0, 15) p;
CREATE FUNCTION tenure.write_if(k bytea, part int, v bytea, expected bigint) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE drawn bigint;
BEGIN
  IF current_setting('synchronous_commit') IN ('off', 'local', 'remote_write') THEN
    PERFORM set_config('synchronous_commit', 'on', true);
  END IF;
  IF expected > 0 THEN
    PERFORM FROM tenure.kv WHERE key = k AND rev = expected FOR UPDATE;
    IF NOT FOUND THEN RETURN 0; END IF;
  ELSIF EXISTS (SELECT FROM tenure.kv WHERE key = k) THEN
    RETURN 0;
  END IF;
  UPDATE tenure.feed SET n = n + 1 WHERE p = part RETURNING n INTO STRICT drawn;
  IF expected > 0 AND v IS NULL THEN
    DELETE FROM tenure.kv WHERE key = k;
  ELSIF expected > 0 THEN
    UPDATE tenure.kv SET rev = drawn, value = v WHERE key = k;
  ELSIF v IS NULL THEN
    IF EXISTS (SELECT FROM tenure.kv WHERE key = k) THEN RETURN 0; END IF;
  ELSE
    INSERT INTO tenure.kv VALUES (k, drawn, v) ON CONFLICT DO NOTHING;
    IF NOT FOUND THEN RETURN 0; END IF;
  END IF;
  INSERT INTO tenure.change (p, n, key, prev, value) VALUES (part, drawn, k, expected, v);
  RETURN drawn;
END $$;
";

fn int(number: usize) -> i32 {
    i32::try_from(number).expect("partitions and limits are small")
}

/// The process id of the server session behind a connection.
pub(super) async fn backend_pid(connection: &mut PgConnection) -> Result<i32, sqlx::Error> {
    connection.fetch_one(raw_sql("SELECT pg_backend_pid()")).await?.try_get(0)
}

/// The server's timeline, which changes when a standby takes over. `None` if a managed service hides it: its servers
/// share one disk, so none lags behind.
pub(super) async fn timeline(connection: &mut PgConnection) -> Result<Option<String>, sqlx::Error> {
    let timeline = query_scalar("SELECT left(pg_walfile_name(pg_current_wal_insert_lsn()), 8)");
    match timeline.fetch_one(connection).await {
        Ok(timeline) => Ok(Some(timeline)),
        Err(sqlx::Error::Database(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Whether a server with another timeline wrote the tables.
pub(super) async fn is_other_timeline(
    connection: &mut PgConnection,
    timeline: &str,
) -> Result<bool, sqlx::Error> {
    query_scalar("SELECT count(*) > 0 FROM tenure.meta WHERE name = 'timeline' AND value <> $1")
        .bind(timeline)
        .fetch_one(connection)
        .await
}

/// After a failover, the new primary may lack the last acknowledged writes, and must not reuse their revisions. So
/// the counters jump over them, and watches resynchronise. Concurrent calls wait for the first one, and then find
/// nothing to do.
pub(super) async fn skip_lost_revisions(
    connection: &mut PgConnection,
    timeline: &str,
) -> Result<(), sqlx::Error> {
    query(
        "WITH taken_over AS (UPDATE tenure.meta SET value = $1 \
         WHERE name = 'timeline' AND value <> $1 RETURNING 1) \
         UPDATE tenure.feed SET n = n + $2, low = n + $2 WHERE EXISTS (SELECT FROM taken_over)",
    )
    .bind(timeline)
    .bind(COUNTER_JUMP)
    .execute(connection)
    .await
    .map(drop)
}

/// The low marks of the partitions, in order.
pub(super) async fn read_low_marks(connection: &mut PgConnection) -> Result<Vec<i64>, sqlx::Error> {
    query_scalar("SELECT low FROM tenure.feed ORDER BY p").fetch_all(connection).await
}

pub(super) async fn get(
    connection: &mut PgConnection,
    partition: usize,
    key: &Key,
) -> Result<(i64, Option<Row>), sqlx::Error> {
    let (newest, revision, value): (i64, Option<i64>, Option<Vec<u8>>) = query_as(
        "SELECT f.n, k.rev, k.value FROM tenure.feed f LEFT JOIN tenure.kv k ON k.key = $1 \
         WHERE f.p = $2",
    )
    .bind(key.as_str().as_bytes())
    .bind(int(partition))
    .fetch_one(connection)
    .await?;
    Ok((newest, revision.zip(value).map(|(revision, value)| (vec![], revision, value))))
}

/// Replaces a value as `tenure.write_if` does, with the same order of locks, but takes less time than a function with
/// several statements. It returns no row after a conflict.
const REPLACE: &str = "
WITH held AS (SELECT FROM tenure.kv WHERE key = $1 AND rev = $4 FOR UPDATE),
  drawn AS (UPDATE tenure.feed SET n = n + 1 WHERE p = $2 AND EXISTS (SELECT FROM held) RETURNING n),
  written AS (UPDATE tenure.kv SET rev = drawn.n, value = $3 FROM drawn WHERE key = $1)
INSERT INTO tenure.change (p, n, key, prev, value) SELECT $2, n, $1, $4, $3 FROM drawn RETURNING n";

/// Returns the new revision, or 0 after a conflict. The result is complete only when the server is ready for the next
/// statement: the row alone may arrive before the commit.
pub(super) async fn write(
    connection: &mut PgConnection,
    write: Write<'_>,
) -> Result<i64, sqlx::Error> {
    let is_replacement = write.expected > 0 && write.value.is_some();
    let statement = if is_replacement { REPLACE } else { "SELECT tenure.write_if($1, $2, $3, $4)" };
    let drawn: Option<i64> = query_scalar(statement)
        .bind(write.key.as_str().as_bytes())
        .bind(int(write.partition))
        .bind(write.value)
        .bind(write.expected)
        .fetch_optional(connection)
        .await?;
    Ok(drawn.unwrap_or_default())
}

/// Lets each commit wait for the disk, whatever the default of the server or the user is.
pub(super) async fn sync_commits(connection: &mut PgConnection) -> Result<(), sqlx::Error> {
    let set = "SELECT set_config('synchronous_commit', 'on', false) \
               WHERE current_setting('synchronous_commit') IN ('off', 'local', 'remote_write')";
    connection.execute(raw_sql(set)).await.map(drop)
}

pub(super) async fn rows(
    connection: &mut PgConnection,
    range: &Range<'_>,
) -> Result<Vec<Row>, sqlx::Error> {
    query_as(
        "SELECT key, rev, value FROM tenure.kv \
         WHERE key >= $1 AND key < $2 AND NOT ($3 AND key = $1) ORDER BY key LIMIT $4",
    )
    .bind(range.from)
    .bind(range.below)
    .bind(range.is_exclusive)
    .bind(i64::from(int(range.limit)))
    .fetch_all(connection)
    .await
}

pub(super) async fn counters(connection: &mut PgConnection) -> Result<Vec<i64>, sqlx::Error> {
    query_scalar("SELECT n FROM tenure.feed ORDER BY p").fetch_all(connection).await
}

/// One statement, so that the low mark and the rows are consistent.
pub(super) async fn changes(
    connection: &mut PgConnection,
    partition: usize,
    prefix: &Prefix,
    after: u64,
) -> Result<Changes, sqlx::Error> {
    let rows = query_as(
        "SELECT f.n, f.low, c.n, c.key, c.prev, c.value FROM tenure.feed f LEFT JOIN \
         (SELECT n, key, prev, value FROM tenure.change \
          WHERE p = $1 AND n > $2 AND key >= $3 AND key < $4 ORDER BY n LIMIT $5) c ON TRUE \
         WHERE f.p = $1 ORDER BY c.n",
    )
    .bind(int(partition))
    .bind(i64::try_from(after).unwrap_or(i64::MAX))
    .bind(prefix.as_str().as_bytes())
    .bind(prefix_end(prefix))
    .bind(i64::from(int(CHANGES_READ_MAX)))
    .fetch_all(connection)
    .await?;
    Ok(Changes::of(rows))
}

/// Raises the low mark and deletes the rows below it in one statement.
pub(super) async fn trim(
    connection: &mut PgConnection,
    partition: usize,
    kept: i64,
) -> Result<bool, sqlx::Error> {
    let (cut, rows): (Option<i64>, i64) = query_as(
        "SELECT max(n), count(*) FROM \
         (SELECT n, at FROM tenure.change WHERE p = $1 ORDER BY n LIMIT $2) old \
         WHERE at < now() - make_interval(secs => $3) \
            OR n <= (SELECT n FROM tenure.feed WHERE p = $1) - $4",
    )
    .bind(int(partition))
    .bind(TRIM_ROWS)
    .bind(long_timer(CHANGES_AGE_MAX).as_secs_f64())
    .bind(kept)
    .fetch_one(&mut *connection)
    .await?;
    if let Some(cut) = cut {
        query(
            "WITH raised AS (UPDATE tenure.feed SET low = $2 WHERE p = $1 AND low < $2) \
             DELETE FROM tenure.change WHERE p = $1 AND n <= $2",
        )
        .bind(int(partition))
        .bind(cut)
        .execute(connection)
        .await?;
    }
    Ok(rows == TRIM_ROWS)
}

/// Sends notifications in order, in one transaction. It does not wait for the disk, since notifications may be lost.
pub(super) async fn notify(
    connection: &mut PgConnection,
    channel: &'static str,
    text_columns: &[String],
) -> Result<(), sqlx::Error> {
    query(
        "SELECT pg_notify($1, text) FROM (SELECT set_config('synchronous_commit', 'off', true)) lazy, \
         unnest($2::text[]) WITH ORDINALITY AS texts (text, place) ORDER BY place",
    )
    .bind(channel)
    .bind(text_columns)
    .execute(connection)
    .await
    .map(drop)
}

/// Announces counters to other clients: `partition:counter …`.
pub(super) async fn notify_counters(
    connection: &mut PgConnection,
    news: String,
) -> Result<(), sqlx::Error> {
    notify(connection, CHANGES, &[news]).await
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
    let (code, why) = (error.code().unwrap_or_default(), database_message(&*error));
    match &*code {
        // Serialization failure, deadlock, lock not available.
        "40001" | "40P01" | "55P03" => None,
        // The server may have stopped during the commit, or reports itself that the outcome is unknown.
        "57P01" | "57P02" | "40003" => Some(StoreError::Unknown(why)),
        code if code.starts_with("08") || code.starts_with("58") || code.starts_with("XX") => {
            Some(StoreError::Unknown(why))
        }
        // Disk full.
        "53100" => Some(StoreError::Full { why, is_unknown: false }),
        // Missing permission, table or function. Repeating does not help.
        code if code.starts_with("42") => Some(StoreError::Refused(why)),
        // Any other error rolls the transaction back.
        _ => Some(StoreError::Unavailable(why)),
    }
}
