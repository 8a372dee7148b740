//! Runs the conformance suite for every driver on a real server.

#![allow(clippy::unwrap_used, reason = "a failed test must stop")]

#[cfg(feature = "mysql")]
mod barriers;
#[cfg(feature = "cassandra")]
mod cassandra;
#[cfg(all(feature = "nats", feature = "zookeeper"))]
mod clusters;
#[cfg(feature = "etcd")]
mod etcd;
#[cfg(all(feature = "etcd", feature = "redis"))]
mod frozen_member;
#[cfg(feature = "etcd")]
mod log_capture;
#[cfg(feature = "mysql")]
mod mariadb;
#[cfg(feature = "nats")]
mod nats;
mod operations;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "ramcloud")]
mod ramcloud;
#[cfg(feature = "redis")]
mod redis;
#[cfg(feature = "rethinkdb")]
mod rethinkdb;
mod silent_connections;
#[cfg(all(
    feature = "etcd",
    feature = "mysql",
    feature = "nats",
    feature = "postgres",
    feature = "zookeeper"
))]
mod silent_host;
#[cfg(any(feature = "mysql", feature = "postgres"))]
mod sql;
#[cfg(all(feature = "mysql", feature = "postgres"))]
mod sql_costs;
#[cfg(feature = "sqlite")]
mod sqlite;
#[cfg(all(feature = "mysql", feature = "postgres"))]
mod standby;
#[cfg(feature = "mysql")]
mod unsynced_commits;
#[cfg(feature = "redis")]
mod vet;
mod watches;
#[cfg(feature = "zookeeper")]
mod zookeeper;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tenure_store::conformance::{Fixture, PROMISES};
use tenure_store::{Memory, Store, conformance, find_driver};

/// Runs the conformance suite on a real server, and checks the driver's `DriverInfo`.
macro_rules! test_driver {
    ($name:ident, $fixture:expr) => {
        mod $name {
            use super::*;

            conformance!(promises, $fixture);

            #[tokio::test]
            async fn driver_info_is_correct() {
                assert_driver_info(&$fixture.await);
            }

            #[tokio::test]
            async fn latest_cursor_is_current() {
                let Fixture { store, other, .. } = $fixture.await;
                watches::assert_latest_cursor_is_current(&*store, &*other).await;
            }

            #[tokio::test]
            async fn positions_rise_with_each_change() {
                watches::assert_positions_rise(&*$fixture.await.store).await;
            }
        }
    };
}

test_driver!(memory, memory_fixture());
#[cfg(feature = "cassandra")]
test_driver!(cassandra_node, crate::cassandra::node_fixture());
#[cfg(feature = "etcd")]
test_driver!(etcd_single, crate::etcd::single_fixture());
#[cfg(feature = "etcd")]
test_driver!(etcd_cluster, crate::etcd::cluster_fixture());
#[cfg(feature = "redis")]
test_driver!(redis_single, crate::redis::single_fixture());
#[cfg(feature = "redis")]
test_driver!(redis_sentinel, crate::redis::sentinel_fixture());
#[cfg(feature = "redis")]
test_driver!(redis_cluster, crate::redis::cluster_fixture());
#[cfg(feature = "rethinkdb")]
test_driver!(rethinkdb_table, crate::rethinkdb::fixture());
#[cfg(feature = "mysql")]
test_driver!(mysql_mariadb, crate::mariadb::fixture());
#[cfg(feature = "postgres")]
test_driver!(postgres_single, crate::postgres::fixture());
#[cfg(feature = "ramcloud")]
test_driver!(ramcloud_table, crate::ramcloud::fixture());
#[cfg(feature = "sqlite")]
test_driver!(sqlite_file, crate::sqlite::fixture());
#[cfg(feature = "nats")]
test_driver!(nats_single, crate::nats::fixture());
#[cfg(feature = "nats")]
test_driver!(nats_cluster, crate::nats::cluster_fixture());
#[cfg(feature = "zookeeper")]
test_driver!(zookeeper_single, crate::zookeeper::fixture());
#[cfg(all(feature = "nats", feature = "zookeeper"))]
test_driver!(zookeeper_cluster, crate::clusters::zookeeper_fixture());

async fn memory_fixture() -> Fixture {
    let store = Memory::new();
    fixture(Arc::new(store.clone()), Arc::new(store))
}

fn assert_driver_info(fixture: &Fixture) {
    let found = fixture.store.capabilities();
    let info = find_driver(found.driver).unwrap();
    let expected = (info.native_watch, info.native_publish, info.total_order, info.reads);
    assert_eq!(
        (found.native_watch, found.native_publish, found.total_order, found.reads),
        expected
    );
    assert!(found.survives <= info.survives, "expected a survivor of {:?}", found.survives);
    assert!(found.value_bytes_max <= info.value_bytes_max, "{}", found.value_bytes_max);
}

/// A fixture with a new namespace for every test.
fn fixture(store: Arc<dyn Store>, other: Arc<dyn Store>) -> Fixture {
    static NAMESPACES: AtomicU64 = AtomicU64::new(0);
    let namespace = NAMESPACES.fetch_add(1, Ordering::Relaxed);
    Fixture::new(store, other, &format!("{}-{namespace}", std::process::id()))
}

#[test]
fn promise_names_are_unique() {
    let mut names: Vec<&str> = PROMISES.iter().map(|promise| promise.name).collect();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), PROMISES.len());
}
