//! A leader with a slow disk hands over to a node with a faster one. Every command waits for the leader's disk, but not
//! for that of one slow follower.

use std::sync::Arc;
use std::time::Duration;

use super::context::ClusterContext;
use crate::runtime::sleep;

/// Time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after an attempt, during which commands may have waited.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// A disk is slow if each of its recent syncs took at least this long.
const SLOW_SYNC_MIN: Duration = Duration::from_millis(100);
/// A successor's disk must be this many times faster, so that leadership does not move between similar ones.
const SPEEDUP_MIN: u32 = 4;

/// Checks the disk whenever this node leads, for as long as it runs.
pub(super) async fn run(context: Arc<ClusterContext>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        let own = context.state_machine.monitor.metrics.recent_syncs();
        let Some(own) = own.filter(|_| context.membership.leading_term().is_some()) else {
            continue;
        };
        let others = context.other_voters().into_iter().filter_map(|node| {
            let reply = context.connection(node)?.ping_reply();
            let is_fit = !reply.is_stopping && !context.is_down(node);
            reply.slowest_sync.filter(|_| is_fit).map(|sync| (node, sync))
        });
        let Some(to) = faster_node(*own.start(), others) else { continue };
        tracing::warn!(
            event = "leader_disk_slow",
            sync = ?own.start(),
            to,
            "transferring the leadership to a node with a faster disk"
        );
        if let Err(why) = context.transfer_leadership(Some(to)).await {
            tracing::warn!(event = "cluster_not_changed", %why);
        }
        sleep(RETRY_DELAY).await;
    }
}

/// The node that should lead instead, given the leader's fastest recent sync and the slowest of each other node.
fn faster_node(own: Duration, others: impl Iterator<Item = (u64, Duration)>) -> Option<u64> {
    let (node, sync) = others.min_by_key(|(_, sync)| *sync)?;
    (own >= SLOW_SYNC_MIN && sync <= own / SPEEDUP_MIN).then_some(node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_leader_hands_over_and_only_to_a_much_faster_node() {
        let successor = |own, others: [u64; 2]| {
            let others = (2..).zip(others.map(Duration::from_millis));
            faster_node(Duration::from_millis(own), others)
        };
        assert_eq!(successor(700, [100, 2]), Some(3));
        assert_eq!(successor(700, [600, 200]), None);
        assert_eq!(successor(50, [1, 1]), None);
    }
}
