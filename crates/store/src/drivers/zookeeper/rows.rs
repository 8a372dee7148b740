//! Reads and writes keys. A write is one transaction.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use zookeeper_client::{
    CreateMode, CreateOptions, Error, MultiReadResult, MultiWriteResult, MultiWriter, Stat,
};

use super::layout::{self, ChangedValue, Entry, RevisionTag};
use super::session::MultiError;
use super::{Generation, Tree};
use crate::{
    Expected, Key, Listed, PAGE_ROWS_MAX, Page, Prefix, Revision, StoreError, Topic, Versioned,
};

/// The largest value that is also stored in the feed entry: both are in one packet.
const INLINE_BYTES_MAX: usize = 500_000;
/// Attempts of one write while the key is concurrently deleted and created, or removed from the tree.
const ATTEMPTS_MAX: usize = 16;
/// Concurrent reads for one list.
pub(super) const READS_AT_ONCE: usize = 64;
/// Deleted keys whose empty node is remembered, so that creating them again needs no read.
const DELETED_MAX: usize = 10_000;

/// The state that a write is based on.
#[derive(Clone, Copy, Debug)]
pub(super) enum WriteBase {
    /// There is no node in this generation.
    Nothing { generation: i32 },
    /// There is a node, possibly empty, written by transaction `order`.
    Node { order: u64, tag: RevisionTag },
}

impl WriteBase {
    fn generation(self) -> i32 {
        match self {
            WriteBase::Nothing { generation } => generation,
            WriteBase::Node { tag, .. } => tag.generation,
        }
    }
}

/// A key as it was read.
pub(super) struct KeyState {
    pub(super) generation: Generation,
    /// The last transaction that created or removed a key of this directory.
    pub(super) directory: u64,
    pub(super) node: Option<(Vec<u8>, Stat)>,
}

impl Tree {
    pub(super) fn persistent(&self) -> CreateOptions<'_> {
        CreateMode::Persistent.with_acls(self.acls)
    }

    /// Reads a key with everything that is needed to write it, all from the same moment.
    pub(super) async fn read(&self, key: &Key) -> Result<KeyState, StoreError> {
        let paths = [
            self.layout.generation(),
            self.layout.directory_of(key.as_str()),
            self.layout.key(key.as_str()),
        ];
        let results = self
            .session
            .ask(|client| async move {
                // Both are sent together: the server runs the read after the sync.
                let synced = client.sync(&paths[0]);
                let mut reader = client.new_multi_reader();
                for path in &paths {
                    reader.add_get_data(path)?;
                }
                let read = reader.commit();
                synced.await?;
                read.await
            })
            .await?;
        let read = read_of(results)?;
        *self.generation.lock() = read.generation;
        Ok(read)
    }

    /// The state that a write can be based on; `None` if the expectation is not met.
    async fn base(&self, key: &Key, expected: Expected) -> Result<Option<WriteBase>, StoreError> {
        let read = self.read(key).await?;
        let generation = read.generation.version;
        let Some((row, stat)) = read.node else {
            let nothing = WriteBase::Nothing { generation };
            return Ok((expected == Expected::Absent).then_some(nothing));
        };
        let order = order(stat.mzxid);
        let fits = match expected {
            Expected::Absent => row.is_empty(),
            Expected::Revision(revision) => revision.order() == order && !row.is_empty(),
        };
        let tag = RevisionTag { generation, version: stat.version };
        Ok(fits.then_some(WriteBase::Node { order, tag }))
    }

    /// The state that a write builds on, as far as it is known without a read.
    fn known_base(&self, key: &Key, expected: Expected) -> WriteBase {
        match expected {
            Expected::Revision(revision) => {
                WriteBase::Node { order: revision.order(), tag: RevisionTag::of(revision.tag()) }
            }
            Expected::Absent => {
                let generation = self.generation.lock().version;
                let known = self.deleted.lock().get(key).copied();
                known.unwrap_or(WriteBase::Nothing { generation })
            }
        }
    }

    pub(super) async fn write(
        &self,
        key: &Key,
        value: Option<&Bytes>,
        expected: Expected,
    ) -> Result<Option<(Revision, u32)>, StoreError> {
        let mut base = self.known_base(key, expected);
        for _ in 0..ATTEMPTS_MAX {
            let generation = *self.generation.lock();
            if base.generation() != generation.version {
                let Some(read) = self.base(key, expected).await? else { return Ok(None) };
                base = read;
                continue;
            }
            match self.commit(key, value, base, generation).await {
                Ok(written) => return Ok(Some(written)),
                Err(MultiError::Error(error)) => return Err(error),
                // The first operation checks the generation; the second one checks the key, which was written by
                // another client.
                Err(MultiError::OperationFailed(1)) if expected != Expected::Absent => {
                    return Ok(None);
                }
                Err(MultiError::OperationFailed(_)) => {
                    let Some(read) = self.base(key, expected).await? else { return Ok(None) };
                    base = read;
                }
            }
        }
        Err(StoreError::Unavailable(format!(
            "{ATTEMPTS_MAX} attempts conflicted with other writes; try again"
        )))
    }

    /// One transaction that writes both the key and its feed entry.
    async fn commit(
        &self,
        key: &Key,
        value: Option<&Bytes>,
        base: WriteBase,
        generation: Generation,
    ) -> Result<(Revision, u32), MultiError> {
        let (client, _permit) = self.session.client_for_write().await?;
        let mut group = client.new_multi_writer();
        let row = layout::row(value);
        let grouped = self.add_row(&mut group, key, &row, base, generation);
        let tag = tag_after(base, generation, self.must_be_recreated(base), value.is_some());
        let previous = match base {
            WriteBase::Nothing { .. } => 0,
            WriteBase::Node { order, .. } => order,
        };
        let entry =
            Entry::Change { name: key.as_str().into(), previous, tag, change: change(value) };
        let entry = entry.packed();
        grouped
            .and_then(|()| self.add_entry(&mut group, &entry, generation.segment))
            .map_err(client_error)?;
        let results = self.session.commit(group.commit()).await?;
        let (stat, number) = outcome(&results).ok_or_else(|| {
            StoreError::Unknown(
                "ZooKeeper sent an unexpected response to a write: see its log".into(),
            )
        })?;
        self.note_bytes(entry.len());
        self.remember(key, value.is_none(), tag.generation, &stat);
        Ok((tag.revision(order(stat.mzxid)), number))
    }

    /// The write of the key itself. New nodes are created empty and then written, because the server reports the time
    /// of a write reliably only for the latter. So a node with a value never has version 0.
    fn add_row(
        &self,
        group: &mut MultiWriter<'_>,
        key: &Key,
        row: &[u8],
        base: WriteBase,
        generation: Generation,
    ) -> Result<(), Error> {
        let (path, version) = (self.layout.key(key.as_str()), Some(generation.version));
        let checked = self.layout.generation();
        match base {
            WriteBase::Nothing { .. } => {
                group.add_check_version(&checked, generation.version)?;
                group.add_create(&path, &[], &self.persistent())?;
                group.add_set_data(&path, row, Some(0))
            }
            WriteBase::Node { tag, .. } if self.must_be_recreated(base) => {
                group.add_set_data(&checked, generation.segment.to_string().as_bytes(), version)?;
                group.add_delete(&path, Some(tag.version))?;
                group.add_create(&path, &[], &self.persistent())?;
                group.add_set_data(&path, row, Some(0))
            }
            WriteBase::Node { tag, .. } => {
                group.add_check_version(&checked, generation.version)?;
                group.add_set_data(&path, row, Some(tag.version))
            }
        }
    }

    /// Whether the version numbers of the node are used up.
    fn must_be_recreated(&self, base: WriteBase) -> bool {
        matches!(base, WriteBase::Node { tag, .. } if tag.version == self.version_last)
    }

    fn add_entry(
        &self,
        group: &mut MultiWriter<'_>,
        entry: &[u8],
        segment: u32,
    ) -> Result<(), Error> {
        let numbered = CreateMode::PersistentSequential.with_acls(self.acls);
        group.add_create(&self.layout.entries(segment), entry, &numbered)
    }

    pub(super) fn remember(&self, key: &Key, is_deleted: bool, generation: i32, stat: &Stat) {
        let mut deleted = self.deleted.lock();
        if !is_deleted {
            deleted.remove(key);
            return;
        }
        if deleted.len() >= DELETED_MAX {
            // The cache only saves reads.
            deleted.clear();
        }
        let tag = RevisionTag { generation, version: stat.version };
        deleted.insert(key.clone(), WriteBase::Node { order: order(stat.mzxid), tag });
    }

    pub(super) async fn publish(&self, topic: &Topic, message: Bytes) -> Result<u32, StoreError> {
        let entry = Entry::Message { topic: topic.as_str().into(), message }.packed();
        for _ in 0..ATTEMPTS_MAX {
            let generation = *self.generation.lock();
            let (client, permit) = self.session.client_for_write().await?;
            let mut group = client.new_multi_writer();
            group
                .add_check_version(&self.layout.generation(), generation.version)
                .and_then(|()| self.add_entry(&mut group, &entry, generation.segment))
                .map_err(client_error)?;
            match self.session.commit(group.commit()).await {
                Ok(results) => {
                    self.note_bytes(entry.len());
                    return Ok(results.iter().find_map(number_of).unwrap_or_default());
                }
                Err(MultiError::Error(error)) => return Err(error),
                Err(MultiError::OperationFailed(_)) => drop(permit),
            }
            self.read_generation().await?;
        }
        Err(StoreError::Unavailable(format!(
            "{ATTEMPTS_MAX} attempts conflicted with other writes; try again"
        )))
    }

    pub(super) async fn read_generation(&self) -> Result<Generation, StoreError> {
        let path = self.layout.generation();
        let read = self.session.ask(|client| async move {
            let synced = client.sync(&path);
            let read = client.get_data(&path);
            synced.await?;
            read.await
        });
        let (segment, stat) = read.await?;
        let generation = generation_of(&segment, &stat)?;
        *self.generation.lock() = generation;
        Ok(generation)
    }

    /// All keys with this prefix in byte order, including deleted ones.
    async fn keys(&self, prefix: &Prefix) -> Result<Vec<Key>, StoreError> {
        let directories = (0..layout::KEY_DIRECTORIES).map(|number| {
            let path = self.layout.directory(number);
            self.session.ask(|client| async move { client.list_children(&path).await })
        });
        let mut directories = stream::iter(directories).buffer_unordered(READS_AT_ONCE);
        let mut keys = Vec::new();
        while let Some(children) = directories.try_next().await? {
            let found = children.iter().filter_map(|name| layout::key_of(name));
            keys.extend(found.filter(|key| key.has(prefix)));
        }
        keys.sort_unstable();
        Ok(keys)
    }

    async fn row(&self, key: Key, generation: i32) -> Result<Option<(Key, Versioned)>, StoreError> {
        let path = self.layout.key(key.as_str());
        let read = self.session.ask(|client| async move { optional(client.get_data(&path).await) });
        let Some((row, stat)) = read.await? else { return Ok(None) };
        Ok(versioned(row, &stat, generation).map(|row| (key, row)))
    }

    pub(super) async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        let limit = page.limit.clamp(1, PAGE_ROWS_MAX);
        let (generation, head) = self.head().await?;
        let mut keys = self.keys(prefix).await?;
        if let Some(after) = &page.after {
            keys.retain(|key| key > after);
        }
        let rows = keys.into_iter().map(|key| self.row(key, generation.version));
        let mut rows = stream::iter(rows).buffered(READS_AT_ONCE);
        let mut found = Vec::new();
        while found.len() <= limit
            && let Some(row) = rows.try_next().await?
        {
            found.extend(row);
        }
        let more = found.len() > limit;
        found.truncate(limit);
        Ok(Listed { rows: found, more, cursor: head.cursor(&self.name) })
    }
}

/// The tag of a write, which is known before the write happens.
fn tag_after(
    base: WriteBase,
    generation: Generation,
    is_recreated: bool,
    has_value: bool,
) -> RevisionTag {
    let version = match base {
        WriteBase::Node { tag, .. } if !is_recreated => tag.version.wrapping_add(1),
        _ => 1,
    };
    let generation = generation.version.wrapping_add(i32::from(is_recreated));
    RevisionTag { generation, version: if has_value { version } else { 0 } }
}

fn change(value: Option<&Bytes>) -> ChangedValue {
    match value {
        None => ChangedValue::Deleted,
        Some(value) if value.len() <= INLINE_BYTES_MAX => ChangedValue::Value(value.clone()),
        Some(_) => ChangedValue::InNode,
    }
}

/// The number of a transaction. It is positive and consists of the ensemble's epoch and a counter of 32 bits.
pub(super) fn order(zxid: i64) -> u64 {
    zxid.cast_unsigned()
}

pub(super) fn versioned(row: Vec<u8>, stat: &Stat, generation: i32) -> Option<Versioned> {
    let tag = RevisionTag { generation, version: stat.version };
    layout::value(row).map(|value| Versioned { value, revision: tag.revision(order(stat.mzxid)) })
}

fn generation_of(segment: &[u8], stat: &Stat) -> Result<Generation, StoreError> {
    let segment = std::str::from_utf8(segment).ok().and_then(|segment| segment.parse().ok());
    let why = || {
        StoreError::Refused(
            "a counter in Tenure's znodes is not a number: check whether another program writes \
             to them"
                .into(),
        )
    };
    Ok(Generation { version: stat.version, segment: segment.ok_or_else(why)? })
}

fn read_of(results: Vec<MultiReadResult>) -> Result<KeyState, StoreError> {
    let why = || {
        StoreError::Refused(
            "some of Tenure's znodes are missing: check whether another program has deleted them"
                .into(),
        )
    };
    let mut results = results.into_iter().map(|result| match result {
        MultiReadResult::Data { data, stat } => Ok((data, stat)),
        MultiReadResult::Error { err } => Err(err),
        _ => Err(Error::RuntimeInconsistent),
    });
    let mut next = || results.next().unwrap_or(Err(Error::RuntimeInconsistent));
    let (segment, stat) = next().map_err(|_| why())?;
    let (_, directory) = next().map_err(|_| why())?;
    let node = optional(next()).map_err(|_| why())?;
    let generation = generation_of(&segment, &stat)?;
    Ok(KeyState { generation, directory: order(directory.pzxid), node })
}

pub(super) fn optional<T>(found: Result<T, Error>) -> Result<Option<T>, Error> {
    match found {
        Ok(found) => Ok(Some(found)),
        Err(Error::NoNode) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The transaction that wrote the key, and the number of its feed entry.
fn outcome(results: &[MultiWriteResult]) -> Option<(Stat, u32)> {
    let written = results.iter().rev().find_map(|result| match result {
        MultiWriteResult::SetData { stat } => Some(*stat),
        _ => None,
    });
    Some((written?, results.iter().rev().find_map(number_of)?))
}

fn number_of(result: &MultiWriteResult) -> Option<u32> {
    match result {
        MultiWriteResult::Create { path, .. } => path.rsplit_once("/c-")?.1.parse().ok(),
        _ => None,
    }
}

/// The client library rejects the request before it is sent.
pub(super) fn client_error(error: Error) -> StoreError {
    StoreError::Refused(error.to_string())
}
