//! One member of a database stops responding for good, and the others go on.
//!
//! The stores have a `timeout` that outlasts each test, so that only the driver's choice of a member can help.

use std::time::Duration;

use futures::future::select_all;
use tenure_store::{Expected, Store};
use tenure_test_databases::etcd::Etcd;
use tenure_test_databases::loopback;
use tenure_test_databases::redis::{Cluster, MASTER, Redis, SentinelGroup};
use tenure_test_databases::relay::Relay;

use crate::operations::{
    create, eventually, in_time, key, next_change_of, open, value, wait_until, watch,
    write_until_stored,
};
use crate::silent_connections::read_and_check;

const FOREVER: Duration = Duration::from_secs(3_600);
/// Enough for another member to be the first that responds.
const SLOWER: Duration = Duration::from_secs(2);
/// So many keys that each master of a Redis Cluster has some.
const KEYS: usize = 60;

async fn read_all(store: &dyn Store) {
    for number in 0..KEYS {
        eventually(async || read_and_check(store, &format!("k{number}")).await).await;
    }
}

fn hosts(servers: &[Redis]) -> String {
    Vec::from_iter(servers.iter().map(|it| loopback(it.port).to_string())).join(",")
}

#[tokio::test]
async fn etcd_skips_a_frozen_member_when_its_own_fails() {
    let etcd = Etcd::start(1).unwrap();
    let relays = [(); 3].map(|()| Relay::start(loopback(etcd.members[0].port)));
    let [first, frozen, last] = relays;
    let hosts = format!("{},{},{}", first.address, frozen.address, last.address);
    frozen.delay_responses(FOREVER);
    last.delay_responses(SLOWER);
    let store = open(&format!("etcd://{hosts}/?timeout=10m")).await;
    last.delay_responses(Duration::ZERO);
    let mut changes = watch(&*store).await;
    drop(first);
    eventually(async || store.get(&key("k")).await).await;
    create(&*store, "k").await;
    next_change_of(&mut changes, "k").await.unwrap();
}

#[tokio::test]
async fn etcd_gives_up_a_write_that_was_passed_to_a_frozen_leader() {
    let etcd = Etcd::start(3).unwrap();
    let leader = etcd.leader().unwrap();
    let follower = loopback(etcd.members[(leader + 1) % 3].port);
    let store = open(&format!("etcd://{follower}/?timeout=10m")).await;
    let mut changes = watch(&*store).await;
    create(&*store, "first").await;
    next_change_of(&mut changes, "first").await.unwrap();
    let other = open(&format!("etcd://{follower}/?timeout=1")).await;
    etcd.members[leader].server.pause().unwrap();
    let key = key("lost");
    let (lost, (), _) = tokio::join!(
        store.write_if(&key, value("1"), Expected::Absent),
        write_until_stored(&*other, "later", "1"),
        next_change_of(&mut changes, "later"),
    );
    let error = lost.unwrap_err();
    assert!(error.is_unknown() && error.to_string().contains("another leader"), "{error}");
}

#[tokio::test]
async fn redis_leaves_a_frozen_master_when_the_sentinels_do() {
    let group = SentinelGroup::start().unwrap();
    let hosts = hosts(&group.sentinels);
    let store = open(&format!("redis://{hosts}/?sentinel={MASTER}&timeout=10m")).await;
    read_all(&*store).await;
    group.servers[0].await_replica().unwrap();
    group.servers[0].server.pause().unwrap();
    read_all(&*store).await;
}

#[tokio::test]
async fn redis_leaves_a_frozen_master_when_its_cluster_does() {
    let cluster = Cluster::start().unwrap();
    let store = open(&format!("redis://{}/?cluster=1&timeout=10m", hosts(&cluster.nodes))).await;
    read_all(&*store).await;
    let master = cluster.masters()[0];
    master.await_replica().unwrap();
    master.server.pause().unwrap();
    read_all(&*store).await;
}

#[tokio::test]
async fn redis_asks_the_other_masters_while_its_cluster_is_down() {
    let cluster = Cluster::start().unwrap();
    let masters = cluster.masters();
    let (frozen, others) = masters.split_first().unwrap();
    let allow_failover = |is_allowed: bool| {
        let value = if is_allowed { "no" } else { "yes" };
        for node in cluster.nodes.iter().filter(|node| node.port != frozen.port) {
            node.ask(&["CONFIG", "SET", "cluster-replica-no-failover", value]).unwrap();
        }
    };
    let store = open(&format!("redis://{}/?cluster=1&timeout=10m", loopback(frozen.port))).await;
    read_all(&*store).await;
    frozen.await_replica().unwrap();
    allow_failover(false);
    frozen.server.pause().unwrap();
    let is_down = |node: &&Redis| node.ask(&["CLUSTER", "INFO"]).unwrap().contains("state:fail");
    wait_until(async || others.iter().all(is_down)).await;
    let keys = Vec::from_iter((0..KEYS).map(|number| key(&format!("k{number}"))));
    let (first, ..) = in_time(select_all(keys.iter().map(|key| store.get(key)))).await;
    let error = first.unwrap_err().to_string();
    assert!(error.contains("cluster is down"), "{error}");
    allow_failover(true);
    read_all(&*store).await;
}
