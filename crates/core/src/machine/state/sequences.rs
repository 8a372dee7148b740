//! The request numbers that a session has used. Stored as ranges, they are remembered until the session ends,
//! and need no time limit.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::limits;

/// Disjoint ranges of used numbers, from the first to the last number of each.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sequences(BTreeMap<u64, u64>);

impl Sequences {
    /// Whether no number has been used.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Keeps at most this many ranges. The numbers in the lowest gaps then count as used; returns the highest
    /// of them.
    pub fn keep_last(&mut self, ranges: usize) -> Option<u64> {
        let mut closed = None;
        while self.0.len() > ranges.max(1) {
            closed = self.close_lowest_gap();
        }
        closed
    }

    /// Whether the number counts as used.
    pub fn contains(&self, number: u64) -> bool {
        self.0.range(..=number).next_back().is_some_and(|(_, last)| number <= *last)
    }

    /// Marks a number as used. With more than [`limits::SEQUENCE_GAPS_MAX`] gaps, the lowest gap counts as
    /// used, too.
    pub(crate) fn insert(&mut self, number: u64) {
        if self.contains(number) {
            return;
        }
        let (mut first, mut last) = (number, number);
        if let Some((before, end)) = self.0.range(..number).next_back().map(|(a, b)| (*a, *b))
            && end.checked_add(1) == Some(number)
        {
            first = before;
        }
        if let Some(next) = number.checked_add(1)
            && let Some(end) = self.0.remove(&next)
        {
            last = end;
        }
        self.0.insert(first, last);
        self.keep_last(limits::SEQUENCE_GAPS_MAX);
    }

    /// Marks a number as not used.
    pub(crate) fn remove(&mut self, number: u64) {
        let range = self.0.range(..=number).next_back().map(|(first, last)| (*first, *last));
        let Some((first, last)) = range.filter(|(_, last)| number <= *last) else { return };
        self.0.remove(&first);
        if first < number {
            self.0.insert(first, number - 1);
        }
        if number < last {
            self.0.insert(number + 1, last);
        }
    }

    fn close_lowest_gap(&mut self) -> Option<u64> {
        let (first, _) = self.0.pop_first()?;
        let (next, last) = self.0.pop_first()?;
        self.0.insert(first, last);
        Some(next - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_any_order_are_merged_into_ranges() {
        let mut used = Sequences::default();
        for number in [5, 1, 3, 2, 4, 9] {
            assert!(!used.contains(number));
            used.insert(number);
            assert!(used.contains(number));
        }
        assert_eq!(used.0, BTreeMap::from([(1, 5), (9, 9)]));
        assert!(!used.contains(6) && !used.contains(0) && !used.contains(10));
    }

    #[test]
    fn lowest_gap_counts_as_used_when_there_are_too_many() {
        let mut used = Sequences::default();
        for number in 0..=limits::SEQUENCE_GAPS_MAX as u64 {
            used.insert(number * 2);
        }
        assert!(used.contains(1), "the lowest gap counts as used");
        assert!(!used.contains(3));
        assert_eq!(used.0.len(), limits::SEQUENCE_GAPS_MAX);
    }

    #[test]
    fn removed_number_can_be_used_again() {
        let mut used = Sequences::default();
        (1..=5).for_each(|number| used.insert(number));
        used.remove(3);
        used.remove(9);
        assert_eq!(used.0, BTreeMap::from([(1, 2), (4, 5)]));
        assert_eq!(used.keep_last(1), Some(3));
        assert_eq!(used.0, BTreeMap::from([(1, 5)]));
    }

    #[test]
    fn largest_number_causes_no_overflow() {
        let mut used = Sequences::default();
        used.insert(u64::MAX);
        used.insert(u64::MAX - 1);
        assert_eq!(used.0, BTreeMap::from([(u64::MAX - 1, u64::MAX)]));
    }
}
