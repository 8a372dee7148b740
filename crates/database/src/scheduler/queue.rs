//! The order of waiting calls. It reads no clock and wakes no task.

use std::collections::BTreeMap;
use std::ops::Bound;

use tenure_core::Share;

use crate::scheduler::flow::Flow;

/// Most calls that wait at one priority. Its flows share this.
pub(super) const QUEUED_MAX: usize = 32_768;
/// One of this many running calls is reserved for essential work.
const RESERVE_DIVISOR: usize = 5;
/// For each priority: how many calls start in a row before a lower one gets a turn. So no flood stops the others.
const STREAK_MAX: [usize; 4] = [7, 3, 1, 1];
/// The first priorities are those of essential work.
const ESSENTIAL_PRIORITIES: usize = 2;

/// The rank of a call in its flow, and its unique number.
pub(super) type CallOrder = (u64, u64);

pub(super) struct CallQueue<T> {
    /// How many more calls can run, and how many more that are not essential.
    free: usize,
    free_unreserved: usize,
    priorities: [PriorityQueue<T>; STREAK_MAX.len()],
}

struct PriorityQueue<T> {
    /// None is empty.
    flows: BTreeMap<Flow, BTreeMap<CallOrder, T>>,
    last_served: Option<Flow>,
    length: usize,
    streak: usize,
}

impl<T> CallQueue<T> {
    pub(super) fn new(calls_max: usize) -> Self {
        let empty =
            |_| PriorityQueue { flows: BTreeMap::new(), last_served: None, length: 0, streak: 0 };
        CallQueue {
            free: calls_max.max(1),
            free_unreserved: (calls_max - calls_max.div_ceil(RESERVE_DIVISOR)).max(1),
            priorities: STREAK_MAX.map(empty),
        }
    }

    /// Starts a call if there is room. It overtakes none, because no call waits while there is room for it.
    pub(super) fn try_start(&mut self, flow: &Flow) -> bool {
        let has_room = self.has_room(flow.priority());
        if has_room {
            self.occupy(flow.priority());
        }
        has_room
    }

    /// Lets a call wait. False: its flow is full.
    pub(super) fn push(&mut self, flow: &Flow, order: CallOrder, call: T) -> bool {
        let queue = &mut self.priorities[flow.priority()];
        let own = queue.flows.get(flow).map_or(0, BTreeMap::len);
        let has_room = Share { max: QUEUED_MAX, total: queue.length, own }.has_room();
        if has_room {
            queue.flows.entry(flow.clone()).or_default().insert(order, call);
            queue.length += 1;
        }
        has_room
    }

    /// Ends a call that waits or runs. Returns the one that starts in its place.
    pub(super) fn end(&mut self, flow: &Flow, order: CallOrder) -> Option<T> {
        let priority = flow.priority();
        if self.priorities[priority].remove(flow, order).is_some() {
            return None;
        }
        self.free += 1;
        self.free_unreserved += usize::from(priority >= ESSENTIAL_PRIORITIES);
        let next = self.next_priority()?;
        self.occupy(next);
        self.priorities[next].pop()
    }

    fn next_priority(&mut self) -> Option<usize> {
        let mut next = None;
        for (priority, streak_max) in STREAK_MAX.into_iter().enumerate() {
            if self.priorities[priority].length > 0 && self.has_room(priority) {
                next = Some(priority);
                let streak = &mut self.priorities[priority].streak;
                *streak = (*streak + 1) % (streak_max + 1);
                if *streak > 0 {
                    break;
                }
            }
        }
        next
    }

    fn has_room(&self, priority: usize) -> bool {
        self.free > 0 && (priority < ESSENTIAL_PRIORITIES || self.free_unreserved > 0)
    }

    fn occupy(&mut self, priority: usize) {
        self.free -= 1;
        self.free_unreserved -= usize::from(priority >= ESSENTIAL_PRIORITIES);
    }
}

impl<T> PriorityQueue<T> {
    fn pop(&mut self) -> Option<T> {
        let after = self.last_served.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let (flow, calls) =
            self.flows.range((after, Bound::Unbounded)).chain(&self.flows).next()?;
        let (flow, order) = (flow.clone(), *calls.keys().next()?);
        let call = self.remove(&flow, order);
        self.last_served = Some(flow);
        call
    }

    fn remove(&mut self, flow: &Flow, order: CallOrder) -> Option<T> {
        let calls = self.flows.get_mut(flow)?;
        let call = calls.remove(&order)?;
        if calls.is_empty() {
            self.flows.remove(flow);
        }
        self.length -= 1;
        Some(call)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUNNING: CallOrder = (u64::MAX, 0);

    fn fill(queue: &mut CallQueue<Flow>, flow: &Flow) -> usize {
        (0..).take_while(|number| queue.push(flow, (*number, 0), flow.clone())).count()
    }

    #[test]
    fn only_essential_calls_use_the_reserve() {
        for (calls_max, expected) in [(9, [7, 0, 2]), (2, [1, 0, 1]), (1, [1, 0, 0])] {
            let mut queue = CallQueue::<()>::new(calls_max);
            let start_all = |flow| (0..).take_while(|_| queue.try_start(&flow)).count();
            assert_eq!([Flow::READ, Flow::MAINTENANCE, Flow::EXPIRY].map(start_all), expected);
        }
    }

    #[test]
    fn full_flows_leave_room_and_turns_to_the_others() {
        let flows = [Flow::KEEP_ALIVE, Flow::EXPIRY, Flow::READ, Flow::SCAN, Flow::MAINTENANCE];
        let mut queue = CallQueue::new(1);
        assert!(queue.try_start(&Flow::HEALTH));
        let queued = flows.each_ref().map(|flow| fill(&mut queue, flow));
        assert_eq!(queued, [28_672, 28_672, 28_672, 3_584, 28_672]);
        let started = std::iter::successors(Some(Flow::HEALTH), |last| queue.end(last, RUNNING));
        let started: Vec<_> = started.skip(1).take(128).collect();
        let turns = flows.map(|flow| started.iter().filter(|it| **it == flow).count());
        assert_eq!(turns, [112, 12, 1, 1, 2]);
    }
}
