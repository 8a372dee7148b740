//! Commits writes and messages. The steps before a commit can be repeated or late without changing any key.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::timeout_at;

use super::cluster::{Cluster, TableSession};
use super::connection::Master;
use super::error::RequestError;
use super::layout::{BucketHead, BucketId, KEY_BUCKETS, LogEntry, RINGS, row_name};
use super::protocol::{Condition, ObjectVersion};
use super::rows;
use crate::{Expected, Found, Key, Revision, StoreError, Topic, Written};

pub(super) struct Writer {
    cluster: Arc<Cluster>,
    /// Writers of this process wait for each other, since all but one would have to start again.
    bucket_locks: [Mutex<()>; KEY_BUCKETS + 1],
}

impl Writer {
    pub(super) fn new(cluster: Arc<Cluster>) -> Self {
        Writer { cluster, bucket_locks: Default::default() }
    }

    pub(super) async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        let bucket = BucketId::of(key);
        let (_lock, mut session) = self.lock(bucket).await?;
        loop {
            let (head, found) = rows::read(&mut session, key).await?;
            let present = match found {
                Found::Row(row) => Expected::Revision(row.revision),
                Found::Absent { .. } => Expected::Absent,
            };
            if present != expected {
                return Ok(Written::Conflict);
            }
            let master = session.master();
            if let Some(previous) = &head.entry {
                copy_to_log(master, bucket, previous).await?;
                copy_to_row(master, previous).await?;
            }
            let Some(replaces) = prepare_row(master, key, expected).await? else { continue };
            let number = head.number + 1;
            let entry = LogEntry { number, replaces, key: key.clone(), value: value.clone() };
            if commit(master, bucket, &head, &entry).await? {
                return Ok(Written::At(Revision::new(number)));
            }
        }
    }

    pub(super) async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), StoreError> {
        let bucket = BucketId::MESSAGES;
        let key = Key::new(topic.as_str()).expect("topics and keys have the same rules");
        let (_lock, mut session) = self.lock(bucket).await?;
        loop {
            let head = rows::read_head(&mut session, bucket).await?;
            if let Some(previous) = &head.entry {
                copy_to_log(session.master(), bucket, previous).await?;
            }
            let (number, replaces) = (head.number + 1, ObjectVersion::default());
            let entry =
                LogEntry { number, replaces, key: key.clone(), value: Some(message.clone()) };
            if commit(session.master(), bucket, &head, &entry).await? {
                return Ok(());
            }
        }
    }

    async fn lock(
        &self,
        bucket: BucketId,
    ) -> Result<(MutexGuard<'_, ()>, TableSession<'_>), RequestError> {
        let deadline = self.cluster.deadline();
        let lock =
            timeout_at(deadline, self.bucket_locks[bucket.0].lock()).await.map_err(|_| {
                RequestError::NotReady(
                    "earlier writes of this process took longer than the URL option \
                     `timeout` allows"
                        .into(),
                )
            })?;
        Ok((lock, self.cluster.session(deadline).await?))
    }
}

/// A very late copy replaces a newer entry. Readers notice that by its number, and report a gap.
async fn copy_to_log(
    master: &mut Master,
    bucket: BucketId,
    entry: &LogEntry,
) -> Result<(), RequestError> {
    let bytes = entry.encode();
    let ring = RINGS.iter().find(|ring| bytes.len() <= ring.entry_bytes_max);
    let name = ring.ok_or_else(RequestError::foreign_table)?.slot_name(bucket, entry.number);
    master.write(&name, &bytes, Condition::Always).await.map(drop)
}

/// The condition fails only if another writer has made the same copy.
async fn copy_to_row(master: &mut Master, entry: &LogEntry) -> Result<(), RequestError> {
    let (name, condition) = (row_name(&entry.key), Condition::At(entry.replaces));
    match entry.value {
        Some(_) => master.write(&name, &entry.encode(), condition).await.map(drop),
        None => master.remove(&name, condition).await,
    }
}

/// Returns the version of the key's row, or `None` if another writer came in between.
///
/// A new key gets an empty row first: a late copy with the condition "absent" could restore a deleted key.
async fn prepare_row(
    master: &mut Master,
    key: &Key,
    expected: Expected,
) -> Result<Option<ObjectVersion>, RequestError> {
    let name = row_name(key);
    match master.read_one(&name).await? {
        None if expected == Expected::Absent => master.write(&name, &[], Condition::Absent).await,
        row => Ok(row.map(|row| row.version)),
    }
}

/// Returns `false` if another writer has replaced the head.
async fn commit(
    master: &mut Master,
    bucket: BucketId,
    head: &BucketHead,
    entry: &LogEntry,
) -> Result<bool, StoreError> {
    let written = master.write(&bucket.head_name(), &entry.encode(), head.unchanged).await;
    Ok(written.map_err(RequestError::into_commit_error)?.is_some())
}
