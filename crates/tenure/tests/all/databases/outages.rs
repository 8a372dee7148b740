//! Outages of a database, and of servers over one.

use std::time::{Duration, Instant};

use tenure::{ConnectError, State, Tenure};
use tenure_test_databases::free_port;

use super::Database;
use crate::gaps::a_copy_follows;
use crate::world::{KEY, Server, soon};

#[tokio::test]
async fn an_unreachable_database_is_tried_until_the_timeout() {
    let (begun, at_most) = (Instant::now(), Duration::from_millis(400));
    let url = format!("redis://127.0.0.1:{}", free_port());
    let refused = soon(Tenure::at(&url).connect_timeout(at_most).connect()).await.unwrap_err();
    assert!(matches!(refused, ConnectError::Unreachable(_)), "{refused:?}");
    // The last delay may be as long as all before it.
    assert!(begun.elapsed() > at_most / 4, "{:?}", begun.elapsed());
}

#[tokio::test]
async fn locks_are_renewed_at_the_next_server_when_the_first_freezes() {
    let database = Database::sqlite();
    let (first, second) = (Server::start_over(&database.url), Server::start_over(&database.url));
    let url = format!("{},{}", first.url(), second.url());
    let connect = Tenure::at(&url).api_key(KEY).session_ttl(Duration::from_secs(12));
    let tenure = connect.connect().await.unwrap();
    let grant = tenure.lock("a").acquire().await.unwrap();
    // It accepts requests, but its answers never arrive.
    first.proxy.slow_answers(Duration::from_secs(3600));
    for _ in 0..3 {
        assert!(matches!(soon(grant.renewed()).await, State::Held { .. }));
    }
    soon(tenure.lock("b").acquire()).await.unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_follows_any_server_over_sqlite() {
    let database = Database::sqlite();
    a_copy_follows(Server::start_over(&database.url)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_follows_any_server_over_postgres() {
    let database = Database::postgres();
    a_copy_follows(Server::start_over(&database.url)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_follows_any_server_over_redis() {
    let database = Database::redis();
    a_copy_follows(Server::start_over(&database.url)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_follows_any_server_over_etcd() {
    let database = Database::etcd();
    a_copy_follows(Server::start_over(&database.url)).await;
}
