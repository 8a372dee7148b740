//! Conditional writes, each in one round trip.
//!
//! No two of them deadlock: each locks its rows of `kv` first, and then its counters in ascending order. A batch never waits
//! for a row.

use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Executor, Row as _, query_scalar, raw_sql};

use super::layout::{reference, value_or_reference};
use crate::drivers::sql::{Write, int};

/// SQL: writes of different keys, given as arrays. Returns for each its revision, 0 after a conflict, or NULL if it was skipped.
///
/// An absent key cannot be locked, and may be created while the statement waits for the counter. `ON CONFLICT` detects that.
/// The counters are set last, so that each ends at the number of a change.
///
/// No table is joined, because a plan for an empty table could read all of it. So `replaced` is no `UPDATE`.
macro_rules! write_all {
    ($lock:literal) => {
        concat!(
            "
WITH checked AS MATERIALIZED (
    SELECT w.*, CASE
      WHEN prev > 0 AND (SELECT true FROM tenure.kv k WHERE k.key = w.key AND k.rev = prev ", $lock, ") THEN true
      WHEN prev <> coalesce((SELECT rev FROM tenure.kv k WHERE k.key = w.key), 0) THEN false
      WHEN prev = 0 AND value IS NOT NULL THEN true END AS holds
    FROM unnest($1::bytea[], $2::int[], $3::bytea[], $4::bigint[]) WITH ORDINALITY w (key, p, value, prev, place)),
  counters AS MATERIALIZED (
    SELECT p, n FROM tenure.feed WHERE p = ANY (ARRAY(SELECT p FROM checked WHERE holds)) ORDER BY p FOR UPDATE),
  numbered AS (
    SELECT w.*, n + row_number() OVER (PARTITION BY p ORDER BY place) AS n, ", value_or_reference!("value", "p"), " AS stored
    FROM checked w JOIN counters USING (p) WHERE holds),
  created AS (INSERT INTO tenure.kv SELECT key, n, stored FROM numbered WHERE prev = 0 ON CONFLICT DO NOTHING RETURNING key),
  replaced AS (
    INSERT INTO tenure.kv SELECT key, n, stored FROM numbered WHERE prev > 0 AND value IS NOT NULL
    ON CONFLICT (key) DO UPDATE SET rev = excluded.rev, value = excluded.value),
  deleted AS (DELETE FROM tenure.kv WHERE key = ANY (ARRAY(SELECT key FROM numbered WHERE value IS NULL))),
  done AS (SELECT * FROM numbered WHERE prev > 0 OR key IN (SELECT key FROM created)),
  logged AS (INSERT INTO tenure.change SELECT p, n, key, prev, value, now() FROM done),
  counted AS (
    UPDATE tenure.feed f SET n = (SELECT max(n) FROM done WHERE p = f.p) WHERE p = ANY (ARRAY(SELECT p FROM done)))
SELECT coalesce(n, CASE WHEN w.holds IS NOT NULL THEN 0 END) FROM checked w LEFT JOIN done USING (place) ORDER BY place"
        )
    };
}

/// The most frequent batch: one write that replaces a value. It is less work for the server than [`write_all`], and has the
/// same result.
const REPLACE: &str = concat!(
    "
WITH held AS (SELECT FROM tenure.kv WHERE key = $1 AND rev = $4 FOR UPDATE SKIP LOCKED),
  drawn AS (UPDATE tenure.feed SET n = n + 1 WHERE p = $2 AND EXISTS (SELECT FROM held) RETURNING n),
  written AS (UPDATE tenure.kv SET rev = drawn.n, value = ",
    value_or_reference!("$3", "$2"),
    " FROM drawn WHERE key = $1),
  logged AS (INSERT INTO tenure.change SELECT $2, n, $1, $4, $3, now() FROM drawn RETURNING n)
SELECT coalesce((SELECT n FROM logged), (SELECT 0 WHERE NOT EXISTS (SELECT FROM tenure.kv WHERE key = $1 AND rev = $4)))"
);

/// Returns the new revision, or 0 after a conflict. The result is complete only when the server is ready for the next
/// statement: the row alone may arrive before the commit.
pub(super) async fn write(
    connection: &mut PgConnection,
    write: Write<'_>,
) -> Result<i64, sqlx::Error> {
    let revision = match (write.expected, write.value) {
        (0, None) => delete_absent(connection, write).await?,
        _ => execute(connection, write_all!("FOR UPDATE"), &[write]).await?.pop().flatten(),
    };
    Ok(revision.unwrap_or_default())
}

/// Skips locked rows, and deletions of absent keys.
pub(super) async fn write_batch(
    connection: &mut PgConnection,
    writes: &[Write<'_>],
) -> Result<Vec<Option<i64>>, sqlx::Error> {
    match writes {
        [write @ Write { expected: 1.., value: Some(_), .. }] => replace(connection, write).await,
        _ => execute(connection, write_all!("FOR UPDATE SKIP LOCKED"), writes).await,
    }
}

async fn execute(
    connection: &mut PgConnection,
    statement: &'static str,
    writes: &[Write<'_>],
) -> Result<Vec<Option<i64>>, sqlx::Error> {
    query_scalar(statement)
        .bind(writes.iter().map(|write| write.key.as_str().as_bytes()).collect::<Vec<_>>())
        .bind(writes.iter().map(|write| int(write.partition)).collect::<Vec<_>>())
        .bind(writes.iter().map(|write| write.value).collect::<Vec<_>>())
        .bind(writes.iter().map(|write| write.expected).collect::<Vec<_>>())
        .fetch_all(connection)
        .await
}

async fn replace(
    connection: &mut PgConnection,
    write: &Write<'_>,
) -> Result<Vec<Option<i64>>, sqlx::Error> {
    query_scalar(REPLACE)
        .bind(write.key.as_str().as_bytes())
        .bind(int(write.partition))
        .bind(write.value)
        .bind(write.expected)
        .fetch_all(connection)
        .await
}

/// Only a statement that starts after the counter is locked sees all creations. The two are one transaction.
async fn delete_absent(
    connection: &mut PgConnection,
    write: Write<'_>,
) -> Result<Option<i64>, sqlx::Error> {
    let partition = write.partition;
    let key = format!("decode('{}', 'hex')", hex::encode(write.key.as_str()));
    let statements = format!(
        "SELECT FROM tenure.feed WHERE p = {partition} FOR UPDATE; \
         WITH drawn AS (UPDATE tenure.feed SET n = n + 1 \
           WHERE p = {partition} AND NOT EXISTS (SELECT FROM tenure.kv WHERE key = {key}) RETURNING p, n) \
         INSERT INTO tenure.change SELECT p, n, {key}, 0, NULL, now() FROM drawn RETURNING n"
    );
    let rows = connection.fetch_all(raw_sql(AssertSqlSafe(statements))).await?;
    rows.get(1).map(|row| row.try_get(0)).transpose()
}
