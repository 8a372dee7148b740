//! Which requests form the next batch, and when. It reads no clock and wakes no task.

use std::collections::BTreeMap;
use std::mem;

use tenure_runtime::Moment;
use tenure_store::BATCH_BYTES_MAX;

use crate::scheduler::Lane;
use crate::scheduler::delays::{batch_delay, delays_others};
use crate::scheduler::flow::Flow;

/// Identifies a request, and orders those that wait.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MemberId {
    priority: usize,
    flow: Flow,
    number: u64,
}

pub(super) struct BatchQueue<T> {
    /// Each with the bytes of its value.
    waiting: BTreeMap<MemberId, (usize, T)>,
    running: Vec<RunningBatch>,
    lane: Lane,
    /// The requests of the batch that began last.
    last_size: usize,
}

struct RunningBatch {
    /// Of its first request.
    number: u64,
    /// How many requests it counts as.
    requests: usize,
    began: Moment,
}

impl MemberId {
    pub(super) fn new(flow: Flow, number: u64) -> Self {
        MemberId { priority: flow.priority(), flow, number }
    }

    pub(super) fn has_top_priority(&self) -> bool {
        self.priority == 0
    }
}

impl<T> BatchQueue<T> {
    pub(super) fn new(lane: Lane) -> Self {
        BatchQueue { waiting: BTreeMap::new(), running: Vec::new(), lane, last_size: 0 }
    }

    pub(super) fn push(&mut self, id: MemberId, bytes: usize, request: T) {
        self.waiting.insert(id, (bytes, request));
    }

    pub(super) fn is_waiting(&self, id: &MemberId) -> bool {
        self.waiting.contains_key(id)
    }

    /// False: a batch has taken the request.
    pub(super) fn remove(&mut self, id: &MemberId) -> bool {
        self.waiting.remove(id).is_some()
    }

    /// Until when a new request waits for the end of a running call. `None`: it does not wait.
    pub(super) fn busy_until(&self, now: Moment) -> Option<Moment> {
        batch_delay(self.under_way(), self.running.last()?.began, now)
    }

    /// Whether the running calls are a reason for others to wait.
    pub(super) fn delays_others(&self) -> bool {
        delays_others(self.under_way())
    }

    /// Takes a request, then the renewals, then the rest. Takes none if another batch has the first.
    pub(super) fn start(&mut self, first: &MemberId, keys_max: usize, now: Moment) -> Vec<T> {
        let Some((mut bytes, request)) = self.waiting.remove(first) else { return Vec::new() };
        let mut batch = vec![request];
        let mut last = first.clone();
        while batch.len() < keys_max
            && let Some((id, more)) = self.next_after(last)
        {
            bytes += more;
            if bytes > BATCH_BYTES_MAX {
                break;
            }
            batch.extend(self.waiting.remove(&id).map(|(_, request)| request));
            last = id;
        }
        let last_size = mem::replace(&mut self.last_size, batch.len());
        // The clients of the last batch are about to return. Their first write would take a commit of its own.
        let returning = if self.lane == Lane::Counters { last_size } else { 0 };
        let requests = batch.len().max(returning);
        self.running.push(RunningBatch { number: first.number, requests, began: now });
        batch
    }

    /// Ends the batch that began with this request. Returns the request that should start the next one.
    pub(super) fn end(&mut self, first: &MemberId, now: Moment) -> Option<&T> {
        self.running.retain(|batch| batch.number != first.number);
        let (_, next) = self.waiting.values().next()?;
        self.busy_until(now).is_none().then_some(next)
    }

    fn under_way(&self) -> usize {
        self.running.iter().map(|batch| batch.requests).sum()
    }

    /// The oldest request of the next flow, and its bytes. Flows take turns, but only those of renewals while any waits.
    fn next_after(&self, last: MemberId) -> Option<(MemberId, usize)> {
        let first = self.waiting.first_key_value()?;
        let next = self.waiting.range(MemberId { number: u64::MAX, ..last }..).next();
        let next = next.filter(|(id, _)| id.has_top_priority() == first.0.has_top_priority());
        let (id, (bytes, _)) = next.unwrap_or(first);
        Some((id.clone(), *bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_takes_renewals_and_then_each_flow_in_turn() {
        let mut queue = BatchQueue::new(Lane::Connections);
        let flows =
            [Flow::READ, Flow::READ, Flow::SCAN, Flow::SCAN, Flow::KEEP_ALIVE, Flow::KEEP_ALIVE];
        for (number, flow) in (0..).zip(flows) {
            queue.push(MemberId::new(flow, number), 0, number);
        }
        let mut start =
            |number| queue.start(&MemberId::new(Flow::SCAN, number), 5, Moment::default());
        assert_eq!(start(2), [2, 4, 5, 0, 3]);
        assert!(start(3).is_empty());
    }

    #[test]
    fn batch_ends_at_the_limit_of_bytes() {
        let (mut queue, id) =
            (BatchQueue::new(Lane::Connections), |number| MemberId::new(Flow::READ, number));
        (0..20).for_each(|number| queue.push(id(number), BATCH_BYTES_MAX / 8, ()));
        assert_eq!(queue.start(&id(0), 100, Moment::default()).len(), 8);
    }
}
