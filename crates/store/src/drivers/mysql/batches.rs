//! Reads and writes of several keys in one round trip.

use sqlx::mysql::MySqlConnection;
use sqlx::{AssertSqlSafe, Executor, FromRow, query_scalar, raw_sql};

use super::role::{if_primary, is_primary, role};
use crate::drivers::sql::{KeyRead, Write};
use crate::key::Key;

/// Executes the writes of [`pack`] in one transaction. Returns a word for each: its revision, 0 after a conflict, or -1 if its row
/// is locked.
///
/// It waits only for counters, in ascending order, so it cannot deadlock. Every writer of a key holds the counter, so a key
/// that is absent under that lock stays absent.
const WRITE_BATCH: &str = "
CREATE PROCEDURE IF NOT EXISTS tenure_write_batch(IN is_primary BOOL, IN writes LONGBLOB)
MODIFIES SQL DATA SQL SECURITY INVOKER
BEGIN
  DECLARE place INT DEFAULT 1;
  DECLARE part, locked_part, key_bytes, value_bytes INT DEFAULT -1;
  DECLARE expected, drawn, there BIGINT;
  DECLARE k VARBINARY(640);
  DECLARE v LONGBLOB;
  DECLARE results BLOB DEFAULT '';
  DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN ROLLBACK; RESIGNAL; END;
  IF NOT is_primary THEN
    SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1290, MESSAGE_TEXT = 'the server is read-only';
  END IF;
  START TRANSACTION;
  WHILE place < LENGTH(writes) DO
    SET part = SUBSTRING(writes, place, 2), expected = SUBSTRING(writes, place + 2, 19),
      key_bytes = SUBSTRING(writes, place + 21, 3), value_bytes = SUBSTRING(writes, place + 24, 8);
    SET k = SUBSTRING(writes, place + 32, key_bytes),
      v = IF(value_bytes < 0, NULL, SUBSTRING(writes, place + 32 + key_bytes, value_bytes));
    SET place = place + 32 + key_bytes + GREATEST(value_bytes, 0);
    IF part <> locked_part THEN
      SELECT p, n INTO locked_part, drawn FROM tenure_feed WHERE p = part FOR UPDATE;
    END IF;
    IF expected = 0 THEN
      SELECT 1 - COUNT(*) INTO there FROM tenure_kv WHERE `key` = k;
    ELSE
      SELECT COUNT(*) INTO there FROM tenure_kv WHERE `key` = k AND rev = expected FOR UPDATE SKIP LOCKED;
    END IF;
    IF there = 1 THEN
      SET drawn = drawn + 1;
      IF expected > 0 AND v IS NULL THEN
        DELETE FROM tenure_kv WHERE `key` = k;
      ELSEIF expected > 0 THEN
        UPDATE tenure_kv SET rev = drawn, value = v WHERE `key` = k;
      ELSEIF v IS NOT NULL THEN
        INSERT INTO tenure_kv (`key`, rev, value) VALUES (k, drawn, v);
      END IF;
      INSERT INTO tenure_change (p, n, `key`, prev, value) VALUES (part, drawn, k, expected, v);
      SET results = CONCAT(results, ' ', drawn);
    ELSE
      SELECT COUNT(*) INTO there FROM tenure_kv WHERE `key` = k AND rev = expected;
      SET results = CONCAT(results, ' ', -there);
    END IF;
    IF SUBSTRING(writes, place, 2) <> CAST(LPAD(part, 2, '0') AS BINARY) THEN
      UPDATE tenure_feed SET n = drawn WHERE p = part;
    END IF;
  END WHILE;
  COMMIT;
  SELECT results;
END";

/// Creates the procedure if it is missing and the user has the right. Returns whether the user can call it.
pub(super) async fn prepare(connection: &mut MySqlConnection) -> Result<bool, sqlx::Error> {
    if is_accepted(write(connection, &[]).await)? {
        return Ok(true);
    }
    is_accepted(connection.execute(WRITE_BATCH).await)?;
    is_accepted(write(connection, &[]).await)
}

pub(super) async fn get(
    connection: &mut MySqlConnection,
    keys: &[(usize, &Key)],
) -> Result<Vec<KeyRead>, sqlx::Error> {
    let select = |(place, (partition, key)): (usize, &(usize, &Key))| {
        format!(
            "SELECT {place}, {}, f.n, k.rev, k.value FROM tenure_feed f \
             LEFT JOIN tenure_kv k ON k.`key` = x'{}' WHERE f.p = {partition}",
            role!(),
            hex::encode(key.as_str())
        )
    };
    let selects: Vec<String> = keys.iter().enumerate().map(select).collect();
    let mut rows: Vec<(i64, String, _, _, _)> = read_union(connection, &selects).await?;
    rows.sort_unstable_by_key(|row| row.0);
    rows.into_iter().map(|row| if_primary(&row.1, (row.2, row.3, row.4))).collect()
}

/// Reads the rows of all queries in one statement. It is not prepared, since the server limits the number of those.
pub(super) async fn read_union<T: for<'r> FromRow<'r, sqlx::mysql::MySqlRow>>(
    connection: &mut MySqlConnection,
    selects: &[String],
) -> Result<Vec<T>, sqlx::Error> {
    let rows = connection.fetch_all(raw_sql(AssertSqlSafe(selects.join(" UNION ALL ")))).await?;
    rows.iter().map(T::from_row).collect()
}

/// Returns for each write its revision, 0 after a conflict, or `None` if its row is locked.
pub(super) async fn write(
    connection: &mut MySqlConnection,
    writes: &[Write<'_>],
) -> Result<Vec<Option<i64>>, sqlx::Error> {
    let mut order: Vec<usize> = (0..writes.len()).collect();
    order.sort_by_key(|place| writes[*place].partition);
    let packed: Vec<Vec<u8>> = order.iter().map(|place| pack(&writes[*place])).collect();
    let call = query_scalar(concat!("CALL tenure_write_batch(", is_primary!(), ", ?)"));
    let rows: Vec<Vec<u8>> = call.bind(packed.concat()).fetch_all(connection).await?;
    let text = String::from_utf8_lossy(rows.last().ok_or(sqlx::Error::RowNotFound)?);
    let mut numbers = text.split_whitespace().map_while(|word| word.parse::<i64>().ok());
    let mut results = vec![None; writes.len()];
    for place in order {
        let number = numbers.next().ok_or(sqlx::Error::RowNotFound)?;
        results[place] = (number >= 0).then_some(number);
    }
    Ok(results)
}

/// MySQL has no arrays. A write is 32 digits, its key and its value; a deletion has the length -1.
fn pack(write: &Write<'_>) -> Vec<u8> {
    let Write { partition, expected, .. } = write;
    let key = write.key.as_str().as_bytes();
    let value_bytes = write.value.map_or(-1, |value| value.len().cast_signed());
    let header = format!("{partition:02}{expected:019}{:03}{value_bytes:08}", key.len());
    [header.as_bytes(), key, write.value.unwrap_or_default()].concat()
}

fn is_accepted<T>(result: Result<T, sqlx::Error>) -> Result<bool, sqlx::Error> {
    match result {
        Ok(_) => Ok(true),
        Err(sqlx::Error::Database(_)) => Ok(false),
        Err(error) => Err(error),
    }
}
