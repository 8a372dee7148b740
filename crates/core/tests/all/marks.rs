//! Samples whose format stores only marks show the same jobs, elections and Redis keys as those with attributes.

use tenure_core::{
    Batch, FormatVersion, LockName, Machine, Occupancy, Page, Purpose, RecordState, RedisKey,
    RunEnd, Time,
};

use crate::stored_formats::sample;

const WRITERS: [&str; 3] = ["2237261f", "fff79699", "format-5"];

fn name(text: &str) -> LockName {
    LockName::new(text).expect("valid lock name")
}

/// The state of a sample: replayed, restored, and restored again after the format was raised.
fn machines(writer: &str) -> [Machine; 3] {
    let mut replayed = Machine::new();
    for batch in
        postcard::from_bytes::<Vec<Batch>>(&sample(writer, "batches")).expect("the sample is valid")
    {
        replayed.apply(&batch);
    }
    let restore = |bytes: Vec<u8>| Machine::restore(&bytes).expect("the sample is valid");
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
        let machine =
            Machine::open(Time::ZERO, &sample(writer, "record")).expect("the sample is valid");
        assert_runs(&machine);
        assert!(
            RecordState::of(&machine).has_run() && machine.lock(&name("job")).queue[0].is_standby,
            "{writer}"
        );
        if writer != "2237261f" {
            assert_redis_key(&machine, "job", false);
        }
    }
}
