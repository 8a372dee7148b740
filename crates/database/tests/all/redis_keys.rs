//! Grants of the Redis port, which a client can use although it has received no reply.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tenure_core::{
    Acquire, Amend, Answer, Command, LeaseRecord, NewTtl, Note, Occupancy, Receipt, Release, Renew,
    RenewByToken, SubmitError, Target,
};
use tenure_database::{Database, Scope};
use tenure_store::{Store, StoreError};

use crate::faulty_store::{WriteFault, with_write_faults};
use crate::fixture::*;

const REDIS_LEASE: [u8; 32] = *b"any random bytesno lease: named.";
const TARGET: Target = Target::Lease(REDIS_LEASE);

fn acquire_both() -> Command {
    let one = Acquire { lease: LeaseRecord::Hashed(REDIS_LEASE), ..lasting("a", Duration::ZERO) };
    Command::Acquire(Box::new(named(of_many(&["a", "b"], one), "request-1")))
}

fn renew(lock: &str) -> Command {
    Command::Renew(Box::new(Renew {
        caller: caller(),
        name: Some(name(lock)),
        target: TARGET,
        ttl: Some(LONG),
        note: None,
        attributes: Default::default(),
    }))
}

fn amend(lock: &str) -> Command {
    let (note, mut new_lease) = (Note::new("new").unwrap(), REDIS_LEASE);
    new_lease[0] += 1;
    Command::Amend(Box::new(Amend {
        name: name(lock),
        lease: REDIS_LEASE,
        new_lease,
        note,
        ttl: NewTtl::Keep,
        can_hand_over: true,
        attributes: Default::default(),
    }))
}

async fn answer(coordinator: &Database, command: Command) -> Answer {
    coordinator.submit(command).await.unwrap().answer
}

async fn is_held(coordinator: &Database, lock: &str) -> bool {
    matches!(occupancy(coordinator, &name(lock)).await.unwrap(), Occupancy::Held(_))
}

/// A coordinator whose writes of `b` fail, after this number of good ones.
async fn failing_at_b(store: &Arc<dyn Store>, good_writes: usize) -> Database {
    let writes = AtomicUsize::new(0);
    let store = with_write_faults(store, move |key| {
        let fails = key.as_str() == "locks/b" && writes.fetch_add(1, Relaxed) >= good_writes;
        WriteFault {
            error: fails.then(|| StoreError::Unavailable("cut".into())),
            ..WriteFault::default()
        }
    });
    coordinator(&store, Scope::Own).await
}

#[tokio::test(start_paused = true)]
async fn acquire_is_undone_only_until_its_last_key_is_written() {
    for (good_writes, stays) in [(0, false), (1, true)] {
        let server = failing_at_b(&store(), good_writes).await;
        server.submit(acquire_both()).await.unwrap_err();
        assert_eq!([is_held(&server, "a").await, is_held(&server, "b").await], [stays; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn acquire_stays_if_its_last_write_gets_no_response() {
    let store = store();
    let slow = with_write_faults(&store, |key| {
        let after = if key.as_str() == "locks/b" { LONG } else { Duration::ZERO };
        WriteFault { after, ..WriteFault::default() }
    });
    let server = coordinator(&slow, Scope::Own).await;
    assert_eq!(server.submit(acquire_both()).await.unwrap_err(), SubmitError::Unknown);
    assert!(is_held(&server, "a").await && is_held(&server, "b").await);
}

#[tokio::test(start_paused = true)]
async fn key_that_a_client_has_changed_is_not_undone() {
    for change in [renew("a"), amend("a")] {
        let store = store();
        let (first, second) =
            (failing_at_b(&store, 0).await, coordinator(&store, Scope::All).await);
        let (acquired, changed) = tokio::join!(first.submit(acquire_both()), async {
            wait_until(async || is_held(&second, "a").await).await;
            answer(&second, change).await
        });
        assert!(acquired.is_err() && matches!(changed, Answer::Renewed(_)), "{changed:?}");
        assert!(is_held(&second, "a").await);
    }
}

#[tokio::test(start_paused = true)]
async fn ended_key_does_not_affect_the_other() {
    let server = coordinator(&store(), Scope::All).await;
    let Answer::Granted(both) = answer(&server, acquire_both()).await else {
        panic!("not granted")
    };
    assert_eq!(answer(&server, amend("b")).await, Answer::Refused(Amend::SEVERAL_LOCKS.into()));
    let (token, attributes) = (both.locks[1].token, Default::default());
    let longer = RenewByToken { name: name("b"), token, ttl: 2 * LONG, attributes };
    answer(&server, Command::RenewByToken(longer.into())).await;
    // Paused clock.
    tokio::time::sleep(LONG + TTL).await;
    assert!(matches!(answer(&server, renew("a")).await, Answer::Refused(_)));
    assert!(matches!(answer(&server, renew("b")).await, Answer::Renewed(_)));
    let names = vec![name("a"), name("b")];
    let release = Release {
        caller: caller(),
        name: Some(name("a")),
        target: TARGET,
        names,
        request: None,
        receipt: None,
    };
    let released = answer(&server, Command::Release(Box::new(release))).await;
    assert!(matches!(&released, Answer::Released(it) if it.locks.len() == 1), "{released:?}");
    assert!(!is_held(&server, "b").await);
}

#[tokio::test(start_paused = true)]
async fn new_token_and_receipt_are_known_at_another_server() {
    let (store, a) = (store(), name("a"));
    let (server, other) =
        (coordinator(&store, Scope::All).await, coordinator(&store, Scope::All).await);
    let lease = LeaseRecord::Hashed(REDIS_LEASE);
    let old = take(&server, Acquire { lease, ..lasting("a", Duration::ZERO) }).await.token();
    answer(&server, amend("a")).await;
    let Ok(Occupancy::Held(new)) = occupancy(&other, &a).await else { panic!("it is free") };
    assert!(new.token > old);
    assert_eq!(other.check(&a, old).await, Ok((false, Some(new.token))));
    let receipt = Receipt::new(&caller().key, &a, b"unlock");
    for (lease, is_held) in [(REDIS_LEASE, false), (new.hashed_lease.unwrap(), true)] {
        let (name, target) = (Some(a.clone()), Target::Lease(lease));
        let release = Release {
            caller: caller(),
            name,
            target,
            names: vec![],
            request: None,
            receipt: Some(receipt),
        };
        answer(&server, Command::Release(release.into())).await;
        assert_eq!(other.has_receipt(&a, receipt).await, Ok(is_held));
    }
    // Paused clock.
    tokio::time::sleep(tenure_core::limits::RECEIPT_RETENTION).await;
    take(&other, lasting("a", Duration::ZERO)).await;
    assert_eq!(server.has_receipt(&a, receipt).await, Ok(true));
}
