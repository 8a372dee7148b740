//! An ordered map that wastes little memory.
//!
//! The nodes of the standard B-tree are half full if keys are inserted in ascending order, as tickets,
//! deadlines and most names are, and two thirds full otherwise. With a hundred thousand locks the unused part
//! is as large as the locks themselves. This map stores its entries in sorted runs, whose capacity is only
//! slightly larger than their length.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Bound;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use serde::de::{MapAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Largest size of a run. An insertion or removal moves half of a run on average.
const RUN_BYTES_MAX: usize = 4_096;

/// An ordered map.
#[derive(Clone, Debug)]
pub(crate) struct PackedMap<K, V> {
    /// Sorted runs of entries. Only a single run can be empty.
    runs: Vec<Vec<(K, V)>>,
    /// For each run except the first, a key that is greater than all keys before the run and not greater than
    /// its own keys. Stored apart from the runs, because a search reads many of them.
    floors: Vec<K>,
    len: usize,
    last_search: SearchHint,
}

/// Where the last search ended, because one command looks its lock and its ticket up many times. The key there is
/// compared before each use, so the hint may be outdated, or mixed from two readers.
#[derive(Debug, Default)]
struct SearchHint {
    run: AtomicUsize,
    index: AtomicUsize,
}

impl Clone for SearchHint {
    fn clone(&self) -> Self {
        SearchHint::default()
    }
}

impl<K, V> Default for PackedMap<K, V> {
    fn default() -> Self {
        PackedMap {
            runs: vec![Vec::new()],
            floors: Vec::new(),
            len: 0,
            last_search: SearchHint::default(),
        }
    }
}

impl<K: Ord + Clone, V> PackedMap<K, V> {
    const RUN_MAX: usize = {
        let fit = RUN_BYTES_MAX / size_of::<(K, V)>();
        if fit < 8 { 8 } else { fit }
    };
    /// The capacity of a run changes by this many entries.
    const CAPACITY_STEP: usize = Self::RUN_MAX / 8;

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (run, index) = self.find(key);
        Some(&self.runs[run][index.ok()?].1)
    }

    pub(crate) fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let (run, index) = self.find(key);
        Some(&mut self.runs[run][index.ok()?].1)
    }

    pub(crate) fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key).is_some()
    }

    /// The value of a key. Inserts a default value if there is none.
    pub(crate) fn get_or_default(&mut self, key: &K) -> &mut V
    where
        V: Default,
    {
        let (run, index) = self.find(key);
        let (run, index) = match index {
            Ok(index) => (run, index),
            Err(index) => self.put(run, index, (key.clone(), V::default())),
        };
        &mut self.runs[run][index].1
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        let (run, index) = self.find(&key);
        match index {
            Ok(index) => self.runs[run][index].1 = value,
            Err(index) => {
                self.put(run, index, (key, value));
            }
        }
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (at, index) = self.find(key);
        let run = &mut self.runs[at];
        let (_, value) = run.remove(index.ok()?);
        self.len -= 1;
        if run.len() + 2 * Self::CAPACITY_STEP <= run.capacity() {
            run.shrink_to(run.len() + Self::CAPACITY_STEP);
        }
        if run.len() < Self::RUN_MAX / 4 {
            self.merge_with_next(at);
        }
        Some(value)
    }

    pub(crate) fn first(&self) -> Option<(&K, &V)> {
        self.runs[0].first().map(|(key, value)| (key, value))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.runs.iter().flatten().map(|(key, value)| (key, value))
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.runs.iter_mut().flatten().map(|(_, value)| value)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// All entries from a key on, with or without that key.
    pub(crate) fn from<Q: Ord + ?Sized>(&self, from: Bound<&Q>) -> impl Iterator<Item = (&K, &V)>
    where
        K: Borrow<Q>,
    {
        let (first, skipped) = match from {
            Bound::Unbounded => (0, 0),
            Bound::Included(key) => {
                let run = self.run_of(key);
                (run, self.runs[run].partition_point(|(at, _)| at.borrow() < key))
            }
            Bound::Excluded(key) => {
                let run = self.run_of(key);
                (run, self.runs[run].partition_point(|(at, _)| at.borrow() <= key))
            }
        };
        let rest = self.runs[first + 1..].iter().flatten();
        self.runs[first][skipped..].iter().chain(rest).map(|(key, value)| (key, value))
    }

    /// The run of a key, and its index there or where it would be inserted.
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> (usize, Result<usize, usize>)
    where
        K: Borrow<Q>,
    {
        let hint = &self.last_search;
        let (run, at) = (hint.run.load(Relaxed), hint.index.load(Relaxed));
        let hinted = self.runs.get(run).and_then(|run| run.get(at));
        if hinted.is_some_and(|(hinted, _)| hinted.borrow() == key) {
            return (run, Ok(at));
        }
        let run = self.run_of(key);
        let found @ (Ok(at) | Err(at)) = search_run(&self.runs[run], key);
        hint.run.store(run, Relaxed);
        hint.index.store(at, Relaxed);
        (run, found)
    }

    /// The only run that can contain the key.
    fn run_of<Q: Ord + ?Sized>(&self, key: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        let found = search(self.floors.len(), |floor| self.floors[floor].borrow().cmp(key));
        found.map_or_else(|run| run, |floor| floor + 1)
    }

    /// Inserts an entry. Returns its run and index.
    fn put(&mut self, run: usize, index: usize, entry: (K, V)) -> (usize, usize) {
        self.len += 1;
        let (run, index) = self.make_room(run, index, &entry.0);
        let entries = &mut self.runs[run];
        if entries.len() == entries.capacity() {
            entries.reserve_exact(Self::CAPACITY_STEP.min(Self::RUN_MAX - entries.len()));
        }
        entries.insert(index, entry);
        (run, index)
    }

    /// Makes room in a full run. Returns the run and index for the new entry. Keys that arrive in nearly
    /// ascending order should leave full runs behind: an entry for the end goes to the next run, and a run is
    /// split at the new entry if that is near the end.
    fn make_room(&mut self, run: usize, index: usize, key: &K) -> (usize, usize) {
        if self.runs[run].len() < Self::RUN_MAX {
            return (run, index);
        }
        let next_has_room = self.runs.get(run + 1).is_some_and(|next| next.len() < Self::RUN_MAX);
        if index == Self::RUN_MAX && next_has_room {
            self.floors[run] = key.clone();
            return (run + 1, 0);
        }
        let near_end = index >= Self::RUN_MAX - Self::CAPACITY_STEP;
        let at = if near_end { index } else { Self::RUN_MAX / 2 };
        let after = self.runs[run].split_off(at);
        self.runs[run].shrink_to_fit();
        let floor = if index == at { key.clone() } else { after[0].0.clone() };
        self.runs.insert(run + 1, after);
        self.floors.insert(run, floor);
        if index < at { (run, index) } else { (run + 1, index - at) }
    }

    /// Merges a small run with the next one if both fit into half a run. Removes an empty run at the end.
    fn merge_with_next(&mut self, run: usize) {
        let next = self.runs.get(run + 1).map(Vec::len);
        match (self.runs[run].len(), next) {
            (0, None) if run > 0 => {
                self.runs.pop();
                self.floors.pop();
            }
            (len, Some(next)) if len == 0 || len + next <= Self::RUN_MAX / 2 => {
                // The floor of the next run is dropped. The floor of this run is low enough for both.
                self.floors.remove(run);
                let moved = self.runs.remove(run + 1);
                self.runs[run].reserve_exact(moved.len());
                self.runs[run].extend(moved);
            }
            _ => {}
        }
    }
}

fn search_run<K: Borrow<Q>, V, Q: Ord + ?Sized>(run: &[(K, V)], key: &Q) -> Result<usize, usize> {
    search(run.len(), |index| run[index].0.borrow().cmp(key))
}

/// Binary search: the position of the key, or where it would be inserted. The standard search is branch-free
/// and waits for each comparison before it loads the next key. Names lie elsewhere in memory, so a branch that
/// the processor predicts is faster.
fn search(len: usize, compare: impl Fn(usize) -> Ordering) -> Result<usize, usize> {
    let (mut low, mut high) = (0, len);
    while low < high {
        let middle = low.midpoint(high);
        match compare(middle) {
            Ordering::Less => low = middle + 1,
            Ordering::Equal => return Ok(middle),
            Ordering::Greater => high = middle,
        }
    }
    Err(low)
}

impl<K: Ord + Clone + Serialize, V: Serialize> Serialize for PackedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // The format needs the length first, which an iterator over runs does not know.
        let mut map = serializer.serialize_map(Some(self.len))?;
        for (key, value) in self.iter() {
            map.serialize_entry(key, value)?;
        }
        map.end()
    }
}

impl<'de, K, V> Deserialize<'de> for PackedMap<K, V>
where
    K: Ord + Clone + Deserialize<'de>,
    V: Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(EntryVisitor(PhantomData))
    }
}

struct EntryVisitor<K, V>(PhantomData<(K, V)>);

impl<'de, K, V> Visitor<'de> for EntryVisitor<K, V>
where
    K: Ord + Clone + Deserialize<'de>,
    V: Deserialize<'de>,
{
    type Value = PackedMap<K, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let mut map = PackedMap::default();
        while let Some((key, value)) = entries.next_entry()? {
            map.insert(key, value);
        }
        Ok(map)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// Large enough that a run has few entries, so that runs are often split and merged.
    type Large = [u64; 32];

    fn assert_packed<K: Ord + Clone, V>(map: &PackedMap<K, V>) {
        assert_eq!(map.floors.len() + 1, map.runs.len());
        for (run, floor) in map.floors.iter().enumerate() {
            assert!(
                map.runs[run].iter().all(|(key, _)| key < floor),
                "a run is below the next floor"
            );
            assert!(
                map.runs[run + 1].iter().all(|(key, _)| key >= floor),
                "a run is not below its floor"
            );
        }
        let alone = map.runs.len() == 1;
        assert!(map.runs.iter().all(|run| alone || !run.is_empty()), "no run is empty");
    }

    proptest! {
        #[test]
        fn packed_map_behaves_like_a_btree_map(steps in prop::collection::vec((0..60u16, 0..5u8), 0..600)) {
            let (mut map, mut tree) = (PackedMap::default(), BTreeMap::new());
            for (number, (key, kind)) in steps.into_iter().enumerate() {
                let value: Large = [number as u64; 32];
                match kind {
                    0 | 1 => {
                        map.insert(key, value);
                        tree.insert(key, value);
                    }
                    2 => prop_assert_eq!(map.get_or_default(&key), tree.entry(key).or_default()),
                    _ => prop_assert_eq!(map.remove(&key), tree.remove(&key)),
                }
                assert_packed(&map);
                prop_assert_eq!(map.len(), tree.len());
                prop_assert_eq!(map.get(&key), tree.get(&key));
                prop_assert_eq!(map.first(), tree.first_key_value());
                prop_assert!(map.iter().eq(&tree));
                for from in [Bound::Included(&key), Bound::Excluded(&key), Bound::Unbounded] {
                    prop_assert!(map.from(from).eq(tree.range((from, Bound::Unbounded))));
                }
            }
            let bytes = postcard::to_stdvec(&map).expect("plain data can be encoded");
            prop_assert_eq!(&bytes, &postcard::to_stdvec(&tree).expect("plain data can be encoded"));
            let again: PackedMap<u16, Large> = postcard::from_bytes(&bytes).expect("it was encoded");
            assert_packed(&again);
            prop_assert!(again.iter().eq(&tree));
        }
    }

    /// Capacity of the runs, relative to the number of entries.
    fn room(map: &PackedMap<u64, ()>) -> f64 {
        let room: usize = map.runs.iter().map(Vec::capacity).sum();
        room as f64 / map.len() as f64
    }

    #[test]
    fn nearly_ascending_keys_fill_the_runs() {
        let (mut ascending, mut nearly) = (PackedMap::default(), PackedMap::default());
        for key in 0..100_000u64 {
            ascending.insert(key, ());
            nearly.insert(key ^ 15, ());
        }
        assert!(
            room(&ascending) < 1.01 && room(&nearly) < 1.15,
            "{} {}",
            room(&ascending),
            room(&nearly)
        );
    }

    #[test]
    fn random_keys_and_removals_waste_little_memory() {
        let mut map = PackedMap::default();
        for key in 0..100_000u64 {
            map.insert(key.wrapping_mul(0x9E37_79B9_7F4A_7C15), ());
        }
        assert!(room(&map) < 1.15, "{}", room(&map));
        for key in (0..100_000u64).filter(|key| key % 50 > 0) {
            map.remove(&key.wrapping_mul(0x9E37_79B9_7F4A_7C15));
        }
        assert_eq!(map.len(), 2_000);
        assert!(room(&map) < 1.7, "{}", room(&map));
    }
}
