//! Clients of several servers over one database while one of the servers drains.

use std::time::Duration;

use tenure::api::ActionName;
use tenure::{Connect, State, Tenure};
use tenure_server::StoreText;

use super::Database;
use crate::encrypted::Files;
use crate::world::{KEY, Server, soon, until, wait_until, watch};

/// Longer than any test, so a server ends only because no client needs it.
const DRAIN: Option<Duration> = Some(Duration::from_secs(3600));

/// Drains a server, and expects that it ends soon and that all grants and waits of its clients go on at another one,
/// which `observer` is connected to.
async fn clients_move(
    server: &Server,
    operator: Tenure,
    observer: &Tenure,
    connect: impl Fn() -> Connect,
) {
    let holder = connect().connect().await.unwrap();
    let waiter = connect().connect().await.unwrap();
    let mut changes = watch(observer, "a").await;
    let with_session = holder.lock("a").acquire().await.unwrap();
    let with_ttl = holder.lock("b").ttl(Duration::from_secs(15)).acquire().await.unwrap();
    let token = with_session.token();
    let waiting = tokio::spawn(async move { waiter.lock("a").acquire().await.unwrap() });
    until(&mut changes, ActionName::Queued).await;
    // Leaves idle connections behind.
    soon(futures::future::join_all((0..8).map(|_| holder.why("a")))).await;

    operator.admin().drain(DRAIN).await.unwrap();
    operator.close().await.unwrap();
    wait_until(async || server.has_ended()).await;

    for grant in [&with_session, &with_ttl] {
        assert!(matches!(soon(grant.renewed()).await, State::Held { .. }));
    }
    assert_eq!(observer.why("a").await.unwrap().queue_length, 1, "the position is kept");
    with_session.release().await.unwrap();
    assert!(soon(waiting).await.unwrap().token() > token);
}

#[tokio::test]
async fn a_draining_server_ends_soon_because_its_clients_move_to_another() {
    let database = Database::sqlite();
    let (first, second) = (Server::start_over(&database.url), Server::start_over(&database.url));
    let url = format!("{},{}", first.direct_url(), second.direct_url());
    let connect = || Tenure::at(&url).api_key(KEY);
    let (operator, observer) = (first.direct_client().await, second.direct_client().await);
    clients_move(&first, operator, &observer, connect).await;
}

#[tokio::test]
async fn a_draining_server_stays_for_a_holder_that_knows_no_other() {
    let database = Database::sqlite();
    let (first, _second) = (Server::start_over(&database.url), Server::start_over(&database.url));
    let (operator, holder) = (first.direct_client().await, first.direct_client().await);
    let grant = holder.lock("a").acquire().await.unwrap();
    operator.admin().drain(DRAIN).await.unwrap();
    operator.close().await.unwrap();
    // Real time: a server that no client needs ends after two seconds.
    tokio::time::sleep(Duration::from_secs(8)).await;
    assert!(!first.has_ended(), "the holder still renews its lock there");
    grant.release().await.unwrap();
}

#[tokio::test]
async fn a_draining_server_does_not_stay_for_a_waiter() {
    let database = Database::sqlite();
    for server in [Server::start("disk"), Server::start_over(&database.url)] {
        let [operator, holder, waiter] = [(); 3].map(|()| server.direct_client());
        let (operator, holder, waiter) = (operator.await, holder.await, waiter.await);
        let mut changes = watch(&operator, "a").await;
        let grant = holder.lock("a").acquire().await.unwrap();
        let waiting = tokio::spawn(async move { waiter.lock("a").acquire().await });
        until(&mut changes, ActionName::Queued).await;
        operator.admin().drain(DRAIN).await.unwrap();
        grant.release().await.unwrap();
        wait_until(async || server.has_ended()).await;
        waiting.abort();
    }
}

/// An encrypted server over a database.
fn start_encrypted(database: &Database, files: &Files) -> Server {
    Server::start_in(tempfile::tempdir().unwrap(), "", |overrides| {
        (overrides.data, overrides.durability) = (None, None);
        overrides.store = Some(StoreText(database.url.clone()));
        overrides.tls_cert = Some(files.cert.clone());
        overrides.tls_key = Some(files.key.clone());
    })
}

#[tokio::test]
async fn an_encrypted_server_that_drains_ends_soon_because_its_clients_move_to_another() {
    let (dir, database) = (tempfile::tempdir().unwrap(), Database::sqlite());
    let files = Files::write(&dir);
    let (first, second) = (start_encrypted(&database, &files), start_encrypted(&database, &files));
    let connect_to = |url: &str| Tenure::at(url).api_key(KEY).ca(&files.ca);
    let encrypted = |server: &Server| server.direct_url().replace("http:", "https:");
    let [first_url, second_url] = [&first, &second].map(encrypted);
    let operator = connect_to(&first_url).connect().await.unwrap();
    let observer = connect_to(&second_url).connect().await.unwrap();
    let both = format!("{first_url},{second_url}");
    clients_move(&first, operator, &observer, || connect_to(&both)).await;
}
