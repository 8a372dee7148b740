//! The machine time and the date of the next batch.

use std::time::Duration;

use tenure_core::{Time, WallTime, limits};

use super::{Draw, Focus};

pub(crate) const FIRST_DATE: WallTime = WallTime(1_800_000_000_000);

impl Draw<'_> {
    /// The date advances with machine time, and sometimes steps.
    pub(super) fn clocks(&self) -> (Time, WallTime) {
        let now = self.later();
        let date = self.generator.wall.after(now.since(self.generator.now));
        let step = self.seconds(&[1, 15, 50, 90, 300, 3_600]);
        let date = match self.below(if self.plan.focus == Focus::Jobs { 24 } else { 60 }) {
            0 => date.before(step),
            1 => date.after(step),
            2 if self.plan.is_hostile => FIRST_DATE,
            _ => date,
        };
        if self.is_extreme() && self.one_in(24) {
            return (Time::from_micros(self.of(&[0, u64::MAX - 1, u64::MAX])), date);
        }
        (now, date)
    }

    /// In most cases the same time, or one near the next deadline.
    fn later(&self) -> Time {
        let now = self.machine.now();
        let is_near = |at: &Time| at.since(now) < Duration::from_secs(120) || self.one_in(8);
        let due = self.machine.next_deadline().filter(is_near).unwrap_or(now).max(now);
        let long = [limits::REQUEST_ID_RETENTION, limits::IDLE_LOCK_RETENTION];
        match self.below(32) {
            0..=14 => now,
            15..=18 => now + Duration::from_millis(500),
            19..=22 => now + Duration::from_secs(2),
            23 | 24 => Time::from_micros(due.as_micros().saturating_sub(1)).max(now),
            25..=28 => due,
            29 => due + Duration::from_secs(7),
            30 if self.one_in(4) => now + self.of(&long),
            _ => now + Duration::from_secs(self.of(&[9, 15, 30])),
        }
    }
}
