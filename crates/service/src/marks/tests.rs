//! The marks, and the samples of `tenure-core` as a service shows them.

use tenure_core::{Batch, FormatVersion, LockName, Machine, Occupancy, Page, Time};

use super::*;

const WRITERS: [&str; 3] = ["2237261f", "fff79699", "format-5"];

fn sample(writer: &str, file: &str) -> Vec<u8> {
    let path = format!("{}/../core/tests/written/{writer}/{file}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read(path).unwrap()
}

fn name(text: &str) -> LockName {
    LockName::new(text).unwrap()
}

fn with_reader(mut machine: Machine) -> Machine {
    machine.set_mark_reader(READER);
    machine
}

/// The state of a sample: replayed, restored, and restored again after the format was raised.
fn machines(writer: &str) -> [Machine; 3] {
    let mut replayed = with_reader(Machine::new());
    for batch in postcard::from_bytes::<Vec<Batch>>(&sample(writer, "batches")).unwrap() {
        replayed.apply(&batch);
    }
    let restore = |bytes: Vec<u8>| with_reader(Machine::restore(&bytes).unwrap());
    let mut raised = replayed.clone();
    raised.raise_format(FormatVersion::LATEST);
    [replayed, restore(sample(writer, "snapshot")), restore(raised.snapshot())]
}

fn assert_runs(machine: &Machine) {
    let runs = Vec::from_iter(machine.lock(&name("job")).history.iter().map(|past| past.run()));
    assert_eq!(runs, [Some(RunEnd::Failed(Some(3))), Some(RunEnd::Finished)]);
}

fn assert_redis_key(machine: &Machine, lock: &str, has_no_ttl: bool) {
    let Occupancy::Held(holder) = machine.occupancy(&name(lock)) else { panic!("{lock} is free") };
    assert_eq!(
        holder.redis_key,
        Some(RedisKey { value: b"v\xff"[..].into(), has_no_ttl, details: None })
    );
}

#[test]
fn every_format_shows_the_same_jobs_and_elections() {
    for machine in WRITERS.into_iter().flat_map(machines) {
        assert_runs(&machine);
        let jobs = machine.locks(&Page { jobs: true, ..Page::by_name("", "", 9) });
        assert_eq!(Vec::from_iter(jobs.iter().map(|job| job.name.as_str())), ["job", "running"]);
        let (election, outer) = (machine.lock(&name("election")), machine.lock(&name("outer")));
        assert_eq!((election.purpose, election.standby), (Some(Purpose::Election), 1));
        assert_eq!((outer.purpose, outer.queue[0].is_standby), (None, false), "the leader waits");
    }
}

#[test]
fn every_format_shows_the_same_redis_keys() {
    for machine in ["fff79699", "format-5"].into_iter().flat_map(machines) {
        assert_redis_key(&machine, "key", true);
        assert_redis_key(&machine, "shortened", false);
    }
}

#[test]
fn every_format_shows_the_same_record() {
    for writer in WRITERS {
        let machine = with_reader(Machine::open(Time::ZERO, &sample(writer, "record")).unwrap());
        assert_runs(&machine);
        assert!(machine.has_job() && machine.lock(&name("job")).queue[0].is_standby, "{writer}");
        if writer != "2237261f" {
            assert_redis_key(&machine, "job", false);
        }
    }
}

#[test]
fn reader_does_not_change_the_state() {
    let [.., mut reading] = machines("fff79699");
    let mut other = Machine::restore(&reading.snapshot()).unwrap();
    let expiry = Batch::at(Time::ZERO + Duration::from_secs(700), vec![]);
    assert_ne!(reading.apply(&expiry).changes, other.apply(&expiry).changes);
    assert_eq!(reading.snapshot(), other.snapshot());
}

#[test]
fn only_whole_words_are_marks() {
    let note = Note::new("failed-logins@host:7 report").unwrap();
    assert_eq!(outcome(&note), None);
    assert_eq!(outcome(&note.failed(Some(3))), Some(RunEnd::Failed(Some(3))));
    assert_eq!(outcome(&note.failed(None)), Some(RunEnd::Failed(None)));
    assert_eq!(outcome(&note.stopped("signal 15")), Some(RunEnd::Stopped));
    assert_eq!(purpose(&Owner::new("oncer-1").unwrap()), None);
}

#[test]
fn note_has_any_redis_value_but_only_the_lease_makes_a_key() {
    let value = Vec::from_iter(0..=u8::MAX);
    let note = redis_note(&value).unwrap();
    assert_eq!(*redis_key(&redis_lease([1; 16]), &note, NO_TTL).unwrap().value, *value);
    assert_eq!(redis_key(&[1; 32], &note, NO_TTL), None);
}

#[test]
fn redis_value_is_accepted_if_it_fits_into_a_note() {
    for (byte, max) in [(b' ', REDIS_VALUE_BYTES_MAX), (b'%', REDIS_VALUE_BYTES_MAX / 3)] {
        for value in [vec![], vec![byte; max], vec![byte; max + 1]] {
            let fits = value.len() <= max;
            assert_eq!((is_redis_value(&value), redis_note(&value).is_some()), (fits, fits));
        }
    }
}
