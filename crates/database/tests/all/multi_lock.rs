//! Requests for several locks, which are acquired one after the other.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tenure_core::{
    Acquire, Agreement, Answer, Break, Cancel, Command, Ended, Granted, HandOver, Lease,
    LeaseRecord, Life, NameScope, Owner, Reason, Refusal, Release, Renew, RequestId, RequestName,
    SessionHandle, Settled, StatedState, Statement, SubmitError, Target,
};
use tenure_database::{Database, Scope};
use tenure_store::StoreError;

use crate::faulty_store::{WriteFault, with_write_faults};
use crate::fixture::*;

fn for_long(acquire: Acquire) -> Acquire {
    Acquire { life: Life::Own(LONG), ..acquire }
}

fn both(life: Option<SessionHandle>) -> Acquire {
    let asked = for_long(of_many(&["a", "b"], acquire("a", LONG)));
    let asked = match life {
        Some(session) => in_session(asked, session),
        None => asked,
    };
    named(asked, "request-1")
}

async fn holders(coordinator: &Database, lock: &str) -> usize {
    coordinator.lock(&name(lock)).await.unwrap().holders.len()
}

async fn release_some(coordinator: &Database, lease: Lease, locks: &[&str]) -> Answer {
    let (target, names) = (Target::Lease(lease.hash()), locks.iter().map(|lock| name(lock)));
    let names = names.collect();
    let release =
        Release { caller: caller(), name: None, target, names, request: None, receipt: None };
    coordinator.submit(Command::Release(Box::new(release))).await.unwrap().answer
}

async fn release_all(coordinator: &Database, lease: Lease) -> Answer {
    release_some(coordinator, lease, &[]).await
}

/// The number of locks that a renewal renews.
async fn renew(coordinator: &Database, lease: Lease) -> usize {
    let target = Target::Lease(lease.hash());
    let renew = Renew {
        caller: caller(),
        name: None,
        target,
        ttl: Some(LONG),
        note: None,
        attributes: Default::default(),
    };
    match coordinator.submit(Command::Renew(Box::new(renew))).await.unwrap().answer {
        Answer::Renewed(renewed) => renewed.locks.len(),
        other => panic!("not renewed: {other:?}"),
    }
}

async fn hand_over(coordinator: &Database, of: &Granted, id: &str) -> Result<Granted, SubmitError> {
    let hand_over = HandOver {
        caller: caller(),
        name: Some(name("a")),
        lease: of.lease.unwrap().hash(),
        life: Some(Life::Own(LONG)),
        // Each attempt has its own.
        new_lease: LeaseRecord::Plain(lease()),
        request: RequestName::Client(RequestId::new(id).unwrap()),
    };
    match coordinator.submit(Command::HandOver(Box::new(hand_over))).await?.answer {
        Answer::Granted(granted) => Ok(*granted),
        other => panic!("not handed over: {other:?}"),
    }
}

/// A coordinator that cannot reach the record of `b`.
async fn without_lock_b(store: &std::sync::Arc<dyn tenure_store::Store>) -> Database {
    let without_lock_b = with_write_faults(store, |key| {
        let error = (key.as_str() == "locks/b").then(|| StoreError::Unavailable("cut".into()));
        WriteFault { error, ..WriteFault::default() }
    });
    coordinator(&without_lock_b, Scope::All).await
}

async fn break_one(coordinator: &Database, lock: &str) {
    let reason = Reason::new("a test").unwrap();
    let breaking =
        Break { caller: caller(), scope: NameScope::All, name: name(lock), reason, token: None };
    coordinator.submit(Command::Break(Box::new(breaking))).await.unwrap();
}

/// Clients send a new request after that. They would take `Lost` for the end of a grant that they never had.
#[tokio::test(start_paused = true)]
async fn request_is_finished_if_a_lock_is_broken_before_the_grant() {
    for is_noticed_while_waiting in [false, true] {
        let one = coordinator(&store(), Scope::All).await;
        let held = take(&one, for_long(acquire("b", Duration::ZERO))).await;
        let (_, outcome) = queue(&one, Acquire { life: Life::Own(TTL), ..both(None) }).await;
        break_one(&one, "a").await;
        if !is_noticed_while_waiting {
            release(&one, &held).await;
        }
        let Ok(Settled::Refused(refusal)) = outcome.await else { panic!("not refused") };
        assert!(
            matches!(
                *refusal,
                Refusal::RequestFinished { ended: Ended::Broken, force: Some(_), .. }
            ),
            "{refusal:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn session_of_a_client_that_died_in_the_queue_ends() {
    let store = store();
    let one = coordinator(&store, Scope::All).await;
    take(&one, for_long(acquire("b", Duration::ZERO))).await;
    let session = open(&one, TTL).await;
    let (_, outcome) = queue(&one, both(Some(session))).await;
    outcome.leave(true);
    tokio::time::sleep(TTL * 4).await;
    assert!(one.session(session.id).await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn repeated_request_gets_all_locks_after_a_wait() {
    let store = store();
    let (one, other) =
        (coordinator(&store, Scope::All).await, coordinator(&store, Scope::All).await);
    let held = take(&one, for_long(acquire("b", Duration::ZERO))).await;
    let three = || {
        let asked = of_many(&["a", "b", "c"], acquire("a", LONG));
        named(for_long(asked), "request-1")
    };
    let (_, first) = queue(&one, three()).await;
    first.leave(true);
    let (_, second) = queue(&other, three()).await;
    release(&one, &held).await;
    assert_eq!(granted(second).await.locks.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn unknown_outcome_after_a_wait_is_not_reported_as_cancelled() {
    let store = store();
    let faulty = with_write_faults(&store, |key| {
        let error = key.as_str().ends_with("/b").then(|| StoreError::Unknown("cut".into()));
        WriteFault { error, ..WriteFault::default() }
    });
    let one = coordinator(&faulty, Scope::All).await;
    let held = take(&one, for_long(acquire("a", Duration::ZERO))).await;
    let (_, outcome) = queue(&one, both(None)).await;
    release(&one, &held).await;
    let settled = outcome.await;
    assert!(settled.is_err(), "the client must repeat its request: {settled:?}");
}

#[tokio::test(start_paused = true)]
async fn wait_that_a_failure_has_undone_is_no_lost_write() {
    let one = without_lock_b(&store()).await;
    let session = open(&one, LONG).await;
    let first = named(in_session(acquire("a", Duration::ZERO), session), "seq-0001");
    release(&one, &take(&one, first).await).await;
    let held = take(&one, for_long(acquire("a", Duration::ZERO))).await;
    let (_, outcome) = queue(&one, named(both(Some(session)), "seq-0002")).await;
    release(&one, &held).await;
    assert!(outcome.await.is_err());
    assert_eq!(holders(&one, "a").await, 0);
    let stated = Statement {
        session: session.id,
        number: 2,
        name: name("a"),
        held: [].into(),
        state: StatedState::Waits,
    };
    assert_eq!(one.compare(&stated).await, Ok(Agreement::Ended));
}

#[tokio::test(start_paused = true)]
async fn refused_request_leaves_no_lock_held() {
    let one = coordinator(&store(), Scope::All).await;
    take(&one, for_long(acquire("b", Duration::ZERO))).await;
    let hour = Duration::from_secs(3600);
    let asked = Acquire { at_least: hour, ..of_many(&["a", "b"], acquire("a", Duration::ZERO)) };
    refused(&one, asked).await;
    take(&one, acquire("a", Duration::ZERO)).await;
}

#[tokio::test(start_paused = true)]
async fn refusal_removes_what_an_earlier_attempt_has_left() {
    let store = store();
    let one = coordinator(&store, Scope::All).await;
    let other = coordinator(&store, Scope::All).await;
    take(&one, for_long(acquire("c", Duration::ZERO))).await;
    let session = open(&one, LONG).await;
    let all = || of_many(&["a", "b", "c"], both(Some(session)));
    let _first_attempt = queue(&one, all()).await;
    // Only its first lock ends, as if the coordinator of that command had crashed.
    let cancel = Cancel {
        caller: caller(),
        names: vec![name("a")],
        session: Some(session),
        request: RequestId::new("request-1").unwrap(),
        attributes: Default::default(),
    };
    other.submit(Command::Cancel(Box::new(cancel))).await.unwrap();

    assert!(matches!(refused(&other, all()).await, Refusal::RequestFinished { .. }));
    assert_eq!(holders(&other, "b").await, 0);
    assert_eq!(other.lock(&name("c")).await.unwrap().queue_length, 0);
}

#[tokio::test(start_paused = true)]
async fn failed_attempt_leaves_the_rest_of_a_partly_delivered_grant() {
    let store = store();
    let cut = |is_cut: bool| {
        let error = is_cut.then(|| StoreError::Unavailable("cut".into()));
        WriteFault { error, ..WriteFault::default() }
    };
    // It acquires both locks, delivers the first, and crashes.
    let writes = AtomicUsize::new(0);
    let crashing = with_write_faults(&store, move |key| {
        cut(key.as_str().starts_with("locks/") && writes.fetch_add(1, Relaxed) >= 3)
    });
    let one = coordinator(&crashing, Scope::All).await;
    let attempt = || Command::Acquire(Box::new(both(None)));
    assert!(one.submit(attempt()).await.is_err());
    // It finds both, and fails to deliver the first.
    let writes = AtomicUsize::new(0);
    let failing = with_write_faults(&store, move |key| {
        cut(key.as_str() == "locks/a" && writes.fetch_add(1, Relaxed) >= 1)
    });
    let other = coordinator(&failing, Scope::All).await;
    assert!(other.submit(attempt()).await.is_err());
    assert_eq!((holders(&other, "a").await, holders(&other, "b").await), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn release_frees_the_remaining_locks_after_one_was_broken() {
    let one = coordinator(&store(), Scope::All).await;
    let granted = take(&one, both(None)).await;
    break_one(&one, "a").await;
    let answer = release_all(&one, granted.lease.unwrap()).await;
    assert!(matches!(answer, Answer::Refused(_)), "one was lost: {answer:?}");
    assert_eq!(holders(&one, "b").await, 0);
}

#[tokio::test(start_paused = true)]
async fn lease_is_renewed_completely_by_a_coordinator_that_observed_a_part() {
    let store = store();
    let one = coordinator(&store, Scope::All).await;
    let granted = take(&one, of_many(&["a", "b"], acquire("a", Duration::ZERO))).await;
    // Like a server that has observed the first lock, but not yet the second.
    let other = coordinator(&store, Scope::Own).await;
    refused(&other, acquire("a", Duration::ZERO)).await;
    renew(&other, granted.lease.unwrap()).await;
    tokio::time::sleep(TTL * 2).await;
    assert_eq!((holders(&one, "a").await, holders(&one, "b").await), (1, 1));
    release_all(&other, granted.lease.unwrap()).await;
    assert_eq!((holders(&one, "a").await, holders(&one, "b").await), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn late_attempt_does_not_undo_a_delivered_grant() {
    let store = store();
    let one = coordinator(&store, Scope::All).await;
    let late = without_lock_b(&store).await;
    let session = open(&one, LONG).await;
    take(&one, both(Some(session))).await;
    late.submit(Command::Acquire(Box::new(both(Some(session))))).await.unwrap_err();
    assert_eq!((holders(&one, "a").await, holders(&one, "b").await), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn refused_request_does_not_release_earlier_locks_of_its_owner() {
    let one = coordinator(&store(), Scope::All).await;
    let owner = Some(Owner::new("worker").unwrap());
    let again = |asked| Acquire { owner: owner.clone(), reentrant: true, ..for_long(asked) };
    take(&one, again(acquire("a", Duration::ZERO))).await;
    take(&one, for_long(acquire("b", Duration::ZERO))).await;
    let refusal = refused(&one, again(of_many(&["a", "b"], acquire("a", Duration::ZERO)))).await;
    assert!(matches!(refusal, Refusal::AlreadyHeld { .. }), "{refusal:?}");
    assert_eq!(holders(&one, "a").await, 1);
}

#[tokio::test(start_paused = true)]
async fn partial_transfer_is_completed_by_a_repeated_request() {
    let store = store();
    let (one, late) = (coordinator(&store, Scope::All).await, without_lock_b(&store).await);
    let old = take(&one, both(None)).await;
    let error = hand_over(&late, &old, "request-2").await.expect_err("`b` cannot be reached");
    assert_eq!(error, SubmitError::Unknown, "one half was transferred");
    let new = hand_over(&one, &old, "request-2").await.unwrap();
    assert_eq!(new.locks.len(), 2);
    release_all(&one, new.lease.unwrap()).await;
    assert_eq!((holders(&one, "a").await, holders(&one, "b").await), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn transferred_locks_can_be_transferred_again_by_another_coordinator() {
    let store = store();
    let (one, other) =
        (coordinator(&store, Scope::Own).await, coordinator(&store, Scope::Own).await);
    let first = take(&one, both(None)).await;
    let second = hand_over(&one, &first, "request-2").await.unwrap();
    assert_eq!(hand_over(&other, &second, "request-3").await.unwrap().locks.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn remaining_locks_are_renewed_after_a_partial_release() {
    let store = store();
    let (one, other) =
        (coordinator(&store, Scope::All).await, coordinator(&store, Scope::Own).await);
    let granted = take(&one, both(None)).await;
    let lease = granted.lease.unwrap();
    for _ in 0..2 {
        let released = release_some(&one, lease, &["a"]).await;
        assert!(
            matches!(&released, Answer::Released(released) if released.released),
            "{released:?}"
        );
    }
    // Later holders push the release out of the record.
    for _ in 0..20 {
        let next = take(&one, acquire("a", Duration::ZERO)).await;
        release(&one, &next).await;
    }
    assert_eq!((renew(&one, lease).await, renew(&other, lease).await), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn full_release_succeeds_after_a_failed_partial_release() {
    let store = store();
    let (one, late) = (coordinator(&store, Scope::All).await, without_lock_b(&store).await);
    let lease = take(&one, both(None)).await.lease.unwrap();
    let (target, names) = (Target::Lease(lease.hash()), vec![name("b")]);
    let some = Release {
        caller: caller(),
        name: Some(name("a")),
        target,
        names,
        request: None,
        receipt: None,
    };
    late.submit(Command::Release(Box::new(some))).await.expect_err("`b` cannot be reached");
    release_all(&one, lease).await;
    assert_eq!((holders(&one, "a").await, holders(&one, "b").await), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn long_wait_for_the_first_lock_does_not_make_the_request_a_late_copy() {
    let one = coordinator(&store(), Scope::All).await;
    let session = open(&one, LONG).await;
    let held = take(&one, for_long(acquire("a", Duration::ZERO))).await;
    let numbered =
        |number: usize, asked| named(in_session(asked, session), &format!("seq-{number:010}"));
    let (_, outcome) = queue(&one, numbered(2, of_many(&["a", "b"], acquire("a", LONG)))).await;
    // Meanwhile other parts of the program use the second lock.
    for number in 0..40 {
        let other = take(&one, numbered(2 * number + 1, acquire("b", Duration::ZERO))).await;
        release(&one, &other).await;
    }
    release(&one, &held).await;
    assert_eq!(granted(outcome).await.locks.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn cancel_frees_the_remaining_locks_after_one_was_broken() {
    let one = coordinator(&store(), Scope::All).await;
    take(&one, both(None)).await;
    break_one(&one, "a").await;
    let (names, request) = (vec![name("a"), name("b")], RequestId::new("request-1").unwrap());
    let cancel =
        Cancel { caller: caller(), names, session: None, request, attributes: Default::default() };
    one.submit(Command::Cancel(Box::new(cancel))).await.unwrap();
    assert_eq!(holders(&one, "b").await, 0);
}

#[tokio::test(start_paused = true)]
async fn at_least_counts_from_the_last_lock_and_survives_a_hand_over() {
    let server = coordinator(&store(), Scope::All).await;
    let at_least = Duration::from_secs(30);
    take(&server, Acquire { life: Life::Own(2 * at_least), ..acquire("b", LONG) }).await;
    let first = granted(queue(&server, Acquire { at_least, ..both(None) }).await.1).await;
    let hand_over = HandOver {
        caller: caller(),
        name: None,
        lease: first.lease.unwrap().hash(),
        life: None,
        new_lease: LeaseRecord::Plain(lease()),
        request: RequestName::Unnamed,
    };
    let answer = server.submit(Command::HandOver(hand_over.into())).await.unwrap().answer;
    let Answer::Granted(second) = answer else { panic!("{answer:?}") };
    release(&server, &second).await;
    for lock in ["a", "b"] {
        assert_eq!(server.lock(&name(lock)).await.unwrap().opens_in.as_secs(), 29, "{lock}");
    }
}
