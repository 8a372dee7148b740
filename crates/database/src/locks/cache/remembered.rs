//! States of a lock that its record may lack, because the database has lost writes.

use std::sync::Arc;

use tenure_core::{LockName, MergeTimes, RecordProgress, RecordTicket, Time};
use tenure_runtime::Moment;

use crate::locks::cache::snapshot::RecordSnapshot;
use crate::locks::stored::content::RecordContent;

#[derive(Clone, Debug)]
pub(crate) enum Remembered {
    Record(Box<RecordSnapshot>),
    /// What an [`IdleLock`](super::idle::IdleLock) keeps.
    Idle {
        order: u64,
        progress: RecordProgress,
    },
}

/// A state to write over a stored one.
pub(crate) struct Restored {
    /// The stored state, with the authors of both.
    pub(crate) before: RecordSnapshot,
    pub(crate) content: RecordContent,
    pub(crate) now: Time,
}

impl Remembered {
    pub(crate) fn order(&self) -> u64 {
        match self {
            Remembered::Record(snapshot) => snapshot.order(),
            Remembered::Idle { order, .. } => *order,
        }
    }

    /// Whether it has no more than the ends of grants.
    pub(crate) fn is_idle(&self) -> bool {
        let Remembered::Record(snapshot) = self else { return true };
        let state = &snapshot.content.state;
        state.is_unused(snapshot.now) && state.job().is_none()
    }

    /// Whether a stored state lacks it. If that has a later grant, it is either a later state, or the pause is over.
    pub(crate) fn is_missing_in(&self, stored: &RecordSnapshot) -> bool {
        match self {
            Remembered::Record(snapshot) => {
                let token = |it: &RecordSnapshot| it.content.state.progress().token;
                !stored.authors().include(&snapshot.authors()) && token(stored) <= token(snapshot)
            }
            Remembered::Idle { progress, .. } => stored.content.state.is_before(*progress),
        }
    }

    /// Merges it into a stored state as of `at`. Tokens continue above those of both.
    pub(crate) fn restore(&self, name: &LockName, stored: &RecordSnapshot, at: Moment) -> Restored {
        let remembered = match self {
            Remembered::Record(snapshot) => (**snapshot).clone(),
            Remembered::Idle { progress, .. } => {
                let state = stored.content.state.when_unused(name, *progress).into();
                RecordSnapshot {
                    content: RecordContent { state, ..stored.content.clone() },
                    ..stored.clone()
                }
            }
        };
        let now = remembered.time(at);
        let is_later_state = matches!(self, Remembered::Record(_))
            && remembered.authors().include(&stored.authors());
        let mut content = match is_later_state {
            true => remembered.content.clone(),
            false => {
                let times = MergeTimes { stored: stored.time(at), remembered: now };
                merge(&stored.content, &remembered.content, times)
            }
        };
        content.state.raise_floor(stored.content.state.tokens_used());
        content.pages.clone_from(&stored.content.pages);
        let mut record = remembered.record.clone();
        if let Some(record) = &mut record {
            Arc::make_mut(record).authors = stored.authors().merged(&remembered.authors());
        }
        Restored { before: RecordSnapshot { record, ..stored.clone() }, content, now }
    }
}

fn merge(stored: &RecordContent, remembered: &RecordContent, times: MergeTimes) -> RecordContent {
    let has_had = |waiter: &RecordTicket| stored.metadata.has_used_number_of(waiter);
    let state = Arc::new(stored.state.merge(&remembered.state, times, has_had));
    let metadata = remembered.metadata.merged(&stored.metadata, &state).into();
    RecordContent { state, metadata, pages: Vec::new() }
}
