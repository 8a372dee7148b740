//! Which requests form the next batch, and when. It reads no clock and wakes no task.

use std::collections::BTreeMap;

use tenure_runtime::Moment;
use tenure_store::BATCH_BYTES_MAX;

use crate::scheduler::delays::batch_delay;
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
}

struct RunningBatch {
    /// Of its first request.
    number: u64,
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
    pub(super) fn new() -> Self {
        BatchQueue { waiting: BTreeMap::new(), running: Vec::new() }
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
        let requests: usize = self.running.iter().map(|batch| batch.requests).sum();
        batch_delay(requests, self.running.last()?.began, now)
    }

    /// Takes a request, then those of its flow, then all by priority. Takes none if another batch has the first.
    pub(super) fn start(&mut self, first: &MemberId, keys_max: usize, now: Moment) -> Vec<T> {
        let Some((mut bytes, request)) = self.waiting.remove(first) else { return Vec::new() };
        let mut batch = vec![request];
        let flow_start = MemberId { number: 0, ..first.clone() };
        while batch.len() < keys_max {
            let of_flow =
                self.waiting.range(&flow_start..).next().filter(|(id, _)| id.flow == first.flow);
            let Some((id, (more, _))) = of_flow.or(self.waiting.first_key_value()) else { break };
            bytes += more;
            if bytes > BATCH_BYTES_MAX {
                break;
            }
            batch.extend(self.waiting.remove(&id.clone()).map(|(_, request)| request));
        }
        self.running.push(RunningBatch { number: first.number, requests: batch.len(), began: now });
        batch
    }

    /// Ends the batch that began with this request. Returns the request that should start the next one.
    pub(super) fn end(&mut self, first: &MemberId, now: Moment) -> Option<&T> {
        self.running.retain(|batch| batch.number != first.number);
        let (_, next) = self.waiting.values().next()?;
        self.busy_until(now).is_none().then_some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_takes_its_own_flow_and_then_the_highest_priority() {
        let mut queue = BatchQueue::new();
        let flows = [Flow::MAINTENANCE, Flow::READ, Flow::EXPIRY, Flow::SCAN, Flow::SCAN];
        for (number, flow) in (0..).zip(flows) {
            queue.push(MemberId::new(flow, number), 0, number);
        }
        let mut start =
            |number| queue.start(&MemberId::new(Flow::SCAN, number), 4, Moment::default());
        assert_eq!(start(4), [4, 3, 2, 1]);
        assert!(start(3).is_empty());
    }

    #[test]
    fn batch_ends_at_the_limit_of_bytes() {
        let (mut queue, id) = (BatchQueue::new(), |number| MemberId::new(Flow::READ, number));
        (0..20).for_each(|number| queue.push(id(number), BATCH_BYTES_MAX / 8, ()));
        assert_eq!(queue.start(&id(0), 100, Moment::default()).len(), 8);
    }
}
