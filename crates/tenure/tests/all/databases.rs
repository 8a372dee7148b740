//! The tests that need the driver of a database, and the backends for them.

mod drain;
mod messages;
mod outages;

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use tempfile::TempDir;
use tenure_test_databases::etcd::Etcd;
use tenure_test_databases::nats::Nats;
use tenure_test_databases::postgres::Postgres;
use tenure_test_databases::redis::{Cluster, Redis};
use tokio::runtime::Runtime;

use crate::world::{World, connect};

/// A separate part of a real database, for programs and servers.
struct Database {
    url: String,
    _file: Option<TempDir>,
    _server: Option<Redis>,
}

impl Database {
    fn sqlite() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let url = format!("sqlite:{}", dir.path().join("locks.db").display());
        Database { _file: Some(dir), ..Self::at(url) }
    }

    /// One etcd for all tests of the process.
    fn etcd() -> Self {
        static ETCD: LazyLock<Etcd> = LazyLock::new(|| Etcd::start(1).unwrap());
        static PLACES: AtomicU64 = AtomicU64::new(0);
        let place = PLACES.fetch_add(1, Ordering::Relaxed);
        Self::at(format!("etcd://{}/world-{place}", ETCD.addresses()))
    }

    fn postgres() -> Self {
        static POSTGRES: LazyLock<Postgres> = LazyLock::new(|| Postgres::start(&[]).unwrap());
        let (login, port) = (POSTGRES.login(), POSTGRES.port);
        let database = POSTGRES.fresh_database().unwrap();
        Self::at(format!("postgres://{login}@127.0.0.1:{port}/{database}"))
    }

    fn redis() -> Self {
        let redis = Redis::start(&[]).unwrap();
        let url = format!("redis://127.0.0.1:{}", redis.port);
        Database { _server: Some(redis), ..Self::at(url) }
    }

    fn at(url: String) -> Self {
        Database { url, _file: None, _server: None }
    }
}

impl AsRef<str> for Database {
    fn as_ref(&self) -> &str {
        &self.url
    }
}

/// A database file that several programs use.
pub(crate) async fn sqlite() -> World {
    in_database(Database::sqlite()).await
}

pub(crate) async fn etcd() -> World {
    in_database(Database::etcd()).await
}

pub(crate) async fn postgres() -> World {
    in_database(Database::postgres()).await
}

pub(crate) async fn redis() -> World {
    in_database(Database::redis()).await
}

pub(crate) async fn redis_cluster() -> World {
    static CLUSTER: LazyLock<Cluster> = LazyLock::new(|| Cluster::start().unwrap());
    in_part_of(&cluster_url(&CLUSTER)).await
}

pub(crate) async fn nats() -> World {
    static NATS: LazyLock<Nats> = LazyLock::new(|| Nats::start().unwrap());
    in_part_of(&nats_url(&NATS)).await
}

pub(crate) async fn rethinkdb() -> World {
    in_stand_in(tenure_stand_ins::rethinkdb::test_url()).await
}

pub(crate) async fn ramcloud() -> World {
    in_stand_in(tenure_stand_ins::ramcloud::test_url()).await
}

/// Stand-ins have their own runtime, because a test may block its own. The URL may be that of a real server.
async fn in_stand_in(url: impl Future<Output = std::io::Result<String>> + Send + 'static) -> World {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());
    static PATHS: AtomicU64 = AtomicU64::new(0);
    let path = format!("world_{}_{}", std::process::id(), PATHS.fetch_add(1, Ordering::Relaxed));
    let url = RUNTIME.spawn(url).await.unwrap().unwrap();
    in_database(Database::at(format!("{url}/{path}"))).await
}

/// A prefix of its own in a database that other tests use, too.
async fn in_part_of(url: &str) -> World {
    static PARTS: AtomicU64 = AtomicU64::new(0);
    let part = PARTS.fetch_add(1, Ordering::Relaxed);
    let join = if url.contains('?') { '&' } else { '?' };
    let url = format!("{url}{join}prefix=world-{part}.");
    in_database(Database::at(url)).await
}

async fn in_database(database: Database) -> World {
    let tenure = connect(&database.url).await;
    World { tenure, server: None, backend: "database", database: Some(Box::new(database)) }
}

fn postgres_url(postgres: &Postgres) -> String {
    let (login, database) = (postgres.login(), postgres.fresh_database().unwrap());
    format!("postgres://{login}@127.0.0.1:{}/{database}?timeout=2", postgres.port)
}

fn redis_url(redis: &Redis) -> String {
    format!("redis://127.0.0.1:{}?timeout=2", redis.port)
}

fn cluster_url(cluster: &Cluster) -> String {
    let nodes = cluster.nodes.iter().map(|node| format!("127.0.0.1:{}", node.port));
    format!("redis://{}?cluster=1&timeout=2", nodes.collect::<Vec<_>>().join(","))
}

fn nats_url(nats: &Nats) -> String {
    format!("nats://127.0.0.1:{}?timeout=2&lost_writes=accept", nats.port)
}
