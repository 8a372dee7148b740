//! When the next call begins, and which requests share it.

use tenure_runtime::Moment;
use tenure_store::BATCH_BYTES_MAX;

use super::flow::{ESSENTIAL_PRIORITIES, PRIORITIES, RENEWAL_PRIORITY};
use super::queue::{Class, Lane};
use super::request::Request;
use super::timers::{BATCH_DELAY_MAX, late_after, turn_time_max};
use super::{Action, Attempt, Dispatcher, Stage};

/// One of this many slots is reserved for essential work, even while there is none.
const RESERVE_DIVISOR: usize = 5;

/// A call in flight.
pub(super) struct Call {
    pub(super) ids: Vec<u64>,
    pub(super) requests: Vec<Request>,
    /// Of its first request.
    class: Class,
    pub(super) began: Moment,
    /// How many requests it counts as, and until when further ones wait for its end.
    weight: usize,
    delays_until: Moment,
    /// When it is late. `None`: it must not be sent twice.
    pub(super) check_at: Option<Moment>,
    /// How many copies were sent, and how many of them may have had an effect, or still may.
    pub(super) copies: usize,
    pub(super) rivals: usize,
}

impl Call {
    pub(super) fn is_write(&self) -> bool {
        self.requests[0].written_key().is_some()
    }
}

impl<C> Dispatcher<C> {
    pub(super) fn start_calls(&mut self, now: Moment) {
        loop {
            let is_ready = |class| self.has_slot(class) && self.delay(class, now).is_none();
            let ready = Vec::from_iter(self.queue.classes().filter(|class| is_ready(*class)));
            let Some(class) = self.queue.choose(&ready) else { return };
            let ids = self.take_batch(class, now);
            if !ids.is_empty() {
                self.start_call(class, ids, now);
            }
        }
    }

    pub(super) fn next_batch_at(&self, now: Moment) -> Option<Moment> {
        self.queue.classes().filter_map(|class| self.delay(class, now)).min()
    }

    /// Whether the database commits these batches one at a time. Then they share one slot of their own.
    fn is_in_turn(&self, class: Class) -> bool {
        class.lane == Lane::Writes && self.limits.commits_in_turn
    }

    fn has_slot(&self, class: Class) -> bool {
        let slots = (self.limits.calls_max - usize::from(self.limits.commits_in_turn)).max(1);
        let unreserved = (slots - slots.div_ceil(RESERVE_DIVISOR)).max(1);
        let is_essential = |class: Class| class.priority < ESSENTIAL_PRIORITIES;
        let used = || self.calls.values().map(|call| call.class).filter(|it| !self.is_in_turn(*it));
        self.is_in_turn(class)
            || used().count() < slots
                && (is_essential(class)
                    || used().filter(|it| !is_essential(*it)).count() < unreserved)
    }

    /// Renewals have batches of their own, so that a slow batch of other work does not delay them, unless it would anyway.
    fn can_share(&self, one: Class, other: Class) -> bool {
        let is_renewal = |class: Class| class.priority == RENEWAL_PRIORITY;
        one.lane == other.lane
            && one.lane != Lane::Alone
            && (is_renewal(one) == is_renewal(other) || self.is_in_turn(one))
    }

    /// Until when requests wait for the end of a call, to share the next one. Two clients could only take turns, so one
    /// request in flight delays none.
    fn delay(&self, class: Class, now: Moment) -> Option<Moment> {
        let calls = || self.calls.values().filter(|call| self.can_share(class, call.class));
        let until = calls().next_back()?.delays_until;
        (now < until && calls().map(|call| call.weight).sum::<usize>() >= 2).then_some(until)
    }

    /// Takes one request of this class, then the renewals, and then the other priorities in turn.
    fn take_batch(&mut self, first: Class, now: Moment) -> Vec<u64> {
        let (mut ids, mut bytes) = (Vec::new(), 0);
        let mut next = Some(first);
        while let Some(class) = next.filter(|_| ids.len() < self.limits.batch_keys_max) {
            let id = self.queue.next(class);
            let request = &self.requests[&id].request;
            if !ids.is_empty() && bytes + request.value_bytes() > BATCH_BYTES_MAX {
                break;
            }
            self.queue.end_turn(class);
            if request.written_key().is_none_or(|key| self.keys_in_flight.insert(key.clone())) {
                bytes += request.value_bytes();
                ids.push(id);
                self.move_to(id, Stage::Sent);
            } else {
                self.wait_for_row(id, now);
            }
            next = self.next_class_of_batch(class);
        }
        ids
    }

    fn next_class_of_batch(&self, last: Class) -> Option<Class> {
        let in_turn = (1..=PRIORITIES).map(|step| (last.priority + step) % PRIORITIES);
        let classes = [RENEWAL_PRIORITY].into_iter().chain(in_turn);
        classes
            .map(|priority| Class { priority, ..last })
            .find(|class| self.queue.has(*class) && self.can_share(last, *class))
    }

    fn start_call(&mut self, class: Class, ids: Vec<u64>, now: Moment) {
        let requests = Vec::from_iter(ids.iter().map(|id| self.requests[id].request.clone()));
        let (mut weight, mut delays_until) = (ids.len(), now + BATCH_DELAY_MAX);
        if self.is_in_turn(class) {
            // The clients of the last batch are about to return. Their first write would take a commit of its own.
            weight = weight.max(std::mem::replace(&mut self.last_writes, weight));
            delays_until = now + turn_time_max(self.history.has_slow_commits);
        } else if self.next_class_of_batch(class).is_some() {
            // The batch is full, so the remaining requests gain nothing by waiting.
            delays_until = now;
        }
        // An absent row cannot be skipped, so the copy of a slow creation would wait for it and delay others. But a renewal
        // beside it has no time for that.
        let may_be_slow = match requests[0].is_read() {
            true => self.history.has_slow_reads,
            false => self.history.has_slow_commits || requests.iter().all(Request::is_creation),
        };
        let is_message = matches!(requests[0], Request::Publish(..));
        let check_at = (!is_message).then(|| now + late_after(may_be_slow));
        self.last_call += 1;
        self.actions
            .push(Action::Send(Attempt { call: self.last_call, copy: 0 }, requests.clone()));
        let (began, copies, rivals) = (now, 0, 0);
        let call =
            Call { ids, requests, class, began, weight, delays_until, check_at, copies, rivals };
        self.calls.insert(self.last_call, call);
    }
}
