//! Counts grants, waiters and waiting time for each step of a range.

use std::time::Duration;

use tenure_api::{Activity, Seconds, Span, SpanKind};
use tenure_core::WallTime;

use super::span::Range;

const STEPS: usize = 60;

pub(super) struct ActivityCounter {
    range: Range,
    /// Waits that have not ended count up to this time.
    now: WallTime,
    step_millis: u64,
    grants: [u64; STEPS],
    waited_millis: [u64; STEPS],
    longest_wait_millis: [u64; STEPS],
}

impl ActivityCounter {
    pub(super) fn new(range: Range, now: WallTime) -> Self {
        let step_millis = (range.to.0 - range.from.0).div_ceil(STEPS as u64).max(1);
        let zeros = [0; STEPS];
        ActivityCounter {
            range,
            now,
            step_millis,
            grants: zeros,
            waited_millis: zeros,
            longest_wait_millis: zeros,
        }
    }

    pub(super) fn add_grant(&mut self, at: WallTime) {
        if self.range.from <= at && self.range.reaches(at) {
            self.grants[self.step_of(at)] += 1;
        }
    }

    /// Counts a span if it is a wait.
    pub(super) fn add_span(&mut self, span: &Span) {
        if span.kind != SpanKind::Wait || span.standby || !self.range.overlaps(span) {
            return;
        }
        let (start, end) = (span.start.0, span.end.map_or(self.now, WallTime::from));
        for step in self.step_of(start)..=self.step_of(end) {
            let step_start = self.range.from.0 + step as u64 * self.step_millis;
            let until = end.0.min(step_start + self.step_millis);
            self.waited_millis[step] += until.saturating_sub(start.0.max(step_start));
            let longest = &mut self.longest_wait_millis[step];
            *longest = until.saturating_sub(start.0).max(*longest);
        }
    }

    fn step_of(&self, at: WallTime) -> usize {
        let step = at.0.saturating_sub(self.range.from.0) / self.step_millis;
        usize::try_from(step).unwrap_or(STEPS).min(STEPS - 1)
    }

    pub(super) fn finish(self) -> Activity {
        let seconds = |millis| Seconds(Duration::from_millis(millis));
        Activity::builder()
            .step(seconds(self.step_millis))
            .grants(self.grants.into())
            .waiters(
                self.waited_millis.map(|millis| millis as f64 / self.step_millis as f64).into(),
            )
            .longest_wait(self.longest_wait_millis.map(seconds).into())
            .build()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timeline::span::bare;

    #[test]
    fn wait_counts_in_each_step_that_it_lasts() {
        let range = Range { from: WallTime(10_000), to: WallTime(70_000), is_live: false };
        let mut counter = ActivityCounter::new(range, WallTime(13_000));
        counter.add_span(&bare(SpanKind::Wait, WallTime(5_000), Some(WallTime(11_500))));
        counter.add_span(&bare(SpanKind::Wait, WallTime(11_000), None));
        let mut standby = bare(SpanKind::Wait, WallTime(0), None);
        standby.standby = true;
        counter.add_span(&standby);
        let activity = counter.finish();
        assert_eq!(activity.waiters[..4], [1.0, 1.5, 1.0, 0.0]);
        let longest = activity.longest_wait.iter().map(|wait| wait.get().as_millis());
        assert_eq!(Vec::from_iter(longest.take(3)), [6_000, 6_500, 2_000]);
    }
}
