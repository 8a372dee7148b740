//! A grant gets another value, and keeps its token.

use std::time::Duration;

use tenure_core::*;

use crate::attributes::with;

const TTL: Duration = Duration::from_secs(10);

fn name() -> LockName {
    LockName::new("a").expect("valid lock name")
}

fn key(value: &str, details: Option<&str>) -> Attributes {
    let redis_details = details.map(|details| details.as_bytes().into());
    Attributes {
        redis_value: Some(value.as_bytes().into()),
        redis_details,
        ..Attributes::default()
    }
}

/// With the lease 0.
fn acquire(ttl: Duration) -> Command {
    Command::Acquire(Box::new(Acquire {
        lease: LeaseRecord::Hashed([0; 32]),
        ..Acquire::exclusive("a", ttl)
    }))
}

/// From this lease to the next.
fn amend(lease: u8, ttl: NewTtl) -> Command {
    let note = Note::new("new").expect("valid note");
    let (lease, new_lease, attributes) = ([lease; 32], [lease + 1; 32], key("new", None));
    Command::Amend(Box::new(Amend {
        name: name(),
        lease,
        new_lease,
        note,
        ttl,
        can_hand_over: false,
        attributes,
    }))
}

fn renew_by_token(token: u64) -> Command {
    Command::RenewByToken(Box::new(RenewByToken {
        name: name(),
        token: Token::new(token),
        ttl: 3 * TTL,
        attributes: Attributes::default(),
    }))
}

fn apply(machine: &mut Machine, command: Command) -> Answer {
    machine.apply(&Batch::at(Time::ZERO, vec![command])).answers.remove(0)
}

fn after(commands: Vec<Command>) -> Machine {
    let mut machine = Machine::new();
    machine.raise_format(FormatVersion::AMEND);
    machine.apply(&Batch::at(Time::ZERO, commands));
    machine
}

fn holder(machine: &Machine) -> FirstHolder {
    let Occupancy::Held(holder) = machine.occupancy(&name()) else { panic!("it is free") };
    holder
}

/// Also checks that nothing has changed.
fn refusal(machine: &mut Machine, command: Command) -> Refusal {
    let before = machine.snapshot();
    let Answer::Refused(refusal) = apply(machine, command) else { panic!("it was executed") };
    assert_eq!(machine.snapshot(), before);
    *refusal
}

#[test]
fn value_and_details_are_replaced_with_each_kind_of_ttl() {
    let exactly = NewTtl::Exactly { ttl: TTL / 2, if_expires_at: Time::ZERO + TTL };
    for (new, ttl) in [
        (NewTtl::Keep, TTL),
        (NewTtl::AtLeast(TTL / 2), TTL),
        (NewTtl::AtLeast(2 * TTL), 2 * TTL),
        (exactly, TTL / 2),
    ] {
        let machine = after(vec![with(acquire(TTL), key("old", Some("1"))), amend(0, new)]);
        let FirstHolder { token, redis_key, expires_in, .. } = holder(&machine);
        let expected = RedisKey { value: b"new"[..].into(), has_no_ttl: false, details: None };
        assert_eq!((token, redis_key, expires_in), (Token::new(1), Some(expected), ttl));
        assert_eq!(machine.next_deadline(), Some(Time::ZERO + ttl));
    }
}

#[test]
fn command_that_has_read_an_earlier_value_is_refused() {
    let mut machine = after(vec![with(acquire(TTL), key("new", None)), amend(0, NewTtl::Keep)]);
    let (caller, target) = (Acquire::exclusive("a", TTL).caller, Target::Lease([0; 32]));
    let renew = Renew {
        caller: caller.clone(),
        name: None,
        target,
        ttl: None,
        note: None,
        attributes: Attributes::default(),
    };
    let release =
        Release { caller, name: None, target, names: vec![], request: None, receipt: None };
    for late in [
        amend(0, NewTtl::Keep),
        Command::Renew(renew.into()),
        Command::Release(release.into()),
        renew_by_token(2),
    ] {
        assert!(matches!(refusal(&mut machine, late), Refusal::Lost(_)));
    }
    let late = amend(1, NewTtl::Exactly { ttl: TTL, if_expires_at: Time::ZERO });
    assert_eq!(refusal(&mut machine, late), Refusal::DeadlineChanged);
    apply(&mut machine, renew_by_token(1));
    assert_eq!(holder(&machine).expires_in, 3 * TTL);
}

#[test]
fn several_locks_and_an_invalid_ttl_are_refused() {
    let Command::Acquire(mut both) = acquire(TTL) else { unreachable!() };
    both.wants.extend(Acquire::exclusive("b", TTL).wants);
    let mut machine = after(vec![Command::Acquire(both)]);
    assert_eq!(refusal(&mut machine, amend(0, NewTtl::Keep)), Amend::SEVERAL_LOCKS);
    let invalid = refusal(&mut machine, amend(0, NewTtl::AtLeast(Duration::ZERO)));
    assert!(matches!(invalid, Refusal::Invalid { field: "ttl", .. }));
}

#[test]
fn key_without_stored_attributes_stays_without_a_ttl() {
    let machine = after(vec![acquire(limits::TTL_MAX), amend(0, NewTtl::Keep)]);
    assert!(holder(&machine).redis_key.is_some_and(|key| key.has_no_ttl));
}

#[test]
fn value_is_read_from_the_note_if_it_has_no_copy() {
    for details in [None, Some("1")] {
        let command = Command::Acquire(Box::new(Acquire {
            note: marks::redis_note(b"5%"),
            lease: LeaseRecord::Hashed(marks::redis_lease([0; 16])),
            attributes: Attributes { redis_value: None, ..key("", details) },
            ..Acquire::exclusive("a", TTL)
        }));
        let expected = holder(&after(vec![with(acquire(TTL), key("5%", details))])).redis_key;
        assert_eq!(holder(&after(vec![command])).redis_key, expected);
    }
}
