//! Stored batches still have the results that they had when their format was released.
//!
//! A pin in `tests/pins` has runs of batches, and a digest of the result of each batch. It is never rewritten.
//!
//! | file | runs |
//! | --- | --- |
//! | `format-N` | commands of this format, on the log's machine and on a single record |
//! | `rising-to-N` | the same, while the format rises step by step |
//! | `queued-starts-STORAGE` | the commands of format 9 that `format-9` lacks: terms and places of starts, declarations and adoptions |
//! | `redis-holders` | further commands of format 9: amendments that hand over, receipts, values without a copy |
//! | `release-0.2.0` | all commands of format 9, among them conditional downgrades and the runs of `once` |
//! | `closed-sessions` | format 9: a session is closed during a run of `once`, which does not finish the run |
//! | `rare-cases` | short runs, each for a branch of the rules of formats 1 to 8 that the others miss |
//!
//! The files also have results that no program can have any more, which [`is_reachable`] leaves out. For a new format,
//! [`WRITE_PINS`] adds its two files.

mod encoding;
mod writer;

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tenure_core::{Applied, Batch, FormatVersion, RULES};

use crate::backend::{Backend, Operation, Storage};

/// The first format with the pin `rising-to-N`.
const FIRST_WITH_TRANSITIONS: u64 = 8;
const WRITE_PINS: &str = "TENURE_WRITE_PINS=1 cargo test -p tenure-core new_pins";
/// What the numbers of a [`Digest`] stand for.
const PARTS: [&str; 5] = ["versions", "answers", "changes", "state", "views"];

type Digest = [[u8; 2]; PARTS.len()];

/// Batches for an empty machine.
#[derive(Serialize, Deserialize)]
struct Run {
    storage: Storage,
    steps: Vec<Step>,
    /// The format at the beginning, and the digest of each step.
    results: Vec<(FormatVersion, Vec<Digest>)>,
}

#[derive(Serialize, Deserialize)]
struct Step {
    /// As the log stores it.
    batch: Vec<u8>,
    operations: Vec<Operation>,
}

#[test]
fn each_format_has_its_pinned_results() {
    assert_eq!(RULES, 1, "the pins are those of this version of the rules");
    for format in 1..=FormatVersion::LATEST.get() {
        check(&format!("format-{format}"));
    }
}

#[test]
fn rising_format_has_its_pinned_results() {
    for format in FIRST_WITH_TRANSITIONS..=FormatVersion::LATEST.get() {
        check(&format!("rising-to-{format}"));
    }
}

#[test]
fn rare_cases_have_their_pinned_results() {
    check("rare-cases");
}

#[test]
fn queued_starts_have_their_pinned_results() {
    check("queued-starts-log");
    check("queued-starts-record");
}

#[test]
fn redis_holders_have_their_pinned_results() {
    check("redis-holders");
}

#[test]
fn released_format_9_has_its_pinned_results() {
    check("release-0.2.0");
    check("closed-sessions");
}

/// Writes only files that do not exist.
#[test]
fn new_pins_can_be_replayed() {
    for (pin, runs) in writer::pins() {
        let bytes = postcard::to_stdvec(&runs).expect("it is plain data");
        check_runs(&pin, &bytes);
        if std::env::var_os("TENURE_WRITE_PINS").is_some() && !path(&pin).exists() {
            let written = File::create_new(path(&pin)).and_then(|mut file| file.write_all(&bytes));
            written.expect("a new pin can be written");
        }
    }
}

fn path(pin: &str) -> PathBuf {
    PathBuf::from_iter([env!("CARGO_MANIFEST_DIR"), "tests", "pins", pin])
}

fn check(pin: &str) {
    let bytes = std::fs::read(path(pin)).unwrap_or_else(|error| {
        panic!("the pin {pin}: {error}; for a new format, run `{WRITE_PINS}`")
    });
    check_runs(pin, &bytes);
}

fn check_runs(pin: &str, bytes: &[u8]) {
    let runs: Vec<Run> = postcard::from_bytes(bytes).expect("a pin is readable");
    let mut replayed = 0;
    for (number, run) in runs.iter().enumerate() {
        for (format, digests) in run.results.iter().filter(|(it, _)| is_reachable(run, *it)) {
            let place = format!("{pin}, run {number} ({:?}, format {format})", run.storage);
            replay(&place, Backend::new(run.storage, *format), &run.steps, digests);
            replayed += 1;
        }
    }
    assert!(replayed > 0, "{pin} has no run");
}

/// A record is raised before a command is executed, and a command is never lowered to an older format.
fn is_reachable(run: &Run, mut format: FormatVersion) -> bool {
    if run.storage == Storage::Record && format < FormatVersion::PAGES {
        return false;
    }
    run.steps.iter().all(|step| {
        for operation in &step.operations {
            if let Operation::RaiseFormat(to) = operation {
                format = *to;
            }
        }
        let batch: Batch = postcard::from_bytes(&step.batch).expect("a pinned batch is readable");
        batch.commands.iter().all(|command| command.version() <= format)
    })
}

fn replay(place: &str, mut backend: Backend, steps: &[Step], digests: &[Digest]) {
    assert_eq!(steps.len(), digests.len(), "{place}");
    for (number, (Step { batch: bytes, operations }, pinned)) in
        steps.iter().zip(digests).enumerate()
    {
        let batch: Batch = postcard::from_bytes(bytes)
            .unwrap_or_else(|error| panic!("{place}, batch {number}: {error}: {bytes:?}"));
        let encoded = postcard::to_stdvec(&batch);
        assert_eq!(encoded.as_ref(), Ok(bytes), "{place}, batch {number}: {batch:#?}");
        let applied = backend.apply(&batch, operations);
        let found = digest(&batch, &applied, &backend);
        let differing = (0..PARTS.len()).filter(|part| found[*part] != pinned[*part]);
        assert!(
            found == *pinned,
            "{place}, batch {number}: other {:?} than pinned\n{operations:?}\n{batch:#?}\n{applied:#?}",
            Vec::from_iter(differing.map(|part| PARTS[part]))
        );
    }
}

fn digest(batch: &Batch, applied: &Applied, backend: &Backend) -> Digest {
    let versions = batch.commands.iter().flat_map(|it| it.version().get().to_le_bytes());
    [
        hash(&Vec::from_iter(versions)),
        hash(&encoding::answers(applied)),
        hash(&encoding::changes(applied)),
        hash(&backend.stored),
        hash(&encoding::views(&backend.machine, batch.wall)),
    ]
}

/// FNV-1a, folded.
fn hash(bytes: &[u8]) -> [u8; 2] {
    let add = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = bytes.iter().fold(0xcbf2_9ce4_8422_2325, add);
    ((hash ^ (hash >> 16) ^ (hash >> 32) ^ (hash >> 48)) as u16).to_le_bytes()
}
