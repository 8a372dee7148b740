//! Nodes that are started with an older copy of their data, with a second copy running, or with no data.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tenure_log::{ChangeError, ClusterChange, Log, OpenError, Options, Storage};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::loopback::Loopback;
use super::members::{VOTE_LEASE, until_all_vote};
use super::nodes::{Nodes, opened, submit_until_answered};
use crate::clock::{PausedClock, TIMEOUT, eventually, wait_until};
use crate::commands::{acquire, granted, open, release, submit};

pub(super) fn copy_of(dir: &Path) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    for file in std::fs::read_dir(dir).unwrap() {
        let file = file.unwrap();
        std::fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
    }
    copy
}

/// The number of locks that are held after [`with_a_rolled_back_node`].
const HELD: usize = 40;

/// A cluster in which the second returned node is not running yet, and has an older copy of its data. It lacks entries
/// that only it and the first returned node, the leader, had. The third node is down.
async fn with_a_rolled_back_node() -> (Nodes, [u64; 3]) {
    let mut nodes = Nodes::start(3).await;
    let (leader, node) = (nodes.leader().await, nodes.follower().await);
    let third = 6 - leader - node;
    nodes.log(node).stop().await;
    nodes.kill(node);
    let older = copy_of(nodes.node(node).dir.path());
    nodes.open(vec![node]).await;
    nodes.kill(third);
    for random in 0..HELD {
        let lock = format!("{random}/{}", "x".repeat(200));
        granted(submit_until_answered(&nodes, leader, acquire(&lock, random as u32)).await);
    }
    nodes.log(node).stop().await;
    nodes.kill(node);
    nodes.node(node).dir = older;
    (nodes, [leader, node, third])
}

async fn all_is_held(nodes: &Nodes, node: u64) {
    let held = nodes.log(node).read(|machine| machine.grants().len()).await;
    assert_eq!(held, Ok(HELD), "two nodes had each entry when it was acknowledged");
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn node_with_an_older_copy_of_its_data_catches_up() {
    let _clock = PausedClock::install();
    let (mut nodes, [leader, node, third]) = with_a_rolled_back_node().await;
    nodes.open(vec![node]).await;
    nodes.kill(leader);
    nodes.open(vec![third]).await;
    all_is_held(&nodes, third).await;
}

/// Starts a node that receives none of the entries that it lacks, only the report that it lacks them.
async fn start_without_entries(nodes: &mut Nodes, node: u64) -> JoinHandle<Result<Log, OpenError>> {
    let transport = nodes.node(node).transport.clone();
    transport.break_after(4_000);
    let starting = tokio::spawn(Log::open(nodes.options(node)));
    wait_until("it connects to the leader", async || transport.has_sent()).await;
    starting
}

#[tokio::test(start_paused = true)]
async fn rolled_back_node_votes_for_a_candidate_with_the_lost_entries() {
    let _clock = PausedClock::install();
    let (mut nodes, [leader, node, third]) = with_a_rolled_back_node().await;
    nodes.open(vec![third]).await;
    assert_eq!(nodes.leader().await, leader, "it knows how far the node's log was");
    let starting = start_without_entries(&mut nodes, node).await;
    nodes.kill(leader);
    nodes.transport(node).break_after(u64::MAX);
    let back = timeout(TIMEOUT, starting).await.expect("the third node leads");
    all_is_held(&nodes, third).await;
    back.unwrap().unwrap().stop().await;
}

#[tokio::test(start_paused = true)]
async fn rolled_back_node_does_not_vote_for_a_candidate_without_the_lost_entries() {
    let _clock = PausedClock::install();
    let (mut nodes, [leader, node, third]) = with_a_rolled_back_node().await;
    let starting = start_without_entries(&mut nodes, node).await;
    nodes.kill(leader);
    let electing = timeout(Duration::from_secs(6), opened(nodes.options(third))).await;
    assert!(electing.is_err(), "the two would lack acknowledged entries");
    starting.abort();
    nodes.kill(node);
    nodes.kill(third);
    nodes.open(vec![leader, third]).await;
    nodes.open(vec![node]).await;
    all_is_held(&nodes, node).await;
}

/// Three running nodes, of which the first was a single node before, and a copy of its data from that time.
async fn with_a_copy_of_the_single_node() -> (Nodes, tempfile::TempDir) {
    let mut nodes = Nodes::new(3);
    let single = open(nodes.node(1).dir.path()).await;
    granted(submit(&single, acquire("before", 1)).await);
    single.stop().await;
    drop(single);
    let older = copy_of(nodes.node(1).dir.path());
    nodes.open(vec![1, 2, 3]).await;
    until_all_vote(&nodes, 3).await;
    nodes.kill(1);
    nodes.leader_of(&[2, 3]).await;
    granted(submit_until_answered(&nodes, 2, acquire("since", 2)).await);
    (nodes, older)
}

#[tokio::test(start_paused = true)]
async fn copy_of_a_former_single_node_does_not_lead_beside_its_cluster() {
    let _clock = PausedClock::install();
    let (mut nodes, older) = with_a_copy_of_the_single_node().await;
    nodes.node(1).dir = older;
    let starting = timeout(Duration::from_secs(6), Log::open(nodes.options(1))).await;
    assert!(starting.is_err(), "it lacks the grants since then");
    granted(submit(nodes.log(2), acquire("more", 3)).await);
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn copy_that_granted_locks_stops_serving_when_it_meets_its_cluster() {
    let _clock = PausedClock::install();
    let (mut nodes, older) = with_a_copy_of_the_single_node().await;
    nodes.node(1).dir = older;
    lead_alone_then_reconnect(&mut nodes).await;
    let held = read_until_answered(&nodes, 2).await;
    assert_eq!(held, 2, "its own grants are in no other log");
    nodes.stop().await;
}

/// Starts the first node without a connection to the others, and lets it grant a lock that is held in their cluster.
async fn lead_alone_then_reconnect(nodes: &mut Nodes) {
    nodes.cut(1, true);
    nodes.open(vec![1]).await;
    granted(submit(nodes.log(1), acquire("since", 3)).await);
    nodes.cut(1, false);
    wait_until("it notices that it is not a current member", async || !nodes.log(1).status().ready)
        .await;
    // Paused clock.
    sleep(VOTE_LEASE).await;
    assert!(nodes.log(1).read(|machine| machine.revision()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn copy_from_before_other_nodes_had_votes_leads_no_node_of_the_cluster() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::new(3);
    let single = open(nodes.node(1).dir.path()).await;
    single.stop().await;
    drop(single);
    // The third node is down, so only the first has a vote.
    nodes.open(vec![1, 2]).await;
    nodes.log(1).stop().await;
    nodes.kill(1);
    let older = copy_of(nodes.node(1).dir.path());
    nodes.open(vec![1, 3]).await;
    until_all_vote(&nodes, 3).await;
    nodes.kill(1);
    nodes.leader_of(&[2, 3]).await;
    granted(submit_until_answered(&nodes, 2, acquire("since", 2)).await);
    nodes.node(1).dir = older;
    lead_alone_then_reconnect(&mut nodes).await;
    for (random, id) in [(4, 2), (5, 3)] {
        granted(submit_until_answered(&nodes, id, acquire(&format!("more-{id}"), random)).await);
    }
    nodes.stop().await;
}

async fn read_until_answered(nodes: &Nodes, id: u64) -> usize {
    let read = async || nodes.log(id).read(|machine| machine.grants().len()).await.ok();
    eventually("a majority serves", read).await
}

#[tokio::test(start_paused = true)]
async fn node_with_entries_that_the_leader_lacks_does_not_serve() {
    let _clock = PausedClock::install();
    let (mut nodes, [leader, node, third]) = with_a_rolled_back_node().await;
    nodes.kill(leader);
    // No running node knows what the first one has lost.
    nodes.open(vec![node, third]).await;
    let starting = timeout(Duration::from_secs(6), opened(nodes.options(leader))).await;
    assert!(starting.is_err(), "it has grants that the others may give to other clients");
    granted(submit_until_answered(&nodes, third, acquire("a", 1)).await);
    nodes.stop().await;
}

/// The options for a copy of a node's data at another address.
fn copied(nodes: &mut Nodes, node: u64) -> (tempfile::TempDir, Options) {
    let copy = copy_of(nodes.node(node).dir.path());
    let mut options = nodes.options(node);
    options.storage = Storage::Disk(copy.path().to_owned());
    options.cluster.as_mut().unwrap().transport = Arc::new(Loopback::new());
    (copy, options)
}

#[tokio::test(start_paused = true)]
async fn second_copy_of_a_nodes_data_gets_no_vote() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::start(3).await;
    let (leader, node) = (nodes.leader().await, nodes.follower().await);
    nodes.log(node).stop().await;
    nodes.kill(node);
    let (_copy, options) = copied(&mut nodes, node);
    nodes.cut(leader, true);
    // With the vote of the remaining node it would become the leader.
    let starting = timeout(Duration::from_secs(6), Log::open(options)).await;
    assert!(starting.is_err(), "the others reject the copy");
}

#[tokio::test(start_paused = true)]
async fn second_copy_of_a_nodes_data_is_rejected() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::start(3).await;
    granted(submit(nodes.log(1), acquire("a", 1)).await);
    let node = nodes.follower().await;
    let (_copy, options) = copied(&mut nodes, node);
    let before = nodes.log(node).cluster().await.unwrap();
    let starting = timeout(Duration::from_secs(4), Log::open(options)).await;
    assert!(starting.is_err(), "the others reject the copy");
    let after = nodes.log(node).cluster().await.unwrap();
    assert_eq!((after.leader, after.term), (before.leader, before.term), "the copy got no vote");
    nodes.log(node).submit(release(1)).await.unwrap();
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn node_that_lost_its_data_does_not_join_by_itself() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::start(3).await;
    let (leader, wiped) = (nodes.leader().await, nodes.follower().await);
    nodes.log(wiped).stop().await;
    nodes.kill(wiped);
    nodes.node(wiped).dir = tempfile::tempdir().unwrap();
    let starting = timeout(Duration::from_secs(3), Log::open(nodes.options(wiped))).await;
    assert!(starting.is_err(), "the others reject it");
    let peer = nodes.address(wiped);
    let refused = nodes.log(leader).change_cluster(ClusterChange::Add { id: wiped, peer }).await;
    let Err(ChangeError::Refused(why)) = refused else { panic!("{refused:?}") };
    assert!(why.contains("cannot be added"), "{why}");
    nodes.stop().await;
}
