//! The current content of the database, and its history.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use bytes::Bytes;
use tenure_store::{Change, Cursor, Expected, Found, Key, Prefix, Revision, Versioned};

/// One committed write, as the checks get it.
#[derive(Clone, Debug)]
pub struct Commit {
    /// Its key.
    pub key: Key,
    /// The value; `None` if the key was deleted.
    pub value: Option<Bytes>,
    /// Its revision.
    pub revision: Revision,
    /// The number of commits so far, including this one.
    pub place: usize,
    /// When it was committed, in true time.
    pub at: u64,
}

/// Rows with their history.
#[derive(Clone)]
pub(super) struct Table {
    /// The history of each key, oldest first. A deletion is an entry, too.
    keys: BTreeMap<Key, Vec<Entry>>,
    changes: Vec<(u64, Change)>,
    counts_per_key: bool,
    last: u64,
    /// Revisions after the last failover are above this.
    pub(super) failover_floor: u64,
}

#[derive(Clone)]
struct Entry {
    at: u64,
    value: Option<Bytes>,
    order: u64,
}

impl Table {
    pub(super) fn new(counts_per_key: bool) -> Self {
        Table {
            keys: BTreeMap::new(),
            changes: Vec::new(),
            counts_per_key,
            last: 0,
            failover_floor: 0,
        }
    }

    /// Loses the writes after a true time.
    pub(super) fn fail_over(&mut self, replicated_until: u64, is_hit: impl Fn(&Key) -> bool) {
        for (_, past) in self.keys.iter_mut().filter(|(key, _)| is_hit(key)) {
            past.retain(|entry| entry.at <= replicated_until);
        }
        self.raise_floor_above(self.last);
    }

    /// Lets revisions jump, and refuses all earlier cursors, as the drivers do after a loss.
    pub(super) fn raise_floor_above(&mut self, known: u64) {
        const JUMP: u64 = 1 << 24;
        self.last = self.last.max(known) + JUMP;
        self.failover_floor = self.last;
    }

    /// A position in the order of all commits, as a cursor.
    pub(super) fn cursor(&self, place: usize) -> Cursor {
        Cursor::new((self.failover_floor + place as u64).to_string())
    }

    /// `None`: the cursor is from before a failover, or from another primary.
    pub(super) fn place_of(&self, cursor: &Cursor) -> Option<usize> {
        let place = cursor.as_str().parse::<u64>().ok()?.checked_sub(self.failover_floor)?;
        usize::try_from(place).ok().filter(|place| *place <= self.places())
    }

    /// Undoes the last commit, so that the next one can get its revision.
    pub(super) fn take_back_last(&mut self) {
        let (_, change) = self.changes.pop().expect("there is a commit");
        self.keys.get_mut(&change.key).expect("the key was written").pop();
        self.last -= 1;
    }

    /// Removes a row without a change. Its revision stays as the floor.
    pub(super) fn lose(&mut self, key: &str, at: u64) {
        let past = self.keys.get_mut(key).expect("the row exists");
        let order = past.last().expect("the row was written").order;
        past.push(Entry { at, value: None, order });
    }

    pub(super) fn versions(&self) -> Vec<(String, u64)> {
        let rows = self.keys.iter().filter_map(|(key, past)| Some((key, row(past)?)));
        rows.map(|(key, row)| (key.as_str().to_owned(), row.revision.order())).collect()
    }

    /// The number of commits.
    pub(super) fn places(&self) -> usize {
        self.changes.len()
    }

    /// The row as it was at a true time.
    pub(super) fn get(&self, key: &Key, as_of: u64) -> Found {
        let past = self.keys.get(key).map(Vec::as_slice).unwrap_or_default();
        let known = past.partition_point(|entry| entry.at <= as_of);
        // A stale result has a stale floor.
        let general = if self.counts_per_key {
            0
        } else {
            let known = self.changes.partition_point(|(at, _)| *at <= as_of);
            self.changes[..known].last().map_or(0, |(_, change)| change.revision.order())
        };
        let general = general.max(self.failover_floor);
        match past[..known].last() {
            Some(Entry { value: Some(value), order, .. }) => {
                Found::Row(Versioned { value: value.clone(), revision: Revision::new(*order) })
            }
            Some(Entry { value: None, order, .. }) => Found::Absent { floor: general.max(*order) },
            None => Found::Absent { floor: general },
        }
    }

    /// Writes if the condition holds, and returns `None` otherwise.
    pub(super) fn write(
        &mut self,
        key: &Key,
        value: Option<&Bytes>,
        expected: Expected,
        at: u64,
    ) -> Option<Commit> {
        let past = self.keys.entry(key.clone()).or_default();
        let there = past.last().filter(|entry| entry.value.is_some()).map(|entry| entry.order);
        let fits = match expected {
            Expected::Absent => there.is_none(),
            Expected::Revision(revision) => there == Some(revision.order()),
        };
        if !fits {
            return None;
        }
        self.last += 1;
        let previous = past.last().map_or(0, |entry| entry.order);
        let order =
            if self.counts_per_key { previous.max(self.failover_floor) + 1 } else { self.last };
        past.push(Entry { at, value: value.cloned(), order });
        let place = self.changes.len() + 1;
        let change = Change {
            key: key.clone(),
            value: value.cloned(),
            revision: Revision::new(order),
            previous: Some(previous),
            cursor: self.cursor(place),
        };
        self.changes.push((at, change));
        let (key, value) = (key.clone(), value.cloned());
        Some(Commit { key, value, revision: Revision::new(order), place, at })
    }

    /// Rows after a key, and whether there are more.
    pub(super) fn page(
        &self,
        prefix: &Prefix,
        after: Option<&Key>,
        limit: usize,
    ) -> (Vec<(Key, Versioned)>, bool) {
        let from = match after {
            Some(after) if after.as_str() >= prefix.as_str() => Bound::Excluded(after.as_str()),
            _ => Bound::Included(prefix.as_str()),
        };
        let behind = self.keys.range::<str, _>((from, Bound::Unbounded));
        let mut rows: Vec<_> = behind
            .take_while(|(key, _)| key.has(prefix))
            .filter_map(|(key, past)| Some((key.clone(), row(past)?)))
            .take(limit + 1)
            .collect();
        let more = rows.len() > limit;
        rows.truncate(limit);
        (rows, more)
    }

    /// All rows.
    pub(super) fn all(&self) -> Vec<(Key, Bytes)> {
        let rows = self.keys.iter().filter_map(|(key, past)| Some((key.clone(), row(past)?.value)));
        rows.collect()
    }

    /// The first change in this range whose key has this prefix, when it was committed, and the position after it; or only
    /// the position to continue from.
    pub(super) fn next(
        &self,
        prefix: &Prefix,
        places: Range<usize>,
    ) -> (Option<(u64, Change)>, usize) {
        let behind = self.changes.iter().enumerate().take(places.end).skip(places.start);
        let next = behind.into_iter().find(|(_, (_, change))| change.key.has(prefix));
        match next {
            Some((place, change)) => (Some(change.clone()), place + 1),
            None => (None, places.end.max(places.start)),
        }
    }
}

fn row(past: &[Entry]) -> Option<Versioned> {
    let entry = past.last()?;
    Some(Versioned { value: entry.value.clone()?, revision: Revision::new(entry.order) })
}
