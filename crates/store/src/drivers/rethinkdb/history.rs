//! The recent committed changes of one changefeed. Its cursors are valid only in this process.

use std::collections::VecDeque;

use super::document::ReportedWrite;
use crate::{Change, Cursor, Key, Prefix, Revision, WatchError};

/// Memory for changes. A watch that falls further behind ends with a resync.
const BYTES_MAX: usize = 32 << 20;
/// The memory of a change without its key and value, about.
const CHANGE_BYTES: usize = 200;

pub(super) struct History {
    /// Random, and part of each cursor.
    id: String,
    /// The position of the oldest change.
    first: u64,
    changes: VecDeque<Change>,
    bytes: usize,
}

impl History {
    pub(super) fn new(id: String) -> Self {
        History { id, first: 0, changes: VecDeque::new(), bytes: 0 }
    }

    /// The cursor after the newest change.
    pub(super) fn cursor(&self) -> Cursor {
        self.cursor_at(self.end())
    }

    /// Returns `None` for a cursor that this history has not issued.
    pub(super) fn position_of(&self, cursor: &Cursor) -> Option<u64> {
        let position = cursor.as_str().strip_prefix(&self.id)?.strip_prefix('.')?;
        position.parse().ok().filter(|position| *position <= self.end())
    }

    pub(super) fn push(&mut self, key: Key, ReportedWrite { old, new }: ReportedWrite) {
        let change = Change {
            key,
            value: (!new.deleted).then_some(new.value),
            revision: Revision::new(new.revision),
            previous: old.map(|old| old.revision),
            cursor: self.cursor_at(self.end() + 1),
        };
        self.bytes += bytes_of(&change);
        self.changes.push_back(change);
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.changes.pop_front()
        {
            self.bytes -= bytes_of(&oldest);
            self.first += 1;
        }
    }

    /// The next change of a key with this prefix. Advances the position past it, or to the end.
    pub(super) fn next_change(
        &self,
        prefix: &Prefix,
        position: &mut u64,
    ) -> Result<Option<Change>, WatchError> {
        let index = position.checked_sub(self.first).ok_or(WatchError::Resync)?;
        let mut unread = self.changes.range(index as usize..).inspect(|_| *position += 1);
        Ok(unread.find(|change| change.key.has(prefix)).cloned())
    }

    fn end(&self) -> u64 {
        self.first + self.changes.len() as u64
    }

    fn cursor_at(&self, position: u64) -> Cursor {
        Cursor::new(format!("{}.{position}", self.id))
    }
}

fn bytes_of(change: &Change) -> usize {
    CHANGE_BYTES + change.key.as_str().len() + change.value.as_ref().map_or(0, |value| value.len())
}

#[cfg(test)]
mod tests {
    use super::super::document::Document;
    use super::*;

    #[test]
    fn only_positions_of_kept_changes_can_be_read() {
        let (mut history, all) = (History::new("id".into()), Prefix::new("").unwrap());
        for revision in 1..=3 {
            let value = Some(vec![0; BYTES_MAX / 3].into());
            let new = Document::new("rk".into(), "k", revision, value).unwrap();
            history.push(new.key().unwrap(), ReportedWrite { old: None, new });
        }
        assert_eq!(history.next_change(&all, &mut 0).err(), Some(WatchError::Resync));
        assert_eq!(history.next_change(&all, &mut 1).unwrap().unwrap().revision.order(), 2);
        let positions =
            ["id.3", "id.4", "other.3"].map(|text| history.position_of(&Cursor::new(text)));
        assert_eq!(positions, [Some(3), None, None]);
    }
}
