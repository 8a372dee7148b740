//! The commands that wait for the worker of one lock.

use std::collections::{BTreeMap, VecDeque};

use tenure_core::Share;

use crate::dispatcher::Flow;

/// Most commands of one class that wait for one record. Its flows share this.
pub(crate) const PENDING_MAX: usize = 12_000;
/// Most commands that share one write.
const BATCH_MAX: usize = 256;

#[derive(Debug)]
pub(crate) struct PendingQueue<T> {
    /// Commands with the numbers of their arrival. No flow is empty.
    flows: BTreeMap<Flow, VecDeque<(u64, T)>>,
    last_number: u64,
}

impl<T> Default for PendingQueue<T> {
    fn default() -> Self {
        PendingQueue { flows: BTreeMap::new(), last_number: 0 }
    }
}

impl<T> PendingQueue<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.flows.is_empty()
    }

    /// False: the flow is full.
    pub(crate) fn push(&mut self, flow: Flow, command: T) -> bool {
        let of_class = self.flows.iter().filter(|(other, _)| other.class == flow.class);
        let total = of_class.map(|(_, commands)| commands.len()).sum();
        let own = self.flows.get(&flow).map_or(0, VecDeque::len);
        let has_room = Share { max: PENDING_MAX, total, own }.has_room();
        if has_room {
            self.last_number += 1;
            self.flows.entry(flow).or_default().push_back((self.last_number, command));
        }
        has_room
    }

    /// Takes commands from all flows in turn, and returns them in the order of their arrival. So a command overtakes another
    /// only if they do not fit into one batch.
    pub(crate) fn take_batch(&mut self) -> Vec<T> {
        let mut batch = Vec::new();
        while batch.len() < BATCH_MAX && !self.is_empty() {
            let room = BATCH_MAX - batch.len();
            batch.extend(self.flows.values_mut().take(room).filter_map(VecDeque::pop_front));
            self.remove_empty_flows();
        }
        batch.sort_by_key(|(number, _)| *number);
        batch.into_iter().map(|(_, command)| command).collect()
    }

    /// Takes the first commands of each flow, as long as `is_wanted` applies.
    pub(crate) fn take_while(&mut self, is_wanted: impl Fn(&T) -> bool) -> Vec<T> {
        let mut taken = Vec::new();
        for commands in self.flows.values_mut() {
            let count = commands.iter().take_while(|(_, command)| is_wanted(command)).count();
            taken.extend(commands.drain(..count).map(|(_, command)| command));
        }
        self.remove_empty_flows();
        taken
    }

    pub(crate) fn flows(&self) -> Vec<Flow> {
        self.flows.keys().cloned().collect()
    }

    pub(crate) fn first(&self) -> Option<&T> {
        let firsts = self.flows.values().filter_map(VecDeque::front);
        firsts.min_by_key(|(number, _)| number).map(|(_, command)| command)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.flows.values().flatten().map(|(_, command)| command)
    }

    fn remove_empty_flows(&mut self) {
        self.flows.retain(|_, commands| !commands.is_empty());
        if self.flows.is_empty() {
            // Frees the last node, which each held lock would keep.
            self.flows.clear();
        }
    }
}
