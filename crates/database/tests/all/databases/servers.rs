//! Database servers that tests may disturb, and coordinators on the real clock.

use std::sync::Arc;

use tenure_core::SubmitError;
use tenure_database::{Database, Scope};
use tenure_runtime::SystemRuntime;
use tenure_store::vet::Proxy;
use tenure_store::{OpenError, Store, StoreError};
use tenure_test_databases::etcd::Etcd;
use tenure_test_databases::postgres::Postgres;
use tenure_test_databases::redis::Redis;

use crate::fixture::{expect_soon, try_coordinator};

/// A server of its own for each test.
pub(crate) enum Server {
    Postgres { server: Postgres, database: String },
    Etcd(Etcd),
    Redis(Redis),
}

pub(crate) fn postgres() -> Server {
    let server = Postgres::start(&[]).unwrap();
    let database = server.fresh_database().unwrap();
    Server::Postgres { server, database }
}

pub(crate) fn etcd() -> Server {
    Server::Etcd(Etcd::start(1).unwrap())
}

pub(crate) fn redis() -> Server {
    Server::Redis(Redis::start(&[]).unwrap())
}

impl Server {
    pub(crate) fn port(&self) -> u16 {
        match self {
            Server::Postgres { server, .. } => server.port,
            Server::Etcd(etcd) => etcd.members[0].port,
            Server::Redis(redis) => redis.port,
        }
    }

    /// The URL by way of a local port. The timeouts are short because a response comes from this machine or never.
    pub(crate) fn url(&self, port: u16) -> String {
        match self {
            Server::Postgres { server, database } => {
                let login = server.login();
                format!("postgres://{login}@127.0.0.1:{port}/{database}?timeout=2")
            }
            Server::Etcd(_) => format!("etcd://127.0.0.1:{port}/?timeout=2"),
            Server::Redis(_) => format!("redis://127.0.0.1:{port}/?timeout=2"),
        }
    }

    pub(crate) async fn try_store(&self) -> Result<Arc<dyn Store>, OpenError> {
        tenure_store::open(&self.url(self.port()).parse().unwrap()).await
    }

    pub(crate) async fn store(&self) -> Arc<dyn Store> {
        open_store(&self.url(self.port())).await
    }

    /// A proxy to the server, and a store that is connected through it.
    pub(crate) async fn store_behind_proxy(&self) -> (Proxy, Arc<dyn Store>) {
        // Creates the tables first, without the proxy.
        drop(self.store().await);
        let proxy = Proxy::to(self.port()).await.unwrap();
        let store = open_store(&self.url(proxy.port())).await;
        (proxy, store)
    }

    pub(crate) fn kill(&self) {
        match self {
            Server::Postgres { server, .. } => server.kill().unwrap(),
            Server::Etcd(etcd) => etcd.members[0].server.kill().unwrap(),
            Server::Redis(redis) => redis.server.kill().unwrap(),
        }
    }

    pub(crate) fn start_again(&self) {
        match self {
            Server::Postgres { server, .. } => server.start_again().unwrap(),
            Server::Etcd(etcd) => etcd.members[0].start_again().unwrap(),
            Server::Redis(redis) => redis.start_again().unwrap(),
        }
    }

    /// From now on the storage is full.
    pub(crate) fn fill(&self) {
        match self {
            Server::Postgres { .. } => self.reject_writes("53100"),
            Server::Etcd(etcd) => alarm(etcd, "ACTIVATE"),
            Server::Redis(redis) => drop(redis.ask(&["CONFIG", "SET", "maxmemory", "1"]).unwrap()),
        }
    }

    /// From now on writes are not permitted. Where the database has an error that rules out a retry, it is used.
    pub(crate) fn forbid(&self) {
        match self {
            Server::Postgres { .. } => self.reject_writes("42501"),
            Server::Etcd(_) | Server::Redis(_) => self.fill(),
        }
    }

    /// PostgreSQL reports a full disk or a missing permission, by a trigger, because a disk of its own needs root.
    fn reject_writes(&self, code: &str) {
        let Server::Postgres { server, database } = self else {
            return;
        };
        let body = format!("BEGIN RAISE EXCEPTION 'not now' USING ERRCODE = '{code}'; END");
        let function = "CREATE FUNCTION public.not_now() RETURNS trigger LANGUAGE plpgsql AS";
        server.sql(database, &format!("{function} $$ {body} $$")).unwrap();
        for table in self.tables(server, database) {
            let on = format!("BEFORE INSERT OR UPDATE OR DELETE ON {table}");
            let trigger = format!("CREATE TRIGGER not_now {on} EXECUTE FUNCTION public.not_now()");
            server.sql(database, &trigger).unwrap();
        }
    }

    /// Writes work again.
    pub(crate) fn allow_writes(&self) {
        match self {
            Server::Postgres { server, database } => {
                for table in self.tables(server, database) {
                    server.sql(database, &format!("DROP TRIGGER not_now ON {table}")).unwrap();
                }
            }
            Server::Etcd(etcd) => alarm(etcd, "DEACTIVATE"),
            Server::Redis(redis) => drop(redis.ask(&["CONFIG", "SET", "maxmemory", "0"]).unwrap()),
        }
    }

    fn tables(&self, server: &Postgres, database: &str) -> Vec<String> {
        let all =
            "SELECT schemaname || '.' || tablename FROM pg_tables WHERE schemaname = 'tenure'";
        server.sql(database, all).unwrap().lines().map(str::to_owned).collect()
    }
}

/// Sets or clears the alarm that etcd raises itself when its quota is used up.
fn alarm(etcd: &Etcd, action: &str) {
    let body = format!(r#"{{"action": "{action}", "memberID": "0", "alarm": "NOSPACE"}}"#);
    etcd.members[0].ask("POST", "/v3/maintenance/alarm", &body).unwrap();
}

/// A coordinator of a server, on the clock of this machine. It is retried like [`open_store`].
pub(crate) async fn real_coordinator(store: &Arc<dyn Store>) -> Database {
    expect_soon(async {
        loop {
            match try_coordinator(store, Scope::All, Arc::new(SystemRuntime::current())).await {
                Err(tenure_database::OpenError::Store(
                    StoreError::Unavailable(_) | StoreError::Unknown(_),
                )) => {}
                opened => return opened.unwrap(),
            }
        }
    })
    .await
}

/// Whether the request was not executed, or its outcome is unknown.
pub(crate) fn is_store_error<T>(answer: &Result<T, SubmitError>) -> bool {
    matches!(answer, Err(SubmitError::Unavailable(_) | SubmitError::Unknown))
}

/// Opens a store. On a busy machine, that can take longer than the short timeout of its URL.
pub(crate) async fn open_store(url: &str) -> Arc<dyn Store> {
    expect_soon(async {
        loop {
            match tenure_store::open(&url.parse().unwrap()).await {
                Err(OpenError::Unavailable { .. }) => {}
                opened => return opened.unwrap(),
            }
        }
    })
    .await
}
