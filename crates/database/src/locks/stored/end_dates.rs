//! The date on which each deadline of a record should have passed, to find [overdue](crate::locks::overdue) ones.
//!
//! It follows from the date of the write. But the logical time stands still between short-lived programs, so each of their
//! writes would postpone it. Such a write stores the earlier dates.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_core::{Deadline, RecordState, Time, WallTime};

use crate::locks::cache::snapshot::RecordSnapshot;
use crate::locks::stored::record::LockRecord;

/// The tag of the section with [`EndDates::stored`]. Earlier programs keep it, and a renewal makes its entry unused.
const END_DATES: u32 = 2;
/// Stored dates of one record: those of its first deadlines.
const DATES_MAX: usize = 8;
/// A date that a write postpones by less is not stored.
const POSTPONEMENT_MIN: Duration = Duration::from_millis(100);

pub(crate) struct EndDates {
    /// By the logical time of the deadline.
    stored: BTreeMap<Time, WallTime>,
    now: Time,
    wall: WallTime,
}

impl EndDates {
    pub(crate) fn date_of(&self, due: Time) -> WallTime {
        self.stored.get(&due).copied().unwrap_or(self.wall.after(due.since(self.now)))
    }
}

impl LockRecord {
    pub(crate) fn end_dates(&self) -> EndDates {
        let stored = self.sections.clone().take(END_DATES).unwrap_or_default();
        EndDates { stored, now: self.now, wall: self.wall }
    }

    /// Keeps the dates of the deadlines that this record, with `state`, has in common with the one before it.
    pub(crate) fn keep_end_dates(&mut self, state: &RecordState, before: &RecordSnapshot) {
        let Some(record) = &before.record else { return };
        let stored: BTreeMap<Time, WallTime> = self.sections.take(END_DATES).unwrap_or_default();
        if stored.is_empty() && before.age < POSTPONEMENT_MIN {
            return;
        }
        let earlier = EndDates { stored, now: record.now, wall: record.wall };
        let implied = self.end_dates();
        let kept: BTreeMap<Time, WallTime> = ends(state, self.now)
            .intersection(&ends(&before.content.state, before.now))
            .map(|due| (*due, earlier.date_of(*due)))
            .filter(|(due, date)| implied.date_of(*due).since(*date) >= POSTPONEMENT_MIN)
            .take(DATES_MAX)
            .collect();
        self.sections.put(END_DATES, &kept);
    }
}

/// When the grants and the delay end.
fn ends(state: &RecordState, now: Time) -> BTreeSet<Time> {
    let deadlines = state.deadlines(now).into_iter();
    let ends = deadlines.filter(|(it, _)| matches!(it, Deadline::Grant(_) | Deadline::Opens));
    ends.map(|(_, due)| due).collect()
}
