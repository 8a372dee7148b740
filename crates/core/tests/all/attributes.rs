//! Attributes follow a request to its changes and its history entry, and are removed with them.

use std::time::Duration;

use tenure_core::*;

const TTL: Duration = Duration::from_secs(10);

fn lease(number: u8) -> LeaseRecord {
    LeaseRecord::Plain(Lease::from_random([number; 32]))
}

fn acquire(number: u8, lock: &str, owner: &str) -> Command {
    let (lease, owner) = (lease(number), Owner::new(owner).ok());
    Command::Acquire(Box::new(Acquire { lease, owner, wait: TTL, ..Acquire::exclusive(lock, TTL) }))
}

fn renew(number: u8, ttl: Option<Duration>, note: Option<Note>) -> Command {
    let (caller, target) =
        (Acquire::exclusive("a", TTL).caller, Target::Lease(lease(number).hash()));
    Command::Renew(Box::new(Renew {
        caller,
        name: None,
        target,
        ttl,
        note,
        attributes: Attributes::default(),
    }))
}

fn release(number: u8) -> Command {
    let (caller, target) =
        (Acquire::exclusive("a", TTL).caller, Target::Lease(lease(number).hash()));
    Command::Release(Box::new(Release {
        caller,
        name: None,
        target,
        names: vec![],
        request: None,
        receipt: None,
    }))
}

pub(crate) fn with(mut command: Command, attributes: Attributes) -> Command {
    *command.attributes_mut().expect("the command has attributes") = attributes;
    command
}

fn of(purpose: Purpose) -> Attributes {
    Attributes { purpose: Some(purpose), ..Attributes::default() }
}

/// Applies commands as a log stores them, and restarts from a snapshot.
fn apply(machine: &mut Machine, commands: Vec<Command>) -> Applied {
    let bytes = postcard::to_stdvec(&Batch::at(Time::ZERO, commands)).expect("it is plain data");
    let applied = machine.apply(&postcard::from_bytes(&bytes).expect("it was just encoded"));
    *machine = Machine::restore(&machine.snapshot()).expect("a machine reads its own snapshot");
    applied
}

fn name() -> LockName {
    LockName::new("a").expect("valid lock name")
}

#[test]
fn standby_is_the_same_in_queue_grant_change_and_history() {
    for (owner, is_standby) in [("leader", false), ("other", true)] {
        let mut machine = Machine::new();
        let leader = with(acquire(1, "election", "leader"), of(Purpose::Election));
        let waiter = with(acquire(3, "a", owner), of(Purpose::Election));
        apply(&mut machine, vec![leader, acquire(2, "a", "worker"), waiter]);
        let in_queue = machine.lock(&name()).queue[0].is_standby;
        let applied = apply(&mut machine, vec![release(2), release(1), release(3)]);
        let (Settled::Granted(granted), Change::Lock(change)) =
            (&applied.settled[0].1, &applied.changes[1])
        else {
            panic!("{applied:?}")
        };
        let in_history = machine.lock(&name()).history[0].attributes.is_standby();
        assert_eq!(
            [in_queue, granted.was_standby, change.is_standby(), in_history],
            [is_standby; 4]
        );
    }
}

#[test]
fn outcome_stays_until_the_next_note() {
    let stopped = Attributes { outcome: Some(RunEnd::Stopped), ..Attributes::default() };
    for (note, end) in [(None, RunEnd::Stopped), (Note::new("again").ok(), RunEnd::Finished)] {
        let mut machine = Machine::new();
        let run = with(acquire(1, "a", "cron"), of(Purpose::Job));
        apply(&mut machine, vec![run, with(renew(1, None, None), stopped.clone())]);
        apply(&mut machine, vec![renew(1, None, note), release(1)]);
        assert_eq!(machine.lock(&name()).last_run.and_then(|past| past.run()), Some(end));
    }
}

#[test]
fn redis_key_has_no_ttl_until_it_gets_one() {
    let mut machine = Machine::new();
    let mut has_no_ttl_after = |command| {
        apply(&mut machine, vec![command]);
        let Occupancy::Held(holder) = machine.occupancy(&name()) else { panic!("it is free") };
        holder.redis_key.expect("it has a value").has_no_ttl
    };
    let no_ttl = Attributes { has_no_ttl: true, ..Attributes::default() };
    let key = Attributes { redis_value: Some([].into()), ..no_ttl.clone() };
    assert!(has_no_ttl_after(with(acquire(1, "a", "port"), key)));
    assert!(has_no_ttl_after(renew(1, None, None)));
    assert!(!has_no_ttl_after(renew(1, Some(TTL), None)));
    assert!(has_no_ttl_after(with(renew(1, Some(TTL), None), no_ttl)));
}

#[test]
fn unknown_attribute_reaches_the_history() {
    let (mut machine, mut later) = (Machine::new(), Attributes::default());
    later.unknown.put(900, &7_u64);
    apply(&mut machine, vec![with(acquire(1, "a", "cron"), later.clone())]);
    apply(&mut machine, vec![release(1)]);
    assert_eq!(machine.lock(&name()).history[0].attributes, later);
}

#[test]
fn attributes_are_removed_with_their_history_entry() {
    let after = |mut machine: Machine, first: Attributes, later_grants: usize| {
        machine.raise_format(FormatVersion::SECTIONS);
        let mut commands = vec![with(acquire(0, "a", "cron"), first), release(0)];
        let later = (1..).take(later_grants);
        commands.extend(later.flat_map(|number| [acquire(number, "a", "cron"), release(number)]));
        machine.apply(&Batch::at(Time::ZERO, commands));
        machine
    };
    let stored = |first: Attributes| {
        let mut idle = after(Machine::new(), first.clone(), 0);
        idle.apply(&Batch::at(Time::ZERO + limits::TTL_MAX, vec![]));
        let busy = after(Machine::new(), first.clone(), limits::HISTORY_MAX);
        let mut record = after(Machine::new_single_record(0, 0), first, limits::RECORD_HISTORY_MAX);
        [idle.snapshot(), busy.snapshot(), record.close()]
    };
    assert_eq!(stored(of(Purpose::Job)), stored(Attributes::default()));
}

#[test]
fn history_has_the_keys_of_grants_that_ended_from_format_version_8_on() {
    let cycle = |number, lock, key| {
        let caller = Caller::new(KeyName::new(key).expect("valid key name"));
        let acquire = Acquire { caller, lease: lease(number), ..Acquire::exclusive(lock, TTL) };
        vec![Command::Acquire(Box::new(acquire)), release(number)]
    };
    let keys = |machine: &Machine| {
        Vec::from_iter(machine.lock(&name()).history.into_iter().map(|past| past.key))
    };
    let mut machine = Machine::new();
    machine.raise_format(FormatVersion::AMEND);
    apply(&mut machine, [cycle(1, "a", "early"), cycle(2, "b", "early")].concat());
    machine.raise_format(FormatVersion::HISTORY_KEYS);
    for (number, lock, key) in [(3, "a", "ci"), (4, "A", "ops"), (5, "a", "ci"), (6, "a", "ops")] {
        apply(&mut machine, cycle(number, lock, key));
    }
    let expected = ["ops", "ci", "ci", ""].map(|key| KeyName::new(key).ok());
    assert_eq!(keys(&machine), expected);
    let record = Machine::open(Time::ZERO, &machine.close()).expect("it was just written");
    assert_eq!(keys(&record), expected);
}
