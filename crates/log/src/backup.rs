//! Backups: the whole state of a log at one moment, in one file, and new logs restored from one.

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use tenure_core::{Answer, Batch, Command, Machine, Stats, WallTime, limits};

use crate::disk::{Directory, Disk};
use crate::envelope::{Kind, Unreadable};
use crate::error::OpenError;
use crate::runtime::random;
use crate::snapshot::{self, Meta, Snapshot, Snapshots};
use crate::stored_state::{UNFINISHED_RESTORE, read_state};
use crate::wal::identity::{IDENTITY_FILE, IdentityFile, has_log};
use crate::wal::record::{EntryId, FIRST_NODE, Member, Members};
use crate::wal::segment::{Identity, segment_number};

const BACKUP: Kind = Kind { magic: b"TENURBAK", format: 1, name: "backup" };
/// The entry that every log begins with. It has the first list of members.
const FIRST_ENTRY: EntryId = EntryId { term: 0, node: 0, index: 0 };

#[derive(Debug, Serialize, Deserialize)]
struct Label {
    /// The random id of the log.
    log: u64,
    state_bytes: u64,
}

/// The whole state of a log at one moment, in the format of the file. It contains leases, which are secrets.
#[derive(Clone, Debug)]
pub struct Backup {
    head: Vec<u8>,
    state: Arc<Vec<u8>>,
}

impl Backup {
    pub(crate) fn of(snapshot: Snapshot) -> Self {
        let Snapshot { meta, state } = snapshot;
        let label = Label { log: meta.log, state_bytes: state.len() as u64 };
        Backup { head: BACKUP.head(&label, &state), state }
    }

    /// The size of the file in bytes.
    pub fn bytes(&self) -> u64 {
        (self.head.len() + self.state.len()) as u64
    }

    /// The content of the file, in two parts.
    pub fn into_pieces(self) -> [Vec<u8>; 2] {
        [self.head, Arc::unwrap_or_clone(self.state)]
    }

    /// Checks that a file is a complete backup, but not whether this version can read its state.
    pub fn check(file: &Path) -> Result<(), RestoreError> {
        decode(file, &read(file)?).map(drop)
    }
}

/// The state that a new log was restored with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// Its epoch.
    pub epoch: u64,
    /// What it contains.
    pub stats: Stats,
    /// Whether its tokens [follow the date](Machine::has_tokens_of). Otherwise the next restore must be given a higher epoch.
    pub has_dated_tokens: bool,
    /// Whether the backup is that of a log that [no client had used](Machine::is_unused).
    pub is_unused: bool,
}

/// Why a backup was not restored or read.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The file cannot be read.
    #[error("cannot read {}: {error}", file.display())]
    Unread {
        /// The file.
        file: PathBuf,
        /// The error.
        error: io::Error,
    },
    /// The file is incomplete, corrupt or not a backup.
    #[error("{} is not a complete backup: {why}", file.display())]
    NoBackup {
        /// The file.
        file: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// The directory is that of a new node, which does not know the tokens of its cluster.
    #[error(
        "{} is the directory of an empty node, so tokens would repeat: restore a backup, or the directory of a node \
         that has served",
        dir.display()
    )]
    EmptyNode {
        /// The directory.
        dir: PathBuf,
    },
    /// The directory already has a log.
    #[error("{} has data already: restore into a new directory", dir.display())]
    Occupied {
        /// The directory.
        dir: PathBuf,
    },
    /// The requested epoch is not higher than that of the backup.
    #[error(
        "the backup has epoch {of}: --epoch must be higher than that, and at most {}",
        limits::EPOCH_MAX
    )]
    Epoch {
        /// The epoch of the backup.
        of: u64,
    },
    /// The directory cannot be used.
    #[error(transparent)]
    Directory(#[from] OpenError),
}

/// Restores a backup as a new log, in a directory without one: the log of a single node that belongs to no cluster. The
/// date and a new epoch make its tokens, revisions and cursors higher than those of the old log. The epoch defaults to
/// [`Machine::epoch_after_restore`].
///
/// `file` can also be the directory of a stopped node, such as the last one of a cluster. It is only read.
pub fn restore(file: &Path, dir: &Path, epoch: Option<u64>) -> Result<Restored, RestoreError> {
    let machine = if file.is_dir() { state_of_node(file) } else { state_in(file, &read(file)?) };
    create_log(machine?, dir, epoch)
}

/// Like [`restore`], for a backup on standard input.
pub fn restore_input(dir: &Path, epoch: Option<u64>) -> Result<Restored, RestoreError> {
    let (file, mut bytes) = (Path::new("standard input"), Vec::new());
    let read = io::stdin().read_to_end(&mut bytes);
    read.map_err(|error| RestoreError::Unread { file: file.into(), error })?;
    let machine = state_in(file, &bytes)?;
    drop(bytes);
    create_log(machine, dir, epoch)
}

fn create_log(
    mut machine: Machine,
    dir: &Path,
    epoch: Option<u64>,
) -> Result<Restored, RestoreError> {
    let (is_unused, date) = (machine.is_unused(), WallTime::of(SystemTime::now()));
    let lowest = machine.epoch_after_restore(date);
    let epoch = epoch.unwrap_or(lowest);
    if epoch < lowest || !raise_epoch(&mut machine, epoch) {
        return Err(RestoreError::Epoch { of: lowest - 1 });
    }
    machine.skip_lost_numbers(date);
    write_log(Arc::new(Directory::open(dir)?), dir, &machine)?;
    sync_name(dir).map_err(|error| OpenError::Io { what: "sync", path: dir.into(), error })?;
    Ok(Restored {
        epoch,
        stats: machine.stats(),
        has_dated_tokens: machine.has_tokens_of(date),
        is_unused,
    })
}

fn state_in(file: &Path, bytes: &[u8]) -> Result<Machine, RestoreError> {
    Machine::restore(decode(file, bytes)?).map_err(|error| {
        let no_backup = || RestoreError::NoBackup { file: file.into(), why: error.to_string() };
        OpenError::newer_snapshot(file, &error).map_or_else(no_backup, Into::into)
    })
}

/// New nodes can have founded a cluster among themselves, so the state decides whether a node is empty, and not its log.
fn state_of_node(dir: &Path) -> Result<Machine, RestoreError> {
    if !has_log(dir) {
        let why = "it is a directory without Tenure's data".into();
        return Err(RestoreError::NoBackup { file: dir.into(), why });
    }
    let machine = read_state(dir)?;
    if machine.is_unused() { Err(RestoreError::EmptyNode { dir: dir.into() }) } else { Ok(machine) }
}

fn read(file: &Path) -> Result<Vec<u8>, RestoreError> {
    fs::read(file).map_err(|error| RestoreError::Unread { file: file.into(), error })
}

/// The state in the content of a backup file.
fn decode<'a>(file: &Path, bytes: &'a [u8]) -> Result<&'a [u8], RestoreError> {
    let no_backup = |why: String| RestoreError::NoBackup { file: file.into(), why };
    if !bytes.starts_with(BACKUP.magic) {
        return Err(no_backup("it is not a backup file".into()));
    }
    match BACKUP.open::<Label>(bytes) {
        Ok((label, state)) if label.state_bytes == state.len() as u64 => Ok(state),
        Ok(_) => Err(no_backup("it is incomplete".into())),
        Err(Unreadable::Foreign(why) | Unreadable::Damaged(why)) => Err(no_backup(why)),
    }
}

/// Returns false if the rules refuse the epoch.
fn raise_epoch(machine: &mut Machine, epoch: u64) -> bool {
    // With the date of the backup, from which the expiry of its API keys counts.
    let commands = vec![Command::RaiseEpoch { epoch }];
    let applied = machine.apply(&Batch { now: machine.now(), wall: machine.wall(), commands });
    applied.answers == [Answer::Done]
}

/// Writes the files of a node that received its state from another one and has no log entries yet. Replaces those
/// of an unfinished restore.
fn write_log(disk: Arc<dyn Disk>, dir: &Path, machine: &Machine) -> Result<(), RestoreError> {
    let failed = |error| OpenError::Io { what: "write a log into", path: dir.into(), error };
    let files = disk.list().map_err(failed)?;
    let is_unfinished = files.iter().any(|(name, _)| name == UNFINISHED_RESTORE);
    let is_of_log = |(name, _): &(String, u64)| {
        let is_restored = name == IDENTITY_FILE || snapshot::snapshot_index(name).is_some();
        segment_number(name).is_some() || (is_restored && !is_unfinished)
    };
    if files.iter().any(is_of_log) {
        return Err(RestoreError::Occupied { dir: dir.into() });
    }
    let log = random();
    let members =
        Members { voters: vec![vec![FIRST_NODE]], nodes: vec![(FIRST_NODE, Member::alone(log))] };
    let meta = Meta {
        log,
        last: Some(FIRST_ENTRY),
        members: (Some(FIRST_ENTRY), members),
        id: format!("restored-{log:016x}"),
    };
    let snapshot = Snapshot { meta: meta.received(), state: Arc::new(machine.snapshot()) };
    let write = || {
        disk.create(UNFINISHED_RESTORE, 0)?;
        disk.sync_names()?;
        Snapshots::on_disk(disk.clone(), log, None).save(&snapshot)?;
        IdentityFile::create(&*disk, Identity { log, node: FIRST_NODE })?;
        disk.remove(UNFINISHED_RESTORE)?;
        disk.sync_names()
    };
    Ok(write().map_err(failed)?)
}

/// Makes the new directory survive a crash.
fn sync_name(dir: &Path) -> io::Result<()> {
    let path = dir.canonicalize()?;
    path.parent().map_or(Ok(()), |parent| fs::File::open(parent)?.sync_all())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{Acquire, FormatVersion};

    #[test]
    fn epoch_below_the_tokens_of_a_clock_that_was_ahead_is_refused() {
        const YEAR_2100: WallTime = WallTime(4_102_444_800_000);
        let mut machine = Machine::new();
        machine.raise_format(FormatVersion::LATEST);
        let commands = vec![Command::Acquire(Box::new(Acquire::exclusive("a", limits::TTL_MAX)))];
        machine.apply(&Batch { now: machine.now(), wall: YEAR_2100, commands });
        let dir = tempfile::tempdir().unwrap();
        let refused = create_log(machine.clone(), dir.path(), Some(26));
        assert!(matches!(refused, Err(RestoreError::Epoch { of: 58 })), "{refused:?}");
        let restored = create_log(machine, dir.path(), None).unwrap();
        assert_eq!((restored.epoch, restored.has_dated_tokens), (59, false));
    }
}
