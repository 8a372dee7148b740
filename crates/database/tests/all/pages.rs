//! Locks with many holders or waiters, whose tickets are in pages.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use parking_lot::Mutex;
use tenure_core::{Acquire, Answer, Claim, Granted, Lease, LeaseRecord, Refusal, Settled, Want};
use tenure_database::{Database, Outcome, Scope};
use tenure_store::{Expected, Key, Listed, Page, Prefix, Store, StoreError};
use tokio::time::{sleep, timeout};

use crate::faulty_store::{WriteFault, with_write_faults};
use crate::fixture::*;
use crate::foreign_records::put;

/// The holder and the waiters of the lock `a`.
struct Clients {
    holder: Granted,
    waiters: VecDeque<Outcome>,
}

impl Clients {
    async fn new(coordinator: &Database, waiters: usize) -> Self {
        let holder = take(coordinator, lasting("a", Duration::ZERO)).await;
        let mut clients = Clients { holder, waiters: VecDeque::new() };
        for _ in 0..waiters {
            clients.join(coordinator).await;
        }
        clients
    }

    async fn join(&mut self, coordinator: &Database) {
        self.waiters.push_back(queue(coordinator, lasting("a", LONG)).await.1);
    }

    async fn hand_over(&mut self, coordinator: &Database) {
        assert!(
            matches!(release(coordinator, &self.holder).await, Answer::Released(it) if it.released)
        );
        let next = granted(self.waiters.pop_front().unwrap()).await;
        assert!(next.token() > self.holder.token());
        self.holder = next;
    }

    async fn serve_all(&mut self, coordinator: &Database) {
        while !self.waiters.is_empty() {
            self.hand_over(coordinator).await;
        }
    }
}

fn shared() -> Acquire {
    Acquire {
        wants: vec![Want { name: name("a"), claim: Claim::Shared }],
        ..lasting("a", Duration::ZERO)
    }
}

async fn take_shared(coordinator: &Database, count: usize) -> Vec<Granted> {
    let mut holders = Vec::new();
    for _ in 0..count {
        holders.push(take(coordinator, shared()).await);
    }
    holders
}

async fn pages(store: &Arc<dyn Store>) -> Listed {
    store.list(&Prefix::new("pages/").unwrap(), Page { after: None, limit: 500 }).await.unwrap()
}

/// The bytes of all values that are written during some work.
async fn written_bytes(store: &Arc<dyn Store>, work: impl Future<Output = ()>) -> usize {
    let mut changes = store.watch(Prefix::new("").unwrap(), pages(store).await.cursor);
    work.await;
    let mut bytes = 0;
    while let Ok(change) = timeout(LATENCY, changes.next()).await {
        bytes += change.unwrap().unwrap().value.map_or(0, |value| value.len());
    }
    bytes
}

#[tokio::test(start_paused = true)]
async fn record_with_a_full_history_is_small() {
    let store = store();
    let server = coordinator(&store, Scope::All).await;
    let cycle =
        async || drop(release(&server, &take(&server, lasting("a", Duration::ZERO)).await).await);
    for _ in 0..20 {
        cycle().await;
    }
    let bytes = written_bytes(&store, cycle()).await;
    assert!(bytes < 900, "{bytes}");
    assert_eq!(server.lock(&name("a")).await.unwrap().history.len(), 8);
}

#[tokio::test(start_paused = true)]
async fn bytes_of_a_hand_over_do_not_follow_the_queue() {
    let bytes_with = async |waiters| {
        let store = store();
        let server = coordinator(&store, Scope::All).await;
        let mut clients = Clients::new(&server, waiters).await;
        let turns = async {
            for _ in 0..150 {
                clients.hand_over(&server).await;
                clients.join(&server).await;
                // The queue positions are extended several times.
                sleep(Duration::from_millis(100)).await;
            }
        };
        written_bytes(&store, turns).await
    };
    let (short, long) = (bytes_with(10).await, bytes_with(500).await);
    assert!(long < 2 * short, "{short}, {long}");
}

#[tokio::test(start_paused = true)]
async fn bytes_of_a_shared_grant_do_not_follow_the_holders() {
    let bytes_with = async |count| {
        let store = store();
        let server = coordinator(&store, Scope::All).await;
        let mut holders = take_shared(&server, count).await;
        let turns = async {
            for turn in 0..150 {
                let holder = &mut holders[turn * 37 % count];
                assert!(matches!(release(&server, holder).await, Answer::Released(_)));
                *holder = take(&server, shared()).await;
            }
        };
        written_bytes(&store, turns).await
    };
    let (few, many) = (bytes_with(10).await, bytes_with(500).await);
    assert!(many < 2 * few, "{few}, {many}");
}

#[tokio::test(start_paused = true)]
async fn queue_of_several_coordinators_is_served_in_order_and_leaves_no_page() {
    for scope in [Scope::All, Scope::Own] {
        let store = store();
        let both = [coordinator(&store, scope).await, coordinator(&store, scope).await];
        let mut clients = Clients::new(&both[0], 0).await;
        for waiter in 0..100 {
            clients.join(&both[waiter % 2]).await;
        }
        assert!((1..=4).contains(&pages(&store).await.rows.len()));
        clients.serve_all(&coordinator(&store, scope).await).await;
        wait_until(async || pages(&store).await.rows.is_empty()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn queue_is_served_although_no_page_can_be_written() {
    let store = with_write_faults(&store(), |key| {
        let full = StoreError::Full { why: "no new keys".into(), is_unknown: false };
        WriteFault {
            error: key.as_str().starts_with("pages/").then_some(full),
            ..Default::default()
        }
    });
    let server = coordinator(&store, Scope::All).await;
    Clients::new(&server, 30).await.serve_all(&server).await;
}

/// A server checks each page once within this time.
const PAGE_CHECK_TIME: Duration = Duration::from_secs(601);

/// Starts an acquire whose pages are written, and whose write of the record is delayed.
async fn start_delayed_acquire(store: &Arc<dyn Store>) -> Database {
    let stuck = with_write_faults(store, |key| {
        let before = if key.as_str() == "locks/a" { 2 * LONG } else { Duration::ZERO };
        WriteFault { before, ..Default::default() }
    });
    let program = coordinator(&stuck, Scope::Own).await;
    let _ = timeout(TTL, submit_acquire(&program, shared())).await;
    program
}

#[tokio::test(start_paused = true)]
async fn server_deletes_only_the_pages_that_a_writer_has_left_behind() {
    let store = store();
    let server = coordinator(&store, Scope::All).await;
    take_shared(&server, 25).await;
    let used = pages(&store).await.rows;
    let _program = start_delayed_acquire(&store).await;
    assert_eq!(pages(&store).await.rows.len(), used.len() + 1);
    sleep(PAGE_CHECK_TIME).await;
    assert_eq!(pages(&store).await.rows, used);
}

#[tokio::test(start_paused = true)]
async fn page_stays_while_a_delayed_write_can_still_refer_to_it() {
    let store = store();
    take_shared(&coordinator(&store, Scope::Own).await, 25).await;
    let refuses_record = with_write_faults(&store, |key| {
        let full = StoreError::Full { why: "no space".into(), is_unknown: false };
        WriteFault { error: (key.as_str() == "locks/a").then_some(full), ..Default::default() }
    });
    let _server = coordinator(&refuses_record, Scope::All).await;
    let used = pages(&store).await.rows.len();
    let _program = start_delayed_acquire(&store).await;
    sleep(2 * PAGE_CHECK_TIME).await;
    assert_eq!(pages(&store).await.rows.len(), used + 1);
}

#[tokio::test(start_paused = true)]
async fn lock_works_after_the_database_has_lost_a_page() {
    let store = store();
    let server = coordinator(&store, Scope::All).await;
    let mut clients = Clients::new(&server, 15).await;
    let (key, page) = pages(&store).await.rows.remove(0);
    store.write_if(&key, None, Expected::Revision(page.revision)).await.unwrap();
    let later = coordinator(&store, Scope::All).await;
    let view = later.lock(&name("a")).await.unwrap();
    assert_eq!((view.holders.len(), view.queue.len()), (1, 2));
    for lost in clients.waiters.drain(..13) {
        assert!(matches!(expect_soon(lost).await, Ok(Settled::Refused(_))));
    }
    clients.serve_all(&later).await;
}

#[tokio::test(start_paused = true)]
async fn lock_uses_the_keys_of_its_pages_again() {
    let keys = Arc::new(Mutex::new(BTreeSet::new()));
    let written = keys.clone();
    let store = with_write_faults(&store(), move |key| {
        written.lock().insert(key.clone());
        WriteFault::default()
    });
    let server = coordinator(&store, Scope::All).await;
    let mut clients = Clients::new(&server, 20).await;
    for _ in 0..1_000 {
        clients.hand_over(&server).await;
        clients.join(&server).await;
    }
    assert!((10..60).contains(&keys.lock().len()));
}

/// Each server extends its own queue positions, which pages do not contain. Some waiters leave from the middle.
#[tokio::test(start_paused = true)]
async fn positions_in_pages_are_extended_by_many_servers() {
    let store = store();
    let mut servers = Vec::new();
    for _ in 0..10 {
        servers.push(coordinator(&store, Scope::All).await);
    }
    let mut clients = Clients::new(&servers[0], 0).await;
    for turn in 0..60 {
        clients.join(&servers[turn % 10]).await;
        if turn % 4 == 3 {
            clients.waiters.remove(turn * 7 % clients.waiters.len()).unwrap().leave(false);
        }
    }
    sleep(Duration::from_secs(25)).await;
    let later = coordinator(&store, Scope::Own).await;
    assert_eq!(later.lock(&name("a")).await.unwrap().queue_length, 45);
    clients.serve_all(&later).await;
}

fn numbered(number: u8) -> Acquire {
    let lease = LeaseRecord::Plain(Lease::from_random([number; 32]));
    named(Acquire { lease, ..shared() }, &format!("request-{number}"))
}

/// The sample has the grants of the requests 0 to 19, of which the first three were released. It is never written again.
#[tokio::test(start_paused = true)]
async fn record_and_page_of_version_9_are_read() {
    let store = store();
    let sample: Vec<(&str, &[u8])> =
        postcard::from_bytes(include_bytes!("../written/format-9.records")).unwrap();
    for (key, value) in sample {
        put(&store, &Key::new(key).unwrap(), value).await;
    }
    let server = coordinator(&store, Scope::All).await;
    let view = server.lock(&name("a")).await.unwrap();
    assert_eq!((view.holders.len(), view.history.len()), (17, 3));
    let repeated = take(&server, numbered(3)).await;
    assert_eq!(repeated.locks[0].token, view.holders[0].holder.token);
    assert!(matches!(refused(&server, numbered(0)).await, Refusal::RequestFinished { .. }));
    let ended = Granted { lease: numbered(0).lease.plain(), ..repeated };
    assert!(matches!(release(&server, &ended).await, Answer::Released(_)));
}
