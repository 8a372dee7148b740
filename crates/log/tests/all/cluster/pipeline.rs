//! Entries and forwarded batches that are sent before those before them have replies.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::nodes::Nodes;
use crate::clock::PausedClock;
use crate::commands::{acquire, granted, submit};

/// Longer than a simulated sync.
const SYNC_MAX: Duration = Duration::from_millis(110);

async fn token_after(nodes: &Nodes, node: u64, pause: Duration, number: u32) -> u64 {
    // Paused clock.
    sleep(pause * number).await;
    let request = acquire(&format!("lock-{number}"), number);
    granted(submit(nodes.log(node), request).await).token().get()
}

#[tokio::test(start_paused = true)]
async fn batches_are_forwarded_without_replies_and_survive_a_broken_connection() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let follower = nodes.follower().await;
    let (held, began) = (nodes.transport(follower).hold_replies(), Instant::now());
    let first =
        join_all((0..5).map(|number| token_after(&nodes, follower, SYNC_MAX, number))).await;
    assert!(began.elapsed() < 10 * SYNC_MAX);
    // All five are sent again on a new connection.
    nodes.cut(follower, false);
    drop(held);
    let last = token_after(&nodes, follower, Duration::ZERO, 5).await;
    assert!(first.iter().chain([&last]).is_sorted_by(|a, b| a < b), "{first:?} {last}");
    // Each grant has one revision, so none was executed twice.
    assert_eq!(nodes.log(follower).read(|machine| machine.revision().0).await, Ok(6));
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn entries_keep_their_order_when_a_majority_is_silent_for_a_while() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let leader = nodes.leader().await;
    let held = nodes.transport(leader).hold_replies();
    // openraft rejects those after the first second.
    let mut tokens = join_all((0..15).map(|number| token_after(&nodes, leader, SYNC_MAX, number)));
    assert!(timeout(12 * SYNC_MAX, &mut tokens).await.is_err());
    drop(held);
    let tokens = tokens.await;
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
    assert_eq!(nodes.log(leader).read(|machine| machine.revision().0).await, Ok(15));
    nodes.stop().await;
}
