//! The statements and the interpretation of their answers.
//!
//! A bucket is one partition. It contains a *head* (kind 0) with the number of its last write, *rows* (kind 1), and
//! *changes* (kind 2), one for each number. A write is one conditional batch in this partition, so that the number,
//! the row and the change are written together or not at all. No other kind of write is ever used on this table: a
//! plain write, a TTL or a client's timestamp would break the guarantees of lightweight transactions.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::TryStreamExt;
use scylla::client::session::Session;
use scylla::errors::{ExecutionError, PrepareError};
use scylla::response::query_result::{QueryResult, QueryRowsResult};
use scylla::serialize::row::SerializeRow;
use scylla::statement::Consistency;
use scylla::statement::batch::{Batch, BatchStatement, BatchType};
use scylla::statement::prepared::PreparedStatement;
use scylla::value::{CqlValue, MaybeUnset, Row};

use super::bucket::Bucket;
use super::error::{of_pages, of_read, of_write, unreadable};
use crate::StoreError;

/// Buckets in one request. ScyllaDB allows at most 100.
const BUCKETS_ASKED_MAX: usize = 64;
/// Rows in one page of an answer.
const ANSWER_ROWS: i32 = 64;
/// Changes in one answer.
const CHANGES_READ_MAX: i32 = 16;

const NEXT: &str = "UPDATE TABLE_rows SET next = ? \
    WHERE bucket = ? AND kind = 0 AND id = 0 AND key = '' IF next = ?";
const PUT: &str = "UPDATE TABLE_rows SET value = ?, rev = ? \
    WHERE bucket = ? AND kind = 1 AND id = 0 AND key = ? IF rev = ?";
const DELETE: &str = "DELETE FROM TABLE_rows \
    WHERE bucket = ? AND kind = 1 AND id = 0 AND key = ? IF rev = ?";
const CHANGE: &str = "INSERT INTO TABLE_rows (bucket, kind, id, key, value, prev) \
    VALUES (?, 2, ?, ?, ?, ?)";
const LOW: &str = "UPDATE TABLE_rows SET low = ? \
    WHERE bucket = ? AND kind = 0 AND id = 0 AND key = '' IF next > ?";
const FORGET: &str = "DELETE FROM TABLE_rows WHERE bucket = ? AND kind = 2 AND id <= ?";
const ROW: &str = "SELECT kind, next, value, rev FROM TABLE_rows \
    WHERE bucket = ? AND (kind, id, key) IN ((0, 0, ''), (1, 0, ?))";
const ROWS: &str = "SELECT bucket, key, value, rev FROM TABLE_rows \
    WHERE bucket IN ? AND kind = 1 AND id = 0 AND key >= ? AND key < ? PER PARTITION LIMIT ?";
const HEADS: &str = "SELECT bucket, next FROM TABLE_rows \
    WHERE bucket IN ? AND kind = 0 AND id = 0 AND key = ''";
const CHANGES: &str = "SELECT id, key, value, prev FROM TABLE_rows \
    WHERE bucket = ? AND kind = 2 AND id > ? LIMIT ?";
const ANNOUNCE: &str =
    "INSERT INTO TABLE_news (feed, bucket, next) VALUES (0, ?, ?) USING TIMESTAMP ?";
const ANNOUNCED: &str = "SELECT bucket, next FROM TABLE_news WHERE feed = 0";

/// The prepared statements.
pub(super) struct Statements {
    session: Session,
    row: PreparedStatement,
    rows: PreparedStatement,
    heads: PreparedStatement,
    changes: PreparedStatement,
    changes_serial: PreparedStatement,
    put: Batch,
    delete: Batch,
    append: Batch,
    trim: Batch,
    announce: PreparedStatement,
    announced: PreparedStatement,
}

/// A row, and the head of its bucket at the same time.
pub(super) struct StoredRow {
    pub(super) head: u64,
    pub(super) row: Option<(Bytes, u64)>,
}

/// One row of a list.
pub(super) struct ListedRow {
    pub(super) bucket: i16,
    pub(super) key: String,
    pub(super) value: Bytes,
    pub(super) revision: u64,
}

/// The arguments of a conditional write.
pub(super) struct ConditionalWrite<'a> {
    pub(super) bucket: Bucket,
    pub(super) key: &'a str,
    /// `None` deletes the row.
    pub(super) value: Option<&'a [u8]>,
    /// `None` if the row must not exist.
    pub(super) expected: Option<u64>,
}

/// The database's answer to a conditional write.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum BatchResult {
    Applied,
    /// The condition was not met. Contains the current state.
    Refused {
        head: u64,
        revision: Option<u64>,
    },
}

/// A stored change, or a stored message of a topic.
pub(super) struct StoredChange {
    pub(super) number: u64,
    pub(super) key: String,
    pub(super) value: Option<Bytes>,
    pub(super) previous: Option<u64>,
}

/// The values bound to a statement. All statements share this type, because the client library is compiled again for
/// every new type.
pub(super) type Values<'a> = &'a (dyn SerializeRow + Sync);

impl Statements {
    /// Prepares the statements for the tables of this keyspace.
    pub(super) async fn prepare(session: Session, keyspace: &str) -> Result<Self, PrepareError> {
        let at = async |text: &str, level: Consistency| {
            let text = text.replace("TABLE_", &format!("\"{keyspace}\".tenure_"));
            let mut statement = session.prepare(text).await?;
            statement.set_consistency(level);
            Ok::<_, PrepareError>(statement)
        };
        let plain = async |text: &str| at(text, Consistency::Quorum).await;
        let (head, change) = (plain(NEXT).await?, plain(CHANGE).await?);
        let mut rows = plain(ROWS).await?;
        rows.set_page_size(ANSWER_ROWS);
        Ok(Statements {
            row: at(ROW, Consistency::Serial).await?,
            rows,
            heads: plain(HEADS).await?,
            changes: plain(CHANGES).await?,
            changes_serial: at(CHANGES, Consistency::Serial).await?,
            put: batch([&head, &plain(PUT).await?, &change]),
            delete: batch([&head, &plain(DELETE).await?, &change]),
            append: batch([&head, &change]),
            trim: batch([&plain(LOW).await?, &plain(FORGET).await?]),
            announce: plain(ANNOUNCE).await?,
            announced: plain(ANNOUNCED).await?,
            session,
        })
    }

    async fn execute(
        &self,
        statement: &PreparedStatement,
        values: Values<'_>,
    ) -> Result<QueryResult, ExecutionError> {
        self.session.execute_unpaged(statement, values).await
    }

    /// Runs several statements; `values` contains the values of each.
    async fn execute_all(
        &self,
        batch: &Batch,
        values: &[Values<'_>],
    ) -> Result<QueryResult, ExecutionError> {
        self.session.batch(batch, values).await
    }

    /// The row of a key. Completes pending writes first.
    pub(super) async fn row(&self, bucket: Bucket, key: &str) -> Result<StoredRow, StoreError> {
        type Columns = (i8, Option<i64>, Option<Bytes>, Option<i64>);
        let read = self.execute(&self.row, &(bucket.column(), key)).await;
        let read = rows_of(read.map_err(|error| of_read(&error))?)?;
        let mut found = StoredRow { head: 0, row: None };
        for row in read.rows::<Columns>().map_err(unreadable)? {
            let (kind, next, value, revision) = row.map_err(unreadable)?;
            match (kind, value, revision) {
                (0, ..) => found.head = number(next)?,
                (_, Some(value), Some(revision)) => {
                    found.row = Some((value, number(Some(revision))?));
                }
                _ => {}
            }
        }
        Ok(found)
    }

    /// The numbers of the last writes of these buckets.
    pub(super) async fn heads(
        &self,
        buckets: impl Iterator<Item = Bucket>,
    ) -> Result<Vec<(Bucket, u64)>, StoreError> {
        let asked = chunks(buckets);
        let asked: Vec<_> = asked.iter().map(|chunk| (chunk,)).collect();
        let answers = asked.iter().map(|chunk| self.execute(&self.heads, chunk));
        let answers = futures::future::try_join_all(answers).await;
        let mut heads = Vec::new();
        for answer in answers.map_err(|error| of_read(&error))? {
            heads.append(&mut numbers(answer)?);
        }
        Ok(heads)
    }

    /// The rows of all buckets in a range of keys, with a limit for each bucket.
    pub(super) async fn rows(
        &self,
        from: &str,
        before: &str,
        per_bucket: usize,
    ) -> Result<Vec<ListedRow>, StoreError> {
        let per_bucket = i32::try_from(per_bucket).expect("a page is small");
        let asked = chunks(Bucket::of_keys());
        let answers = asked.iter().map(async |chunk| {
            let values = (chunk, from, before, per_bucket);
            let pages = self.session.execute_iter(self.rows.clone(), values).await;
            let pages = pages.map_err(|error| of_pages(&error))?;
            let rows = pages.rows_stream::<(i16, String, Bytes, i64)>().map_err(unreadable)?;
            let rows: Vec<_> = rows.map_err(unreadable).try_collect().await?;
            Ok::<_, StoreError>(rows)
        });
        let mut listed = Vec::new();
        for rows in futures::future::try_join_all(answers).await? {
            for (bucket, key, value, revision) in rows {
                listed.push(ListedRow { bucket, key, value, revision: number(Some(revision))? });
            }
        }
        Ok(listed)
    }

    /// Tries a write once, as the next write after `head`.
    pub(super) async fn write(
        &self,
        write: &ConditionalWrite<'_>,
        head: u64,
    ) -> Result<BatchResult, StoreError> {
        let (bucket, key, next) = (write.bucket.column(), write.key, column(head + 1));
        let expected = write.expected.map(column);
        let number = (next, bucket, (head > 0).then(|| column(head)));
        let value = MaybeUnset::from_option(write.value);
        let previous = MaybeUnset::from_option(expected);
        let change = (bucket, next, key, value, previous);
        let answer = match write.value {
            Some(value) => {
                let row = (value, next, bucket, key, expected);
                self.execute_all(&self.put, &[&number, &row, &change]).await
            }
            None => {
                let row = (bucket, key, expected);
                self.execute_all(&self.delete, &[&number, &row, &change]).await
            }
        };
        // If the answer cannot be read, the write may have happened.
        let unclear = |error: StoreError| StoreError::Unknown(error.to_string());
        batch_result(answer.map_err(|error| of_write(&error))?).map_err(unclear)
    }

    /// Tries to append a message to a bucket, as the next write after `head`.
    pub(super) async fn append(
        &self,
        bucket: Bucket,
        topic: &str,
        message: &[u8],
        head: u64,
    ) -> Result<BatchResult, StoreError> {
        let next = column(head + 1);
        let number = (next, bucket.column(), (head > 0).then(|| column(head)));
        let change = (bucket.column(), next, topic, message, MaybeUnset::<i64>::Unset);
        let answer = self.execute_all(&self.append, &[&number, &change]).await;
        let unclear = |error: StoreError| StoreError::Unknown(error.to_string());
        batch_result(answer.map_err(|error| of_write(&error))?).map_err(unclear)
    }

    /// Deletes the changes of a bucket up to a number.
    pub(super) async fn trim(&self, bucket: Bucket, up_to: u64) -> Result<(), StoreError> {
        let low = (column(up_to), bucket.column(), column(up_to));
        let forgotten = (bucket.column(), column(up_to));
        let trimmed = self.execute_all(&self.trim, &[&low, &forgotten]).await;
        trimmed.map(drop).map_err(|error| of_write(&error))
    }

    /// The committed changes of a bucket after a number.
    pub(super) async fn changes(
        &self,
        bucket: Bucket,
        after: u64,
    ) -> Result<Vec<StoredChange>, StoreError> {
        self.read_changes(&self.changes, bucket, after).await
    }

    /// Like [`Self::changes`], but completes pending writes first.
    pub(super) async fn changes_serial(
        &self,
        bucket: Bucket,
        after: u64,
    ) -> Result<Vec<StoredChange>, StoreError> {
        self.read_changes(&self.changes_serial, bucket, after).await
    }

    async fn read_changes(
        &self,
        statement: &PreparedStatement,
        bucket: Bucket,
        after: u64,
    ) -> Result<Vec<StoredChange>, StoreError> {
        let values = (bucket.column(), column(after), CHANGES_READ_MAX);
        let read = self.execute(statement, &values).await;
        let read = rows_of(read.map_err(|error| of_read(&error))?)?;
        let mut changes = Vec::new();
        for row in read.rows::<(i64, String, Option<Bytes>, Option<i64>)>().map_err(unreadable)? {
            let (id, key, value, previous) = row.map_err(unreadable)?;
            let previous = previous.map(|previous| number(Some(previous))).transpose()?;
            changes.push(StoredChange { number: number(Some(id))?, key, value, previous });
        }
        Ok(changes)
    }

    /// Announces the heads of these buckets to processes with a watch. The number is also the timestamp of the write,
    /// so that a delayed announcement never overwrites a later one.
    pub(super) async fn announce(&self, heads: &BTreeMap<Bucket, u64>) -> Result<(), StoreError> {
        let mut batch = Batch::new(BatchType::Unlogged);
        let mut values = Vec::new();
        for (bucket, head) in heads {
            batch.append_statement(self.announce.clone());
            values.push((bucket.column(), column(*head), column(*head)));
        }
        let values: Vec<_> = values.iter().map(|values| values as Values<'_>).collect();
        let announced = self.execute_all(&batch, &values).await;
        announced.map(drop).map_err(|error| of_read(&error))
    }

    /// The announced heads.
    pub(super) async fn announced(&self) -> Result<Vec<(Bucket, u64)>, StoreError> {
        let announced = self.execute(&self.announced, &()).await;
        numbers(announced.map_err(|error| of_read(&error))?)
    }
}

fn batch<const N: usize>(statements: [&PreparedStatement; N]) -> Batch {
    let statements = statements.into_iter().cloned().map(BatchStatement::from).collect();
    Batch::new_with_statements(BatchType::Unlogged, statements)
}

fn chunks(buckets: impl Iterator<Item = Bucket>) -> Vec<Vec<i16>> {
    let columns: Vec<i16> = buckets.map(Bucket::column).collect();
    columns.chunks(BUCKETS_ASKED_MAX).map(<[i16]>::to_vec).collect()
}

fn rows_of(answer: QueryResult) -> Result<QueryRowsResult, StoreError> {
    answer.into_rows_result().map_err(unreadable)
}

fn numbers(answer: QueryResult) -> Result<Vec<(Bucket, u64)>, StoreError> {
    let answer = rows_of(answer)?;
    let mut numbers = Vec::new();
    for row in answer.rows::<(i16, Option<i64>)>().map_err(unreadable)? {
        let (bucket, next) = row.map_err(unreadable)?;
        let bucket = Bucket::of_column(bucket).ok_or_else(|| {
            unreadable(
                "a row of Tenure's tables has an invalid value in the column `bucket`: check \
                 whether another program writes to them",
            )
        })?;
        numbers.push((bucket, number(next)?));
    }
    Ok(numbers)
}

/// Columns are found by name: the answer of an applied batch has one column, that of a refused batch more, and
/// ScyllaDB's more than Cassandra's.
fn batch_result(answer: QueryResult) -> Result<BatchResult, StoreError> {
    let answer = rows_of(answer)?;
    let specs = answer.column_specs();
    let column_index = |name: &str| specs.get_by_name(name).map(|(column_index, _)| column_index);
    let (applied, kind) = (column_index("[applied]"), column_index("kind"));
    let (next, revision) = (column_index("next"), column_index("rev"));
    let (mut refused_at, mut found) = (0, None);
    for row in answer.rows::<Row>().map_err(unreadable)? {
        let row = row.map_err(unreadable)?;
        let at = |column_index: Option<usize>| {
            column_index.and_then(|column_index| row.columns.get(column_index)?.clone())
        };
        if at(applied).and_then(|value| value.as_boolean()) == Some(true) {
            return Ok(BatchResult::Applied);
        }
        match at(kind).and_then(|value| value.as_tinyint()) {
            Some(0) => refused_at = number(at(next).and_then(|value| bigint(&value)))?,
            Some(1) => found = at(revision).and_then(|value| bigint(&value)),
            _ => {}
        }
    }
    let revision = found.map(|found| number(Some(found))).transpose()?;
    Ok(BatchResult::Refused { head: refused_at, revision })
}

fn bigint(value: &CqlValue) -> Option<i64> {
    value.as_bigint()
}

fn column(number: u64) -> i64 {
    i64::try_from(number).expect("the counter stays below 2^63")
}

/// A bucket that was never written has no number.
fn number(column: Option<i64>) -> Result<u64, StoreError> {
    u64::try_from(column.unwrap_or(0)).map_err(unreadable)
}
