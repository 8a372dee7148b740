//! Deletes old data: segments of the feed and, with them, the empty nodes of keys whose deletion they recorded.

use std::sync::atomic::Ordering;

use futures::future::join_all;
use zookeeper_client::{CreateMode, Error};

use super::feed::entries_of;
use super::layout::{ChangedValue, Entry, FeedPosition};
use super::rows::{READS_AT_ONCE, client_error, optional, order};
use super::session::MultiError;
use super::{Generation, Tree, ZooKeeper};
use crate::{Key, StoreError};

/// Entries in a segment. The list of its children must fit into a packet.
const ENTRIES_MAX: u32 = 8_192;
/// Bytes that one writer puts into a segment. Servers keep the whole tree in memory.
const SEGMENT_BYTES_MAX: usize = 8 << 20;
/// Segments kept before the current one. Watches that are farther behind need a resync.
const SEGMENTS_KEPT: u32 = 3;
/// Key nodes deleted in one transaction.
const KEYS_AT_ONCE: usize = 200;
/// Attempts while these keys are being written.
const ATTEMPTS_MAX: usize = 16;

impl ZooKeeper {
    /// Starts a new segment after the entry with this number if the current one is full.
    pub(super) fn rotate_if_full(&self, number: u32) {
        let is_full = number >= ENTRIES_MAX
            || self.0.segment_bytes.load(Ordering::Relaxed) >= SEGMENT_BYTES_MAX;
        if !is_full || self.0.rotating.swap(true, Ordering::AcqRel) {
            return;
        }
        let tree = self.0.clone();
        let full = tree.generation.lock().segment;
        tokio::spawn(async move {
            // After a failure, the next write tries again.
            let _ = tree.rotate(full).await;
            tree.rotating.store(false, Ordering::Release);
        });
    }
}

impl Tree {
    pub(super) fn note_bytes(&self, bytes: usize) {
        self.segment_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    async fn rotate(&self, full: u32) -> Result<(), StoreError> {
        let old = self.read_generation().await?;
        self.segment_bytes.store(0, Ordering::Relaxed);
        // Another writer may have done it already.
        if old.segment == full {
            match self.start_segment(old).await {
                Ok(()) | Err(MultiError::OperationFailed(_)) => {}
                Err(MultiError::Error(error)) => return Err(error),
            }
        }
        let now = self.read_generation().await?;
        self.delete_old_segments(now.segment).await
    }

    /// One transaction writes the last entry of the old segment, the new segment, and a new generation, which
    /// prevents further writes to the old one.
    async fn start_segment(&self, old: Generation) -> Result<(), MultiError> {
        let (client, _permit) = self.session.client_for_write().await?;
        let mut group = client.new_multi_writer();
        let next = (old.segment + 1).to_string();
        let numbered = CreateMode::PersistentSequential.with_acls(self.acls);
        let marker = Entry::NextSegment.packed();
        group
            .add_set_data(&self.layout.generation(), next.as_bytes(), Some(old.version))
            .and_then(|()| group.add_create(&self.layout.entries(old.segment), &marker, &numbered))
            .and_then(|()| {
                group.add_create(&self.layout.segment(old.segment + 1), &[], &self.persistent())
            })
            .map_err(client_error)?;
        self.session.commit(group.commit()).await.map(drop)
    }

    /// Deletes the segments that are too old.
    async fn delete_old_segments(&self, now: u32) -> Result<(), StoreError> {
        let path = self.layout.feed();
        let segments = self.session.ask(|client| async move { client.list_children(&path).await });
        let mut segments: Vec<u32> =
            segments.await?.iter().filter_map(|name| name.parse().ok()).collect();
        segments.sort_unstable();
        for segment in segments.into_iter().filter(|segment| segment + SEGMENTS_KEPT < now) {
            self.delete_segment(segment).await?;
        }
        Ok(())
    }

    async fn delete_segment(&self, segment: u32) -> Result<(), StoreError> {
        let path = self.layout.segment(segment);
        let asked = self.session.ask(|client| async move { client.check_stat(&path).await });
        let Some(stat) = asked.await? else { return Ok(()) };
        let numbers: Vec<u32> = (0..entries_of(&stat)).collect();
        for numbers in numbers.chunks(READS_AT_ONCE) {
            let positions = numbers.iter().map(|number| FeedPosition { segment, number: *number });
            let paths: Vec<String> =
                positions.map(|position| self.layout.entry(position)).collect();
            let gone = self.deletions(&paths).await?;
            for keys in gone.chunks(KEYS_AT_ONCE) {
                self.remove_keys(keys).await?;
            }
            // Keys are deleted first, because nothing else would delete them later.
            self.delete(&paths).await?;
        }
        self.delete(&[self.layout.segment(segment)]).await
    }

    /// The deletions in these entries: each key with its transaction.
    async fn deletions(&self, entries: &[String]) -> Result<Vec<(Key, u64)>, StoreError> {
        let read = self.session.ask(|client| async move {
            let reads = join_all(entries.iter().map(|path| client.get_data(path))).await;
            reads.into_iter().map(optional).collect::<Result<Vec<_>, Error>>()
        });
        let mut gone = Vec::new();
        for (packed, stat) in read.await?.into_iter().flatten() {
            if let Some(Entry::Change { name, change: ChangedValue::Deleted, .. }) =
                Entry::of(packed)
                && let Ok(key) = Key::new(&name)
            {
                gone.push((key, order(stat.czxid)));
            }
        }
        Ok(gone)
    }

    /// Deletes the nodes of deleted keys that were not written since. The transaction also raises the generation, so
    /// that concurrent writes fail that rely on the version of a node which could be created again.
    async fn remove_keys(&self, keys: &[(Key, u64)]) -> Result<(), StoreError> {
        for _ in 0..ATTEMPTS_MAX {
            // The generation must be read before the keys.
            let generation = self.read_generation().await?;
            let empty = self.still_empty(keys).await?;
            if empty.is_empty() {
                return Ok(());
            }
            let (client, permit) = self.session.client_for_write().await?;
            let mut group = client.new_multi_writer();
            let segment = generation.segment.to_string();
            group
                .add_set_data(
                    &self.layout.generation(),
                    segment.as_bytes(),
                    Some(generation.version),
                )
                .map_err(client_error)?;
            for (path, version) in &empty {
                group.add_delete(path, Some(*version)).map_err(client_error)?;
            }
            match self.session.commit(group.commit()).await {
                Ok(_) => return self.read_generation().await.map(drop),
                Err(MultiError::OperationFailed(_)) => drop(permit),
                Err(MultiError::Error(error)) => return Err(error),
            }
        }
        Err(StoreError::Unavailable(format!(
            "{ATTEMPTS_MAX} attempts conflicted with other writes; try again"
        )))
    }

    async fn still_empty(&self, keys: &[(Key, u64)]) -> Result<Vec<(String, i32)>, StoreError> {
        let paths: Vec<String> =
            keys.iter().map(|(key, _)| self.layout.key(key.as_str())).collect();
        let asked = &paths;
        let read = self.session.ask(|client| async move {
            join_all(asked.iter().map(|path| client.check_stat(path)))
                .await
                .into_iter()
                .collect::<Result<Vec<_>, Error>>()
        });
        let stats = read.await?;
        let empty = paths.iter().zip(keys).zip(stats).filter_map(|((path, (_, left)), stat)| {
            let stat = stat.filter(|stat| stat.data_length == 0 && order(stat.mzxid) == *left)?;
            Some((path.clone(), stat.version))
        });
        Ok(empty.collect())
    }

    /// Deletes ZooKeeper nodes that no client writes any more. Missing nodes are ignored.
    async fn delete(&self, paths: &[String]) -> Result<(), StoreError> {
        let deleted = self.session.ask(|client| async move {
            let deletions = join_all(paths.iter().map(|path| client.delete(path, None))).await;
            deletions.into_iter().map(optional).collect::<Result<Vec<_>, Error>>()
        });
        deleted.await.map(drop)
    }
}
