//! All calls, waits and streams of a program on one connection.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use tenure::api::{ActionName, ChangeEvent};
use tenure::{Event, Tenure, blocking};
use tenure_test_databases::proxy::Direction;

use crate::world::{KEY, SOON, Server, soon, until, watch};

#[tokio::test]
async fn waiters_share_a_connection_and_all_get_the_lock() {
    let server = Server::start("memory");
    let (one, two) = (server.client().await, server.client().await);
    let mut changes = watch(&two, "a").await;
    let holder = two.lock("a").acquire().await.unwrap();
    let waiting: Vec<_> = (0..400)
        .map(|_| {
            let one = one.clone();
            tokio::spawn(async move { one.lock("a").shared().acquire().await.unwrap() })
        })
        .collect();
    for _ in 0..400 {
        until(&mut changes, ActionName::Queued).await;
    }
    // Waiting requests do not delay other calls.
    one.lock("b").acquire().await.unwrap().release().await.unwrap();
    holder.release().await.unwrap();
    let grants = soon(try_join_all(waiting)).await.unwrap();
    assert_eq!(one.why("a").await.unwrap().holders.len(), 400);
    let connections = server.proxy.connections();
    // Those that two programs make before their shared connections are open, and a feed.
    assert!(connections <= 12, "{connections}");
    drop(grants);
}

#[tokio::test]
async fn a_server_without_websockets_serves_calls_waits_and_events() {
    let server = Server::start("memory");
    server.proxy.refuse_websockets();
    let (one, two) = (server.client().await, server.client().await);
    let holder = one.lock("a").acquire().await.unwrap();
    let waiting = tokio::spawn(async move { two.lock("a").acquire().await.unwrap() });
    let direct = server.direct_client().await;
    direct.admin().recall("a", Duration::from_secs(5), "please", None).await.unwrap();
    assert_eq!(soon(holder.recalled()).await.reason, "please");
    holder.release().await.unwrap();
    soon(waiting).await.unwrap().release().await.unwrap();
    // Acquires that may wait would share one call.
    let requests = (0..50).map(|lock| one.lock(&*format!("b/{lock}")).try_acquire());
    try_join_all(requests).await.unwrap();
    let connections = server.proxy.connections();
    assert!(
        connections > 12,
        "{connections}: calls at the same time have connections of their own"
    );
}

#[tokio::test]
async fn plain_requests_need_no_runtime_on_the_callers_thread() {
    let server = Server::start("memory");
    server.proxy.refuse_websockets();
    let (connect, (done, is_done)) = (server.connect(), tokio::sync::oneshot::channel());
    std::thread::spawn(move || {
        let tenure = blocking::Tenure::connect_to(connect).unwrap();
        done.send(tenure.lock("a").acquire().unwrap().release())
    });
    soon(is_done).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_release_of_a_busy_program_is_sent_while_its_executor_is_blocked() {
    let server = Server::start("memory");
    let other =
        blocking::Tenure::connect_to(Tenure::at(&server.direct_url()).api_key(KEY)).unwrap();
    let busy = server.direct_client().await;
    for round in 0..10 {
        let requests = (0..20).map(|lock| busy.lock(&*format!("{round}/{lock}")).acquire());
        let mut grants = try_join_all(requests).await.unwrap();
        let mut releasing = Box::pin(grants.remove(0).release());
        let _ = futures::poll!(&mut releasing);
        // Blocks the test's only thread.
        let _next = other.lock(&*format!("{round}/0")).wait(SOON).acquire().unwrap();
        try_join_all(grants.into_iter().map(|grant| grant.release())).await.unwrap();
    }
}

#[tokio::test]
async fn a_row_has_its_topic_on_every_connection() {
    let server = Server::start("memory");
    let table = server.client().await.table::<u64>("t").topic("größe");
    table.create("a", &7).await.unwrap();
    // The first calls have connections of their own, the later ones share one.
    for _ in 0..5 {
        let row = table.get("a").await.unwrap().unwrap();
        assert_eq!(row.topic.unwrap().as_str(), "größe");
    }
}

#[tokio::test]
async fn a_row_can_be_null_on_every_connection() {
    let server = Server::start("memory");
    let table = server.client().await.table::<Option<u64>>("t");
    for key in ["a", "b", "c"] {
        table.create(key, &None).await.unwrap();
        assert_eq!(table.get(key).await.unwrap().unwrap().value, None);
    }
}

#[tokio::test]
async fn a_reader_that_falls_behind_gets_every_change() {
    // The stream reads 256 of them ahead, and the others are more than the connection keeps.
    const ROWS: usize = 400;
    let server = Server::start("memory");
    let tenure = server.direct_client().await;
    let mut changes = tenure.changes().rows().stream().await.unwrap();
    let table = tenure.table::<String>("t");
    for row in 0..ROWS {
        let value = "x".repeat(if row < 300 { 1 } else { 100_000 });
        table.create(&row.to_string(), &value).await.unwrap();
    }
    for row in 0..ROWS {
        let event = soon(changes.next()).await.unwrap().unwrap();
        let Event::Change { change: ChangeEvent::Row { key, .. }, .. } = event else {
            panic!("row {row}: {event:?}")
        };
        assert_eq!(key.as_str(), row.to_string());
    }
}

#[tokio::test]
async fn a_lock_is_granted_and_released_once_wherever_a_request_is_cut() {
    cut_at_every_byte(Direction::Requests).await;
}

#[tokio::test]
async fn a_lock_is_granted_and_released_once_wherever_a_response_is_cut() {
    cut_at_every_byte(Direction::Responses).await;
}

/// Repeats an acquire and a release, and cuts the connection one byte later each time, until both are complete before.
async fn cut_at_every_byte(direction: Direction) {
    // Each cut costs the delay of a retry, so several clients share the positions.
    const CLIENTS: usize = 8;
    const CYCLE_BYTES_MAX: usize = 5_000;
    let clients = (0..CLIENTS).map(async |first| {
        let server = Server::start("memory");
        let (tenure, observer) = (server.client().await, server.direct_client().await);
        tenure.lock("warm").acquire().await.unwrap().release().await.unwrap();
        for bytes in (first..CYCLE_BYTES_MAX).step_by(CLIENTS) {
            let name = format!("{bytes:04}");
            server.proxy.cut_after(direction, bytes);
            let grant = soon(tenure.lock(&*name).acquire()).await.unwrap();
            let holders = observer.why(&*name).await.unwrap().holders;
            assert_eq!(holders[0].holder.token, grant.token(), "cut after {bytes} bytes");
            soon(grant.release()).await.unwrap();
            let lock = observer.why(&*name).await.unwrap();
            assert_eq!((lock.holders.len(), lock.history.len()), (0, 1), "cut after {bytes} bytes");
            if !server.proxy.has_cut() {
                return bytes;
            }
        }
        panic!("no cycle was complete within {CYCLE_BYTES_MAX} bytes");
    });
    let lengths = join_all(clients).await;
    assert!(lengths.iter().all(|bytes| *bytes > 200), "too few cuts: {lengths:?}");
}
