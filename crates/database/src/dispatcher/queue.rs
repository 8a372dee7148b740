//! The order of waiting requests: hierarchical weighted round robin.
//!
//! A priority takes a fixed number of turns, and then leaves one to those below it, so none starves. Within a priority, the
//! lanes take equal turns, and within a lane the flows. For example, while one API key has 10,000 acquires waiting, renewals
//! get seven of eight calls, and an acquire of another API key waits for at most one of the 10,000.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use tenure_core::Share;

use super::flow::{Flow, PRIORITIES};

/// Most requests that wait at one priority. Its flows share this.
pub(super) const QUEUED_MAX: usize = 32_768;
/// For each priority: how many calls start in a row before a lower one gets a turn.
const TURNS_MAX: [usize; PRIORITIES] = [7, 3, 1, 1];
const LANES: [Lane; 3] = [Lane::Writes, Lane::Reads, Lane::Alone];

/// Which requests can share a call.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    Writes,
    Reads,
    Alone,
}

/// The requests of one priority in one lane.
#[derive(Clone, Copy)]
pub(super) struct Class {
    pub(super) priority: usize,
    pub(super) lane: Lane,
}

/// Orders the requests of a flow.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) rank: u64,
    pub(super) id: u64,
}

#[derive(Default)]
pub(super) struct Queue([PriorityQueue; PRIORITIES]);

#[derive(Default)]
struct PriorityQueue {
    lanes: [LaneQueue; LANES.len()],
    last_served: Option<Lane>,
    turns: usize,
    length: usize,
}

#[derive(Default)]
struct LaneQueue {
    /// None is empty.
    flows: BTreeMap<Flow, BTreeSet<Place>>,
    last_served: Option<Flow>,
}

impl Queue {
    /// False: the flow is full.
    pub(super) fn push(&mut self, lane: Lane, flow: &Flow, place: Place) -> bool {
        let queue = &mut self.0[flow.priority()];
        let own = queue.lanes.iter().filter_map(|it| it.flows.get(flow)).map(BTreeSet::len).sum();
        let has_room = Share { max: QUEUED_MAX, total: queue.length, own }.has_room();
        if has_room {
            queue.lanes[lane as usize].flows.entry(flow.clone()).or_default().insert(place);
            queue.length += 1;
        }
        has_room
    }

    pub(super) fn remove(&mut self, lane: Lane, flow: &Flow, place: Place) {
        let queue = &mut self.0[flow.priority()];
        let flows = &mut queue.lanes[lane as usize].flows;
        let Some(places) = flows.get_mut(flow) else { return };
        queue.length -= usize::from(places.remove(&place));
        if places.is_empty() {
            flows.remove(flow);
        }
    }

    pub(super) fn has(&self, class: Class) -> bool {
        !self.0[class.priority].lanes[class.lane as usize].flows.is_empty()
    }

    /// Those with waiting requests, in ascending order.
    pub(super) fn classes(&self) -> impl Iterator<Item = Class> {
        let all = (0..PRIORITIES).flat_map(|priority| LANES.map(|lane| Class { priority, lane }));
        all.filter(|class| self.has(*class))
    }

    /// Gives the next call to one of these classes, which are in ascending order.
    pub(super) fn choose(&mut self, ready: &[Class]) -> Option<Class> {
        let mut chosen = ready;
        for classes in ready.chunk_by(|a, b| a.priority == b.priority) {
            chosen = classes;
            let priority = classes[0].priority;
            let turns = &mut self.0[priority].turns;
            *turns = (*turns + 1) % (TURNS_MAX[priority] + 1);
            if *turns > 0 {
                break;
            }
        }
        let last_served = &mut self.0[chosen.first()?.priority].last_served;
        let class = *chosen.iter().find(|it| Some(it.lane) > *last_served).unwrap_or(&chosen[0]);
        *last_served = Some(class.lane);
        Some(class)
    }

    /// The ID of the first request of the flow whose turn it is.
    pub(super) fn next(&self, class: Class) -> u64 {
        let (_, places) = self.0[class.priority].lanes[class.lane as usize].next_flow();
        places.first().expect("no flow is empty").id
    }

    pub(super) fn end_turn(&mut self, class: Class) {
        let queue = &mut self.0[class.priority].lanes[class.lane as usize];
        queue.last_served = Some(queue.next_flow().0.clone());
    }
}

impl LaneQueue {
    fn next_flow(&self) -> (&Flow, &BTreeSet<Place>) {
        let after = self.last_served.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut flows = self.flows.range((after, Bound::Unbounded)).chain(&self.flows);
        flows.next().expect("the class has waiting requests")
    }
}
