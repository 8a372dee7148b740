//! Whether a cluster node can grant locks, and if not, why.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tenure_core::FormatVersion;

use super::context::{ClusterContext, NO_QUORUM_AFTER};
use crate::fault::Fault;
use crate::monitor::STALL_MAX;
use crate::runtime::Instant;

/// Most commit indexes that a node remembers while it has not applied them.
const UNAPPLIED_MAX: usize = 64;

/// Measures for how long a node has known of committed entries that it has not applied.
#[derive(Default)]
pub(super) struct ApplyDelay {
    /// Commit indexes, each with the time at which it was first seen. Oldest first.
    unapplied: VecDeque<(u64, Instant)>,
}

impl ApplyDelay {
    fn measure(&mut self, committed: u64, applied: u64, now: Instant) -> Duration {
        self.unapplied.retain(|(index, _)| (applied + 1..=committed).contains(index));
        let newest = self.unapplied.back().map_or(applied, |(index, _)| *index);
        if committed > newest {
            let is_full = self.unapplied.len() == UNAPPLIED_MAX;
            // With the older time, so that the delay is never too short.
            let merged = self.unapplied.pop_back_if(|_| is_full);
            self.unapplied.push_back((committed, merged.map_or(now, |(_, since)| since)));
        }
        self.unapplied.front().map_or(Duration::ZERO, |(_, since)| now.since(*since))
    }
}

impl ClusterContext {
    /// What keeps this node from granting locks. Must be called regularly, because `delay` is measured by the calls.
    pub(super) fn fault(&self, delay: &mut ApplyDelay) -> Option<Fault> {
        let (now, committed) = (Instant::now(), self.leader_committed.load(Ordering::Relaxed));
        let applied =
            self.raft_metrics(|metrics| metrics.last_applied).map_or(0, |last| last.index);
        let delay = delay.measure(committed, applied, now);
        if self.rollback_detector().has_diverged() {
            Some(Fault::Diverged)
        } else if self.versions().unknown_format().is_some() {
            Some(Fault::TooOld)
        } else if self.has_no_quorum() {
            Some(self.why_no_quorum())
        } else if let Some(leader) = self.unreachable_leader() {
            Some(Fault::LeaderUnreachable(leader))
        } else if delay >= STALL_MAX || self.state_machine.format() == FormatVersion::FIRST {
            // The first format is that of a new node which has not applied its first entries.
            Some(Fault::Behind)
        } else if self.has_old_format() {
            Some(Fault::OldFormat)
        } else {
            let is_late = self.queue().forwarded_for(now).is_some_and(|time| time >= STALL_MAX);
            is_late.then_some(Fault::Unanswered)
        }
    }

    fn why_no_quorum(&self) -> Fault {
        let voters = self.membership.voters();
        let down: Vec<u64> = voters.iter().copied().filter(|node| self.is_down(*node)).collect();
        let is_member = self.membership.member(self.membership.node).is_some();
        if !is_member || self.dialer().is_rejected_as_removed() {
            Fault::Removed
        } else if 2 * down.len() >= voters.len() {
            Fault::NoMajority { voters: voters.len(), down }
        } else {
            Fault::NoLeader
        }
    }

    /// Heartbeats arrive on the leader's connection, but commands and reads need this node's own.
    fn unreachable_leader(&self) -> Option<u64> {
        let leader = self.membership.leadership().leader;
        let leader = leader.filter(|node| *node != self.membership.node)?;
        let is_silent = self.connection(leader)?.silent_for() >= NO_QUORUM_AFTER;
        // A leader that is silent on both connections is being replaced.
        (is_silent && !self.is_leader_missing()).then_some(leader)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_is_the_age_of_the_oldest_unapplied_entry() {
        let (mut delay, start) = (ApplyDelay::default(), Instant::now());
        let mut measure = |second, committed, applied| {
            delay.measure(committed, applied, start + Duration::from_secs(second)).as_secs()
        };
        assert_eq!(measure(0, 10, 10), 0);
        assert_eq!([measure(1, 20, 10), measure(2, 30, 15), measure(7, 40, 19)], [0, 1, 6]);
        assert_eq!([measure(8, 40, 20), measure(9, 40, 40)], [6, 0]);
        let stuck: Vec<u64> =
            (0..1_000).map(|second| measure(10 + second, 50 + second, 40)).collect();
        assert_eq!(stuck.last(), Some(&999));
        assert_eq!(delay.unapplied.len(), UNAPPLIED_MAX);
    }
}
