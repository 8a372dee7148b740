//! Reads and checks the state in a directory, and changes no file.

use std::path::Path;
use std::sync::Arc;

use tenure_core::{FormatVersion, Machine};

use crate::disk::{Directory, Disk};
use crate::error::{OpenError, check_format};
use crate::raft::state::AppliedState;
use crate::raft::state_files::apply_entry;
use crate::raft::types::from_stored_entry;
use crate::snapshot::{self, FoundSnapshots};
use crate::wal::entry_reader::EntryReader;
use crate::wal::identity::IdentityFile;
use crate::wal::recover::recover;
use crate::wal::segment::LogMetadata;

/// A file that exists from before the first write of a restore until after its last.
pub(crate) const UNFINISHED_RESTORE: &str = "restore.unfinished";

/// The state in the directory of a stopped node, after all its entries. A follower does not store which of them are
/// committed, and their clients were told nothing else than success or an unknown outcome.
pub(crate) fn read_state(dir: &Path) -> Result<Machine, OpenError> {
    let directory = Arc::new(Directory::open_read_only(dir)?);
    let disk = &*directory;
    let identity_file = IdentityFile::open(disk, dir)?;
    let identity = identity_file.identity();
    let (state, mut found) = read_snapshot(disk, dir, &identity_file, FormatVersion::LATEST)?;
    let log = recover(disk, dir, identity, identity_file.begun())?;
    check_no_gap(dir, &mut found, &log.durable)?;
    let covered = found.newest.and_then(|snapshot| snapshot.meta.last);
    let entries = covered.map_or(0, |last| last.index + 1)..log.index.range().end;
    let mut machine = state.machine;
    let reader = EntryReader::new(directory, identity, Arc::new(log.index.into()));
    let replayed = reader.read(entries, |entry| {
        apply_entry(&mut machine, &from_stored_entry(entry)?);
        Ok(())
    });
    replayed.map_err(|error| OpenError::Io { what: "replay", path: dir.into(), error })?;
    Ok(machine)
}

/// The state in the newest intact snapshot, or an empty one. Rejects a log with a higher format version than `known`.
pub(crate) fn read_snapshot(
    disk: &dyn Disk,
    dir: &Path,
    identity_file: &IdentityFile,
    known: FormatVersion,
) -> Result<(AppliedState, FoundSnapshots), OpenError> {
    check_format(dir, identity_file.format(), known)?;
    let found = snapshot::find(disk, dir, identity_file.identity().log)?;
    let Some(newest) = &found.newest else { return Ok((AppliedState::default(), found)) };
    let state = AppliedState::restore(newest).map_err(|error| {
        let file = dir.join(snapshot::snapshot_name(snapshot_index(newest)));
        OpenError::newer_snapshot(dir, &error)
            .unwrap_or(OpenError::Foreign { file, why: error.to_string() })
    })?;
    Ok((state, found))
}

/// Checks that the snapshots and the log together have all entries.
pub(crate) fn check_no_gap(
    dir: &Path,
    found: &mut FoundSnapshots,
    log: &LogMetadata,
) -> Result<(), OpenError> {
    let covered = found.newest.as_ref().and_then(|snapshot| snapshot.meta.last);
    let purged = log.purged;
    // The log begins after the newest intact snapshot: the entries between them were in a corrupt one.
    if purged.map(|id| id.index) > covered.map(|id| id.index) {
        return Err(found.damaged.drain(..).next().unwrap_or_else(|| OpenError::Damaged {
            file: dir.join(snapshot::snapshot_name(purged.map_or(0, |id| id.index))),
            offset: 0,
            why: "it is missing, and the log files are too recent to rebuild it".into(),
        }));
    }
    // An entry is synced before it is applied, and applied before it is in a snapshot, corrupt or not. Only a snapshot
    // that another node sent may be ahead of the log.
    let received =
        found.newest.as_ref().filter(|newest| newest.meta.is_received()).map(snapshot_index);
    if let Some(reached) = found.reached
        && Some(reached) > log.last.map(|id| id.index)
        && found.reached != received
    {
        let file = dir.join(snapshot::snapshot_name(reached));
        let why =
            "this snapshot is newer than the log files, so some of them are missing or outdated"
                .into();
        return Err(OpenError::Damaged { file, offset: 0, why });
    }
    Ok(())
}

fn snapshot_index(snapshot: &snapshot::Snapshot) -> u64 {
    snapshot.meta.last.map_or(0, |last| last.index)
}
