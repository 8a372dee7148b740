//! Requests that wait: which connection gets the outcome, and what happens to the queue position when it is closed.

use std::time::Duration;

use tenure_core::{Acquire, Answer, Command, Life, RequestName, Settled};
use tenure_log::{Log, Options, Superseded};

use crate::clock::PausedClock;
use crate::commands::{acquire, granted, name, open, queued, release, session, submit, waiting};

#[tokio::test]
async fn released_lock_is_granted_to_the_next_waiter() {
    let log = Log::open(Options::memory()).await.unwrap();
    let first = granted(submit(&log, acquire("a", 1)).await);
    let reply = submit(&log, waiting("a", 2)).await;
    assert_eq!(queued(&reply).position, 1);
    log.submit(release(1)).await.unwrap();
    let Ok(Settled::Granted(next)) = reply.outcome.unwrap().await else { panic!("not granted") };
    assert!(next.token() > first.token());
}

#[tokio::test]
async fn request_can_be_queued_and_granted_in_one_batch() {
    let log = Log::open(Options::memory()).await.unwrap();
    granted(submit(&log, acquire("a", 1)).await);
    let commands = vec![Command::Acquire(Box::new(waiting("a", 2))), release(1)];
    let mut replies = log.submit_all(commands).await.unwrap();
    let outcome = replies.remove(0).outcome.unwrap();
    assert!(matches!(outcome.await, Ok(Settled::Granted(_))));
}

#[tokio::test]
async fn repeated_request_gets_the_outcome() {
    let log = Log::open(Options::memory()).await.unwrap();
    granted(submit(&log, acquire("a", 1)).await);
    let older = submit(&log, waiting("a", 2)).await;
    let newer = submit(&log, waiting("a", 2)).await;
    assert_eq!(queued(&older).ticket, queued(&newer).ticket);
    assert_eq!(older.outcome.unwrap().await, Err(Superseded));
    log.submit(release(1)).await.unwrap();
    assert!(matches!(newer.outcome.unwrap().await, Ok(Settled::Granted(_))));
}

#[tokio::test]
async fn disconnect_of_the_older_connection_keeps_the_queue_position() {
    let log = Log::open(Options::memory()).await.unwrap();
    granted(submit(&log, acquire("a", 1)).await);
    let older = submit(&log, waiting("a", 2)).await;
    let newer = submit(&log, waiting("a", 2)).await;
    drop(older);
    // The drop enqueues a command. It has been applied before the reply to a later one.
    log.submit(Command::Tick).await.unwrap();
    let queue = log.read(|machine| machine.lock(&name("a")).queue_length).await.unwrap();
    assert_eq!(queue, 1);
    drop(newer);
}

#[tokio::test]
async fn dropped_outcome_cancels_the_request() {
    let log = Log::open(Options::memory()).await.unwrap();
    granted(submit(&log, acquire("a", 1)).await);
    let unnamed = Acquire { request: RequestName::Unnamed, ..waiting("a", 2) };
    drop(submit(&log, unnamed).await);
    log.submit(Command::Tick).await.unwrap();
    let queue = log.read(|machine| machine.lock(&name("a")).queue_length).await.unwrap();
    assert_eq!(queue, 0);
}

#[tokio::test]
async fn queue_position_is_kept_if_the_client_may_return() {
    let log = Log::open(Options::memory()).await.unwrap();
    granted(submit(&log, acquire("a", 1)).await);
    let reply = submit(&log, waiting("a", 2)).await;
    reply.outcome.unwrap().leave(true);
    log.submit(Command::Tick).await.unwrap();
    let again = submit(&log, waiting("a", 2)).await;
    assert_eq!(queued(&again).position, 1);
    log.submit(release(1)).await.unwrap();
    assert!(matches!(again.outcome.unwrap().await, Ok(Settled::Granted(_))));
}

#[tokio::test]
async fn undelivered_grant_is_released() {
    let log = Log::open(Options::memory()).await.unwrap();
    granted(submit(&log, acquire("a", 1)).await);
    let unnamed = Acquire { request: RequestName::Unnamed, ..waiting("a", 2) };
    let reply = submit(&log, unnamed).await;
    // The connection closes between the grant and its delivery.
    log.submit(release(1)).await.unwrap();
    drop(reply);
    log.submit(Command::Tick).await.unwrap();
    let holders = log.read(|machine| machine.lock(&name("a")).holders.len()).await.unwrap();
    assert_eq!(holders, 0);
}

#[tokio::test]
async fn grant_delivered_to_a_newer_connection_survives_the_older_ones_disconnect() {
    let log = Log::open(Options::memory()).await.unwrap();
    granted(submit(&log, acquire("a", 1)).await);
    let older = submit(&log, waiting("a", 2)).await;
    log.submit(release(1)).await.unwrap();
    granted(submit(&log, waiting("a", 2)).await);
    // The server notices only now that the first connection is closed.
    older.outcome.unwrap().leave(false);
    log.submit(Command::Tick).await.unwrap();
    let holders = log.read(|machine| machine.lock(&name("a")).holders.len()).await.unwrap();
    assert_eq!(holders, 1);
}

#[tokio::test]
async fn queued_request_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).await;
    granted(submit(&log, acquire("a", 1)).await);
    let reply = submit(&log, waiting("a", 2)).await;
    let ticket = queued(&reply).ticket;
    // The process ends while the client waits.
    std::mem::forget(reply);
    log.stop().await;
    drop(log);
    let log = open(dir.path()).await;
    let again = submit(&log, waiting("a", 2)).await;
    assert_eq!(queued(&again).ticket, ticket);
    log.submit(release(1)).await.unwrap();
    assert!(matches!(again.outcome.unwrap().await, Ok(Settled::Granted(_))));
}

#[tokio::test]
async fn lock_skips_a_disconnected_waiter_in_a_session() {
    let log = Log::open(Options::memory()).await.unwrap();
    let life = Life::Session(session(&log, 9, Duration::from_secs(3_600)).await);
    granted(submit(&log, acquire("a", 1)).await);
    let mut gone = submit(&log, Acquire { life, ..waiting("a", 2) }).await.outcome.unwrap();
    gone.returning(true);
    let there = submit(&log, waiting("a", 3)).await;
    drop(gone);
    log.submit(release(1)).await.unwrap();
    assert!(matches!(there.outcome.unwrap().await, Ok(Settled::Granted(_))));
    let again = submit(&log, Acquire { life, ..waiting("a", 2) }).await;
    assert_eq!(queued(&again).position, 1, "it has kept its place");
    log.submit(release(3)).await.unwrap();
    assert!(matches!(again.outcome.unwrap().await, Ok(Settled::Granted(_))));
}

#[tokio::test]
async fn client_that_repeats_its_request_at_once_is_not_skipped() {
    let log = Log::open(Options::memory()).await.unwrap();
    let life = Life::Session(session(&log, 9, Duration::from_secs(3_600)).await);
    granted(submit(&log, acquire("a", 1)).await);
    let polls = submit(&log, Acquire { life, ..waiting("a", 2) }).await;
    let behind = submit(&log, waiting("a", 3)).await;
    polls.outcome.unwrap().leave(true);
    log.submit(release(1)).await.unwrap();
    granted(submit(&log, Acquire { life, ..waiting("a", 2) }).await);
    drop(behind);
}

#[tokio::test]
async fn waiters_in_sessions_count_as_disconnected_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).await;
    let life = Life::Session(session(&log, 9, Duration::from_secs(3_600)).await);
    granted(submit(&log, acquire("a", 1)).await);
    std::mem::forget(submit(&log, Acquire { life, ..waiting("a", 2) }).await);
    log.stop().await;
    drop(log);
    let log = open(dir.path()).await;
    let absent = log.read(|machine| machine.lock(&name("a")).queue[0].absent).await;
    assert_eq!(absent, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn grant_ends_when_its_ttl_expires() {
    let _clock = PausedClock::install();
    let log = Log::open(Options::memory()).await.unwrap();
    let short = Acquire {
        life: tenure_core::Life::Own(std::time::Duration::from_millis(100)),
        ..acquire("a", 1)
    };
    granted(submit(&log, short).await);
    let reply = submit(&log, waiting("a", 2)).await;
    // No command arrives: a tick ends the first grant.
    assert!(matches!(reply.outcome.unwrap().await, Ok(Settled::Granted(_))));
    let late = log.submit(release(1)).await.unwrap();
    assert!(matches!(late.answer, Answer::Refused(_)));
}
