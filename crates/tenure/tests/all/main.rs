//! Tests of the library: the same behaviour in this process and with real servers, then outages of the network and
//! scripted failures.

#![cfg(test)]
#![cfg_attr(
    not(feature = "databases"),
    allow(dead_code, reason = "some code is for the tests on databases")
)]

mod behavior;
mod closing;
mod comparisons;
mod conversions;
#[cfg(feature = "databases")]
mod databases;
mod downloads;
mod dropping;
mod encrypted;
mod failover;
mod gaps;
mod jobs;
mod leftovers;
mod messages;
mod network;
mod old_server;
mod outages;
mod page;
mod paused;
mod proxy;
mod retry_delays;
mod scripted;
mod shared_calls;
mod shared_connection;
mod stopping;
mod threads;
mod waiters;
mod works;
mod world;

#[path = "../../examples/create_network.rs"]
#[allow(dead_code, reason = "`main` is the example's")]
mod create_network;
#[path = "../../examples/update_port.rs"]
#[allow(dead_code, reason = "`main` is the example's")]
mod update_port;

#[tokio::test]
async fn no_port_is_created_on_an_unfinished_network() {
    create_network::run().await.unwrap();
}

#[tokio::test]
async fn notifications_arrive_in_the_order_of_the_writes() {
    update_port::run().await.unwrap();
}
