//! Tests of a machine with a single lock, used as the database backend uses it.

use std::time::Duration;

use tenure_core::*;

const NOW: Time = Time::from_micros(1_000_000);
const TTL: Duration = Duration::from_secs(10);

fn request(number: u8, owner: Option<&str>) -> Acquire {
    let id = RequestId::new(format!("request-{number}")).expect("valid request id");
    Acquire {
        lease: LeaseRecord::Plain(Lease::from_random([number; 32])),
        owner: owner.map(|owner| Owner::new(owner).expect("valid owner")),
        reentrant: owner.is_some(),
        request: RequestName::Client(id),
        ..Acquire::exclusive("a", TTL)
    }
}

fn apply(machine: &mut Machine, at: Time, requests: Vec<Acquire>) -> Vec<Answer> {
    let commands = requests.into_iter().map(|acquire| Command::Acquire(Box::new(acquire)));
    machine.apply(&Batch::at(at, commands.collect())).answers
}

#[test]
fn reentrant_acquire_changes_the_deadline_that_other_servers_observe() {
    let mut machine = Machine::new_single_record(0, 0);
    apply(&mut machine, NOW, vec![request(1, Some("worker"))]);
    let (before, body) = (machine.save().deadlines(NOW), machine.close());
    // Another server reads the record for the first time. For this server, no time has passed since.
    let mut machine = Machine::open(NOW, &body).expect("the record is readable");
    let answers = apply(&mut machine, NOW, vec![request(2, Some("worker"))]);
    assert!(matches!(&answers[..], [Answer::Granted(granted)] if granted.depth == 2));
    assert_ne!(
        machine.save().deadlines(NOW),
        before,
        "another server recognises the renewal by its deadline"
    );
}

#[test]
fn undone_reentrant_acquire_keeps_the_grant() {
    let mut machine = Machine::new_single_record(0, 0);
    let both = vec![request(1, Some("worker")), request(2, Some("worker"))];
    let answers = apply(&mut machine, NOW, both);
    let Answer::Granted(granted) = &answers[1] else { panic!("{answers:?}") };
    machine.undo(granted.ticket);
    let answers = apply(&mut machine, NOW, vec![request(3, None)]);
    assert!(matches!(answers[..], [Answer::Refused(_)]), "the lock is still held: {answers:?}");
}

#[test]
fn ended_session_gets_no_grant_and_starts_no_delay() {
    let secret = SessionSecret::from_random([5; 32]);
    let (id, key) = (SessionId(7), KeyName::new("local").expect("valid name"));
    let session = AttachedSession { id, secret, key, ttl: TTL, expires_in: TTL };
    let mut machine = Machine::new_single_record(0, 0);
    machine.attach_session(&session, NOW);
    let waits = Acquire {
        life: Life::Session(SessionHandle { id, secret }),
        wait: 10 * TTL,
        at_least: 100 * TTL,
        ..request(2, None)
    };
    apply(&mut machine, NOW, vec![request(1, None), waits]);
    let (held, _) = machine.save().deadlines(NOW)[0];
    let body = machine.close();
    // The grant and the session have both expired.
    let mut machine = Machine::open(NOW, &body).expect("the record is readable");
    machine.attach_ended_session(&session, NOW);
    machine.force_deadline(held);
    apply(&mut machine, NOW, vec![]);
    machine.end_attached_session(id, &SessionEnd::Expired);
    let answers = apply(&mut machine, NOW, vec![request(3, None)]);
    assert!(matches!(answers[..], [Answer::Granted(_)]), "{answers:?}");
}

#[test]
fn record_counts_shortenings() {
    let mut machine = Machine::new_single_record(0, 0);
    let acquire = request(1, None);
    let (name, lease) = (acquire.wants[0].name.clone(), acquire.lease.hash());
    apply(&mut machine, NOW, vec![acquire]);
    let shorten =
        Shorten { name, lease, ttl: TTL, if_expires_at: NOW + TTL, attributes: Default::default() };
    machine.apply(&Batch::at(NOW, vec![Command::Shorten(Box::new(shorten))]));
    let body = machine.close();
    assert_eq!(Machine::open(NOW, &body).expect("the record is readable").save().shortenings(), 1);
}

/// After lost writes, one server ends the wait, and another one then restores a state that still has the waiter.
#[test]
fn request_that_ended_after_a_loss_stays_ended_in_a_merge() {
    let waiter = |number| Acquire { wait: TTL / 4, ..request(number, None) };
    let mut stored = Machine::new_single_record(0, 0);
    apply(&mut stored, NOW, vec![request(1, None), waiter(2)]);
    let mut remembered = stored.clone();
    apply(&mut remembered, NOW, vec![waiter(3)]);
    let later = NOW + TTL / 2;
    apply(&mut stored, later, Vec::new());
    let times = MergeTimes { stored: later, remembered: later };
    let merged = stored.save().merge(&remembered.save(), times, |_| false);
    let mut machine = Machine::default();
    machine.load(&merged.into(), later, FormatVersion::LATEST);
    let answers = apply(&mut machine, later, vec![waiter(2)]);
    let finished = Refusal::RequestFinished { ended: Ended::TimedOut, token: None, force: None };
    assert_eq!(answers, [Answer::Refused(finished.into())]);
}
