//! When the MySQL driver commits a barrier, which `unsynced_commits.rs` shows to be necessary.

use std::sync::Arc;

use futures::StreamExt;
use tenure_store::{Prefix, Store, WatchDelay};
use tenure_test_databases::free_port;
use tenure_test_databases::mariadb::MariaDb;

use crate::operations::{all, create, current_cursor, in_time, open, read, wait_until};

/// Two clients of one database.
struct Clients {
    writer: Arc<dyn Store>,
    reader: Arc<dyn Store>,
    server: MariaDb,
    database: String,
}

impl Clients {
    async fn of(settings: &[&str]) -> Self {
        let server = MariaDb::start(settings).unwrap();
        let (login, database) = (server.login(), server.fresh_database().unwrap());
        let url =
            format!("mysql://{login}@127.0.0.1:{}/{database}?lost_writes=accept", server.port);
        let (writer, reader) = (open(&url).await, open(&url).await);
        let counting = "CREATE TABLE barriers (n INT); CREATE TRIGGER counting BEFORE INSERT ON tenure_change \
            FOR EACH ROW INSERT INTO barriers SELECT 1 FROM DUAL WHERE NEW.p < 0";
        server.sql(&database, counting).unwrap();
        Clients { writer, reader, server, database }
    }

    fn number(&self, query: &str) -> usize {
        let text = self.server.sql(&self.database, query).unwrap();
        text.split_whitespace().last().unwrap().parse().unwrap()
    }

    fn barriers(&self) -> usize {
        self.number("SELECT COUNT(*) FROM barriers")
    }

    /// Returns after the reader has polled the counters.
    async fn await_poll(&self) {
        let selects = || self.number("SHOW GLOBAL STATUS LIKE 'Handler_read_first'");
        let before = selects();
        wait_until(async || selects() > before).await;
    }
}

async fn barriers_of_ten_reads(settings: &[&str]) -> usize {
    let clients = Clients::of(settings).await;
    for name in (0..10).map(|number| number.to_string()) {
        create(&*clients.writer, &name).await;
        read(&*clients.reader, &name).await;
    }
    clients.barriers()
}

#[tokio::test(flavor = "multi_thread")]
async fn binary_log_replaces_barriers_unless_it_leaves_out_the_database() {
    let logged = ["--log-bin", "--sync-binlog=1", "--log-bin-trust-function-creators"];
    assert_eq!(barriers_of_ten_reads(&logged).await, 1);
    let filtered = [logged.as_slice(), &["--binlog-do-db=other"]].concat();
    assert_eq!(barriers_of_ten_reads(&filtered).await, 10);
    assert_eq!(barriers_of_ten_reads(&[]).await, 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn galera_gets_no_barriers() {
    let listen =
        format!("--wsrep-provider-options=gmcast.listen_addr=tcp://127.0.0.1:{}", free_port());
    let galera = [
        "--wsrep-on",
        "--wsrep-provider=/usr/lib/galera/libgalera_smm.so",
        "--wsrep-cluster-address=gcomm://",
        "--wsrep-node-address=127.0.0.1",
        "--binlog-format=ROW",
        &listen,
    ];
    assert_eq!(barriers_of_ten_reads(&galera).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_that_no_watch_awaits_share_a_barrier() {
    const WRITES: usize = 10;
    let clients = Clients::of(&[]).await;
    let cursor = current_cursor(&*clients.reader).await;
    let is_urgent = Arc::new(|key: &tenure_store::Key| key.as_str() == "locks/own");
    let delay = WatchDelay { is_urgent: Some(is_urgent), ..WatchDelay::default() };
    let watch = clients.reader.watch_with_delay(all(), cursor.clone(), delay);
    let watch = tokio::spawn(watch.take(WRITES + 2).count());
    let of_prefix = clients.reader.watch(Prefix::new("locks/own").unwrap(), cursor);
    let of_prefix = tokio::spawn(of_prefix.into_future());
    let began = std::time::Instant::now();
    for number in 0..WRITES {
        create(&*clients.writer, &format!("sessions/{number}")).await;
        clients.await_poll().await;
    }
    // One for each watch that begins, and one every 5 s.
    let (barriers, intervals) = (clients.barriers(), began.elapsed().as_secs() as usize / 5);
    assert!(barriers <= 2 + intervals, "{barriers} in {:?}", began.elapsed());

    create(&*clients.writer, "locks/own").await;
    assert!(in_time(of_prefix).await.unwrap().0.unwrap().is_ok());
    create(&*clients.writer, "sessions/last").await;
    assert_eq!(in_time(watch).await.unwrap(), WRITES + 2, "no change is left out");
}
