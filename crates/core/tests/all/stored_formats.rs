//! Data of earlier programs is still readable, and an old log still has the outcome that clients received.
//!
//! A sample in `tests/written` has batches, the snapshot after them, and the record of one lock. It is never rewritten.
//!
//! - The files at the top are of commit 4413e90 and of format version 2: 400 random batches of `commands.rs`, and a
//!   record with a holder and a waiter in a session.
//! - `format-6` has one job: runs of each kind and outcome, a changed schedule, a skipped start and a waiting one.
//! - `format-7` has one Redis key with details, amended with each kind of TTL, and renewed by its token.
//! - `format-8` has one lock with three past grants of two API keys.
//! - `format-9` is of release 0.2.0: 200 random batches of all commands, and the record of a job after 100.
//! - Each other folder is named by the commit or format that wrote it, and has these locks:
//!
//! | lock | state |
//! | --- | --- |
//! | `job` | a finished run, then one with exit status 3 |
//! | `running` | held by a run |
//! | `election` | a leader and a standby |
//! | `outer`, `inner` | held, one under the other; the leader waits for `outer` |
//! | `key`, `shortened` | Redis keys without and with a TTL; not of 2237261f, which has no Redis port |
//! | `job` as a record | the two runs, a shortened Redis key (of 2237261f: a leader), and a standby |

use tenure_core::{
    BadSnapshot, Batch, FormatVersion, LockName, Machine, RecordState, Sections, Time,
};

const WRITERS: [&str; 8] =
    [".", "2237261f", "fff79699", "format-5", "format-6", "format-7", "format-8", "format-9"];

pub(crate) fn sample(writer: &str, file: &str) -> Vec<u8> {
    let path = format!("{}/tests/written/{writer}/{file}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read(path).expect("the sample exists")
}

fn restore(snapshot: &[u8]) -> Machine {
    Machine::restore(snapshot).expect("the snapshot is read")
}

fn open(record: &[u8]) -> Machine {
    Machine::open(Time::ZERO, record).expect("the record is read")
}

fn raised(mut machine: Machine, to: FormatVersion) -> Machine {
    machine.raise_format(to);
    machine
}

#[test]
fn old_log_has_the_same_outcome() {
    for writer in WRITERS {
        assert_outcome(&sample(writer, "batches"), &sample(writer, "snapshot"));
    }
    assert_outcome(&sample(".", "batches-version-2"), &sample(".", "snapshot-version-2"));
}

fn assert_outcome(bytes: &[u8], snapshot: &[u8]) {
    let batches: Vec<Batch> = postcard::from_bytes(bytes).expect("old commands are readable");
    assert_eq!(postcard::to_stdvec(&batches).as_deref(), Ok(bytes));
    let mut machine = Machine::new();
    for batch in &batches {
        machine.apply(batch);
    }
    assert_eq!(machine.snapshot(), raised(restore(snapshot), machine.format()).snapshot());
    assert!(machine.snapshot().starts_with(snapshot), "older programs can read it");
}

#[test]
fn old_record_loses_nothing() {
    for writer in WRITERS {
        let record = sample(writer, "record");
        let rewritten = open(&record).close();
        assert_eq!(open(&rewritten).save(), open(&record).save(), "{writer}");
        let has_sections = open(&record).format() >= FormatVersion::SECTIONS;
        assert_eq!(rewritten == record, has_sections, "{writer}");
    }
}

#[test]
fn nesting_and_shortenings_move_to_sections() {
    let format = FormatVersion::SECTIONS;
    let snapshot = raised(restore(&sample("fff79699", "snapshot")), format).snapshot();
    assert_eq!(snapshot[0], 5, "programs without sections accept only 3 and 4");
    let inner = restore(&snapshot).lock(&LockName::new("inner").expect("valid lock name"));
    assert_eq!(inner.holders[0].under, LockName::new("outer").ok());
    let record = open(&raised(open(&sample("fff79699", "record")), format).close());
    assert_eq!((record.format(), RecordState::of(&record).shortenings()), (format, 1));
}

#[test]
fn unknown_section_is_kept() {
    let with_unknown = |mut bytes: Vec<u8>| {
        assert_eq!(bytes.pop(), Some(0), "it ends with the number of sections");
        let mut sections = Sections::default();
        sections.put(900, &7_u64);
        postcard::to_extend(&sections, bytes).expect("it is plain data")
    };
    let mut machine = raised(open(&sample(".", "record")), FormatVersion::SECTIONS);
    let (snapshot, record) = (with_unknown(machine.snapshot()), with_unknown(machine.close()));
    assert_eq!(restore(&snapshot).snapshot(), snapshot);
    assert_eq!(open(&record).close(), record);
}

#[test]
fn later_format_is_refused() {
    let later = [FormatVersion::LATEST.get() as u8 + 1, 0xff];
    for read in [Machine::restore(&later), Machine::open(Time::ZERO, &later)] {
        assert!(matches!(read, Err(BadSnapshot::Version { found }) if found == later[0]));
    }
}

#[test]
fn data_that_ends_early_is_refused() {
    let (snapshot, record) = (sample("format-5", "snapshot"), sample("format-5", "record"));
    assert!((0..snapshot.len()).all(|end| Machine::restore(&snapshot[..end]).is_err()));
    assert!((0..record.len()).all(|end| Machine::open(Time::ZERO, &record[..end]).is_err()));
}
