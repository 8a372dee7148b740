//! Forming clusters, adding and removing nodes, and transferring leadership.

use std::time::Duration;

use tenure_core::Acquire;
use tenure_log::{
    ChangeError, ClusterChange, Log, OpenError, Options, RestoreError, Role, restore,
};
use tokio::time::{sleep, timeout};

use super::nodes::{Nodes, opened, submit_until_answered};
use crate::backup::back_up;
use crate::clock::{PausedClock, TIMEOUT, wait_until};
use crate::commands::{acquire, granted, name, open, release, submit, waiting};

/// A node that was cut off this long ago is known to be unresponsive.
pub(super) const VOTE_LEASE: Duration = Duration::from_millis(1_500);
/// The TTL of a holder whose time must stand still.
const SHORT_TTL: Duration = Duration::from_secs(2);

#[tokio::test(start_paused = true)]
async fn single_node_becomes_a_cluster_and_keeps_its_locks() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::new(3);
    let single = open(nodes.node(1).dir.path()).await;
    let before = granted(submit(&single, acquire("deploy", 1)).await);
    single.stop().await;
    drop(single);
    nodes.open(vec![1, 2, 3]).await;
    let token =
        nodes.log(3).read(|machine| machine.lock(&name("deploy")).holders[0].holder.token).await;
    assert_eq!(token, Ok(before.token()));
    until_all_vote(&nodes, 3).await;
    nodes.kill(1);
    nodes.leader_of(&[2, 3]).await;
    nodes.log(2).read(|machine| machine.revision()).await.unwrap();
    nodes.stop().await;
    // The data cannot be used by a single node by mistake.
    let refused = Log::open(Options::disk(nodes.node(1).dir.path())).await.unwrap_err();
    assert!(matches!(refused, OpenError::Cluster { .. }), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn backup_from_a_follower_is_complete_and_starts_a_new_cluster() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let (leader, follower) = (nodes.leader().await, nodes.follower().await);
    for random in 0..20 {
        granted(submit(nodes.log(leader), acquire(&format!("lock-{random}"), random)).await);
    }
    // The follower has not received this entry when the backup is requested.
    nodes.cut(follower, true);
    let last = granted(submit(nodes.log(leader), acquire("last", 20)).await).token();
    let dir = tempfile::tempdir().unwrap();
    let back = async { nodes.cut(follower, false) };
    let (file, ()) = tokio::join!(back_up(nodes.log(follower), dir.path()), back);
    nodes.stop().await;
    let mut others = Nodes::new(3);
    restore(&file, others.node(1).dir.path(), None).unwrap();
    others.open(vec![1, 2, 3]).await;
    until_all_vote(&others, 3).await;
    assert_eq!(others.log(3).read(|machine| machine.grants().len()).await, Ok(21));
    assert!(granted(submit(others.log(2), acquire("more", 99)).await).token() > last);
    others.kill(1);
    others.leader_of(&[2, 3]).await;
    assert_eq!(others.log(3).read(|machine| machine.grants().len()).await, Ok(22));
    others.stop().await;
}

/// Waits until this many nodes have votes and all of them know it.
pub(super) async fn until_all_vote(nodes: &Nodes, count: usize) {
    wait_until("all nodes join", async || {
        let report = nodes.log(1).cluster().await.unwrap();
        let voters = report.members.iter().filter(|member| member.role != Role::Learner);
        // Until the others have the second step, the first node alone is a majority of the old members.
        let all_know = report.members.iter().all(|member| member.lag == Some(0));
        voters.count() == count && !report.changing && all_know
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn node_that_was_down_for_long_catches_up_by_a_snapshot() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::new(3).with_snapshots(16 * 1024);
    nodes.open(vec![1, 2, 3]).await;
    let away = nodes.follower().await;
    nodes.kill(away);
    let id = nodes.running()[0];
    for random in 0..600 {
        granted(submit(nodes.log(id), acquire(&format!("lock-{random}"), random)).await);
    }
    nodes.open(vec![away]).await;
    let held = nodes.log(away).read(|machine| machine.grants().len()).await;
    assert_eq!(held, Ok(600));
    nodes.log(away).submit(release(5)).await.unwrap();
    // The node can also start from the snapshot that it received.
    nodes.log(away).stop().await;
    nodes.kill(away);
    nodes.open(vec![away]).await;
    assert_eq!(nodes.log(away).read(|machine| machine.grants().len()).await, Ok(599));
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn interrupted_membership_change_is_completed() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(5).await;
    let (leader, follower) = (nodes.leader().await, nodes.follower().await);
    let others: Vec<u64> = (1..=5).filter(|node| ![leader, follower].contains(node)).collect();
    let removal = ClusterChange::Remove { id: others[0] };
    let mut removing = Box::pin(nodes.log(follower).change_cluster(removal));
    // The clock stands still meanwhile, so no disk of another node can complete a sync.
    for _ in 0..10_000 {
        assert!(futures::poll!(&mut removing).is_pending());
        if nodes.log(leader).cluster().await.unwrap().changing {
            break;
        }
    }
    others.iter().for_each(|node| nodes.cut(*node, true));
    assert!(timeout(Duration::from_millis(300), removing).await.is_err(), "there is no majority");
    assert!(nodes.log(leader).cluster().await.unwrap().changing);
    // The task on the leader ends with the connection, before the first step is committed.
    nodes.cut(follower, true);
    others.iter().chain([&follower]).for_each(|node| nodes.cut(*node, false));
    wait_until("the leader completes it", async || {
        !nodes.log(leader).cluster().await.unwrap().changing
    })
    .await;
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn leadership_can_be_transferred() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let (leader, successor) = (nodes.leader().await, nodes.follower().await);
    granted(submit(nodes.log(leader), acquire("a", 1)).await);
    nodes
        .log(leader)
        .change_cluster(ClusterChange::TransferLeadership { to: Some(successor) })
        .await
        .unwrap();
    let leading_term = nodes.log(leader).cluster().await.unwrap().leader;
    assert_eq!(leading_term, Some(successor));
    nodes.log(leader).submit(release(1)).await.unwrap();
    let unknown =
        nodes.log(leader).change_cluster(ClusterChange::TransferLeadership { to: Some(9) }).await;
    assert_eq!(unknown, Err(ChangeError::NoMember(9)));
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn planned_change_of_the_leader_takes_one_term_and_no_timeout() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(5).await;
    for round in 0..7 {
        let (leader, follower) = (nodes.leader().await, nodes.follower().await);
        sleep(VOTE_LEASE).await;
        let (term, began) = (nodes.log(follower).status().term, tokio::time::Instant::now());
        let change = match round {
            6 => ClusterChange::Remove { id: leader },
            _ => ClusterChange::TransferLeadership { to: (round % 2 == 0).then_some(follower) },
        };
        nodes.log(leader).change_cluster(change).await.unwrap();
        wait_until("another node leads", async || {
            nodes.log(follower).status().leader.is_some_and(|it| it != leader)
        })
        .await;
        assert_eq!(nodes.log(follower).status().term, term + 1, "{round}");
        assert!(began.elapsed() < VOTE_LEASE / 2, "{round}: {:?}", began.elapsed());
    }
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn leader_continues_after_an_interrupted_transfer() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let (leader, follower) = (nodes.leader().await, nodes.follower().await);
    let successor = 6 - leader - follower;
    sleep(VOTE_LEASE).await;
    nodes.cut(successor, true);
    // The successor responded a moment ago, so the leader accepts no commands and waits for it to take over.
    let handing_over = nodes
        .log(follower)
        .change_cluster(ClusterChange::TransferLeadership { to: Some(successor) });
    assert!(
        timeout(Duration::from_millis(500), handing_over).await.is_err(),
        "the successor does not respond"
    );
    // The task on the leader ends with the connection.
    nodes.cut(follower, true);
    nodes.cut(follower, false);
    let granting = submit_until_answered(&nodes, leader, acquire("a", 1));
    granted(timeout(Duration::from_secs(2), granting).await.expect("it accepts commands again"));
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn leader_accepts_commands_while_its_successor_does_not_respond() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let (leader, away) = (nodes.leader().await, nodes.follower().await);
    nodes.cut(away, true);
    sleep(VOTE_LEASE).await;
    let handing_over =
        nodes.log(leader).change_cluster(ClusterChange::TransferLeadership { to: Some(away) });
    tokio::pin!(handing_over);
    assert!(timeout(Duration::from_millis(500), &mut handing_over).await.is_err());
    let granting = submit_until_answered(&nodes, leader, acquire("a", 1));
    granted(timeout(Duration::from_secs(1), granting).await.expect("it accepts commands"));
    assert!(matches!(handing_over.await, Err(ChangeError::Refused(_))));
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn transfer_without_a_target_chooses_a_responsive_node() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let leader = nodes.leader().await;
    for away in (1..=3).filter(|node| *node != leader) {
        nodes.cut(away, true);
        sleep(VOTE_LEASE).await;
        nodes
            .log(leader)
            .change_cluster(ClusterChange::TransferLeadership { to: None })
            .await
            .unwrap();
        let back = ClusterChange::TransferLeadership { to: Some(leader) };
        nodes.cut(away, false);
        nodes.leader_of(&[1, 2, 3]).await;
        sleep(VOTE_LEASE).await;
        nodes.log(leader).change_cluster(back).await.unwrap();
    }
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn removed_node_can_join_again_with_its_data() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    granted(submit(nodes.log(1), acquire("a", 1)).await);
    let (leader, node) = (nodes.leader().await, nodes.follower().await);
    nodes.log(leader).change_cluster(ClusterChange::Remove { id: node }).await.unwrap();
    let again = ClusterChange::Add { id: node, peer: nodes.address(node) };
    nodes.log(leader).change_cluster(again).await.unwrap();
    nodes.log(node).submit(release(1)).await.unwrap();
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn member_can_be_replaced() {
    let _clock = PausedClock::install();
    let nodes = Nodes::new(4);
    // The fourth node is not among the founders. It knows the addresses of the others and waits to be added.
    let address = nodes.address(4);
    let mut begun = Vec::new();
    for id in 1..=3 {
        let mut options = nodes.options(id);
        options.cluster.as_mut().unwrap().peers.remove(&4);
        begun.push(Log::open(options));
    }
    let logs = timeout(TIMEOUT, futures::future::join_all(begun)).await.unwrap();
    let logs: Vec<Log> = logs.into_iter().map(Result::unwrap).collect();
    granted(submit(&logs[0], acquire("a", 1)).await);
    let joining = tokio::spawn(Log::open(nodes.options(4)));
    let add = ClusterChange::Add { id: 4, peer: address };
    logs[1].change_cluster(add).await.unwrap();
    let fourth = timeout(TIMEOUT, joining).await.expect("it is let in").unwrap().unwrap();
    let held = fourth.read(|machine| machine.grants().len()).await;
    assert_eq!(held, Ok(1));
    logs[1].change_cluster(ClusterChange::Remove { id: 1 }).await.unwrap();
    let report = fourth.cluster().await.unwrap();
    let members: Vec<_> = report.members.iter().map(|member| member.id).collect();
    assert_eq!(members, [2, 3, 4]);
    futures::future::join_all(logs.iter().chain([&fourth]).map(Log::stop)).await;
}

#[tokio::test(start_paused = true)]
async fn empty_node_is_not_restored() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::start(3).await;
    nodes.stop().await;
    let new = tempfile::tempdir().unwrap();
    for id in 1..=3 {
        let refused = restore(nodes.node(id).dir.path(), new.path(), None);
        assert!(matches!(refused, Err(RestoreError::EmptyNode { .. })), "{refused:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn restored_node_does_not_serve_beside_the_old_cluster() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::start(3).await;
    let short = Acquire { lease: acquire("a", 1).lease, ..Acquire::exclusive("a", SHORT_TTL) };
    granted(submit(nodes.log(2), short).await);
    let dir = tempfile::tempdir().unwrap();
    let file = back_up(nodes.log(2), dir.path()).await;
    nodes.kill(1);
    nodes.node(1).dir = tempfile::tempdir().unwrap();
    restore(&file, nodes.node(1).dir.path(), None).unwrap();
    let mut restored = Box::pin(Log::open(nodes.options(1)));
    assert!(
        timeout(2 * SHORT_TTL, &mut restored).await.is_err(),
        "two clients would hold one lock"
    );
    nodes.kill(2);
    nodes.kill(3);
    let restored = timeout(TIMEOUT, restored).await.expect("the old cluster is down now").unwrap();
    let held = restored.read(|machine| machine.grants().len()).await;
    assert_eq!(held, Ok(1), "the TTL of its holder was paused");
    restored.stop().await;
}

#[tokio::test(start_paused = true)]
async fn restored_node_does_not_serve_beside_old_nodes_with_other_ids() {
    let _clock = PausedClock::install();
    // One old node stays, at the address of the new node 2. The first has the ID of the restored node.
    for (stays, stops) in [(1, 3), (3, 1)] {
        let mut nodes = Nodes::start(3).await;
        let dir = tempfile::tempdir().unwrap();
        let file = back_up(nodes.log(2), dir.path()).await;
        nodes.kill(2);
        nodes.node(2).dir = tempfile::tempdir().unwrap();
        restore(&file, nodes.node(2).dir.path(), None).unwrap();
        let mut options = nodes.options(2);
        let cluster = options.cluster.as_mut().unwrap();
        cluster.node = 1;
        cluster.peers = (1..).zip([2, stays, stops].map(|id| nodes.address(id))).collect();
        nodes.kill(stops);
        let mut restored = Box::pin(Log::open(options));
        assert!(timeout(2 * SHORT_TTL, &mut restored).await.is_err(), "it serves beside {stays}");
        nodes.kill(stays);
        timeout(TIMEOUT, restored).await.expect("the old cluster is down").unwrap().stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn restored_node_grants_no_lock_once_the_old_cluster_is_back() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::start(3).await;
    let long = 4 * SHORT_TTL;
    let short = Acquire { lease: acquire("a", 1).lease, ..Acquire::exclusive("a", long) };
    granted(submit(nodes.log(2), short).await);
    let dir = tempfile::tempdir().unwrap();
    let file = back_up(nodes.log(2), dir.path()).await;
    [1, 2, 3].into_iter().for_each(|node| nodes.kill(node));
    nodes.node(1).dir = tempfile::tempdir().unwrap();
    restore(&file, nodes.node(1).dir.path(), None).unwrap();
    nodes.open(vec![1]).await;
    let waiter = submit(nodes.log(1), waiting("a", 2)).await.outcome.unwrap();
    // As after a reboot of these machines.
    nodes.open(vec![2, 3]).await;
    assert!(timeout(2 * long, waiter).await.is_err(), "the lock is held in the old cluster");
    assert!(!nodes.log(1).status().ready);
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn member_without_a_vote_gets_one_with_the_next_change() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::new(4);
    let mut options = nodes.options(1);
    options.cluster.as_mut().unwrap().peers.remove(&4);
    let single = open(nodes.node(1).dir.path()).await;
    single.stop().await;
    drop(single);
    // The third node is down, so the first never gives votes to its two peers.
    let first = Log::open(options).await.unwrap();
    let [second, fourth] = [2, 4].map(|id| tokio::spawn(Log::open(nodes.options(id))));
    let second = timeout(TIMEOUT, second).await.expect("it is let in").unwrap().unwrap();
    let add = ClusterChange::Add { id: 4, peer: nodes.address(4) };
    wait_until("it is added", async || first.change_cluster(add.clone()).await.is_ok()).await;
    wait_until("all running nodes have votes", async || {
        let members = first.cluster().await.unwrap().members;
        let voters = members.iter().filter(|member| member.role != Role::Learner);
        voters.map(|member| member.id).eq([1, 2, 4])
    })
    .await;
    let fourth = timeout(TIMEOUT, fourth).await.unwrap().unwrap().unwrap();
    futures::future::join_all([first, second, fourth].iter().map(Log::stop)).await;
}

#[tokio::test(start_paused = true)]
async fn removal_that_would_leave_no_majority_is_rejected() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::start(3).await;
    let (leader, dead) = (nodes.leader().await, nodes.follower().await);
    nodes.kill(dead);
    sleep(VOTE_LEASE).await;
    let wrong = ClusterChange::Remove { id: 6 - leader - dead };
    let refused = nodes.log(leader).change_cluster(wrong).await.unwrap_err().to_string();
    assert!(refused.contains(&format!("down: {dead}")), "{refused}");
    nodes.log(leader).change_cluster(ClusterChange::Remove { id: dead }).await.unwrap();
    granted(submit(nodes.log(leader), acquire("a", 1)).await);
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn removal_waits_a_while_for_a_remaining_voter_that_is_far_behind() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::start(3).await;
    let (leader, late) = (nodes.leader().await, nodes.follower().await);
    nodes.kill(late);
    for random in 0..300 {
        granted(
            submit_until_answered(&nodes, leader, acquire(&format!("lock-{random}"), random)).await,
        );
    }
    // The node responds, but receives no entries.
    nodes.transport(late).break_after(4_000);
    let starting = tokio::spawn(opened(nodes.options(late)));
    sleep(VOTE_LEASE).await;
    let third = ClusterChange::Remove { id: 6 - leader - late };
    let refused = nodes.log(leader).change_cluster(third.clone()).await.unwrap_err().to_string();
    assert!(refused.contains("no majority"), "{refused}");
    granted(submit_until_answered(&nodes, leader, acquire("a", 1_000)).await);
    let mut removing = Box::pin(nodes.log(leader).change_cluster(third));
    timeout(VOTE_LEASE / 2, &mut removing).await.expect_err("it waits");
    nodes.transport(late).break_after(u64::MAX);
    removing.await.unwrap();
    timeout(TIMEOUT, starting).await.expect("it catches up").unwrap().stop().await;
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn concurrent_removals_never_leave_the_cluster_without_a_majority() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::start(4).await;
    let (leader, dead) = (nodes.leader().await, nodes.follower().await);
    nodes.kill(dead);
    sleep(VOTE_LEASE).await;
    let others = (1..=4).filter(|node| ![leader, dead].contains(node));
    let removals = others.map(|id| nodes.log(leader).change_cluster(ClusterChange::Remove { id }));
    let removed = futures::future::join_all(removals).await;
    assert!(matches!(removed[..], [Ok(()), Err(ChangeError::Refused(_))]), "{removed:?}");
    granted(submit(nodes.log(leader), acquire("a", 1)).await);
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn new_nodes_other_than_node_1_form_no_cluster() {
    let _clock = PausedClock::install();
    let nodes = Nodes::new(3);
    let starting = [2, 3].map(|id| {
        let mut options = nodes.options(id);
        // A configuration for the time when the first node is gone.
        options.cluster.as_mut().unwrap().peers.remove(&1);
        Log::open(options)
    });
    let begun =
        timeout(Duration::from_secs(3), futures::future::select_all(starting.map(Box::pin)));
    assert!(begun.await.is_err(), "they wait to be added");
}

#[tokio::test(start_paused = true)]
async fn joining_node_catches_up_after_a_broken_connection() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::new(2);
    let single = open(nodes.node(1).dir.path()).await;
    for random in 0..600 {
        granted(submit(&single, acquire(&format!("lock-{random}"), random)).await);
    }
    single.stop().await;
    drop(single);
    // Enough for some of the entries from the time of the single node, but not for all.
    nodes.transport(2).break_after(64 * 1024);
    nodes.open(vec![1, 2]).await;
    until_all_vote(&nodes, 2).await;
    nodes.stop().await;
}
