//! The write-ahead log under truncation, flipped bits, failing disks and power failures at any moment.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tenure_core::{Batch, Command, Time};

use super::identity::{IDENTITY_FILE, IdentityFile};
use super::record::{Bytes, Entry, EntryId, Payload, Step, StoredVote};
use super::segment::{HEADER_BYTES, Identity, segment_name};
use super::{OpenedLog, Wal};
use crate::disk::Disk;
use crate::disk::fault::FaultDisk;
use crate::error::OpenError;
use crate::metrics::Metrics;
use crate::monitor::Monitor;
use crate::proposal::Proposal;
use crate::queue::CommandQueue;
use crate::status::{Durability, Health};

const IDENTITY: Identity = Identity { log: 77, node: 1 };
const SMALL: u64 = HEADER_BYTES as u64 + 1024;

fn monitor() -> Arc<Monitor> {
    let metrics = Arc::new(Metrics::new());
    let health = Arc::new(Health::new(Durability::Disk, 1, metrics.clone()));
    Arc::new(Monitor::new(health, Arc::new(CommandQueue::default()), metrics))
}

fn open(disk: &FaultDisk) -> Result<(Wal, OpenedLog), OpenError> {
    open_with(disk, monitor())
}

fn open_with(disk: &FaultDisk, monitor: Arc<Monitor>) -> Result<(Wal, OpenedLog), OpenError> {
    let dir = Path::new("log");
    let identity_file = if disk.names().iter().any(|name| name == IDENTITY_FILE) {
        IdentityFile::open(disk, dir)?
    } else {
        IdentityFile::create(disk, IDENTITY).map_err(|error| OpenError::Io {
            what: "begin",
            path: dir.into(),
            error,
        })?
    };
    Wal::open(Arc::new(disk.clone()), dir, identity_file, SMALL, monitor)
}

fn id(index: u64) -> EntryId {
    EntryId { term: 1, node: 1, index }
}

// The body of entry `index`. The lengths differ, so that frames end at many different offsets.
fn body(index: u64) -> Vec<u8> {
    let ticks = usize::try_from(index % 7).unwrap() * 20 + 1;
    Proposal::new(Batch::at(Time::from_micros(index), vec![Command::Tick; ticks])).body
}

fn append(wal: &mut Wal, index: u64) -> Result<u64, super::Stopped> {
    let body = body(index);
    let entry = Entry { id: id(index), payload: Payload::Commands(Bytes(&body)) };
    wal.write(Step::Append(vec![entry]))
}

fn filled(entries: u64) -> FaultDisk {
    let disk = FaultDisk::default();
    let (mut wal, _) = open(&disk).unwrap();
    for index in 1..=entries {
        append(&mut wal, index).unwrap();
    }
    drop(wal);
    disk
}

// Checks that all entries are complete and in order, and returns their number.
fn count(wal: &Wal) -> u64 {
    let range = wal.reader().entries();
    let mut next = range.start;
    wal.reader()
        .read(range.clone(), |entry| {
            assert_eq!(entry.payload, Payload::Commands(Bytes(&body(entry.id.index))));
            assert_eq!(entry.id, id(next));
            next += 1;
            Ok(())
        })
        .unwrap();
    assert_eq!(next, range.end);
    range.end - range.start
}

fn segments(disk: &FaultDisk) -> Vec<String> {
    // A copy, because a segment that is being reused may vanish between two calls.
    let disk = disk.copy();
    let is_used = |name: &String| disk.bytes_of(name)[..HEADER_BYTES].iter().any(|byte| *byte != 0);
    disk.names().into_iter().filter(|name| name.ends_with(".seg")).filter(is_used).collect()
}

#[test]
fn entries_are_there_after_a_restart() {
    let disk = filled(40);
    assert!(segments(&disk).len() > 3, "the test spans segments: {:?}", segments(&disk));
    let (mut wal, found) = open(&disk).unwrap();
    assert_eq!((count(&wal), found.stamp), (40, Time::from_micros(40)));
    assert_eq!(found.appended.len(), 40);
    append(&mut wal, 41).unwrap();
    drop(wal);
    assert_eq!(count(&open(&disk).unwrap().0), 41);
}

#[test]
fn frame_is_read_once_for_all_its_entries_and_its_damage_names_the_file() {
    let disk = FaultDisk::default();
    let (mut wal, _) = open(&disk).unwrap();
    let entries = (1..=50).map(|index| Entry { id: id(index), payload: Payload::Blank });
    wal.write(Step::Append(entries.collect())).unwrap();
    let (reader, file) = (wal.reader(), segments(&disk).remove(0));
    let read = |index| reader.read(index..index + 1, |_| Ok(()));
    read(1).unwrap();
    disk.edit(&file, |bytes| bytes[HEADER_BYTES..].fill(0));
    (2..=50).try_for_each(read).unwrap();
    assert!(read(1).unwrap_err().to_string().contains(&file));
}

#[test]
fn votes_truncations_and_purges_are_there_after_a_restart() {
    let disk = filled(30);
    let vote = StoredVote { term: 3, node: 1, committed: true };
    let (mut wal, _) = open(&disk).unwrap();
    wal.write(Step::Truncate(28)).unwrap();
    wal.set_committed(Some(id(27)));
    wal.write(Step::Vote(vote)).unwrap();
    append(&mut wal, 28).unwrap();
    wal.write(Step::Purge(id(20))).unwrap();
    wal.retire();
    drop(wal);
    let (wal, _) = open(&disk).unwrap();
    assert_eq!((wal.reader().entries(), count(&wal)), (21..29, 8));
    let durable = wal.durable();
    assert_eq!((durable.vote, durable.purged), (Some(vote), Some(id(20))));
    assert_eq!((durable.committed, durable.last), (Some(id(27)), Some(id(28))));
}

#[test]
fn purged_segments_are_reused() {
    let disk = FaultDisk::default();
    let (mut wal, _) = open(&disk).unwrap();
    for index in 1..=400 {
        append(&mut wal, index).unwrap();
        if index % 10 == 0 {
            wal.write(Step::Purge(id(index - 3))).unwrap();
            wal.retire();
        }
    }
    drop(wal);
    let kept = disk.names().len();
    assert!(kept < 12, "{kept} files are left");
    assert_eq!(count(&open(&disk).unwrap().0), 3);
}

#[test]
fn reused_segment_has_no_valid_old_frames_after_a_crash() {
    let disk = filled(40);
    let (oldest, before) = (segments(&disk).remove(0), disk.copy());
    let (mut wal, _) = open(&disk).unwrap();
    wal.write(Step::Purge(id(35))).unwrap();
    wal.retire();
    let first = segment_name(wal.chain[0].number);
    drop(wal);
    // The state after a crash while the freed segments were being removed: only the oldest is left for the next start.
    let retired: Vec<String> = segments(&before).into_iter().filter(|name| *name < first).collect();
    assert!(retired.len() > 1, "{retired:?}");
    for name in retired.iter().filter(|name| disk.names().contains(name)) {
        disk.remove(name).unwrap();
    }
    let file = disk.create(&oldest, SMALL).unwrap();
    file.write_at(&before.bytes_of(&oldest), 0).unwrap();
    file.sync().unwrap();
    disk.sync_names().unwrap();
    let (mut wal, _) = open(&disk).unwrap();
    while wal.prepared().unwrap().is_none() {}
    drop(wal);
    assert!(!disk.names().contains(&oldest), "it is reused");
    for left in [disk.after_crash(|| false), disk.after_crash(|| true)] {
        let (wal, _) = open(&left).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(wal.reader().entries(), 36..41);
        count(&wal);
    }
}

#[test]
fn log_truncated_at_any_byte_keeps_all_complete_frames() {
    let disk = filled(20);
    let names = segments(&disk);
    let (tip, before) = names.split_last().unwrap();
    let kept_before: u64 =
        before.iter().map(|name| complete_frames(&disk.bytes_of(name), name)).sum();
    assert!(kept_before > 0);
    let whole = disk.bytes_of(tip);
    let used = whole.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    // A segment consists of zeros before it is written, so this is what an unwritten end looks like.
    for cut in HEADER_BYTES..=used {
        let torn = disk.copy();
        torn.edit(tip, |bytes| bytes[cut..].fill(0));
        let complete = complete_frames(&torn.bytes_of(tip), tip);
        let (mut wal, _) = open(&torn).unwrap_or_else(|error| panic!("cut {cut}: {error}"));
        let kept = count(&wal);
        assert_eq!(kept, kept_before + complete, "cut at {cut}");
        assert!(cut < used || kept == 20);
        append(&mut wal, kept + 1).unwrap();
        drop(wal);
        let (wal, _) = open(&torn).unwrap();
        assert_eq!(count(&wal), kept + 1, "cut at {cut}, and extended");
    }
}

#[test]
fn corrupt_header_is_rejected() {
    let disk = filled(20);
    let tip = segments(&disk).pop().unwrap();
    let page = disk.bytes_of(&tip)[..HEADER_BYTES].iter().rposition(|byte| *byte != 0).unwrap();
    for cut in 0..=page {
        let torn = disk.copy();
        torn.edit(&tip, |bytes| bytes[cut..].fill(0));
        refused_for(&torn, &tip, &format!("zeros from {cut} on"));
    }
}

#[test]
fn shortened_segment_is_rejected() {
    let disk = filled(20);
    for name in segments(&disk) {
        for cut in 0..disk.bytes_of(&name).len() {
            let torn = disk.copy();
            torn.edit(&name, |bytes| bytes.truncate(cut));
            refused_for(&torn, &name, &format!("cut at {cut}"));
        }
    }
}

fn refused_for(disk: &FaultDisk, name: &str, what: &str) {
    match open(disk).map(|(wal, _)| count(&wal)) {
        Err(OpenError::Damaged { file, .. }) if file.ends_with(name) => {}
        other => panic!("{name}, {what}: {other:?}"),
    }
}

fn complete_frames(bytes: &[u8], name: &str) -> u64 {
    let number = super::segment::segment_number(name).unwrap();
    let (mut offset, mut frames) = (HEADER_BYTES, 0);
    while let Some(frame) = super::frame::frame_at(bytes, offset, IDENTITY.salt(number)) {
        offset += frame.bytes;
        frames += 1;
    }
    frames
}

#[test]
fn missing_segment_is_rejected() {
    // The second log has a single segment: without it there is only the identity file and a prepared segment.
    for entries in [20, 3] {
        let disk = filled(entries);
        for name in segments(&disk) {
            let without = disk.copy();
            without.remove(&name).unwrap();
            refused_for(&without, &name, "removed");
        }
    }
}

#[test]
fn log_without_segments_is_rejected() {
    let disk = filled(20);
    let tip = segments(&disk).pop().unwrap();
    for name in disk.names().into_iter().filter(|name| name.ends_with(".seg")) {
        disk.remove(&name).unwrap();
    }
    refused_for(&disk, &tip, "all removed");
}

#[test]
fn missing_or_short_prepared_segment_is_created_again() {
    let disk = filled(20);
    let used = segments(&disk);
    let spare = |name: &String| name.ends_with(".seg") && !used.contains(name);
    let spare = disk.names().into_iter().find(spare).unwrap();
    for cut in [None, Some(0), Some(5000)] {
        let disk = disk.copy();
        match cut {
            None => disk.remove(&spare).unwrap(),
            Some(cut) => disk.edit(&spare, |bytes| bytes.truncate(cut)),
        }
        let (mut wal, _) = open(&disk).unwrap();
        for index in 21..=40 {
            append(&mut wal, index).unwrap();
        }
        drop(wal);
        assert_eq!(count(&open(&disk).unwrap().0), 40);
    }
}

#[test]
fn corrupt_byte_is_rejected_or_drops_only_the_last_frame() {
    let disk = filled(12);
    let names = segments(&disk);
    let mut refused = 0;
    for name in &names {
        let used = disk.bytes_of(name).iter().rposition(|byte| *byte != 0).unwrap() + 1;
        for at in (0..used).filter(|at| *at < 300 || *at >= HEADER_BYTES) {
            let flipped = disk.copy();
            flipped.edit(name, |bytes| bytes[at] ^= 0x10);
            match open(&flipped) {
                Ok((wal, _)) => {
                    let kept = count(&wal);
                    assert!(kept >= 11, "{name} flipped at {at}: {kept} of 12 entries are left");
                }
                Err(OpenError::Damaged { file, .. } | OpenError::Foreign { file, .. }) => {
                    assert!(file.ends_with(name), "{} is named for {name}", file.display());
                    refused += 1;
                }
                Err(other) => panic!("{name} flipped at {at}: {other}"),
            }
        }
    }
    assert!(refused > 900, "{refused} flips were refused");
}

#[test]
fn corrupt_frame_before_a_valid_one_is_rejected() {
    for entries in 2..=12 {
        let disk = filled(entries);
        let tip = segments(&disk).pop().unwrap();
        let bytes = disk.bytes_of(&tip);
        if complete_frames(&bytes, &tip) < 2 {
            continue;
        }
        disk.edit(&tip, |bytes| bytes[HEADER_BYTES] ^= 1);
        refused_for(&disk, &tip, "its first frame is corrupt, and another one follows");
        return;
    }
    panic!("no newest segment had two frames");
}

#[test]
fn frame_at_the_wrong_offset_is_rejected() {
    let disk = filled(0);
    let (mut wal, _) = open(&disk).unwrap();
    let mut frame = 0;
    for term in 1..=3 {
        let vote = StoredVote { term, node: 1, committed: true };
        frame = usize::try_from(wal.write(Step::Vote(vote)).unwrap()).unwrap();
    }
    drop(wal);
    let tip = segments(&disk).pop().unwrap();
    disk.edit(&tip, |bytes| {
        bytes.copy_within(HEADER_BYTES..HEADER_BYTES + frame, HEADER_BYTES + frame)
    });
    refused_for(&disk, &tip, "a frame is at the wrong offset");
}

#[test]
fn frames_without_a_header_are_rejected_even_if_the_identity_file_names_no_segment() {
    let disk = filled(12);
    let tip = segments(&disk).pop().unwrap();
    disk.edit(IDENTITY_FILE, |bytes| bytes[HEADER_BYTES..].fill(0));
    disk.edit(&tip, |bytes| bytes[..HEADER_BYTES].fill(0));
    refused_for(&disk, &tip, "its header and the segment numbers are missing");
}

#[test]
fn foreign_file_with_the_name_of_a_segment_is_rejected() {
    let disk = filled(3);
    let file = disk.create(&segment_name(99), 0).unwrap();
    file.write_at(b"#!/bin/sh\necho hello\n", 0).unwrap();
    assert!(matches!(open(&disk).map(|_| ()), Err(OpenError::Foreign { .. })));
}

// The number of failed syncs of the log itself, without those of the allocator's thread.
fn failed(wal: &Wal) -> u64 {
    wal.monitor
        .metrics
        .errors()
        .iter()
        .filter(|(of, _)| *of == "sync")
        .map(|(_, count)| count)
        .sum()
}

#[test]
fn frame_is_written_to_a_new_segment_after_a_failed_sync() {
    let disk = filled(3);
    let (mut wal, _) = open(&disk).unwrap();
    for index in 4..10 {
        let failures = index % 3;
        let before = (segments(&disk).last().cloned(), failed(&wal));
        disk.set(|faults| faults.sync_failures = u32::try_from(failures).unwrap());
        append(&mut wal, index).unwrap();
        let after = (segments(&disk).last().cloned(), failed(&wal));
        assert!(
            before.1 == after.1 || before.0 < after.0,
            "the frame must be written to another segment"
        );
    }
    assert!(failed(&wal) > 0, "no sync of a frame failed");
    // Without a clean stop, and without any unsynced data.
    assert_eq!(count(&open(&disk.after_crash(|| false)).unwrap().0), 9);
    assert_eq!(count(&open(&disk.after_crash(|| true)).unwrap().0), 9);
    drop(wal);
    assert_eq!(count(&open(&disk).unwrap().0), 9);
}

#[test]
fn unsynced_last_frame_is_synced_at_the_start() {
    let disk = filled(3);
    let (mut wal, _) = open(&disk).unwrap();
    let monitor = wal.monitor.clone();
    // Once the next segment is prepared, only the sync of the frame can fail.
    wal.allocator.result(Duration::from_secs(20)).expect("a segment is prepared in bounded time");
    // The sync fails, and the process dies before it can write the frame again.
    disk.set(|faults| (faults.sync_failures, faults.full) = (1, false));
    monitor.stop();
    assert_eq!(append(&mut wal, 4), Err(super::Stopped));
    drop(wal);
    // A new process reads the frame from the page cache and accepts it. Then the power fails.
    let (mut wal, _) = open(&disk).unwrap();
    assert_eq!(count(&wal), 4);
    assert_eq!(
        count(&open(&disk.after_crash(|| false)).unwrap().0),
        4,
        "before another frame is written"
    );
    append(&mut wal, 5).unwrap();
    assert_eq!(count(&open(&disk.after_crash(|| false)).unwrap().0), 5);
}

#[test]
fn segment_is_kept_if_recording_its_number_failed() {
    let disk = filled(3);
    let (mut wal, _) = open(&disk).unwrap();
    let monitor = wal.monitor.clone();
    // The header of a new segment is synced, but not its number in the identity file, and the process dies.
    wal.active = None;
    disk.set(|faults| faults.identity_sync_failures = 1);
    monitor.stop();
    assert_eq!(append(&mut wal, 4), Err(super::Stopped));
    // A segment that was wrongly freed would be reused by the second call at the latest.
    for _ in 0..2 {
        while wal.prepared().unwrap().is_none() {}
    }
    drop(wal);
    for left in [disk.copy(), disk.after_crash(|| false), disk.after_crash(|| true)] {
        let (mut wal, _) = open(&left).unwrap();
        assert_eq!(count(&wal), 3);
        append(&mut wal, 4).unwrap();
        let (without, tip) = (left.copy(), segments(&left).pop().unwrap());
        without.remove(&tip).unwrap();
        refused_for(&without, &tip, "removed after the start recorded it");
        // It happens again, but the process continues.
        wal.active = None;
        left.set(|faults| faults.identity_sync_failures = 4);
        let before = segments(&left).len();
        append(&mut wal, 5).unwrap();
        assert!(segments(&left).len() <= before + 1, "each attempt used another segment");
        drop(wal);
        let tip = segments(&left).pop().unwrap();
        assert_eq!(count(&open(&left.after_crash(|| false)).unwrap().0), 5);
        left.remove(&tip).unwrap();
        refused_for(&left, &tip, "removed");
    }
}

#[test]
fn partially_written_frame_is_written_again() {
    let disk = filled(3);
    let (mut wal, _) = open(&disk).unwrap();
    disk.set(|faults| faults.write_failures = 2);
    append(&mut wal, 4).unwrap();
    append(&mut wal, 5).unwrap();
    assert_eq!(count(&open(&disk.after_crash(|| true)).unwrap().0), 5);
}

// A small random generator, so that a failure can be repeated by its seed.
struct Random(u64);

impl Random {
    fn roll(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }
}

// Writes to a disk until the power fails, and returns the disk after that. At the start, all acknowledged entries must
// be there, and none that was never written.
fn live_until_power_off(
    disk: &FaultDisk,
    acknowledged: u64,
    random: &mut Random,
) -> (FaultDisk, u64) {
    let monitor = monitor();
    let (mut wal, _) = open_with(disk, monitor.clone()).unwrap();
    let kept = wal.reader().entries().end.max(1) - 1;
    assert!(kept == acknowledged || kept == acknowledged + 1, "{kept} of {acknowledged}");
    count(&wal);
    let mut last = kept;
    disk.power_off_after(5 + random.roll() % 60, move || monitor.stop());
    loop {
        if random.roll().is_multiple_of(8) {
            disk.set(|faults| faults.sync_failures = 1);
        }
        match append(&mut wal, last + 1) {
            Ok(_) => last += 1,
            Err(super::Stopped) => break,
        }
        if random.roll().is_multiple_of(10) && last > 5 {
            if wal.write(Step::Purge(id(last - 4))).is_err() {
                break;
            }
            wal.retire();
        }
    }
    let crashed = disk.after_crash(|| random.roll().is_multiple_of(2));
    drop(wal);
    (crashed, last)
}

#[test]
fn acknowledged_entries_survive_power_failures() {
    for seed in 1..=20 {
        let mut random = Random(0x9e37_79b9_7f4a_7c15_u64.wrapping_mul(seed));
        let mut disk = FaultDisk::default();
        let mut acknowledged = 0;
        for _ in 0..6 {
            (disk, acknowledged) = live_until_power_off(&disk, acknowledged, &mut random);
        }
        let (wal, _) = open(&disk).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        assert!(wal.reader().entries().end > acknowledged, "seed {seed}");
    }
}

// Begins a log, and writes and purges until the power fails. Returns the number of acknowledged entries.
fn begin_until_power_off(disk: &FaultDisk, operations: u64) -> u64 {
    let monitor = monitor();
    let stopped = monitor.clone();
    disk.power_off_after(operations, move || stopped.stop());
    let Ok((mut wal, _)) = open_with(disk, monitor) else { return 0 };
    let mut acknowledged = 0;
    loop {
        // Syncs of frames, headers and segment numbers fail.
        if acknowledged % 8 == 1 {
            disk.set(|faults| (faults.identity_sync_failures, faults.sync_failures) = (1, 1));
        }
        if append(&mut wal, acknowledged + 1).is_err() {
            return acknowledged;
        }
        acknowledged += 1;
        if acknowledged % 6 == 0 {
            if wal.write(Step::Purge(id(acknowledged - 2))).is_err() {
                return acknowledged;
            }
            wal.retire();
        }
    }
}

#[test]
fn log_can_be_opened_after_a_crash_during_creation_or_rotation() {
    for operations in 0..100 {
        let disk = FaultDisk::default();
        let acknowledged = begin_until_power_off(&disk, operations);
        let mut random = Random(0x9e37_79b9_7f4a_7c15_u64.wrapping_mul(operations + 1));
        let left: [FaultDisk; 4] = [
            disk.after_crash(|| false),
            disk.after_crash(|| true),
            disk.after_crash(|| random.roll().is_multiple_of(2)),
            // The process was killed, but the system kept running.
            disk.copy(),
        ];
        for (kind, left) in left.iter().enumerate() {
            let at = format!("power off after {operations}, kind {kind}");
            let (wal, _) = open(left).unwrap_or_else(|error| panic!("{at}: {error}"));
            assert!(wal.reader().entries().end.max(1) > acknowledged, "{at}: {acknowledged}");
            count(&wal);
        }
    }
}
