//! A node is ready only while it can grant locks, and otherwise names the cause.

use std::time::Duration;

use tenure_core::{Acquire, Command, Note, SubmitError, Unready};
use tenure_log::{ClusterChange, Fault, Log};
use tokio::time::{Instant, timeout};

use super::nodes::{Nodes, submit_until_answered};
use crate::clock::{PausedClock, wait_until};
use crate::commands::{acquire, granted, submit};

async fn wait_for_fault(log: &Log, fault: Fault) {
    wait_until(&fault.to_string(), async || log.status().fault.as_ref() == Some(&fault)).await;
}

async fn assert_stays_unready(log: &Log) {
    let mut status = log.watch_status();
    let ready = timeout(Duration::from_secs(20), status.wait_for(|status| status.ready)).await;
    assert!(ready.is_err(), "{ready:?}");
}

#[tokio::test(start_paused = true)]
async fn follower_that_only_hears_its_leader_is_not_ready() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let (leader, follower) = (nodes.leader().await, nodes.follower().await);
    // Its ticks are replicated all the time.
    granted(submit(nodes.log(leader), acquire("a", 1)).await);
    nodes.transport(follower).block(&nodes.address(leader));
    wait_for_fault(nodes.log(follower), Fault::LeaderUnreachable(leader)).await;
    assert_stays_unready(nodes.log(follower)).await;
    nodes.transport(follower).unblock();
    granted(submit_until_answered(&nodes, follower, acquire("b", 2)).await);
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn node_whose_large_packets_do_not_arrive_is_not_ready() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let follower = nodes.follower().await;
    nodes.transport(follower).slow_down(Duration::from_secs(3_600));
    let note = Note::new("x".repeat(200)).unwrap();
    let large = (0..250).map(|random| {
        let request = Acquire { note: Some(note.clone()), ..acquire("a", random) };
        Command::Acquire(Box::new(request))
    });
    let submitted = nodes.log(follower).submit_all(large.collect()).await;
    assert_eq!(submitted.unwrap_err(), SubmitError::Unknown);
    wait_for_fault(nodes.log(follower), Fault::Unanswered).await;
    assert_stays_unready(nodes.log(follower)).await;
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn node_without_a_majority_names_the_others_and_fails_reads_at_once() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    nodes.cut(2, true);
    wait_for_fault(nodes.log(2), Fault::NoMajority { voters: 3, down: vec![1, 3] }).await;
    let began = Instant::now();
    assert_eq!(nodes.log(2).read(|_| ()).await, Err(SubmitError::Unavailable(Unready::NoQuorum)));
    assert_eq!(began.elapsed(), Duration::ZERO);
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn removed_node_says_so_while_it_runs() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    for id in [nodes.follower().await, nodes.leader().await] {
        wait_until("it is removed", async || {
            let leader = (1..=3).find(|id| nodes.log(*id).status().leader == Some(*id));
            nodes.log(leader.unwrap()).change_cluster(ClusterChange::Remove { id }).await.is_ok()
        })
        .await;
        wait_for_fault(nodes.log(id), Fault::Removed).await;
    }
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn leader_reports_what_a_follower_lacks() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let (leader, away) = (nodes.leader().await, nodes.follower().await);
    nodes.cut(away, true);
    for random in 0..20 {
        granted(submit(nodes.log(leader), acquire(&format!("l{random}"), random)).await);
    }
    let lag = || nodes.log(leader).status().follower_lags.get(&away).copied();
    wait_until("it lags", async || lag() >= Some(20)).await;
    nodes.cut(away, false);
    wait_until("it has caught up", async || lag() == Some(0)).await;
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn announced_stop_resolves_only_when_all_nodes_stop() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let stop = |id| timeout(Duration::from_secs(3), nodes.log(id).announce_stop());
    assert!(stop(1).await.is_err() && stop(2).await.is_err());
    assert!(stop(3).await.is_ok() && stop(1).await.is_ok());
    nodes.stop().await;
}
