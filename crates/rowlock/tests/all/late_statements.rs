//! Statements that arrive after the client has given them up, and the number of statements that a lock takes.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use tenure_rowlock::{AtomicKey, Database, Engine, Error, Refusal, Rows, Take};
use tenure_test_databases::loopback;
use tenure_test_databases::proxy::Proxy;

use crate::fixture::{Fixture, Server, eventually, ours, resources};

/// A time to live with which no heartbeat is sent during a test, because the proxy counts requests.
const QUIET: Duration = Duration::from_secs(3_600);

/// A proxy to a database that counts requests, and can hold them back.
struct CountingProxy {
    tcp: Proxy,
    passed: Arc<AtomicUsize>,
    limit: Arc<(Mutex<usize>, Condvar)>,
}

impl CountingProxy {
    fn to(server: u16) -> Self {
        let passed = Arc::new(AtomicUsize::new(0));
        let limit = Arc::new((Mutex::new(usize::MAX), Condvar::new()));
        let (counter, shared) = (passed.clone(), limit.clone());
        // A client sends its next request after the response to the last one, so each chunk is one request.
        let admit = move |_: &[u8]| {
            let (limit, raised) = &*shared;
            let is_reached = |limit: &mut usize| counter.load(Ordering::SeqCst) >= *limit;
            let _limit = raised.wait_while(limit.lock().unwrap(), is_reached).unwrap();
            counter.fetch_add(1, Ordering::SeqCst);
        };
        let tcp = Proxy::start(loopback(server), move |flow| flow.forward_after(&admit));
        CountingProxy { tcp, passed, limit }
    }

    /// Lets this many further requests pass, and holds back the rest.
    fn hold_after(&self, requests: usize) {
        *self.limit.0.lock().unwrap() = self.passed.load(Ordering::SeqCst) + requests;
    }

    /// Forwards the requests that were held back, even if their client has disconnected.
    fn let_go(&self) {
        *self.limit.0.lock().unwrap() = usize::MAX;
        self.limit.1.notify_all();
    }

    /// Counts the requests of an operation.
    async fn count(&self, act: impl Future<Output = ()>) -> usize {
        let before = self.passed.load(Ordering::SeqCst);
        act.await;
        self.passed.load(Ordering::SeqCst) - before
    }
}

/// Rows that are accessed through the proxy. When the proxy holds back requests, the client reconnects
/// through the second address of the URL, which is that of the server itself.
struct ProxiedRows {
    fixture: Fixture,
    proxy: CountingProxy,
    rows: Rows,
    /// The id of the connection through the proxy, as the server reports it.
    connection: String,
}

impl ProxiedRows {
    async fn new(server: &'static Server) -> Self {
        let fixture = Fixture::new(server).await;
        let port = server.port();
        let proxy = CountingProxy::to(port);
        let (direct, both) = (format!("@127.0.0.1:{port}"), format!("@{}", proxy.tcp.address));
        let url = fixture.url.replace(&direct, &format!("{both},127.0.0.1:{port}"));
        let before = connections(&fixture).await;
        let database = Database::connect(&format!("{url}?timeout=4")).await.unwrap();
        let connection = connections(&fixture).await.difference(&before).next().unwrap().clone();
        let engine = Engine::register_as(&database, QUIET, "wired").await.unwrap();
        let rows = resources(&engine).await;
        ProxiedRows { fixture, proxy, rows, connection }
    }

    /// Forwards all requests, and waits until the server has closed the connection.
    async fn let_go(&self) {
        self.proxy.let_go();
        eventually("the late statement was run", async || {
            (!connections(&self.fixture).await.contains(&self.connection)).then_some(())
        })
        .await;
    }
}

async fn connections(fixture: &Fixture) -> BTreeSet<String> {
    let question = match fixture.server {
        Server::Postgres(_) => {
            "SELECT pid::text FROM pg_stat_activity WHERE datname = current_database()"
        }
        _ => "SELECT CAST(id AS CHAR) FROM information_schema.processlist WHERE db = DATABASE()",
    };
    fixture.texts(question).await.into_iter().flatten().collect()
}

async fn a_take_that_arrives_after_the_row_was_settled_locks_nothing(server: &'static Server) {
    let proxied = ProxiedRows::new(server).await;
    let id = proxied.fixture.id(1);
    // Prepares the statement on the server, so that the proxy holds back its execution and not its
    // preparation.
    ours(proxied.rows.take(proxied.fixture.id(0)).await.unwrap()).release().await.unwrap();
    proxied.proxy.hold_after(0);
    let take = proxied.rows.take(id.clone()).at(AtomicKey::new(0)).await;
    assert!(matches!(take, Err(Error::Unknown(_))), "{take:?}");
    let settled = eventually("the row is settled", async || {
        // Only this engine can get a response about the row, and only after the outcome of its first take is
        // known.
        let asked = proxied.rows.take(id.clone()).at(AtomicKey::new(99)).await;
        matches!(asked, Ok(Take::No(Refusal::Changed { .. }))).then_some(())
    });
    settled.await;
    proxied.let_go().await;
    assert!(proxied.fixture.database.held_rows("resource").await.unwrap().is_empty());
}

async fn a_take_over_that_arrives_after_the_row_was_settled_locks_nothing(server: &'static Server) {
    let proxied = ProxiedRows::new(server).await;
    let dead = proxied.fixture.engine().await;
    let left = resources(&dead).await;
    let [one, two] = [1, 2].map(|number| proxied.fixture.id(number));
    let _held = [left.take(one.clone()).await.unwrap(), left.take(two.clone()).await.unwrap()];
    let dead_id = dead.id().clone();
    dead.leave().await.unwrap();
    ours(proxied.rows.take_over(one).await.unwrap()).release().await.unwrap();
    // It reads the row, and then the state of the engine.
    proxied.proxy.hold_after(2 * statements_of_read(server));
    let take = proxied.rows.take_over(two.clone()).await;
    assert!(matches!(take, Err(Error::Unknown(_))), "{take:?}");
    let settled = eventually("the row is settled", async || {
        let asked = proxied.rows.take(two.clone()).await;
        matches!(asked, Ok(Take::No(Refusal::Held { by, .. })) if by == dead_id).then_some(())
    });
    settled.await;
    proxied.let_go().await;
    assert_eq!(proxied.rows.orphans().await.unwrap().len(), 1, "it is the dead one's still");
}

async fn lock_costs_only_the_two_writes(server: &'static Server) {
    let proxied = ProxiedRows::new(server).await;
    let (rows, id) = (&proxied.rows, proxied.fixture.id(1));
    let cycle = async |read: Option<AtomicKey>| {
        let take = rows.take(id.clone()).set([("status", "IN_PROGRESS")]);
        let take = if let Some(read) = read { take.at(read) } else { take };
        ours(take.await.unwrap()).release_with([("status", "COMPLETE")]).await.unwrap();
    };
    // The first cycle prepares the statements.
    cycle(None).await;
    assert_eq!(proxied.proxy.count(cycle(Some(AtomicKey::new(2)))).await, 2);
    // Without the key of an earlier read, the row is read first.
    assert_eq!(proxied.proxy.count(cycle(None)).await, 2 + statements_of_read(server));
}

/// After each read MariaDB is asked whether it still is the primary, because a former primary returns old
/// rows.
fn statements_of_read(server: &Server) -> usize {
    if matches!(server, Server::MariaDb(_)) { 2 } else { 1 }
}

on_servers! {
    a_take_that_arrives_after_the_row_was_settled_locks_nothing,
    a_take_over_that_arrives_after_the_row_was_settled_locks_nothing,
    lock_costs_only_the_two_writes
}
