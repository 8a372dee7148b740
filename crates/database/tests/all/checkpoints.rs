//! Long TTLs end on time although servers restart.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tenure_core::{Acquire, Command, Life, Occupancy, Renew, Target};
use tenure_database::{Database, Scope};
use tokio::time::{Instant, sleep, sleep_until};

use crate::faulty_store::{WriteFault, with_write_faults};
use crate::fixture::*;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

fn for_a_minute(lock: &str) -> Acquire {
    Acquire { life: Life::Own(MINUTE), ..acquire(lock, Duration::ZERO) }
}

/// Occupies three locks for a minute, each in another way. Returns the earliest end.
async fn occupy(server: &Database) -> Instant {
    let end = Instant::now() + MINUTE;
    take(server, for_a_minute("own")).await;
    take(server, in_session(for_a_minute("session"), open(server, MINUTE).await)).await;
    release(server, &take(server, Acquire { at_least: MINUTE, ..for_a_minute("delay") }).await)
        .await;
    end
}

async fn available_at(server: &Database, at: Instant) -> [bool; 3] {
    // Paused clock.
    sleep_until(at).await;
    ["own", "session", "delay"]
        .map(|lock| server.observed_occupancy(&name(lock)) == Occupancy::Available)
}

#[tokio::test(start_paused = true)]
async fn restarts_do_not_start_a_ttl_again() {
    for count in [1, 2] {
        let (store, mut servers) = (store(), Vec::new());
        for _ in 0..count {
            servers.push(coordinator(&store, Scope::All).await);
        }
        let end = occupy(&servers[0]).await;
        for turn in 0..7 {
            sleep(8 * SECOND).await;
            servers[turn % count].stop().await;
            servers[turn % count] = coordinator(&store, Scope::All).await;
        }
        assert_eq!(available_at(&servers[0], end - LATENCY).await, [false; 3]);
        assert_eq!(available_at(&servers[0], end + 2 * SECOND).await, [true; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn crash_loses_only_the_time_since_the_last_checkpoint() {
    let store = store();
    let first = coordinator(&store, Scope::All).await;
    let end = occupy(&first).await;
    sleep(48 * SECOND).await;
    drop(first);
    let second = coordinator(&store, Scope::All).await;
    assert_eq!(available_at(&second, end - LATENCY).await, [false; 3]);
    assert_eq!(available_at(&second, end + 5 * SECOND).await, [true; 3]);
}

#[tokio::test(start_paused = true)]
async fn extension_after_a_checkpoint_gets_the_whole_ttl_and_causes_no_further_one() {
    let writes = Arc::new(AtomicUsize::new(0));
    let counted = writes.clone();
    let store = with_write_faults(&store(), move |_| {
        counted.fetch_add(1, Relaxed);
        WriteFault::default()
    });
    let first = coordinator(&store, Scope::All).await;
    let session = open(&first, MINUTE).await;
    take(&first, in_session(for_a_minute("session"), session)).await;
    let target = Target::Lease(take(&first, for_a_minute("own")).await.lease.unwrap().hash());
    sleep(35 * SECOND).await;
    writes.store(0, Relaxed);
    let end = Instant::now() + MINUTE;
    let renew = Renew {
        caller: caller(),
        name: None,
        target,
        ttl: None,
        note: None,
        attributes: Default::default(),
    };
    first.submit(Command::Renew(Box::new(renew))).await.unwrap();
    first.submit(Command::KeepAlive { session }).await.unwrap();
    sleep(MINUTE / 3 + 2 * SECOND).await;
    assert_eq!(writes.load(Relaxed), 2);
    first.stop().await;
    let second = coordinator(&store, Scope::All).await;
    assert_eq!(available_at(&second, end - LATENCY).await[..2], [false; 2]);
}

#[tokio::test(start_paused = true)]
async fn silent_database_does_not_prevent_a_stop() {
    let store = store();
    occupy(&coordinator(&store, Scope::Own).await).await;
    let silent =
        with_write_faults(&store, |_| WriteFault { before: LONG, ..WriteFault::default() });
    let server = coordinator(&silent, Scope::All).await;
    sleep(5 * SECOND).await;
    tokio::time::timeout(3 * SECOND, server.stop()).await.unwrap();
}
