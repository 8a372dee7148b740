//! Node 1 lists only itself in `peers`, although its cluster has grown.

use std::time::Duration;

use tempfile::{TempDir, tempdir};
use tenure_log::{ClusterChange, restore};
use tokio::time::{sleep, timeout};

use super::copies::copy_of;
use super::members::until_all_vote;
use super::nodes::{Nodes, opened, submit_until_answered};
use crate::backup::back_up;
use crate::clock::{PausedClock, wait_until};
use crate::commands::{acquire, granted, submit};

/// Much longer than a node listens for callers.
const OBSERVATION_TIME: Duration = Duration::from_secs(15);

/// Three nodes that hold one lock, and a copy of the data of node 1 from when it was alone.
async fn grown_cluster() -> (Nodes, TempDir) {
    let mut nodes = Nodes::new(3);
    nodes.node(1).lists_only_itself = true;
    nodes.open(vec![1]).await;
    let older = copy_of(nodes.node(1).dir.path());
    start_and_add(&mut nodes, 2).await;
    start_and_add(&mut nodes, 3).await;
    granted(submit(nodes.log(1), acquire("held", 1)).await);
    until_all_vote(&nodes, 3).await;
    (nodes, older)
}

async fn start_and_add(nodes: &mut Nodes, id: u64) {
    let leader = nodes.log(nodes.leader().await).clone();
    let add = ClusterChange::Add { id, peer: nodes.address(id) };
    tokio::join!(nodes.open(vec![id]), async { leader.change_cluster(add).await.unwrap() });
}

/// Stops node 1, and gives it this directory for its next start.
async fn swap_directory(nodes: &mut Nodes, dir: TempDir) {
    nodes.log(1).stop().await;
    nodes.kill(1);
    nodes.node(1).dir = dir;
    nodes.leader().await;
}

async fn restore_first_node(nodes: &mut Nodes) {
    let (backups, dir) = (tempdir().unwrap(), tempdir().unwrap());
    restore(&back_up(nodes.log(2), backups.path()).await, dir.path(), None).unwrap();
    swap_directory(nodes, dir).await;
}

async fn first_node_does_not_start(nodes: &mut Nodes) {
    let started = timeout(OBSERVATION_TIME, opened(nodes.options(1))).await;
    assert!(started.is_err(), "it would grant the held lock again");
    nodes.kill(1);
}

#[tokio::test(start_paused = true)]
async fn empty_first_node_forms_no_second_cluster_and_is_added_again() {
    let _clock = PausedClock::install();
    let (mut nodes, _) = grown_cluster().await;
    swap_directory(&mut nodes, tempdir().unwrap()).await;
    first_node_does_not_start(&mut nodes).await;
    start_and_add(&mut nodes, 1).await;
    assert_eq!(nodes.log(1).read(|machine| machine.grants().len()).await, Ok(1));
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn one_late_call_of_a_follower_keeps_an_empty_node_from_forming_a_cluster() {
    let _clock = PausedClock::install();
    let (mut nodes, _) = grown_cluster().await;
    swap_directory(&mut nodes, tempdir().unwrap()).await;
    nodes.kill(nodes.leader().await);
    nodes.cut(1, true);
    let mut starting = Box::pin(opened(nodes.options(1)));
    for (is_cut, millis) in [(true, 2_300), (false, 500), (true, 15_000)] {
        nodes.cut(1, is_cut);
        assert!(timeout(Duration::from_millis(millis), &mut starting).await.is_err());
    }
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn removed_first_node_forms_no_second_cluster() {
    let _clock = PausedClock::install();
    let (mut nodes, _) = grown_cluster().await;
    swap_directory(&mut nodes, tempdir().unwrap()).await;
    nodes.log(2).change_cluster(ClusterChange::Remove { id: 1 }).await.unwrap();
    sleep(OBSERVATION_TIME).await;
    // The first start also gets the calls from before the removal.
    for _ in 0..2 {
        first_node_does_not_start(&mut nodes).await;
    }
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn second_cluster_stops_serving_when_the_first_one_calls() {
    let _clock = PausedClock::install();
    let (mut nodes, _) = grown_cluster().await;
    swap_directory(&mut nodes, tempdir().unwrap()).await;
    nodes.cut(1, true);
    nodes.open(vec![1]).await;
    nodes.cut(1, false);
    wait_until("it stops serving", async || !nodes.log(1).status().ready).await;
    nodes.cut(1, true);
    sleep(OBSERVATION_TIME).await;
    assert!(!nodes.log(1).status().ready, "the first cluster may still serve");
    nodes.kill(1);
    first_node_does_not_start(&mut nodes).await;
    granted(submit_until_answered(&nodes, 2, acquire("more", 2)).await);
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn older_copy_of_the_first_node_catches_up_before_it_serves() {
    let _clock = PausedClock::install();
    let (mut nodes, older) = grown_cluster().await;
    swap_directory(&mut nodes, older).await;
    nodes.open(vec![1]).await;
    assert_eq!(nodes.log(1).read(|machine| machine.grants().len()).await, Ok(1));
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn restored_node_waits_until_the_old_cluster_has_stopped_calling() {
    let _clock = PausedClock::install();
    let (mut nodes, _) = grown_cluster().await;
    restore_first_node(&mut nodes).await;
    let mut starting = Box::pin(opened(nodes.options(1)));
    for old in [2, 3] {
        assert!(timeout(OBSERVATION_TIME, &mut starting).await.is_err(), "node {old} runs");
        nodes.kill(old);
    }
    starting.await.stop().await;
}

#[tokio::test(start_paused = true)]
async fn old_node_without_a_majority_does_not_stop_a_restored_one() {
    let _clock = PausedClock::install();
    let (mut nodes, _) = grown_cluster().await;
    restore_first_node(&mut nodes).await;
    nodes.kill(2);
    nodes.cut(3, true);
    nodes.open(vec![1]).await;
    wait_until("it has no majority", async || !nodes.log(3).status().ready).await;
    nodes.cut(3, false);
    first_node_serves_and_restarts(&mut nodes).await;
}

#[tokio::test(start_paused = true)]
async fn removed_nodes_do_not_stop_the_last_member() {
    let _clock = PausedClock::install();
    let (mut nodes, _) = grown_cluster().await;
    for id in [3, 2] {
        nodes.log(1).change_cluster(ClusterChange::Remove { id }).await.unwrap();
    }
    first_node_serves_and_restarts(&mut nodes).await;
}

async fn first_node_serves_and_restarts(nodes: &mut Nodes) {
    // Paused clock.
    sleep(OBSERVATION_TIME).await;
    granted(submit(nodes.log(1), acquire("more", 2)).await);
    nodes.kill(1);
    nodes.open(vec![1]).await;
    nodes.stop().await;
}
