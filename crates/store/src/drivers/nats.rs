//! NATS JetStream: a stream with the format of its key-value store, and a subject for each key.
//!
//! A write is a message that is stored if the last one of its subject has the expected sequence number. These numbers
//! increase over the whole stream. A deletion is a message, too. The stream keeps only some messages of each subject,
//! but each message contains the number of the previous one, so that a watch can detect gaps.

mod connection;
mod server_versions;
mod setup;
mod subjects;
mod watch;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use async_nats::HeaderMap;
use async_nats::jetstream::stream::{LastRawMessageErrorKind, Stream};
use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;

use self::connection::{NatsConnection, PutError, unavailable};
use self::subjects::Subjects;
use crate::limits::check_size;
use crate::{
    CallLimits, Capabilities, Change, Cursor, DriverInfo, Event, Expected, Found, Key, Listed,
    MESSAGE_BYTES_MAX, PAGE_ROWS_MAX, Page, Position, Prefix, Reads, Store, StoreError, Survives,
    Topic, Versioned, WatchError, Written,
};

pub(super) use self::setup::open;

/// Attempts to create a key that other clients create and delete at the same time.
const ATTEMPTS_MAX: usize = 16;
/// Concurrent reads of one list.
const READS_AT_ONCE: usize = 64;
/// Deleted keys whose sequence number is cached, so that the next creation needs no read.
const DELETED_MAX: usize = 10_000;

/// Facts about the driver.
pub(super) const INFO: DriverInfo = DriverInfo {
    driver: "nats",
    database: "NATS JetStream",
    examples: &["nats://user:password@host1,host2:4222/bucket"],
    port: Some(4222),
    options: &[
        "timeout",
        "tls",
        "ca",
        "cert",
        "key",
        "credentials",
        "discover",
        "replicas",
        "sync",
        "lost_writes",
    ],
    oldest: "2.9; for `sync=always`, 2.10",
    tested: "2.9.10, with one server and three, in a bucket without replicas; a recent one with replicas",
    reads: Reads::MayBeStale,
    refused: "a URL without `sync=always`; a bucket with replicas if any server is older than 2.9.21; streams that delete \
        messages (`max_age`, `max_bytes`, `max_msgs`), are stored in memory, or have \
        `persist_mode: async`, mirrors or sources; copied streams; servers without JetStream",
    efficiency_only: "with `lost_writes=accept` in place of `sync=always`; two replicas; versions that lose writes",
    ..DriverInfo::DEFAULTS
};

/// A store in a bucket. Clones share it.
#[derive(Clone)]
pub(super) struct Nats(Arc<NatsBucket>);

struct NatsBucket {
    connection: NatsConnection,
    subjects: Subjects,
    stream: Stream<()>,
    /// The creation time of the stream in nanoseconds. A new stream of the same name starts again with number 1.
    created: i128,
    has_replicas: bool,
    survives: Survives,
    value_bytes_max: usize,
    warnings: Vec<String>,
    deleted: Mutex<HashMap<Key, u64>>,
}

struct LastMessage {
    sequence: u64,
    headers: HeaderMap,
    value: Bytes,
}

impl NatsBucket {
    async fn last(&self, key: &Key) -> Result<Option<LastMessage>, StoreError> {
        let subject = self.subjects.key(key.as_str());
        let reading = async {
            match self.stream.get_last_raw_message_by_subject(&subject).await {
                Ok(message) => Ok(Some(LastMessage {
                    sequence: message.sequence,
                    headers: message.headers,
                    value: message.payload,
                })),
                Err(error) if error.kind() == LastRawMessageErrorKind::NoMessageFound => Ok(None),
                Err(error) => Err(unavailable(error)),
            }
        };
        self.connection.run_read(&self.subjects.api("STREAM.MSG.GET"), reading).await
    }

    /// The sequence number that the last message must have; `None` if the condition does not hold.
    async fn current_sequence(
        &self,
        key: &Key,
        expected: Expected,
    ) -> Result<Option<u64>, StoreError> {
        if let Expected::Revision(_) = expected {
            return Ok(None);
        }
        Ok(match self.last(key).await? {
            None => Some(0),
            Some(last) => subjects::is_deletion(&last.headers).then_some(last.sequence),
        })
    }

    fn known_base(&self, key: &Key, expected: Expected) -> Option<u64> {
        match expected {
            Expected::Revision(revision) if revision.tag() == subjects::DELETION => None,
            Expected::Revision(revision) => Some(revision.order()),
            Expected::Absent => Some(self.deleted.lock().get(key).copied().unwrap_or(0)),
        }
    }

    async fn write(
        &self,
        key: &Key,
        value: Option<&Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        self.keeps_conditions()?;
        let subject = self.subjects.key(key.as_str());
        let mut current_sequence = self.known_base(key, expected);
        for _ in 0..ATTEMPTS_MAX {
            let Some(over) = current_sequence else { return Ok(Written::Conflict) };
            match self.connection.put(&subject, value, over).await {
                Ok(sequence) => {
                    self.remember(key, value.is_none(), sequence);
                    return Ok(Written::At(subjects::revision(sequence, value.is_none())));
                }
                Err(PutError::Error(error)) => return Err(error),
                Err(PutError::Conflict) => {
                    current_sequence = self.current_sequence(key, expected).await?
                }
            }
        }
        Err(StoreError::Unavailable(format!(
            "{ATTEMPTS_MAX} attempts conflicted with other writes; try again"
        )))
    }

    /// After a reconnection, the server may have another version than those that were checked when the bucket was
    /// opened.
    fn keeps_conditions(&self) -> Result<(), StoreError> {
        let version = self.connection.version();
        if !self.has_replicas || server_versions::has_safe_conditions(version) {
            return Ok(());
        }
        let why = format!(
            "the connected server is nats-server {version} now, which can grant one lock to two \
            clients: upgrade it"
        );
        Err(StoreError::Unavailable(why))
    }

    fn remember(&self, key: &Key, is_deleted: bool, sequence: u64) {
        let mut deleted = self.deleted.lock();
        if !is_deleted {
            deleted.remove(key);
            return;
        }
        if deleted.len() >= DELETED_MAX {
            // It is only a cache.
            deleted.clear();
        }
        deleted.insert(key.clone(), sequence);
    }

    /// The number of the last message of the stream.
    async fn last_sequence(&self) -> Result<u64, StoreError> {
        let asking = async { self.stream.get_info().await.map_err(unavailable) };
        let info = self.connection.run_read(&self.subjects.api("STREAM.INFO"), asking).await?;
        if info.created.unix_timestamp_nanos() != self.created {
            let why = "Tenure's stream in NATS was deleted and created again, so its revisions \
                start again: restart this program";
            return Err(StoreError::Refused(why.into()));
        }
        Ok(info.state.last_sequence)
    }

    /// All keys with this prefix in byte order, including deleted ones. The server returns them in numbered pages. A
    /// key that is created meanwhile moves others to the next page, so some appear twice.
    async fn keys(&self, prefix: &Prefix) -> Result<BTreeSet<Key>, StoreError> {
        let filter = self.subjects.below(prefix);
        let asking = async {
            let subjects = self.stream.info_with_subjects(&filter).await.map_err(unavailable)?;
            subjects.map_err(unavailable).try_collect::<Vec<_>>().await
        };
        let subjects = self.connection.run_read(&self.subjects.api("STREAM.INFO"), asking).await?;
        let keys = subjects.iter().filter_map(|(subject, _)| self.subjects.key_of(subject));
        Ok(keys.filter(|key| key.has(prefix)).collect())
    }

    async fn row(&self, key: Key) -> Result<Option<(Key, Versioned)>, StoreError> {
        let last = self.last(&key).await?;
        let last = last.filter(|last| !subjects::is_deletion(&last.headers));
        Ok(last.map(|last| {
            let revision = subjects::revision(last.sequence, false);
            (key, Versioned { value: last.value, revision })
        }))
    }

    async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        let limit = page.limit.clamp(1, PAGE_ROWS_MAX);
        let cursor = subjects::cursor(self.created, self.last_sequence().await?);
        let mut keys = self.keys(prefix).await?;
        if let Some(after) = &page.after {
            keys.retain(|key| key > after);
        }
        let rows = keys.into_iter().map(|key| self.row(key));
        let mut rows = stream::iter(rows).buffered(READS_AT_ONCE);
        let mut found = Vec::new();
        while found.len() <= limit
            && let Some(row) = rows.try_next().await?
        {
            found.extend(row);
        }
        let more = found.len() > limit;
        found.truncate(limit);
        Ok(Listed { rows: found, more, cursor })
    }
}

#[async_trait]
impl Store for Nats {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            driver: "nats",
            native_watch: true,
            native_publish: true,
            total_order: true,
            reads: Reads::MayBeStale,
            survives: self.0.survives,
            value_bytes_max: self.0.value_bytes_max,
            warnings: self.0.warnings.clone(),
            calls: CallLimits::default(),
        }
    }

    async fn check_connections(&self) -> bool {
        self.0.connection.check(self.0.subjects.unused()).await;
        false
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        let mut last = self.0.last(key).await?;
        let mut floor = 0;
        if last.is_none() {
            // The key was never written, or it was purged. If it is still absent, the end of the stream is above all
            // its revisions.
            floor = self.0.last_sequence().await?;
            last = self.0.last(key).await?;
        }
        let Some(last) = last else { return Ok(Found::Absent { floor }) };
        let is_deleted = subjects::is_deletion(&last.headers);
        if is_deleted {
            self.0.remember(key, true, last.sequence);
            return Ok(Found::Absent { floor: last.sequence });
        }
        let revision = subjects::revision(last.sequence, false);
        Ok(Found::Row(Versioned { value: last.value, revision }))
    }

    async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        check_size(value.as_ref(), self.0.value_bytes_max)?;
        self.0.write(key, value.as_ref(), expected).await
    }

    async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        self.0.list(prefix, page).await
    }

    fn position(&self, cursor: &Cursor) -> Position {
        Position::parse(cursor, ':')
    }

    fn watch(
        &self,
        prefix: Prefix,
        from: Cursor,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        watch::changes(self.0.clone(), prefix, &from)
    }

    async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), StoreError> {
        check_size(Some(&message), MESSAGE_BYTES_MAX)?;
        let subject = self.0.subjects.topic(topic);
        let sending = async {
            let sent = self.0.connection.client.publish(subject.clone(), message).await;
            sent.map_err(|error| StoreError::Unknown(error.to_string()))?;
            // Later subscribers must not receive the message.
            self.0.connection.flush(self.0.subjects.unused()).await
        };
        self.0.connection.run_write(&subject, sending).await
    }

    fn subscribe(&self, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        watch::messages(self.0.clone(), topics)
    }
}
