//! Locks at one coordinator.

use std::time::Duration;

use futures::future::join_all;
use tenure_core::{
    Acquire, Answer, Caller, Command, Life, Note, Owner, Quota, Refusal, Renew, Settled, Target,
    limits,
};
use tenure_database::Scope;

use crate::fixture::*;

#[tokio::test(start_paused = true)]
async fn released_lock_is_acquired_again_with_a_higher_token() {
    let coordinator = coordinator(&store(), Scope::All).await;
    let first = take(&coordinator, acquire("a", Duration::ZERO)).await;
    assert!(matches!(refused(&coordinator, acquire("a", Duration::ZERO)).await, Refusal::Held(_)));
    assert!(matches!(release(&coordinator, &first).await, Answer::Released(_)));
    let second = take(&coordinator, acquire("a", Duration::ZERO)).await;
    assert!(second.token() > first.token());
}

#[tokio::test(start_paused = true)]
async fn acquire_and_release_cost_two_writes_and_no_read() {
    let coordinator = coordinator(&store(), Scope::Own).await;
    let first = take(&coordinator, acquire("a", Duration::ZERO)).await;
    release(&coordinator, &first).await;
    let (reads, writes) = (coordinator.metrics().reads(), coordinator.metrics().writes());
    let again = take(&coordinator, acquire("a", Duration::ZERO)).await;
    release(&coordinator, &again).await;
    assert_eq!(
        (coordinator.metrics().reads() - reads, coordinator.metrics().writes() - writes),
        (0, 2)
    );
}

#[tokio::test(start_paused = true)]
async fn grant_without_a_renewal_ends_after_its_ttl() {
    let coordinator = coordinator(&store(), Scope::All).await;
    let begun = tokio::time::Instant::now();
    take(&coordinator, acquire("a", Duration::ZERO)).await;
    let (_, outcome) = queue(&coordinator, acquire("a", Duration::from_secs(10))).await;
    granted(outcome).await;
    let waited = begun.elapsed();
    // The read before the grant, the write that ends it, and the timer's rounding.
    assert!(waited >= TTL && waited <= TTL + 4 * LATENCY, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn renewed_grant_stays() {
    let coordinator = coordinator(&store(), Scope::All).await;
    let held = take(&coordinator, acquire("a", Duration::ZERO)).await;
    for _ in 0..6 {
        tokio::time::sleep(TTL / 3).await;
        let renew = Renew {
            caller: caller(),
            name: Some(name("a")),
            target: Target::Lease(held.lease.expect("it is known").hash()),
            ttl: None,
            note: None,
            attributes: Default::default(),
        };
        let renewed =
            coordinator.submit(Command::Renew(Box::new(renew))).await.expect("is answered");
        assert!(matches!(renewed.answer, Answer::Renewed(_)), "{renewed:?}");
    }
    let view = coordinator.lock(&name("a")).await.expect("is read");
    assert_eq!(view.holders[0].holder.token, held.token());
}

#[tokio::test(start_paused = true)]
async fn waiters_are_served_in_order() {
    let coordinator = coordinator(&store(), Scope::All).await;
    let mut held = take(&coordinator, acquire("a", Duration::ZERO)).await;
    let mut outcomes = Vec::new();
    for place in 1..=5 {
        let (queued, outcome) = queue(&coordinator, acquire("a", Duration::from_secs(10))).await;
        assert_eq!(queued.position, place);
        outcomes.push(outcome);
    }
    for outcome in outcomes {
        release(&coordinator, &held).await;
        let next = granted(outcome).await;
        assert!(next.token() > held.token());
        held = next;
    }
}

#[tokio::test(start_paused = true)]
async fn wait_times_out() {
    let coordinator = coordinator(&store(), Scope::All).await;
    take(&coordinator, acquire("a", Duration::ZERO)).await;
    let (begun, wait) = (tokio::time::Instant::now(), Duration::from_millis(200));
    let (_, outcome) = queue(&coordinator, acquire("a", wait)).await;
    let settled = outcome.await;
    assert_eq!(begun.elapsed(), wait + LATENCY, "the wait, and the write that ends it");
    let Ok(Settled::Refused(refusal)) = settled else { panic!("{settled:?}") };
    assert!(matches!(*refusal, Refusal::TimedOut(_)), "{refusal:?}");
    assert_eq!(coordinator.lock(&name("a")).await.expect("is read").queue_length, 0);
}

#[tokio::test(start_paused = true)]
async fn client_that_stops_waiting_leaves_the_queue() {
    let coordinator = coordinator(&store(), Scope::All).await;
    let held = take(&coordinator, acquire("a", Duration::ZERO)).await;
    let (_, gone) = queue(&coordinator, acquire("a", Duration::from_secs(10))).await;
    let (_, next) = queue(&coordinator, acquire("a", Duration::from_secs(10))).await;
    drop(gone);
    release(&coordinator, &held).await;
    granted(next).await;
}

#[tokio::test(start_paused = true)]
async fn repeated_request_is_granted_once() {
    let coordinator = coordinator(&store(), Scope::All).await;
    let asked = named(acquire("a", Duration::ZERO), "request-1");
    let first = take(&coordinator, asked.clone()).await;
    let again = take(&coordinator, asked.clone()).await;
    assert_eq!((first.token(), first.lease), (again.token(), again.lease));
    release(&coordinator, &first).await;
    assert!(matches!(refused(&coordinator, asked).await, Refusal::RequestFinished { .. }));
}

#[tokio::test(start_paused = true)]
async fn several_locks_are_acquired_together_or_not_at_all() {
    let coordinator = coordinator(&store(), Scope::All).await;
    let held = take(&coordinator, acquire("b", Duration::ZERO)).await;
    let both = || of_many(&["c", "b", "a"], acquire("a", Duration::ZERO));
    assert!(matches!(refused(&coordinator, both()).await, Refusal::Held(_)));
    for free in ["a", "c"] {
        assert!(coordinator.lock(&name(free)).await.expect("is read").holders.is_empty());
    }
    release(&coordinator, &held).await;
    let all = take(&coordinator, both()).await;
    let names: Vec<&str> = all.locks.iter().map(|lock| lock.name.as_str()).collect();
    assert_eq!(names, ["c", "b", "a"]);
    release(&coordinator, &all).await;
    for free in ["a", "b", "c"] {
        assert!(coordinator.lock(&name(free)).await.expect("is read").holders.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn several_locks_are_waited_for_one_after_the_other() {
    let coordinator = coordinator(&store(), Scope::All).await;
    let a = take(&coordinator, acquire("a", Duration::ZERO)).await;
    let b = take(&coordinator, acquire("b", Duration::ZERO)).await;
    let both = of_many(&["b", "a"], acquire("a", Duration::from_secs(10)));
    let (_, outcome) = queue(&coordinator, both).await;
    release(&coordinator, &a).await;
    release(&coordinator, &b).await;
    assert_eq!(granted(outcome).await.locks.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn waiters_beyond_the_limit_of_a_record_are_rejected() {
    let coordinator = coordinator(&store(), Scope::All).await;
    take(
        &coordinator,
        Acquire { life: Life::Own(Duration::from_secs(60)), ..acquire("a", Duration::ZERO) },
    )
    .await;
    let mut outcomes = Vec::new();
    let asked = (0..=limits::RECORD_QUEUE_MAX)
        .map(|_| submit_acquire(&coordinator, acquire("a", Duration::from_secs(60))));
    let mut refused = 0;
    for reply in futures::future::join_all(asked).await {
        match reply.answer {
            Answer::Queued(_) => outcomes.push(reply.outcome),
            Answer::Refused(refusal) => {
                assert!(matches!(*refusal, Refusal::Limit(_)));
                refused += 1;
            }
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(refused, 1);
    let writes = coordinator.metrics().writes();
    assert!(writes < 40, "concurrent requests share writes: {writes} writes");
}

#[tokio::test(start_paused = true)]
async fn deadlock_is_rejected_with_its_cycle() {
    let coordinator = coordinator(&store(), Scope::All).await;
    let by = |lock: &str, owner: &str, wait: u64| Acquire {
        owner: Some(Owner::new(owner).expect("is an owner")),
        life: Life::Own(Duration::from_secs(60)),
        ..acquire(lock, Duration::from_secs(wait))
    };
    take(&coordinator, by("a", "one", 0)).await;
    take(&coordinator, by("b", "two", 0)).await;
    take(&coordinator, by("c", "three", 0)).await;
    let (_, _first) = queue(&coordinator, by("b", "one", 60)).await;
    let (_, _second) = queue(&coordinator, by("c", "two", 60)).await;
    let Refusal::Deadlock(cycle) = refused(&coordinator, by("a", "three", 60)).await else {
        panic!("no deadlock")
    };
    let members = cycle.members.iter();
    let members = members.map(|m| (m.owner.as_str(), m.name.as_str(), m.waits_for.as_str()));
    assert_eq!(
        members.collect::<Vec<_>>(),
        [("three", "c", "a"), ("one", "a", "b"), ("two", "b", "c")]
    );
    assert_eq!(coordinator.lock(&name("a")).await.expect("is read").queue_length, 0);
}

#[tokio::test(start_paused = true)]
async fn holder_can_renew_although_the_record_is_full() {
    let one = coordinator(&store(), Scope::All).await;
    let held = take(&one, lasting("a", Duration::ZERO)).await;
    let note = Note::new("n".repeat(1024)).unwrap();
    let big = || Acquire { note: Some(note.clone()), ..acquire("a", LONG) };
    let mut waiting = Vec::new();
    // What arrives together is written together: one by one, the growing record would be written a thousand times.
    let mut together = 32;
    let limit = loop {
        let replies = join_all((0..together).map(|_| submit_acquire(&one, big()))).await;
        let mut refused = None;
        for reply in replies {
            match reply.answer {
                Answer::Queued(_) => waiting.push(reply.outcome),
                other => refused = Some(other),
            }
        }
        match refused {
            Some(refused) if together == 1 => break refused,
            // There may still be room for some of them.
            Some(_) => together = 1,
            None => {}
        }
    };
    assert!(matches!(&limit, Answer::Refused(why) if matches!(**why, Refusal::Limit(_))));
    let target = Target::Lease(held.lease.unwrap().hash());
    let renew = Renew {
        caller: caller(),
        name: None,
        target,
        ttl: None,
        note: None,
        attributes: Default::default(),
    };
    let renew = one.submit(Command::Renew(Box::new(renew)));
    let (renewed, refused) = tokio::join!(renew, submit_acquire(&one, big()));
    assert!(matches!(renewed.unwrap().answer, Answer::Renewed(_)));
    assert!(matches!(refused.answer, Answer::Refused(_)));
}

#[tokio::test(start_paused = true)]
async fn quota_applies_to_all_locks_together() {
    let coordinator = coordinator(&store(), Scope::All).await;
    let limited = |lock: &str| {
        let quota = Quota { held_max: Some(2), ..Quota::default() };
        let caller = Caller { quota: Some(Box::new(quota)), ..caller() };
        Acquire { caller, ..acquire(lock, Duration::ZERO) }
    };
    let first = take(&coordinator, limited("a")).await;
    take(&coordinator, limited("b")).await;
    let refusal = refused(&coordinator, limited("c")).await;
    assert!(matches!(&refusal, Refusal::Limit(denied) if denied.max == 2), "{refusal:?}");
    release(&coordinator, &first).await;
    take(&coordinator, limited("c")).await;
}

#[tokio::test(start_paused = true)]
async fn record_of_a_busy_lock_stays_small() {
    let store = store();
    let coordinator = coordinator(&store, Scope::All).await;
    let note = || Note::new("4711@worker-17: invoice run").expect("is a note");
    for _ in 0..100 {
        let asked = Acquire { note: Some(note()), ..acquire("billing/42", Duration::ZERO) };
        let held = take(&coordinator, asked).await;
        release(&coordinator, &held).await;
    }
    let key = tenure_store::Key::new("locks/billing/42").expect("is a key");
    let tenure_store::Found::Row(row) = store.get(&key).await.expect("is read") else {
        panic!("no record")
    };
    assert!(row.value.len() < 1_900, "{} bytes", row.value.len());
}

#[tokio::test(start_paused = true)]
async fn lock_passes_a_waiter_whose_connection_broke() {
    let store = store();
    let (one, other) =
        (coordinator(&store, Scope::All).await, coordinator(&store, Scope::All).await);
    let hour = Duration::from_secs(3600);
    let held = take(&one, Acquire { life: Life::Own(hour), ..acquire("a", Duration::ZERO) }).await;
    // The client is killed: it sends no more keep-alives, but its session lives for another hour.
    let session = open(&one, hour).await;
    let killed = named(in_session(acquire("a", hour), session), "request-1");
    let (_, mut killed) = queue(&one, killed).await;
    killed.returning(true);
    let (_, next) = queue(&other, acquire("a", hour)).await;
    drop(killed);
    wait_until(async || {
        let view = other.lock(&name("a")).await.expect("is read");
        view.queue.first().is_some_and(|waiter| waiter.absent)
    })
    .await;
    release(&other, &held).await;
    granted(next).await;
}

#[tokio::test(start_paused = true)]
async fn disconnect_does_not_take_back_the_grant_of_the_repeated_request() {
    let server = coordinator(&store(), Scope::All).await;
    let held = take(&server, lasting("a", Duration::ZERO)).await;
    let request = named(lasting("a", LONG), "request-1");
    let (_, mut outcome) = queue(&server, request.clone()).await;
    outcome.returning(true);
    let in_next_batch = async {
        // Paused clock.
        tokio::time::sleep(LATENCY / 2).await;
        drop(outcome);
        tokio::join!(release(&server, &held), take(&server, request)).1
    };
    let (grant, _) = tokio::join!(in_next_batch, queue(&server, lasting("a", LONG)));
    tokio::time::sleep(2 * tenure_core::limits::WAITER_GRACE).await;
    let holders = server.lock(&name("a")).await.unwrap().holders;
    assert_eq!(holders[0].holder.token, grant.token());
}
