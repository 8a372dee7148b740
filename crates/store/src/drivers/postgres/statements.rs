//! The tables, and the statements other than writes.

use sqlx::postgres::{PgConnection, PgDatabaseError, PgSeverity};
use sqlx::{Executor, query, query_as, query_scalar, raw_sql};

use super::CHANGES;
use super::layout::{reference, value_of_row};
use crate::drivers::sql::{
    CHANGES_AGE_MAX, ChangeRange, Changes, KeyRead, QueryError, Range, Row, database_message, int,
    prefix_end,
};
use crate::error::StoreError;
use crate::key::Key;
use crate::long_timer::long_timer;

/// Rows that one step of a trim checks.
const TRIM_ROWS: i64 = 1_000;
/// Most bytes of their values, which the step may have to move.
const TRIM_BYTES_MAX: i64 = 8 << 20;

/// The tables. The schema may exist already, so that the user needs no permission to create one.
pub(super) const CREATE: &str = "
DO $$ BEGIN
  IF to_regnamespace('tenure') IS NULL THEN CREATE SCHEMA tenure; END IF;
END $$;
CREATE TABLE tenure.meta (name text PRIMARY KEY, value text NOT NULL);
CREATE TABLE tenure.feed (p int PRIMARY KEY, n bigint NOT NULL, low bigint NOT NULL) WITH (fillfactor = 40);
CREATE TABLE tenure.kv (key bytea PRIMARY KEY, rev bigint NOT NULL, value bytea NOT NULL) WITH (fillfactor = 70);
CREATE TABLE tenure.change (p int, n bigint, key bytea NOT NULL, prev bigint NOT NULL, value bytea,
  written_at timestamptz NOT NULL, PRIMARY KEY (p, n));
INSERT INTO tenure.feed SELECT p, 0, 0 FROM generate_series(0, 15) p;
";

pub(super) async fn get(
    connection: &mut PgConnection,
    keys: &[(usize, &Key)],
) -> Result<Vec<KeyRead>, sqlx::Error> {
    // `LIMIT` keeps the planner from choosing another join than one lookup for each key.
    query_as(concat!(
        "SELECT (SELECT n FROM tenure.feed f WHERE f.p = w.p), k.rev, ",
        value_of_row!(),
        " FROM unnest($1::bytea[], $2::int[]) WITH ORDINALITY w (key, p, place) \
         LEFT JOIN LATERAL (SELECT * FROM tenure.kv WHERE key = w.key LIMIT 1) k ON TRUE ORDER BY place",
    ))
    .bind(keys.iter().map(|(_, key)| key.as_str().as_bytes()).collect::<Vec<_>>())
    .bind(keys.iter().map(|(partition, _)| int(*partition)).collect::<Vec<_>>())
    .fetch_all(connection)
    .await
}

/// Each statement is planned once, and uses the primary keys. A table that was small at that time can grow, also by the
/// old versions of rows that a long transaction keeps.
pub(super) async fn fix_plans(connection: &mut PgConnection) -> Result<(), sqlx::Error> {
    let set = "SET plan_cache_mode = force_generic_plan; SET enable_seqscan = off; \
               SET enable_indexscan = on; SET enable_nestloop = on; \
               SET enable_bitmapscan = off; SET jit = off; SET max_parallel_workers_per_gather = 0";
    connection.execute(raw_sql(set)).await.map(drop)
}

/// Lets each commit wait for the disk, whatever the default of the server or the user is, or becomes by a reload.
pub(super) async fn sync_commits(connection: &mut PgConnection) -> Result<(), sqlx::Error> {
    let set = "SELECT set_config('synchronous_commit', CASE current_setting('synchronous_commit') \
               WHEN 'remote_apply' THEN 'remote_apply' ELSE 'on' END, false)";
    connection.execute(raw_sql(set)).await.map(drop)
}

pub(super) async fn rows(
    connection: &mut PgConnection,
    range: &Range<'_>,
) -> Result<Vec<Row>, sqlx::Error> {
    query_as(concat!(
        "SELECT key, rev, ",
        value_of_row!(),
        " FROM tenure.kv k \
         WHERE key >= $1 AND key < $2 AND NOT ($3 AND key = $1) ORDER BY key LIMIT $4",
    ))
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

pub(super) async fn changes(
    connection: &mut PgConnection,
    range: &ChangeRange<'_>,
) -> Result<Vec<Changes>, sqlx::Error> {
    let rows = query_as(
        "SELECT f.p, f.n, f.low, c.n, c.key, c.prev, c.value FROM tenure.feed f LEFT JOIN LATERAL \
         (SELECT n, key, prev, value FROM tenure.change \
          WHERE p = f.p AND n > $2[array_position($1, f.p)] AND key >= $3 AND key < $4 \
          ORDER BY n LIMIT $5) c ON TRUE WHERE f.p = ANY ($1)",
    )
    .bind(range.after.iter().map(|(partition, _)| int(*partition)).collect::<Vec<_>>())
    .bind(range.after.iter().map(|(_, after)| *after).collect::<Vec<_>>())
    .bind(range.prefix.as_str().as_bytes())
    .bind(prefix_end(range.prefix))
    .bind(i64::from(int(range.limit)))
    .fetch_all(connection)
    .await?;
    Ok(Changes::of(rows))
}

/// Deletes the changes up to a number, and moves the values to which `kv` refers. If such a row is locked, its change stays.
const DELETE_CHANGES: &str = concat!(
    "
WITH needed AS (
    SELECT key, n, value FROM tenure.change c WHERE p = $1 AND n <= $2
    AND (SELECT k.value = ", reference!("$1"), " FROM tenure.kv k WHERE k.key = c.key AND k.rev = c.n)),
  moved AS (
    INSERT INTO tenure.kv SELECT * FROM needed c
    WHERE (SELECT true FROM tenure.kv k WHERE k.key = c.key AND k.rev = c.n FOR UPDATE SKIP LOCKED)
    ON CONFLICT (key) DO UPDATE SET value = excluded.value RETURNING rev)
DELETE FROM tenure.change WHERE p = $1 AND n <= $2 AND n <> ALL (ARRAY(SELECT n FROM needed EXCEPT SELECT rev FROM moved))"
);

/// The low mark is committed first, so that the counter is not locked while rows are deleted.
pub(super) async fn trim(
    connection: &mut PgConnection,
    partition: usize,
    kept: i64,
) -> Result<bool, sqlx::Error> {
    // The name of the last column depends on the version of the tables.
    let (cut, has_more): (Option<i64>, bool) = query_as(
        "SELECT max(n) FILTER (WHERE bytes <= $5), count(*) = $2 OR coalesce(max(bytes), 0) > $5 FROM \
         (SELECT n, at, sum(coalesce(length(value), 0)) OVER (ORDER BY n) AS bytes \
          FROM tenure.change c (p, n, key, prev, value, at) WHERE p = $1 ORDER BY n LIMIT $2) old \
         WHERE at < now() - make_interval(secs => $3) \
            OR n <= (SELECT n FROM tenure.feed WHERE p = $1) - $4",
    )
    .bind(int(partition))
    .bind(TRIM_ROWS)
    .bind(long_timer(CHANGES_AGE_MAX).as_secs_f64())
    .bind(kept)
    .bind(TRIM_BYTES_MAX)
    .fetch_one(&mut *connection)
    .await?;
    let Some(cut) = cut else { return Ok(false) };
    for statement in ["UPDATE tenure.feed SET low = $2 WHERE p = $1 AND low < $2", DELETE_CHANGES] {
        query(statement).bind(int(partition)).bind(cut).execute(&mut *connection).await?;
    }
    Ok(has_more)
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
    let severity = error.try_downcast_ref().map_or(PgSeverity::Error, PgDatabaseError::severity);
    classify_code(&error.code().unwrap_or_default(), severity, database_message(&*error))
}

fn classify_code(code: &str, severity: PgSeverity, why: String) -> Option<StoreError> {
    // `FATAL` and `PANIC` end the server's process, perhaps after it has written the commit.
    let is_unknown = severity != PgSeverity::Error;
    match code {
        // Disk full.
        "53100" => Some(StoreError::Full { why, is_unknown }),
        _ if is_unknown => Some(StoreError::Unknown(why)),
        // Serialization failure, deadlock, lock not available.
        "40001" | "40P01" | "55P03" => None,
        // The server may have stopped during the commit, or reports itself that the outcome is unknown.
        "57P01" | "57P02" | "40003" => Some(StoreError::Unknown(why)),
        code if code.starts_with("08") || code.starts_with("58") || code.starts_with("XX") => {
            Some(StoreError::Unknown(why))
        }
        // Missing permission, table or function. Repeating does not help.
        code if code.starts_with("42") => Some(StoreError::Refused(why)),
        // Any other error rolls the transaction back.
        _ => Some(StoreError::Unavailable(why)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_that_ends_the_process_leaves_the_outcome_unknown() {
        for code in ["53100", "53200", "42501"] {
            let error = |severity| classify_code(code, severity, String::new()).unwrap();
            assert!(!error(PgSeverity::Error).is_unknown());
            assert!(error(PgSeverity::Fatal).is_unknown() && error(PgSeverity::Panic).is_unknown());
            assert_eq!(error(PgSeverity::Panic).is_full(), code == "53100");
        }
    }
}
