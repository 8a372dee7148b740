//! Decides which engines are dead, from the heartbeats that one observer read and its own clock.

use std::collections::HashMap;
use std::time::Duration;

use tenure_runtime::Moment;

use crate::ids::EngineId;

/// The heartbeat counter of a live engine, as read from the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HeartbeatSample {
    pub(crate) id: EngineId,
    pub(crate) beat: i64,
    pub(crate) ttl: Duration,
}

#[derive(Debug)]
pub(crate) struct FailureDetector {
    /// The planned interval between two observations.
    every: Duration,
    observed_at: Moment,
    last_changes: HashMap<EngineId, LastChange>,
}

#[derive(Clone, Copy, Debug)]
struct LastChange {
    beat: i64,
    since: Moment,
}

impl FailureDetector {
    pub(crate) fn new(every: Duration) -> Self {
        FailureDetector { every, observed_at: Moment::default(), last_changes: HashMap::new() }
    }

    /// Takes in heartbeats that were read completely at `now`, and returns the engines that were silent for
    /// their whole time to live.
    ///
    /// After a gap in its observations the detector starts over. The database may have been unavailable, so
    /// that no engine could send heartbeats; or this machine slept, and the others may be about to wake up,
    /// too.
    pub(crate) fn observe(
        &mut self,
        now: Moment,
        live: &[HeartbeatSample],
    ) -> Vec<HeartbeatSample> {
        let gap = now.since(self.observed_at);
        self.observed_at = now;
        self.last_changes.retain(|id, _| live.iter().any(|heartbeat| heartbeat.id == *id));
        let mut silent = Vec::new();
        for heartbeat in live {
            let fresh = LastChange { beat: heartbeat.beat, since: now };
            let last = self.last_changes.entry(heartbeat.id.clone()).or_insert(fresh);
            if last.beat != heartbeat.beat || gap > (heartbeat.ttl / 2).max(self.every * 2) {
                *last = fresh;
            }
            if now.since(last.since) >= heartbeat.ttl {
                silent.push(heartbeat.clone());
            }
        }
        silent
    }

    /// How long until the last of these engines has been watched for its whole time to live.
    pub(crate) fn time_left(&self, now: Moment, live: &[HeartbeatSample]) -> Duration {
        let time_left = |heartbeat: &HeartbeatSample| {
            let last = self.last_changes.get(&heartbeat.id);
            last.map_or(heartbeat.ttl, |last| heartbeat.ttl.saturating_sub(now.since(last.since)))
        };
        live.iter().map(time_left).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(15);
    const EVERY: Duration = Duration::from_secs(5);

    fn heartbeat(beat: i64) -> Vec<HeartbeatSample> {
        vec![HeartbeatSample { id: EngineId::from("e".to_owned()), beat, ttl: TTL }]
    }

    /// Observes these heartbeats every five seconds. Returns the index of the observation that found the
    /// engine dead.
    fn first_detection(beats: &[i64]) -> Option<usize> {
        let mut detector = FailureDetector::new(EVERY);
        let started = Moment::default();
        beats.iter().zip(0..).position(|(beat, index)| {
            !detector.observe(started + EVERY * index, &heartbeat(*beat)).is_empty()
        })
    }

    #[test]
    fn engine_is_dead_after_a_whole_ttl_without_a_heartbeat() {
        assert_eq!(first_detection(&[7, 7, 7, 7]), Some(3));
        assert_eq!(first_detection(&[7, 7, 7, 8, 8, 8, 8]), Some(6));
        assert_eq!(first_detection(&[7, 8, 9, 10, 11, 12]), None);
    }

    #[test]
    fn no_failure_is_declared_after_a_gap_in_observation() {
        let mut detector = FailureDetector::new(EVERY);
        let started = Moment::default();
        assert!(detector.observe(started, &heartbeat(7)).is_empty());
        let back = started + Duration::from_secs(3_600);
        assert!(detector.observe(back, &heartbeat(7)).is_empty());
        assert_eq!(detector.time_left(back, &heartbeat(7)), TTL);
        assert!(detector.observe(back + EVERY, &heartbeat(7)).is_empty());
        assert!(detector.observe(back + EVERY * 2, &heartbeat(7)).is_empty());
        assert_eq!(detector.observe(back + TTL, &heartbeat(7)), heartbeat(7));
    }
}
