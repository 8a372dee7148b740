//! A server finds the grants of another one by its watch, in each kind of database.

use std::sync::Arc;

use bytes::Bytes;
use tenure_core::Target;
use tenure_store::{Expected, Key, Store, Topic};
use tenure_test_databases::Database;

use super::servers::{open_store, real_coordinator};
use crate::counted_store::CountedStore;
use crate::fixture::lease;
use crate::scans::{new_lease, release_all};

async fn leases_are_found_without_a_list(database: &str) {
    let server = Database::named(database).unwrap().start().unwrap();
    let store = open_store(&server.url).await;
    let writer = real_coordinator(&store).await;
    let counted = Arc::new(CountedStore::new(&open_store(&server.url).await));
    let reader = real_coordinator(&(counted.clone() as Arc<dyn Store>)).await;
    counted.take_cost();
    for number in 0..5 {
        let granted = new_lease(&writer, &format!("lock/{number}")).await;
        assert_eq!(release_all(&reader, granted).await, Ok(true));
        // A creation that loses, and a message, can take a number without a change.
        let key = Key::new(&format!("raced/{number}")).unwrap();
        let create = || store.write_if(&key, Some(Bytes::new()), Expected::Absent);
        drop(tokio::join!(create(), create()));
        store.publish(&Topic::new("t").unwrap(), Bytes::new()).await.unwrap();
        assert_eq!(release_all(&reader, Target::Lease(lease().hash())).await, Ok(false));
    }
    assert_eq!(counted.take_cost().lists, 0);
}

macro_rules! test_each {
    ($($database:ident),+) => {
        $(
            #[tokio::test(flavor = "multi_thread")]
            async fn $database() {
                leases_are_found_without_a_list(stringify!($database)).await;
            }
        )+
    };
}

test_each!(etcd, mysql, nats, postgres, redis, zookeeper);
