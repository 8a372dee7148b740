//! Data that was written by programs of commit 4413e90, and with version 2 of the commands, is still readable, and
//! an old log still has the outcome that clients received.
//!
//! The data consists of 400 random batches of `commands.rs`, a snapshot of the machine after them, and the
//! record of one lock with a holder and a waiter in a session.

use tenure_core::{Batch, Machine, Time};

const BATCHES: &[u8] = include_bytes!("../written/batches");
const SNAPSHOT: &[u8] = include_bytes!("../written/snapshot");
const RECORD: &[u8] = include_bytes!("../written/record");
const BATCHES_OF_VERSION_2: &[u8] = include_bytes!("../written/batches-version-2");
const SNAPSHOT_OF_VERSION_2: &[u8] = include_bytes!("../written/snapshot-version-2");

#[test]
fn old_log_has_the_same_outcome() {
    assert_outcome(BATCHES, SNAPSHOT);
}

#[test]
fn log_of_version_2_has_the_same_outcome() {
    assert_outcome(BATCHES_OF_VERSION_2, SNAPSHOT_OF_VERSION_2);
}

fn assert_outcome(batches: &[u8], snapshot: &[u8]) {
    let batches: Vec<Batch> = postcard::from_bytes(batches).expect("old commands are readable");
    let mut machine = Machine::new();
    for batch in &batches {
        machine.apply(batch);
    }
    let mut restored = Machine::restore(snapshot).expect("an old snapshot is read");
    restored.raise_format(machine.format());
    assert_eq!(machine.snapshot(), restored.snapshot());
    assert!(restored.snapshot().starts_with(snapshot), "older programs can read it");
}

#[test]
fn old_record_is_unchanged_when_rewritten() {
    let mut machine = Machine::open(Time::ZERO, RECORD).expect("an old record is read");
    assert_eq!(machine.close(), RECORD);
}
