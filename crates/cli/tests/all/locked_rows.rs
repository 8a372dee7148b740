//! Another transaction locks the rows of more sessions than a server has connections to a real database.

use tenure_test_databases::mariadb::MariaDb;
use tenure_test_databases::postgres::Postgres;

use crate::server::{Process, Server, eventually};

const SESSIONS: usize = 12;

/// `lock_rows` returns only after `kill` has ended the database.
fn check(url: &str, lock_rows: impl FnOnce() + Send, kill: impl FnOnce()) {
    let server = Server::start_over(url);
    let hold = |number: usize| {
        let name = format!("a/{number}");
        let arguments = ["lock", &name, "--ttl=9s", "--", "sh", "-c", "echo works; cat"];
        Process::start(&mut server.tenure(arguments))
    };
    let mut holders = Vec::from_iter((0..SESSIONS).map(hold));
    holders.iter_mut().for_each(|holder| assert_eq!(holder.line(), "works"));
    std::thread::scope(|scope| {
        let _kill = RunOnDrop(Some(kill));
        scope.spawn(lock_rows);
        let blocked = || server.log().matches("write_blocked").count();
        eventually("the keep-alives are blocked", || blocked() >= SESSIONS);
        server.stdout_of(&["lock", "b/1", "--wait=0", "--", "true"]);
        assert!(!server.log().contains("store_failing"), "{}", server.log());
    });
}

struct RunOnDrop<F: FnOnce()>(Option<F>);

impl<F: FnOnce()> Drop for RunOnDrop<F> {
    fn drop(&mut self) {
        if let Some(run) = self.0.take() {
            run();
        }
    }
}

#[test]
fn postgres_serves_other_sessions() {
    let postgres = Postgres::start(&[]).unwrap();
    let database = postgres.fresh_database().unwrap();
    let url = format!("postgres://{}@127.0.0.1:{}/{database}", postgres.login(), postgres.port);
    let lock = "SELECT FROM tenure.kv WHERE key LIKE 'sessions/%' FOR UPDATE; SELECT pg_sleep(600)";
    check(&url, || drop(postgres.sql(&database, lock)), || postgres.kill().unwrap());
}

#[test]
fn mariadb_serves_other_sessions() {
    let mariadb = MariaDb::start(&[]).unwrap();
    let database = mariadb.fresh_database().unwrap();
    let url = format!("mysql://{}@127.0.0.1:{}/{database}", mariadb.login(), mariadb.port);
    let lock = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; BEGIN; \
        SELECT rev FROM tenure_kv WHERE `key` LIKE 'sessions/%' FOR UPDATE; SELECT SLEEP(600)";
    check(&url, || drop(mariadb.sql(&database, lock)), || mariadb.server.kill().unwrap());
}
