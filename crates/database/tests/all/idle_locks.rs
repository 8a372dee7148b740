//! Many names that are no longer used: what a server knows of them, and how it deletes them.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::{StreamExt, stream};
use tenure_core::{Acquire, Claim, Page, Permits, Want, Weight};
use tenure_database::{Database, Scope};
use tenure_store::{Expected, Found, Key, Prefix, Store};
use tokio::time::{Instant, sleep, sleep_until};

use crate::fixture::*;
use crate::pooled_store::PooledStore;

const SECOND: Duration = Duration::from_secs(1);
const RETENTION: Duration = Duration::from_secs(3_600);
/// More than a server keeps decoded.
const NAMES: usize = 1_500;

async fn start(pool: &Arc<PooledStore>) -> Database {
    coordinator(&(pool.clone() as Arc<dyn Store>), Scope::All).await
}

/// Keeps the pool busy.
async fn use_names(server: &Database, numbers: Range<usize>) {
    let cycle = async |number| {
        let grant = take(server, lasting(&format!("order/{number}"), LONG)).await;
        release(server, &grant).await;
    };
    stream::iter(numbers).for_each_concurrent(32, cycle).await;
}

async fn idle_count(server: &Database) -> usize {
    server.stats().await.unwrap().idle
}

#[tokio::test(start_paused = true)]
async fn idle_lock_gives_the_same_answers_without_its_decoded_record() {
    let pool = PooledStore::new(LATENCY);
    let server = start(&pool).await;
    let claim = Claim::permits(Permits::new(3).unwrap(), Weight::ONE).unwrap();
    let semaphore =
        Acquire { wants: vec![Want { name: name("a/3"), claim }], ..lasting("a", LONG) };
    release(&server, &take(&server, semaphore).await).await;
    let grant = take(&server, of_many(&["a/1", "a/2"], lasting("a", LONG))).await;
    release(&server, &grant).await;
    let answers = async |server: &Database| {
        let reads = pool.lock_reads.load(Relaxed);
        let listed = server.locks(&Page::by_name("a/", "", 10)).await.unwrap();
        let (found, occupancy) =
            (server.scan("a/", "", None), server.observed_occupancy(&name("a/3")));
        let names = server.names_of_lease(None, &grant.lease.unwrap().hash()).await.unwrap();
        let reads = pool.lock_reads.load(Relaxed) - reads;
        let history = server.lock(&name("a/3")).await.unwrap().history.len();
        (format!("{:?}", (listed, found, occupancy, names, history)), reads)
    };
    let (before, reads) = answers(&server).await;
    assert_eq!(reads, 0);
    use_names(&server, 0..NAMES).await;
    for server in [server, start(&pool).await] {
        assert_eq!(answers(&server).await, (before.clone(), 2), "only the lease needs reads");
        assert_eq!(idle_count(&server).await, NAMES + 3);
    }
}

#[tokio::test(start_paused = true)]
async fn resync_reads_only_what_the_list_lacks() {
    let pool = PooledStore::new(LATENCY);
    let server = start(&pool).await;
    use_names(&server, 0..NAMES).await;
    pool.lock_reads.store(0, Relaxed);
    pool.resync.notify_waiters();
    for number in [0, NAMES - 1] {
        let key = Key::new(&format!("locks/order/{number}")).unwrap();
        let Ok(Found::Row(row)) = pool.memory.get(&key).await else { panic!("it was used") };
        pool.memory.write_if(&key, None, Expected::Revision(row.revision)).await.unwrap();
    }
    sleep(10 * SECOND).await;
    assert_eq!((idle_count(&server).await, pool.lock_reads.load(Relaxed)), (NAMES - 2, 2));
}

#[tokio::test(start_paused = true)]
async fn two_servers_share_a_paced_deletion() {
    let pool = PooledStore::new(LATENCY);
    let first = start(&pool).await;
    use_names(&first, 0..2 * NAMES).await;
    open(&first, SECOND).await;
    let delayed = Acquire { at_least: SECOND, ..lasting("delayed", LONG) };
    release(&first, &take(&first, delayed).await).await;
    drop(first);
    let (one, other) = tokio::join!(start(&pool), start(&pool));
    sleep(RETENTION).await;
    // A read does not postpone a deletion. A use does.
    for server in [&one, &other] {
        server.lock(&name("order/0")).await.unwrap();
    }
    use_names(&one, 1..2).await;
    sleep(2 * SECOND).await;
    assert!(pool.deletions.load(Relaxed) < NAMES);
    wait_until(async || (idle_count(&one).await, idle_count(&other).await) == (1, 1)).await;
    sleep(10 * SECOND).await;
    assert!(pool.deletions.load(Relaxed) < 2 * NAMES * 11 / 10);
    let page = tenure_store::Page { after: None, limit: 10 };
    let left = pool.memory.list(&Prefix::new("").unwrap(), page).await.unwrap().rows;
    assert_eq!(Vec::from_iter(left.iter().map(|(key, _)| key.as_str())), ["locks/order/1", "meta"]);
}

#[tokio::test(start_paused = true)]
async fn deletion_keeps_up_with_clients_that_fill_the_pool() {
    let pool = PooledStore::new(LATENCY);
    let server = start(&pool).await;
    let due_at = Instant::now() + RETENTION + SECOND;
    use_names(&server, 0..3 * NAMES).await;
    sleep_until(due_at).await;
    use_names(&server, 3 * NAMES..5 * NAMES).await;
    let idle = idle_count(&server).await;
    assert!(idle <= 3 * NAMES, "{idle}");
}
