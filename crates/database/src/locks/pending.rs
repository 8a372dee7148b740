//! The commands that wait for the worker of one lock.

use std::collections::{BTreeMap, VecDeque};

use tenure_core::Share;

use crate::scheduler::Lane;

/// Most commands of one class that wait for one record. Its lanes share this.
pub(super) const PENDING_MAX: usize = 12_000;
/// Most commands that share one write.
const BATCH_MAX: usize = 256;

#[derive(Debug)]
pub(crate) struct PendingQueue<T> {
    /// Commands with the numbers of their arrival. No lane is empty.
    lanes: BTreeMap<Lane, VecDeque<(u64, T)>>,
    last_number: u64,
}

impl<T> Default for PendingQueue<T> {
    fn default() -> Self {
        PendingQueue { lanes: BTreeMap::new(), last_number: 0 }
    }
}

impl<T> PendingQueue<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.lanes.is_empty()
    }

    /// False: the lane is full.
    pub(super) fn push(&mut self, lane: Lane, command: T) -> bool {
        let of_class = self.lanes.iter().filter(|(other, _)| other.class == lane.class);
        let total = of_class.map(|(_, commands)| commands.len()).sum();
        let own = self.lanes.get(&lane).map_or(0, VecDeque::len);
        let has_room = Share { max: PENDING_MAX, total, own }.has_room();
        if has_room {
            self.last_number += 1;
            self.lanes.entry(lane).or_default().push_back((self.last_number, command));
        }
        has_room
    }

    /// Takes commands from all lanes in turn, and returns them in the order of their arrival. So a command overtakes another
    /// only if they do not fit into one batch.
    pub(super) fn take_batch(&mut self) -> Vec<T> {
        let mut batch = Vec::new();
        while batch.len() < BATCH_MAX && !self.is_empty() {
            let room = BATCH_MAX - batch.len();
            batch.extend(self.lanes.values_mut().take(room).filter_map(VecDeque::pop_front));
            self.remove_empty_lanes();
        }
        batch.sort_by_key(|(number, _)| *number);
        batch.into_iter().map(|(_, command)| command).collect()
    }

    /// Takes the first commands of each lane, as long as `is_wanted` applies.
    pub(super) fn take_while(&mut self, is_wanted: impl Fn(&T) -> bool) -> Vec<T> {
        let mut taken = Vec::new();
        for commands in self.lanes.values_mut() {
            let count = commands.iter().take_while(|(_, command)| is_wanted(command)).count();
            taken.extend(commands.drain(..count).map(|(_, command)| command));
        }
        self.remove_empty_lanes();
        taken
    }

    pub(super) fn lanes(&self) -> Vec<Lane> {
        self.lanes.keys().cloned().collect()
    }

    pub(super) fn first(&self) -> Option<&T> {
        let firsts = self.lanes.values().filter_map(VecDeque::front);
        firsts.min_by_key(|(number, _)| number).map(|(_, command)| command)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.lanes.values().flatten().map(|(_, command)| command)
    }

    fn remove_empty_lanes(&mut self) {
        self.lanes.retain(|_, commands| !commands.is_empty());
        if self.lanes.is_empty() {
            // Frees the last node, which each held lock would keep.
            self.lanes.clear();
        }
    }
}
