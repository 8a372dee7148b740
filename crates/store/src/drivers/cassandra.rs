//! Cassandra and ScyllaDB: conditional writes by Paxos, within one partition.
//!
//! Keys are distributed over 256 buckets. Each bucket is a partition with a counter of its writes. A write changes
//! the counter, the row and the list of changes in one conditional batch. So the counter is the revision, it
//! increases across deletion and re-creation, and the changes of a bucket have no gap. `docs/design/store.md` has the
//! details.

mod bucket;
mod error;
mod feed;
mod head_tracker;
mod replication;
mod schema;
mod session;
mod statements;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, timeout_at};

use bucket::{BUCKETS, Bucket, BucketPositions, KEY_BUCKETS, NUMBER_MAX};
use feed::Feed;
use head_tracker::HeadTracker;
use statements::{BatchResult, ConditionalWrite, Statements};

use super::options;
use crate::limits::check_size;
use crate::{
    CallLimits, Capabilities, Change, Cursor, DriverInfo, Event, Expected, Found, KEY_BYTES_MAX,
    Key, Listed, MESSAGE_BYTES_MAX, OpenError, PAGE_ROWS_MAX, Page, Position, Prefix, Reads,
    Revision, Store, StoreError, StoreUrl, Survives, Topic, VALUE_BYTES_MAX, Versioned, WatchError,
    Written,
};

/// Changes to keep in each bucket, about a million in total. The same number of messages is kept.
const CHANGES_KEPT: u64 = 4_096;
/// Writes of a bucket between two trims.
const TRIM_EVERY: u64 = 256;

pub(super) struct Cassandra {
    statements: Arc<Statements>,
    head_tracker: Arc<HeadTracker>,
    schema: Arc<str>,
    survives: Survives,
    warnings: Vec<String>,
    timeout: Duration,
    /// One lock for each bucket, so that requests of this process do not compete: Paxos delays competing writers at
    /// random, which takes longer.
    bucket_locks: Vec<Mutex<()>>,
}

/// Facts about the driver.
pub(super) const INFO: DriverInfo = DriverInfo {
    driver: "cassandra",
    database: "Apache Cassandra, ScyllaDB's protocol",
    examples: &["cassandra://user:password@host:9042/tenure"],
    port: Some(9042),
    options: &["timeout", "tls", "ca", "cert", "key", "lost_writes"],
    oldest: "4.0",
    tested: "5.0.8",
    native_watch: false,
    native_publish: false,
    total_order: false,
    refused: "`commitlog_sync: periodic` (the default of Cassandra), or if that setting cannot be read; Cassandra before 4.0; a keyspace with more replicas than nodes; a keyspace with tablets, if the ScyllaDB version has no conditional writes in them; tables of another version",
    efficiency_only: "with `lost_writes=accept`: a `commitlog_sync` that is otherwise refused; versions that lose writes",
    ..DriverInfo::DEFAULTS
};

/// Connects, and creates the tables if necessary.
pub(super) async fn open(url: &StoreUrl) -> Result<Cassandra, OpenError> {
    let timeout = options::timeout(url)?;
    let keyspace = schema::keyspace(url)?;
    let session = session::connect(url, timeout).await?;
    let prepared = schema::prepare(url, &session, keyspace).await?;
    let statements = Statements::prepare(session, keyspace).await;
    let statements = Arc::new(statements.map_err(|error| error::of_statement(url, error))?);
    Ok(Cassandra {
        head_tracker: HeadTracker::new(statements.clone()),
        statements,
        schema: prepared.id.into(),
        survives: prepared.survives,
        warnings: prepared.warnings,
        timeout,
        bucket_locks: (0..BUCKETS).map(|_| Mutex::new(())).collect(),
    })
}

impl Cassandra {
    /// Waits until no other request of this process uses the bucket.
    async fn lock_bucket(
        &self,
        bucket: Bucket,
        until: Instant,
    ) -> Result<MutexGuard<'_, ()>, StoreError> {
        let lock_bucket = timeout_at(until, self.bucket_locks[bucket.index()].lock()).await;
        lock_bucket.map_err(|_| {
            StoreError::Unavailable(
                "the request timed out behind other requests to the same Cassandra \
                 partition; try again"
                    .into(),
            )
        })
    }

    fn until(&self) -> Instant {
        Instant::now() + self.timeout
    }

    fn feed(&self) -> Feed {
        let (statements, head_tracker) = (self.statements.clone(), self.head_tracker.clone());
        Feed { statements, head_tracker, schema: self.schema.clone() }
    }

    /// Repeats a write until it succeeds or conflicts. It is also rejected if another key of the bucket was written.
    async fn write(&self, write: ConditionalWrite<'_>) -> Result<Written, StoreError> {
        let until = self.until();
        let _lock = self.lock_bucket(write.bucket, until).await?;
        let mut head = self.head_tracker.head(write.bucket);
        loop {
            let tried = timeout_at(until, self.statements.write(&write, head)).await;
            match tried
                .map_err(|_| StoreError::Unknown("Cassandra did not respond in time".into()))??
            {
                BatchResult::Applied => {
                    self.wrote(write.bucket, head + 1);
                    return Ok(Written::At(Revision::new(head + 1)));
                }
                BatchResult::Refused { head: there, revision } => {
                    self.learn(write.bucket, there);
                    if revision != write.expected {
                        return Ok(Written::Conflict);
                    }
                    head = there;
                }
            }
            if Instant::now() >= until {
                return Err(StoreError::Unavailable(
                    "the write kept conflicting with others in the same Cassandra \
                     partition; try again"
                        .into(),
                ));
            }
        }
    }

    async fn append(&self, topic: &Topic, message: &[u8]) -> Result<(), StoreError> {
        let (bucket, until) = (Bucket::of_messages(), self.until());
        let _lock = self.lock_bucket(bucket, until).await?;
        let mut head = self.head_tracker.head(bucket);
        loop {
            let appended = self.statements.append(bucket, topic.as_str(), message, head);
            let tried = timeout_at(until, appended).await;
            match tried
                .map_err(|_| StoreError::Unknown("Cassandra did not respond in time".into()))??
            {
                BatchResult::Applied => {
                    self.wrote(bucket, head + 1);
                    return Ok(());
                }
                BatchResult::Refused { head: there, .. } => {
                    self.learn(bucket, there);
                    head = there;
                }
            }
            if Instant::now() >= until {
                return Err(StoreError::Unavailable(
                    "the message kept conflicting with those of other publishers; try again".into(),
                ));
            }
        }
    }

    /// Records writes of other processes, which may have ended before they announced them.
    fn learn(&self, bucket: Bucket, head: u64) {
        if head > self.head_tracker.head(bucket) {
            self.head_tracker.wrote(bucket, head);
        }
    }

    fn wrote(&self, bucket: Bucket, head: u64) {
        self.head_tracker.wrote(bucket, head);
        if head > CHANGES_KEPT && head.is_multiple_of(TRIM_EVERY) {
            let statements = self.statements.clone();
            // If it fails, the next trim removes the rows, too.
            tokio::spawn(async move { statements.trim(bucket, head - CHANGES_KEPT).await });
        }
    }

    async fn read(&self, key: &Key) -> Result<Found, StoreError> {
        let (bucket, until) = (Bucket::of_key(key), self.until());
        let _lock = self.lock_bucket(bucket, until).await?;
        let found = timeout_at(until, self.statements.row(bucket, key.as_str())).await;
        let found = found
            .map_err(|_| StoreError::Unavailable("Cassandra did not respond in time".into()))??;
        self.head_tracker.learned(bucket, found.head);
        Ok(match found.row {
            Some((value, revision)) => {
                Found::Row(Versioned { value, revision: Revision::new(revision) })
            }
            None => Found::Absent { floor: found.head },
        })
    }

    async fn read_cursor(&self) -> Result<Cursor, StoreError> {
        let mut positions =
            BucketPositions { schema: self.schema.to_string(), seen: vec![0; KEY_BUCKETS] };
        for (bucket, head) in self.statements.heads(Bucket::of_keys()).await? {
            positions.seen[bucket.index()] = head;
            self.head_tracker.learned(bucket, head);
        }
        Ok(positions.cursor())
    }

    /// The heads are read before the rows, so that later writes are after the cursor.
    async fn read_page(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        let limit = page.limit.clamp(1, PAGE_ROWS_MAX);
        let cursor = self.read_cursor().await?;
        let mut from = match &page.after {
            Some(after) if after.as_str() >= prefix.as_str() => successor(after.as_str()),
            _ => prefix.as_str().to_owned(),
        };
        let (before, per_bucket) = (prefix_end(prefix), limit / (KEY_BUCKETS / 2) + 4);
        let mut rows = Vec::new();
        loop {
            let (mut some, is_all) =
                merge_rows(self.statements.rows(&from, &before, per_bucket).await?, per_bucket);
            if let Some(last) = some.last() {
                from = successor(&last.key);
            }
            rows.append(&mut some);
            if is_all || rows.len() > limit {
                break;
            }
        }
        let more = rows.len() > limit;
        rows.truncate(limit);
        let row = |row: statements::ListedRow| {
            let key = Key::new(&row.key).map_err(error::unreadable)?;
            Ok((key, Versioned { value: row.value, revision: Revision::new(row.revision) }))
        };
        let rows = rows.into_iter().map(row).collect::<Result<_, StoreError>>()?;
        Ok(Listed { rows, more, cursor })
    }
}

/// Merges the rows of all buckets in key order, up to the point where none can be missing: a bucket that returned as
/// many rows as requested may have more. Also returns whether this was all.
fn merge_rows(
    mut rows: Vec<statements::ListedRow>,
    per_bucket: usize,
) -> (Vec<statements::ListedRow>, bool) {
    rows.sort_unstable_by(|one, other| one.key.cmp(&other.key));
    let mut given = std::collections::HashMap::new();
    let mut certain = None;
    for (index, row) in rows.iter().enumerate() {
        let given: &mut usize = given.entry(row.bucket).or_default();
        *given += 1;
        if *given == per_bucket {
            certain = Some(index + 1);
            break;
        }
    }
    rows.truncate(certain.unwrap_or(rows.len()));
    (rows, certain.is_none())
}

/// The next possible text. Keys have no control characters.
fn successor(text: &str) -> String {
    format!("{text}\0")
}

/// The first text after all that have this prefix.
fn prefix_end(prefix: &Prefix) -> String {
    let mut text: Vec<char> = prefix.as_str().chars().collect();
    while let Some(last) = text.pop() {
        if let Some(next) = (last..=char::MAX).nth(1) {
            text.push(next);
            return text.into_iter().collect();
        }
    }
    // Longer than any key that consists of the last character.
    char::MAX.to_string().repeat(KEY_BYTES_MAX / char::MAX.len_utf8() + 1)
}

#[async_trait]
impl Store for Cassandra {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            driver: "cassandra",
            native_watch: false,
            native_publish: false,
            total_order: false,
            reads: Reads::Fresh,
            survives: self.survives,
            value_bytes_max: VALUE_BYTES_MAX,
            warnings: self.warnings.clone(),
            calls: CallLimits::default(),
        }
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        self.read(key).await
    }

    async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        check_size(value.as_ref(), VALUE_BYTES_MAX)?;
        let expected = match expected {
            Expected::Absent => None,
            // No bucket has had that many writes.
            Expected::Revision(revision) if revision.order() > NUMBER_MAX => {
                return Ok(Written::Conflict);
            }
            Expected::Revision(revision) => Some(revision.order()),
        };
        let (bucket, key, value) = (Bucket::of_key(key), key.as_str(), value.as_deref());
        self.write(ConditionalWrite { bucket, key, value, expected }).await
    }

    async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        let listed = timeout_at(self.until(), self.read_page(prefix, page)).await;
        listed.map_err(|_| StoreError::Unavailable("Cassandra did not respond in time".into()))?
    }

    async fn latest_cursor(&self) -> Result<Option<Cursor>, StoreError> {
        let cursor = timeout_at(self.until(), self.read_cursor()).await;
        cursor
            .map_err(|_| StoreError::Unavailable("Cassandra did not respond in time".into()))?
            .map(Some)
    }

    fn position(&self, cursor: &Cursor) -> Position {
        Position::parse(cursor, ':')
    }

    fn watch(
        &self,
        prefix: Prefix,
        from: Cursor,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        self.feed().watch(prefix, &from)
    }

    async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), StoreError> {
        check_size(Some(&message), MESSAGE_BYTES_MAX)?;
        self.append(topic, &message).await
    }

    fn subscribe(&self, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        self.feed().subscribe(topics)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(rows: &[(i16, &str)]) -> Vec<statements::ListedRow> {
        let row = |(bucket, key): &(i16, &str)| statements::ListedRow {
            bucket: *bucket,
            key: (*key).into(),
            value: Bytes::new(),
            revision: 1,
        };
        rows.iter().map(row).collect()
    }

    fn keys(rows: &[statements::ListedRow]) -> Vec<&str> {
        rows.iter().map(|row| row.key.as_str()).collect()
    }

    #[test]
    fn a_full_bucket_limits_the_merged_rows() {
        let (rows, is_all) =
            merge_rows(listed(&[(1, "a"), (1, "c"), (2, "b"), (2, "d"), (3, "e")]), 2);
        assert_eq!((keys(&rows), is_all), (vec!["a", "b", "c"], false));
        let (rows, is_all) = merge_rows(listed(&[(2, "b"), (1, "a"), (1, "c")]), 3);
        assert_eq!((keys(&rows), is_all), (vec!["a", "b", "c"], true));
    }

    #[test]
    fn the_end_of_a_prefix_is_after_all_its_keys() {
        let end = |prefix: &str| prefix_end(&Prefix::new(prefix).unwrap());
        assert_eq!(end("locks/"), "locks0");
        assert_eq!(end("a\u{d7ff}"), "a\u{e000}");
        assert_eq!(end("a\u{10ffff}"), "b");
        let last = char::MAX.to_string().repeat(KEY_BYTES_MAX / 4);
        assert!(end("") > last && end(&last) > last);
    }
}
