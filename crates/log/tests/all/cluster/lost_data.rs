//! Members that lose their data, and are added again under the same id.

use std::time::Duration;

use tempfile::TempDir;
use tenure_log::{ChangeError, ClusterChange, Log};
use tokio::time::timeout;

use super::members::until_all_vote;
use super::nodes::{Nodes, opened, submit_until_answered};
use crate::clock::{PausedClock, wait_until};
use crate::commands::{acquire, granted, open, submit};

fn add(nodes: &Nodes, id: u64) -> ClusterChange {
    ClusterChange::Add { id, peer: nodes.address(id) }
}

/// Stops a node and gives it another directory. Returns the one that it had.
async fn swap_directory(nodes: &mut Nodes, id: u64, dir: TempDir) -> TempDir {
    nodes.log(id).stop().await;
    nodes.kill(id);
    std::mem::replace(&mut nodes.node(id).dir, dir)
}

/// Starts a node with an empty directory, and adds it with one request. Returns its old directory.
async fn replace(nodes: &mut Nodes, id: u64) -> TempDir {
    let old = swap_directory(nodes, id, tempfile::tempdir().unwrap()).await;
    let leader = nodes.leader().await;
    granted(submit_until_answered(nodes, leader, acquire("without it", 9)).await);
    let (leader, request) = (nodes.log(leader).clone(), add(nodes, id));
    tokio::join!(nodes.open(vec![id]), async { leader.change_cluster(request).await.unwrap() });
    old
}

async fn transfer_to(nodes: &Nodes, id: u64) {
    let transfer = ClusterChange::TransferLeadership { to: Some(id) };
    nodes.log(id).change_cluster(transfer).await.unwrap();
}

async fn grant_count(log: &Log) -> Option<usize> {
    log.read(|machine| machine.grants().len()).await.ok()
}

#[tokio::test(start_paused = true)]
async fn node_that_began_alone_is_replaced_and_the_request_can_be_repeated() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::new(3);
    let single = open(nodes.node(1).dir.path()).await;
    granted(submit(&single, acquire("a", 1)).await);
    single.stop().await;
    nodes.open(vec![1, 2, 3]).await;
    until_all_vote(&nodes, 3).await;
    replace(&mut nodes, 1).await;
    nodes.log(2).change_cluster(add(&nodes, 1)).await.unwrap();
    transfer_to(&nodes, 1).await;
    nodes.log(1).change_cluster(add(&nodes, 1)).await.unwrap();
    assert_eq!(grant_count(nodes.log(1)).await, Some(2));
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn node_that_missed_a_replacement_follows_the_new_node() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::start(5).await;
    let lagging = nodes.follower().await;
    nodes.kill(lagging);
    let lost = nodes.follower().await;
    replace(&mut nodes, lost).await;
    transfer_to(&nodes, lost).await;
    nodes.open(vec![lagging]).await;
    assert_eq!(nodes.leader().await, lost);
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn old_data_is_rejected_after_a_replacement() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::start(3).await;
    let (leader, lost) = (nodes.leader().await, nodes.follower().await);
    let old = replace(&mut nodes, lost).await;
    swap_directory(&mut nodes, lost, old).await;
    let (started, added) = tokio::join!(
        timeout(Duration::from_secs(5), opened(nodes.options(lost))),
        nodes.log(leader).change_cluster(add(&nodes, lost))
    );
    assert!(started.is_err(), "the others reject it");
    let Err(ChangeError::Refused(why)) = added else { panic!("{added:?}") };
    assert!(why.contains("empty directory"), "{why}");
    assert_eq!(nodes.log(leader).cluster().await.unwrap().members.len(), 3);
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn empty_node_does_not_complete_a_majority() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::start(3).await;
    let (leader, lost) = (nodes.leader().await, nodes.follower().await);
    swap_directory(&mut nodes, lost, tempfile::tempdir().unwrap()).await;
    nodes.kill(6 - leader - lost);
    let starting = tokio::spawn(Log::open(nodes.options(lost)));
    let log = nodes.log(leader);
    wait_until("there is no majority", async || grant_count(log).await.is_none()).await;
    let added = log.change_cluster(add(&nodes, lost)).await;
    let Err(ChangeError::Refused(why)) = added else { panic!("{added:?}") };
    assert!(why.contains("no majority") && !starting.is_finished(), "{why}");
    starting.abort();
    nodes.stop().await;
}
