//! Several coordinators over one database: each serves any client.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use tenure_core::{
    Acquire, Answer, Break, Cancel, Claim, Command, Convert, Life, NameScope, Reason, Refusal,
    Settled, Want,
};
use tenure_database::{Event, Scope};
use tenure_runtime::{Moment, Runtime, TokioRuntime};

use crate::fixture::*;

#[tokio::test(start_paused = true)]
async fn lock_held_at_one_coordinator_is_refused_at_another() {
    let store = store();
    let (one, other) =
        (coordinator(&store, Scope::All).await, coordinator(&store, Scope::All).await);
    let held = take(&one, acquire("a", Duration::ZERO)).await;
    assert!(matches!(refused(&other, acquire("a", Duration::ZERO)).await, Refusal::Held(_)));
    let released = release(&other, &held).await;
    assert!(
        matches!(released, Answer::Released(_)),
        "each coordinator serves any client: {released:?}"
    );
    assert!(take(&one, acquire("a", Duration::ZERO)).await.token() > held.token());
}

#[tokio::test(start_paused = true)]
async fn release_wakes_a_waiter_at_another_coordinator() {
    for scope in [Scope::All, Scope::Own] {
        let store = store();
        let (one, other) = (coordinator(&store, scope).await, coordinator(&store, scope).await);
        let mut held = take(&one, acquire("a", Duration::ZERO)).await;
        for _ in 0..5 {
            let (_, outcome) = queue(&other, acquire("a", Duration::from_secs(10))).await;
            let begun = tokio::time::Instant::now();
            release(&one, &held).await;
            held = granted(outcome).await;
            // At most a conflict, a read and the release, and then the write that confirms the grant.
            assert!(begun.elapsed() <= 6 * LATENCY, "{:?}", begun.elapsed());
            release(&other, &held).await;
            held = take(&one, acquire("a", Duration::ZERO)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn waiter_of_a_stopped_coordinator_keeps_its_place_at_another() {
    let store = store();
    let (one, other) =
        (coordinator(&store, Scope::All).await, coordinator(&store, Scope::All).await);
    let held = take(
        &one,
        Acquire { life: Life::Own(Duration::from_secs(60)), ..acquire("a", Duration::ZERO) },
    )
    .await;
    let asked = named(acquire("a", Duration::from_secs(20)), "request-1");
    let (_, lost) = queue(&one, asked.clone()).await;
    let (_, behind) = queue(&other, acquire("a", Duration::from_secs(20))).await;
    one.stop().await;
    std::mem::forget(lost);
    let (queued, outcome) = queue(&other, asked).await;
    assert_eq!(queued.position, 1);
    release(&other, &held).await;
    let first = granted(outcome).await;
    release(&other, &first).await;
    assert!(granted(behind).await.token() > first.token());
}

#[tokio::test(start_paused = true)]
async fn session_continues_at_another_coordinator() {
    let store = store();
    let (one, other) =
        (coordinator(&store, Scope::All).await, coordinator(&store, Scope::All).await);
    let session = open(&one, TTL).await;
    let held = take(&one, in_session(acquire("a", Duration::ZERO), session)).await;
    one.stop().await;
    for _ in 0..6 {
        tokio::time::sleep(TTL / 3).await;
        other.submit(Command::KeepAlive { session }).await.expect("is answered");
    }
    let view = other.lock(&name("a")).await.expect("is read");
    assert_eq!(view.holders[0].holder.token, held.token());
}

#[tokio::test(start_paused = true)]
async fn grant_of_a_stopped_coordinator_expires() {
    let store = store();
    let (one, other) =
        (coordinator(&store, Scope::All).await, coordinator(&store, Scope::Own).await);
    take(&one, acquire("a", Duration::ZERO)).await;
    let session = open(&one, TTL).await;
    take(&one, in_session(acquire("b", Duration::ZERO), session)).await;
    one.stop().await;
    for lock in ["a", "b"] {
        let (_, outcome) = queue(&other, acquire(lock, Duration::from_secs(20))).await;
        granted(outcome).await;
    }
}

#[tokio::test(start_paused = true)]
async fn changes_of_another_coordinator_are_published_in_order() {
    let store = store();
    let (one, other) =
        (coordinator(&store, Scope::All).await, coordinator(&store, Scope::All).await);
    let mut changes = other.changes(None);
    let held = take(&one, acquire("a", Duration::ZERO)).await;
    release(&one, &held).await;
    let mut reported = Vec::new();
    while reported.len() < 2 {
        match changes.next().await {
            Event::Changes(more) => reported.extend(more),
            event => panic!("{event:?}"),
        }
    }
    assert!(reported[0].1.revision() < reported[1].1.revision());
    let mut again = other.changes(Some(reported[0].0.clone()));
    let Event::Changes(rest) = again.next().await else { panic!("changes are missing") };
    assert_eq!(rest[0].1, reported[1].1);
}

#[tokio::test(start_paused = true)]
async fn waiter_is_granted_the_lock_while_another_coordinator_gets_its_keep_alives() {
    let store = store();
    let (one, other) =
        (coordinator(&store, Scope::All).await, coordinator(&store, Scope::All).await);
    let held = take(
        &one,
        Acquire { life: Life::Own(Duration::from_secs(60)), ..acquire("a", Duration::ZERO) },
    )
    .await;
    let session = open(&one, TTL).await;
    let asked = in_session(acquire("a", Duration::from_secs(20)), session);
    let (_, outcome) = queue(&one, asked).await;
    for _ in 0..6 {
        tokio::time::sleep(TTL / 3).await;
        other.submit(Command::KeepAlive { session }).await.expect("is answered");
    }
    release(&other, &held).await;
    let reported = granted(outcome).await;
    assert!(reported.expires_in() >= TTL / 3, "{:?}", reported.expires_in());
}

#[tokio::test(start_paused = true)]
async fn servers_that_start_together_raise_one_epoch() {
    let store = store();
    let (one, other) =
        (coordinator(&store, Scope::All).await, coordinator(&store, Scope::All).await);
    let session = open(&one, Duration::from_secs(60)).await;
    take(&one, in_session(acquire("held", Duration::ZERO), session)).await;
    one.submit(Command::RaiseEpoch { epoch: 5 }).await.expect("is answered");
    let again = other.submit(Command::RaiseEpoch { epoch: 5 }).await.expect("is answered");
    assert!(matches!(again.answer, Answer::Refused(_)), "the epoch has begun");
    for coordinator in [&one, &other] {
        assert_eq!(coordinator.stats().await.unwrap().grants, 1, "held locks are still known");
    }
    let token = take(&other, acquire("a", Duration::ZERO)).await.token();
    assert!(token.get() >= 5 << tenure_core::limits::TOKEN_BITS, "{token:?}");
}

#[tokio::test(start_paused = true)]
async fn server_reports_a_lock_that_was_broken_before_it_started() {
    let store = store();
    let one = coordinator(&store, Scope::All).await;
    let session = open(&one, Duration::from_secs(60)).await;
    take(&one, in_session(acquire("a", Duration::ZERO), session)).await;
    let reason = Reason::new("a test").expect("is a text");
    let breaking =
        Break { caller: caller(), scope: NameScope::All, name: name("a"), reason, token: None };
    one.submit(Command::Break(Box::new(breaking))).await.expect("is answered");
    for coordinator in [coordinator(&store, Scope::All).await, one] {
        let kept = coordinator.submit(Command::KeepAlive { session }).await.expect("is answered");
        let Answer::KeptAlive(kept) = kept.answer else { panic!("{kept:?}") };
        assert_eq!(kept.lost.len(), 1, "{:?}", kept.lost);
    }
}

#[tokio::test(start_paused = true)]
async fn outdated_cycle_does_not_cause_a_rejection() {
    let store = store();
    let long = Duration::from_secs(60);
    let server = coordinator(&store, Scope::All).await;
    let program = coordinator(&store, Scope::Own).await;
    let (ours, theirs) = (open(&program, long).await, open(&server, long).await);
    take(&program, in_session(acquire("a", Duration::ZERO), ours)).await;
    let (_, waits) = queue(&server, in_session(acquire("a", long), theirs)).await;
    // The program observes the other client when it requests its lock again.
    refused(&program, acquire("a", Duration::ZERO)).await;
    waits.leave(false);
    wait_until(async || server.lock(&name("a")).await.unwrap().queue_length == 0).await;
    take(&server, in_session(acquire("b", Duration::ZERO), theirs)).await;
    drop(queue(&program, in_session(acquire("b", long), ours)).await);
}

#[tokio::test(start_paused = true)]
async fn idle_record_is_deleted_by_a_coordinator_that_only_observed_it() {
    let store = store();
    let one = coordinator(&store, Scope::All).await;
    let held = take(&one, acquire("a", Duration::ZERO)).await;
    release(&one, &held).await;
    one.stop().await;
    let _observer = coordinator(&store, Scope::All).await;
    let key = tenure_store::Key::new("locks/a").expect("is a key");
    let exists = async || matches!(store.get(&key).await, Ok(tenure_store::Found::Row(_)));
    tokio::time::sleep(Duration::from_secs(3_599)).await;
    assert!(exists().await, "it is kept for an hour");
    // The deletion has a jitter of up to two seconds.
    tokio::time::sleep(Duration::from_millis(3_010)).await;
    assert!(!exists().await);
}

#[tokio::test(start_paused = true)]
async fn hold_time_includes_the_time_before_a_coordinator_started() {
    const BEFORE: Duration = Duration::from_millis(300);
    let store = store();
    let asked = |wait| lasting("a", wait);
    // With one runtime, all coordinators have the same date.
    let runtime = Arc::new(TokioRuntime::current());
    let program = async || try_coordinator(&store, Scope::Own, runtime.clone()).await.unwrap();
    let held = take(&program().await, asked(Duration::ZERO)).await;
    tokio::time::sleep(BEFORE).await;
    // It writes the record, and has no earlier knowledge of it.
    let waiting = queue(&program().await, asked(Duration::from_secs(60))).await;
    let next = program().await;
    let Refusal::Held(by) = refused(&next, asked(Duration::ZERO)).await else { panic!("held") };
    assert!(by.holders[0].held_for >= BEFORE, "{by:?}");
    let view = next.lock(&name("a")).await.unwrap();
    assert!(view.holders[0].holder.held_for >= BEFORE, "{view:?}");
    let Answer::Released(released) = release(&next, &held).await else { panic!("not released") };
    assert!(released.held_for >= BEFORE, "{released:?}");
    drop(waiting);
}

/// A clock that is twice as fast as the others.
struct FastClock(TokioRuntime);

impl Runtime for FastClock {
    fn now(&self) -> Moment {
        Moment::from_micros(self.0.now().as_micros() * 2)
    }

    fn date(&self) -> SystemTime {
        self.0.date()
    }

    fn random(&self) -> u64 {
        self.0.random()
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.0.spawn(task);
    }

    fn sleep_until(&self, at: Moment) -> BoxFuture<'static, ()> {
        self.0.sleep_until(Moment::from_micros(at.as_micros().div_ceil(2)))
    }
}

#[tokio::test(start_paused = true)]
async fn upgrade_times_out_when_another_coordinator_ends_its_wait() {
    let store = store();
    let one = coordinator(&store, Scope::All).await;
    let fast = Arc::new(FastClock(TokioRuntime::current()));
    let _other = try_coordinator(&store, Scope::All, fast).await.unwrap();
    let shared = || {
        let wants = vec![Want { name: name("a"), claim: Claim::Shared }];
        let life = Life::Own(Duration::from_secs(60));
        Acquire { wants, life, ..acquire("a", Duration::ZERO) }
    };
    let (_reads, upgraded) = (take(&one, shared()).await, take(&one, shared()).await);
    let convert = Convert {
        caller: caller(),
        name: name("a"),
        lease: upgraded.lease.unwrap().hash(),
        to: Claim::Exclusive,
        if_token: None,
        wait: Duration::from_millis(900),
        attributes: Default::default(),
    };
    let reply = one.submit(Command::Convert(Box::new(convert))).await.unwrap();
    let settled = reply.outcome.expect("it waits").await.unwrap();
    let Settled::Refused(refusal) = settled else { panic!("{settled:?}") };
    assert!(matches!(*refusal, Refusal::TimedOut(_)), "{refusal:?}");
}

#[tokio::test(start_paused = true)]
async fn client_that_moved_to_another_coordinator_keeps_its_lock() {
    let store = store();
    let (one, other) =
        (coordinator(&store, Scope::All).await, coordinator(&store, Scope::All).await);
    let held = take(&other, lasting("a", Duration::ZERO)).await;
    let asked = named(lasting("a", LONG), "request-1");
    let (_, mut left) = queue(&one, asked.clone()).await;
    left.returning(true);
    let (_, outcome) = queue(&other, asked).await;
    release(&other, &held).await;
    let next = granted(outcome).await;
    // Only now the first coordinator notices that the connection is gone.
    drop(left);
    tokio::time::sleep(3 * tenure_core::limits::WAITER_GRACE).await;
    let view = other.lock(&name("a")).await.expect("is read");
    assert_eq!(view.holders[0].holder.token, next.token());
}

#[tokio::test(start_paused = true)]
async fn late_copy_of_a_cancelled_request_does_not_join_a_long_queue() {
    let store = store();
    let (one, other) =
        (coordinator(&store, Scope::All).await, coordinator(&store, Scope::All).await);
    take(&one, lasting("a", LONG)).await;
    let asked = |session| named(in_session(lasting("a", LONG), session), "seq-0000000001");
    let mut waiting = Vec::new();
    for _ in 0..20 {
        let session = open(&one, LONG).await;
        waiting.push((session, queue(&one, asked(session)).await));
    }
    let (session, (queued, _outcome)) = waiting.remove(0);
    let cancel = Cancel {
        caller: caller(),
        names: vec![name("a")],
        session: Some(session),
        request: queued.request,
        attributes: Default::default(),
    };
    other.submit(Command::Cancel(cancel.into())).await.unwrap();
    assert!(matches!(refused(&one, asked(session)).await, Refusal::RequestFinished { .. }));
}
