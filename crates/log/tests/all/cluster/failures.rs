//! Nodes that crash or are cut off while clients hold locks and wait for them.

use std::time::Duration;

use tenure_core::budget::STALL_MAX;
use tenure_core::{
    Acquire, Answer, Caller, Command, Condition, KeyName, Life, Put, RequestName, RowKey, RowName,
    RowValue, Settled, SubmitError, TableName, Unready, WriteRow, limits,
};
use tokio::time::{Instant, sleep, timeout};

use super::nodes::{Nodes, submit_until_answered};
use crate::clock::{PausedClock, TIMEOUT, eventually, wait_until};
use crate::commands::{acquire, granted, name, queued, release, submit, waiting};

#[tokio::test(start_paused = true)]
async fn returning_node_does_not_make_the_leader_reject_requests() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let (leader, away) = (nodes.leader().await, nodes.follower().await);
    // The node tries to become the leader without any contact, for longer than a node waits before it rejects requests.
    nodes.cut(away, true);
    sleep(Duration::from_secs(5)).await;
    let mut status = nodes.log(leader).watch_status();
    nodes.cut(away, false);
    let refusing = timeout(Duration::from_secs(3), status.wait_for(|status| !status.ready)).await;
    assert!(refusing.is_err(), "{refusing:?}");
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn silent_connections_between_nodes_are_no_worse_than_a_stall() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let follower = nodes.follower().await;
    granted(submit(nodes.log(follower), acquire("a", 1)).await);
    (1..=3).for_each(|id| nodes.transport(id).silence());
    let began = Instant::now();
    granted(submit_until_answered(&nodes, follower, acquire("b", 2)).await);
    assert!(began.elapsed() <= STALL_MAX, "{:?}", began.elapsed());
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn locks_and_queue_positions_survive_a_crash_of_the_leader() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::start(3).await;
    let leader = nodes.leader().await;
    let others: Vec<u64> = [1, 2, 3].into_iter().filter(|id| *id != leader).collect();
    granted(submit(nodes.log(leader), acquire("deploy", 1)).await);
    let first = submit(nodes.log(others[0]), waiting("deploy", 2)).await.outcome.unwrap();
    let second = submit(nodes.log(others[1]), waiting("deploy", 3)).await.outcome.unwrap();
    nodes.kill(leader);
    let refused = submit_until_answered(&nodes, others[0], acquire("deploy", 4)).await;
    assert!(matches!(refused.answer, tenure_core::Answer::Refused(_)), "it is still held");
    nodes.log(others[1]).submit(release(1)).await.unwrap();
    let settled = timeout(TIMEOUT, first).await.expect("an end").unwrap();
    assert!(matches!(&settled, Settled::Granted(_)), "{settled:?}");
    nodes.log(others[0]).submit(release(2)).await.unwrap();
    let settled = timeout(TIMEOUT, second).await.expect("an end").unwrap();
    assert!(matches!(&settled, Settled::Granted(_)), "{settled:?}");
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn isolated_leader_acknowledges_nothing_and_the_others_continue() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let leader = nodes.leader().await;
    let others: Vec<u64> = [1, 2, 3].into_iter().filter(|id| *id != leader).collect();
    granted(submit(nodes.log(leader), acquire("a", 1)).await);
    nodes.cut(leader, true);
    let began = Instant::now();
    let asked = acquire("b", 2);
    let command = tenure_core::Command::Acquire(Box::new(asked.clone()));
    let (written, read) = tokio::join!(
        nodes.log(leader).submit(command),
        nodes.log(leader).read(|machine| machine.revision()),
    );
    assert_eq!(written.unwrap_err(), SubmitError::Unknown, "it is in the leader's log");
    assert_eq!(read, Err(SubmitError::Unavailable(Unready::NoQuorum)));
    assert!(began.elapsed() < Duration::from_secs(12), "{:?}", began.elapsed());
    let refused = nodes.log(leader).submit(release(1)).await.unwrap_err();
    assert_eq!(
        refused,
        SubmitError::Unavailable(Unready::NoQuorum),
        "and without a delay from now on"
    );
    nodes.leader_of(&others).await;
    granted(submit_until_answered(&nodes, others[0], acquire("b", 3)).await);
    nodes.log(others[1]).submit(release(1)).await.unwrap();
    nodes.cut(leader, false);
    let read = async || nodes.log(leader).read(|machine| machine.grants()).await.ok();
    let holders = eventually("it comes back", read).await;
    let names: Vec<_> = holders.iter().map(|grant| grant.name.as_str()).collect();
    assert_eq!(names, ["b"], "only what the others have acknowledged");
    assert_eq!(holders[0].lease, Some(crate::commands::lease(3)));
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn leader_without_a_majority_does_not_prevent_an_election() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::start(5).await;
    let leader = nodes.leader().await;
    let others: Vec<u64> = (1..=5).filter(|node| *node != leader).collect();
    nodes.kill(others[0]);
    // The second still has contact to the leader, and the other two need its vote.
    nodes.disconnect(leader, others[2]);
    nodes.disconnect(leader, others[3]);
    nodes.leader_of(&others[1..]).await;
    granted(submit_until_answered(&nodes, others[1], acquire("a", 1)).await);
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn leader_without_a_majority_votes_for_a_node_that_can_have_one() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::start(5).await;
    let leader = nodes.leader().await;
    let others: Vec<u64> = (1..=5).filter(|node| *node != leader).collect();
    // Only the second can reach all three remaining nodes.
    nodes.disconnect(leader, others[2]);
    nodes.kill(others[0]);
    nodes.kill(others[3]);
    assert_eq!(nodes.leader_of(&[others[1], others[2]]).await, others[1]);
    granted(submit_until_answered(&nodes, others[1], acquire("a", 1)).await);
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn leader_continues_when_its_majority_returns() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let leader = nodes.leader().await;
    let others: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
    for _ in 0..2 {
        others.iter().for_each(|node| nodes.cut(*node, true));
        sleep(Duration::from_secs(5)).await;
        nodes.cut(others[0], false);
        granted(submit_until_answered(&nodes, others[0], acquire("a", 1)).await);
        nodes.log(others[0]).submit(release(1)).await.unwrap();
        nodes.cut(others[1], false);
    }
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn release_for_a_dead_client_survives_a_leader_change() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let leader = nodes.leader().await;
    let others: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
    let long = Acquire { life: Life::Own(Duration::from_secs(3_600)), ..acquire("a", 1) };
    granted(submit(nodes.log(leader), long).await);
    nodes.cut(leader, true);
    // The node still considers itself the leader.
    nodes.log(leader).submit_later(release(1));
    nodes.leader_of(&others).await;
    nodes.cut(leader, false);
    wait_until("no other client can release it", async || {
        nodes.log(others[0]).read(|machine| machine.grants().len()).await == Ok(0)
    })
    .await;
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn large_row_is_replicated_over_a_slow_connection() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let leader = nodes.leader().await;
    // 2 MiB a second: longer than one heartbeat interval for a large row.
    nodes.transport(leader).slow_down(Duration::from_millis(8));
    let value = RowValue::new(format!("\"{}\"", "x".repeat(limits::VALUE_BYTES_MAX - 2))).unwrap();
    let write = Command::WriteRow(Box::new(WriteRow {
        caller: Caller::new(KeyName::new("local").unwrap()),
        name: RowName::new(TableName::new("t").unwrap(), RowKey::new("k").unwrap()).unwrap(),
        condition: Condition::Absent,
        put: Put::Value { value, topic: None, session: None },
        request: None,
    }));
    let written = timeout(TIMEOUT, nodes.log(leader).submit(write)).await.expect("an answer");
    assert!(matches!(written.unwrap().answer, Answer::Written(_)));
    granted(submit(nodes.log(leader), acquire("a", 1)).await);
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn isolated_follower_rejects_commands_as_not_executed() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let follower = nodes.follower().await;
    nodes.cut(follower, true);
    let take = |random| tenure_core::Command::Acquire(Box::new(acquire("a", random)));
    // The request may have been sent before the connection broke.
    let first = nodes.log(follower).submit(take(1)).await.unwrap_err();
    assert!(matches!(first, SubmitError::Unknown | SubmitError::Unavailable(_)), "{first:?}");
    let status = nodes.log(follower).status();
    assert_eq!((status.ready, status.reason), (false, Some(Unready::NoQuorum)));
    let refused = nodes.log(follower).submit(take(2)).await.unwrap_err();
    assert_eq!(refused, SubmitError::Unavailable(Unready::NoQuorum));
    nodes.cut(follower, false);
    granted(submit_until_answered(&nodes, follower, acquire("b", 3)).await);
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn node_with_an_unsent_request_releases_its_directory() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::start(3).await;
    let follower = nodes.follower().await;
    nodes.cut(follower, true);
    let asked = timeout(Duration::from_millis(200), submit(nodes.log(follower), acquire("a", 1)));
    assert!(asked.await.is_err(), "there is no reply yet");
    nodes.kill(follower);
    nodes.open(vec![follower]).await;
    granted(submit_until_answered(&nodes, follower, acquire("b", 2)).await);
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn follower_that_cannot_reach_the_leader_rejects_commands() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let follower = nodes.follower().await;
    nodes.transport(follower).block(&nodes.address(nodes.leader().await));
    // Wait until the node has noticed, so that nothing is sent on the broken connection.
    sleep(Duration::from_millis(500)).await;
    let taking = Command::Acquire(Box::new(acquire("a", 1)));
    let taken = timeout(Duration::from_secs(12), nodes.log(follower).submit(taking));
    let refused = taken.await.expect("an answer").unwrap_err();
    assert_eq!(refused, SubmitError::Unavailable(Unready::NoQuorum));
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn request_without_an_id_is_cancelled_with_its_connection() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    granted(submit(nodes.log(1), acquire("a", 1)).await);
    for id in [1, 2, 3] {
        let unnamed = Acquire { request: RequestName::Unnamed, ..waiting("a", 2) };
        drop(submit(nodes.log(id), unnamed).await);
    }
    // Earlier than a request whose client may return.
    let gone = async {
        while nodes.log(1).read(|machine| machine.lock(&name("a")).queue_length).await != Ok(0) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(limits::WAITER_GRACE / 2, gone).await.expect("they are cancelled at once");
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn waiter_on_an_isolated_node_gets_the_end_of_its_request() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let (leader, away) = (nodes.leader().await, nodes.follower().await);
    granted(submit(nodes.log(leader), acquire("a", 1)).await);
    let waiter = submit(nodes.log(away), waiting("a", 2)).await.outcome.unwrap();
    nodes.cut(away, true);
    // The leader takes the node for gone, and its waiting requests are cancelled because no node announces them.
    sleep(Duration::from_secs(7)).await;
    nodes.log(leader).submit(release(1)).await.unwrap();
    sleep(limits::WAITER_GRACE).await;
    nodes.cut(away, false);
    let settled = timeout(TIMEOUT, waiter).await.expect("it gets the end of its request");
    assert!(matches!(settled, Ok(Settled::Refused(_))), "{settled:?}");
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn returning_node_does_not_depose_the_leader() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let (leader, follower) = (nodes.leader().await, nodes.follower().await);
    let before = nodes.log(leader).cluster().await.unwrap();
    nodes.cut(follower, true);
    sleep(Duration::from_secs(4)).await;
    nodes.cut(follower, false);
    granted(submit_until_answered(&nodes, follower, acquire("a", 1)).await);
    let after = nodes.log(follower).cluster().await.unwrap();
    assert_eq!((after.leader, after.term), (before.leader, before.term));
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn ttls_are_paused_without_a_leader_and_do_not_restart() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::start(3).await;
    let leader = nodes.leader().await;
    let survivor = nodes.follower().await;
    let short = Acquire { life: Life::Own(Duration::from_secs(6)), ..acquire("a", 1) };
    let began = Instant::now();
    granted(submit(nodes.log(survivor), short).await);
    sleep(Duration::from_secs(2)).await;
    nodes.kill(leader);
    let waiter = submit_until_answered(&nodes, survivor, waiting("a", 2)).await.outcome.unwrap();
    let left = nodes.log(survivor).read(|machine| {
        machine.lock(&name("a")).holders.first().map(|holder| holder.holder.expires_in)
    });
    let left = left.await.unwrap().expect("it is held until its TTL expires");
    assert!(left <= Duration::from_millis(5_500), "{left:?}");
    waiter.await.unwrap();
    assert!(began.elapsed() >= Duration::from_secs(6), "{:?}", began.elapsed());
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn lock_is_not_granted_to_a_waiter_on_a_crashed_node() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::start(3).await;
    let (leader, follower) = (nodes.leader().await, nodes.follower().await);
    let survivor = (1..=3).find(|id| ![leader, follower].contains(id)).unwrap();
    granted(submit(nodes.log(leader), acquire("deploy", 1)).await);
    let gone = submit(nodes.log(follower), waiting("deploy", 2)).await;
    let next = submit(nodes.log(survivor), waiting("deploy", 3)).await;
    assert_eq!(queued(&next).position, 2);
    nodes.kill(follower);
    // The outcome disappears with its process, without reporting a disconnect.
    std::mem::forget(gone);
    wait_until("the leader notices the missing node and cancels its waiter", async || {
        let waits = nodes.log(survivor).read(|machine| machine.lock(&name("deploy")).queue_length);
        waits.await == Ok(1)
    })
    .await;
    nodes.log(leader).submit(release(1)).await.unwrap();
    assert!(matches!(next.outcome.unwrap().await, Ok(Settled::Granted(_))));
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn reader_can_resume_on_a_node_that_is_behind() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let behind = nodes.follower().await;
    let ahead = nodes.leader().await;
    nodes.cut(behind, true);
    granted(submit_until_answered(&nodes, ahead, acquire("a", 1)).await);
    let cursor = nodes.log(ahead).cursor();
    assert!(cursor > nodes.log(behind).cursor(), "it is behind");
    nodes.cut(behind, false);
    wait_until("it catches up", async || nodes.log(behind).catch_up_to(cursor).await.is_ok()).await;
    let mut changes = nodes.log(behind).changes(Some(cursor));
    granted(submit_until_answered(&nodes, ahead, acquire("b", 2)).await);
    let next = timeout(TIMEOUT, changes.next()).await.expect("a change");
    assert!(matches!(next, tenure_log::Event::Changes(_)), "{next:?}");
    nodes.stop().await;
}
