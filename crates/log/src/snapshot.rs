//! Snapshots on disk: the whole state as of one log entry. The newest two are kept, and the log from the older one on,
//! so that a corrupt snapshot loses nothing. The exception is a snapshot from another node, whose entries this log does
//! not have.

use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::disk::Disk;
use crate::envelope::{Kind, Unreadable};
use crate::error::OpenError;
use crate::wal::record::{EntryId, Members};

const SNAPSHOT: Kind = Kind { magic: b"TENURSNP", format: 1, name: "snapshot" };
const TEMPORARY: &str = "snapshot.tmp";
/// The number of snapshots that are kept.
const KEPT_MAX: usize = 2;

/// The metadata of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Meta {
    /// The random id of the log.
    pub(crate) log: u64,
    /// The last entry that it includes.
    pub(crate) last: Option<EntryId>,
    /// The members of the cluster, and the entry that the list is from.
    pub(crate) members: (Option<EntryId>, Members),
    /// Its id, as other nodes know it. Has a prefix if another node sent the snapshot.
    pub(crate) id: String,
}

/// The prefix in the id of a snapshot that another node sent.
const RECEIVED: &str = "received-";

impl Meta {
    /// Marks the snapshot as sent by another node.
    pub(crate) fn received(self) -> Self {
        Meta { id: format!("{RECEIVED}{}", self.id), ..self }
    }

    /// Whether another node sent it. Then the log may end before it.
    pub(crate) fn is_received(&self) -> bool {
        self.id.starts_with(RECEIVED)
    }
}

/// A snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Snapshot {
    /// The metadata.
    pub(crate) meta: Meta,
    /// The encoded state.
    pub(crate) state: Arc<Vec<u8>>,
}

/// Where snapshots are stored.
pub(crate) enum Snapshots {
    /// In a directory.
    Disk {
        /// The directory.
        disk: Arc<dyn Disk>,
        /// The id of the log that they belong to.
        log: u64,
        /// Held while a snapshot is saved: this node's own and one from another node may come at the same time.
        saving: Mutex<()>,
        /// The metadata of the newest snapshot.
        newest: Mutex<Option<Meta>>,
    },
    /// In memory. Only the newest snapshot is kept.
    Memory(Mutex<Option<Snapshot>>),
}

/// The file name of the snapshot up to an entry.
pub(crate) fn snapshot_name(index: u64) -> String {
    format!("snap-{index:016x}.snap")
}

/// The index in a snapshot's file name.
pub(crate) fn snapshot_index(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("snap-")?.strip_suffix(".snap")?;
    let index = u64::from_str_radix(digits, 16).ok()?;
    (snapshot_name(index) == name).then_some(index)
}

/// The newest intact snapshot, and the corrupt ones after it.
#[derive(Debug, Default)]
pub(crate) struct FoundSnapshots {
    /// The newest intact snapshot.
    pub(crate) newest: Option<Snapshot>,
    /// The last entry of the newest snapshot, corrupt or not, by its file name. The log has reached at least that far.
    pub(crate) reached: Option<u64>,
    /// The errors of the newer, corrupt snapshots. They prevent a start unless the log reaches back far enough.
    pub(crate) damaged: Vec<OpenError>,
}

/// Searches a directory for the newest intact snapshot of a log.
pub(crate) fn find(disk: &dyn Disk, dir: &Path, log: u64) -> Result<FoundSnapshots, OpenError> {
    let failed = |error| OpenError::Io { what: "read snapshots in", path: dir.into(), error };
    let indexes = indexes(disk).map_err(failed)?;
    let mut found =
        FoundSnapshots { reached: indexes.last().copied(), ..FoundSnapshots::default() };
    for index in indexes.into_iter().rev() {
        let file = dir.join(snapshot_name(index));
        let bytes = read_file(disk, &snapshot_name(index)).map_err(failed)?;
        match decode(&bytes) {
            Ok(snapshot) if snapshot.meta.log == log => {
                found.newest = Some(snapshot);
                return Ok(found);
            }
            Ok(_) => {
                return Err(OpenError::Foreign {
                    file,
                    why: "it comes from another data directory".into(),
                });
            }
            Err(Unreadable::Foreign(why)) => return Err(OpenError::Foreign { file, why }),
            Err(Unreadable::Damaged(why)) => {
                found.damaged.push(OpenError::Damaged { file, offset: 0, why });
            }
        }
    }
    Ok(found)
}

impl Snapshots {
    /// The snapshots of a log in a directory. `newest` is the metadata of the newest one.
    pub(crate) fn on_disk(disk: Arc<dyn Disk>, log: u64, newest: Option<Meta>) -> Self {
        Snapshots::Disk { disk, log, saving: Mutex::default(), newest: Mutex::new(newest) }
    }

    /// The random id of the log. 0 in memory.
    pub(crate) fn log(&self) -> u64 {
        match self {
            Snapshots::Disk { log, .. } => *log,
            Snapshots::Memory(_) => 0,
        }
    }

    /// Saves a snapshot. It survives a crash once this returns. Returns the entry up to which the log can be purged, if
    /// there is one.
    pub(crate) fn save(&self, snapshot: &Snapshot) -> io::Result<Option<u64>> {
        match self {
            Snapshots::Disk { disk, saving, newest, .. } => {
                let _alone = saving.lock();
                let purge = save(&**disk, snapshot)?;
                let mut newest = newest.lock();
                if newest.as_ref().is_none_or(|newest| newest.last <= snapshot.meta.last) {
                    *newest = Some(snapshot.meta.clone());
                }
                Ok(purge)
            }
            Snapshots::Memory(newest) => {
                *newest.lock() = Some(snapshot.clone());
                Ok(None)
            }
        }
    }

    /// Reads the newest snapshot.
    pub(crate) fn newest(&self) -> io::Result<Option<Snapshot>> {
        self.newest_meta().map(|meta| self.of(&meta)).transpose()
    }

    /// The metadata of the newest snapshot.
    pub(crate) fn newest_meta(&self) -> Option<Meta> {
        match self {
            Snapshots::Disk { newest, .. } => newest.lock().clone(),
            Snapshots::Memory(newest) => newest.lock().as_ref().map(|newest| newest.meta.clone()),
        }
    }

    /// Reads the snapshot with this metadata. `NotFound` if newer ones have replaced it.
    pub(crate) fn of(&self, meta: &Meta) -> io::Result<Snapshot> {
        let found = match self {
            Snapshots::Disk { disk, .. } => {
                let name = snapshot_name(meta.last.map_or(0, |last| last.index));
                Some(decode(&read_file(&**disk, &name)?).map_err(|unreadable| {
                    io::Error::new(io::ErrorKind::InvalidData, format!("{unreadable:?}"))
                })?)
            }
            Snapshots::Memory(newest) => newest.lock().clone(),
        };
        let found = found.filter(|snapshot| snapshot.meta == *meta);
        found.ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

fn save(disk: &dyn Disk, snapshot: &Snapshot) -> io::Result<Option<u64>> {
    let index = snapshot.meta.last.map_or(0, |last| last.index);
    let written = disk.create(TEMPORARY, 0).and_then(|file| {
        let head = encode_head(snapshot);
        file.write_at(&head, 0)?;
        file.write_at(&snapshot.state, head.len() as u64)?;
        file.sync()
    });
    if let Err(error) = written {
        // The partial file takes space that is needed. The next attempt starts from the beginning anyway.
        let _ = disk.remove(TEMPORARY);
        return Err(error);
    }
    disk.rename(TEMPORARY, &snapshot_name(index))?;
    disk.sync_names()?;
    let mut kept = indexes(disk)?;
    while kept.len() > KEPT_MAX {
        disk.remove(&snapshot_name(kept.remove(0)))?;
    }
    Ok(if kept.len() == KEPT_MAX { kept.first().copied() } else { None })
}

/// Removes a corrupt snapshot whose entries the log still has.
pub(crate) fn remove(disk: &dyn Disk, file: &Path) -> io::Result<()> {
    match file.file_name().and_then(|name| name.to_str()) {
        Some(name) => disk.remove(name),
        None => Ok(()),
    }
}

fn indexes(disk: &dyn Disk) -> io::Result<Vec<u64>> {
    let files = disk.list()?;
    let mut indexes: Vec<u64> = files.iter().filter_map(|(name, _)| snapshot_index(name)).collect();
    indexes.sort_unstable();
    Ok(indexes)
}

/// Reads a whole file.
pub(crate) fn read_file(disk: &dyn Disk, name: &str) -> io::Result<Vec<u8>> {
    let file = disk.open(name)?;
    let mut bytes = vec![0; usize::try_from(file.bytes()?).map_err(io::Error::other)?];
    file.read_at(&mut bytes, 0)?;
    Ok(bytes)
}

fn encode_head(snapshot: &Snapshot) -> Vec<u8> {
    SNAPSHOT.head(&snapshot.meta, &snapshot.state)
}

fn decode(bytes: &[u8]) -> Result<Snapshot, Unreadable> {
    let (meta, state) = SNAPSHOT.open(bytes)?;
    Ok(Snapshot { meta, state: Arc::new(state.to_vec()) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot() -> Snapshot {
        let last = Some(EntryId { term: 1, node: 1, index: 9 });
        let meta = Meta { log: 5, last, id: "1-1-9".into(), ..Meta::default() };
        Snapshot { meta, state: Arc::new(b"the state of a machine".to_vec()) }
    }

    #[test]
    fn saved_snapshot_survives_a_crash() {
        let disk = crate::disk::fault::FaultDisk::default();
        save(&disk, &snapshot()).unwrap();
        let found = find(&disk.after_crash(|| false), Path::new("log"), 5).unwrap();
        assert_eq!(found.newest, Some(snapshot()));
    }

    #[test]
    fn snapshots_that_are_saved_concurrently_are_intact() {
        let dir = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(crate::disk::Directory::open(dir.path()).unwrap());
        let snapshots = Snapshots::on_disk(disk.clone(), 5, None);
        let save = |first: u64| {
            for index in (first..first + 100).step_by(2) {
                let last = Some(EntryId { term: 1, node: 1, index });
                let meta = Meta { last, ..snapshot().meta };
                let state = Arc::new(vec![1; 100_000 + usize::try_from(index).unwrap()]);
                snapshots.save(&Snapshot { meta, state }).unwrap();
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(|| save(0));
            scope.spawn(|| save(1));
        });
        let found = find(&*disk, dir.path(), 5).unwrap();
        assert!(found.damaged.is_empty(), "{:?}", found.damaged);
        assert_eq!(found.newest.unwrap().meta.last.unwrap().index, 99);
    }

    #[test]
    fn every_flipped_bit_in_a_snapshot_is_detected() {
        let mut bytes = encode_head(&snapshot());
        bytes.extend_from_slice(&snapshot().state);
        assert_eq!(decode(&bytes).unwrap(), snapshot());
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&bytes).is_err(), "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        for end in 0..bytes.len() {
            assert!(decode(&bytes[..end]).is_err(), "cut at {end}");
        }
    }
}
