//! Decides which requests are sent to the database, when, and in which calls.
//!
//! The [`Dispatcher`] is a state machine without I/O. Its inputs are requests, the results of calls, and the time. Its outputs
//! are [`Action`]s and its next deadline. `runner.rs` performs them, and `timers.rs` has all durations.
//!
//! A driver serves a limited number of calls at once, and treats all that wait alike. There, a renewal could wait behind a
//! flood of acquires until its lock has expired. So requests wait here instead, in the order of `queue.rs`. Whenever the driver
//! has room, the dispatcher takes the next request, and adds those that can share its call.
//!
//! A call runs to its end, even if its callers leave. A driver closes the connection of an interrupted call, and a new
//! connection takes many round trips, so a few clients with short timeouts would slow down all others. `late_calls.rs` keeps
//! a silent connection from occupying the driver until its time limit.

mod batches;
mod flow;
mod late_calls;
mod queue;
mod request;
mod runner;
#[cfg(test)]
mod tests;
mod timers;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_runtime::Moment;
use tenure_store::{CallLimits, Key, StoreError};

use crate::error::CallError;
use batches::Call;
pub(crate) use flow::{Activity, Flow, Flows};
use late_calls::Probe;
use queue::{Lane, Place, QUEUED_MAX, Queue};
use request::{Request, Response, Responses};
pub(crate) use runner::DispatcherHandle;
use timers::{GATHERING_TIME, ROW_PAUSE_MAX, ROW_PAUSE_MIN, SLOW, WAIT_MAX};

/// `C` identifies the caller of a request.
struct Dispatcher<C> {
    limits: CallLimits,
    /// All requests whose callers still wait, by their IDs.
    requests: BTreeMap<u64, Pending<C>>,
    queue: Queue,
    /// For each request that is not sent: the end of its pause, or else its deadline.
    timers: BTreeSet<(Moment, u64)>,
    /// When the keep-alives of a round join the queue.
    gathered_at: Moment,
    /// The calls in flight, by their numbers.
    calls: BTreeMap<u64, Call>,
    last_call: u64,
    /// The size of the last batch of writes.
    last_writes: usize,
    /// A key has one write in flight. More could only wait for its row, and occupy connections.
    keys_in_flight: BTreeSet<Key>,
    probe: Option<Probe>,
    history: History,
    actions: Vec<Action<C>>,
}

enum Action<C> {
    /// Make this call, and report its result to [`Dispatcher::finish`].
    Send(Attempt, Vec<Request>),
    /// Have the driver check its connections, and report to [`Dispatcher::finish_check`].
    CheckConnections,
    Reply(C, Result<Response, CallError>),
    /// Count that the limit with this name and value has refused a request.
    CountLimit(&'static str, usize),
}

/// A call, or a copy of it.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Attempt {
    call: u64,
    /// 0: the original.
    copy: usize,
}

struct Pending<C> {
    request: Request,
    caller: C,
    flows: Vec<Flow>,
    place: Place,
    lane: Lane,
    stage: Stage,
    arrived_at: Moment,
    /// The next pause if its row is locked.
    row_pause: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Queued,
    PausedUntil(Moment),
    Sent,
}

/// How the latest calls went.
#[derive(Default)]
struct History {
    succeeded_at: Moment,
    has_slow_reads: bool,
    has_slow_commits: bool,
}

impl<C> Pending<C> {
    fn timer(&self) -> Option<(Moment, u64)> {
        let deadline = self.arrived_at + WAIT_MAX;
        match self.stage {
            Stage::Queued => Some((deadline, self.place.id)),
            Stage::PausedUntil(end) => Some((end.min(deadline), self.place.id)),
            Stage::Sent => None,
        }
    }
}

impl<C> Dispatcher<C> {
    fn new(limits: CallLimits) -> Self {
        Dispatcher {
            limits,
            requests: BTreeMap::new(),
            queue: Queue::default(),
            timers: BTreeSet::new(),
            gathered_at: Moment::default(),
            calls: BTreeMap::new(),
            last_call: 0,
            last_writes: 0,
            keys_in_flight: BTreeSet::new(),
            probe: None,
            history: History::default(),
            actions: Vec::new(),
        }
    }

    /// The request waits in all its flows, and is sent at the first turn of any.
    fn submit(&mut self, place: Place, flows: Vec<Flow>, request: Request, caller: C, now: Moment) {
        let mut stage = Stage::Queued;
        if flows.iter().all(|flow| flow.activity == Activity::KeepAliveRound) {
            if self.gathered_at <= now {
                self.gathered_at = now + GATHERING_TIME;
            }
            stage = Stage::PausedUntil(self.gathered_at);
        }
        let pending = Pending {
            lane: if self.limits.batch_keys_max > 1 { request.lane() } else { Lane::Alone },
            request,
            caller,
            flows,
            place,
            stage: Stage::Sent,
            arrived_at: now,
            row_pause: ROW_PAUSE_MIN,
        };
        self.requests.insert(place.id, pending);
        self.move_to(place.id, stage);
    }

    /// This is priority inheritance: a renewal that arrives behind an acquire of the same lock speeds up that acquire.
    fn add_flow(&mut self, id: u64, flow: Flow) {
        let Some(pending) = self.requests.get_mut(&id) else { return };
        if pending.stage == Stage::Queued {
            self.queue.push(pending.lane, &flow, pending.place);
        }
        pending.flows.push(flow);
    }

    /// Forgets a request, and returns its caller. A call that has the request goes on.
    fn remove(&mut self, id: u64) -> Option<C> {
        self.move_to(id, Stage::Sent);
        self.requests.remove(&id).map(|pending| pending.caller)
    }

    fn finish(&mut self, attempt: Attempt, result: Responses, now: Moment) {
        let Some(call) = self.end_attempt(attempt, &result, now) else { return };
        for key in call.requests.iter().filter_map(Request::written_key) {
            self.keys_in_flight.remove(key);
        }
        self.history.note(&call, &result, attempt.copy == 0 && now.since(call.began) >= SLOW, now);
        let has_rival = call.is_write() && (attempt.copy > 0 || call.rivals > 0);
        let results: Vec<_> = match result {
            Ok(responses) => responses.into_iter().map(Ok).collect(),
            Err(error) => call.ids.iter().map(|_| Err(error.clone())).collect(),
        };
        assert_eq!(results.len(), call.ids.len(), "a batch has a result for each request");
        for ((&id, request), result) in call.ids.iter().zip(&call.requests).zip(results) {
            match result {
                Ok(Some(response)) if !has_rival || response.is_executed() => {
                    self.reply(id, Ok(response));
                }
                _ if has_rival => self.reply(id, Err(CallError::SentTwice)),
                Ok(_) if request.skips_locked_row(&self.limits) => self.wait_for_row(id, now),
                Err(error) if error.is_unknown() || call.ids.len() == 1 => {
                    self.reply(id, Err(error.into()));
                }
                // The driver has skipped it, or another request of the batch may be the cause of the error.
                Ok(_) | Err(_) => self.repeat_alone(id),
            }
        }
    }

    /// What to do now. Call it after the inputs that are ready, and at the [deadline](Self::deadline).
    fn poll(&mut self, now: Moment) -> Vec<Action<C>> {
        while let Some(&(_, id)) = self.timers.first().filter(|(at, _)| *at <= now) {
            let pending = &self.requests[&id];
            if now < pending.arrived_at + WAIT_MAX {
                self.move_to(id, Stage::Queued);
            } else if self.history.succeeded_at <= pending.arrived_at {
                let why = "it has not responded to earlier requests, so this one was not sent";
                self.reply(id, Err(StoreError::Unavailable(why.into()).into()));
            } else {
                self.refuse(id, "database_calls", self.limits.calls_max);
            }
        }
        self.start_calls(now);
        self.start_probe(now);
        std::mem::take(&mut self.actions)
    }

    fn deadline(&self, now: Moment) -> Option<Moment> {
        let of_request = self.timers.first().map(|(at, _)| *at);
        [of_request, self.next_batch_at(now), self.next_probe_at()].into_iter().flatten().min()
    }

    /// A write waits for its row here, and not inside the database, where it would occupy a connection.
    fn wait_for_row(&mut self, id: u64, now: Moment) {
        let Some(pending) = self.requests.get_mut(&id) else { return };
        let Request::Write { write, waits_for_row: true } = &pending.request else {
            return self.reply(id, Err(CallError::Overloaded));
        };
        let pause = pending.row_pause;
        pending.row_pause = ROW_PAUSE_MAX.min(pause * 2);
        if pause < ROW_PAUSE_MAX && pending.row_pause == ROW_PAUSE_MAX {
            tracing::warn!(event = "write_blocked", key = %write.key);
        }
        self.move_to(id, Stage::PausedUntil(now + pause));
    }

    fn repeat_alone(&mut self, id: u64) {
        self.requests.entry(id).and_modify(|pending| pending.lane = Lane::Alone);
        self.move_to(id, Stage::Queued);
    }

    /// The only place that changes the stage of a request, with its timer and its places in the queue.
    fn move_to(&mut self, id: u64, stage: Stage) {
        let Some(pending) = self.requests.get_mut(&id) else { return };
        if let Some(timer) = pending.timer() {
            self.timers.remove(&timer);
        }
        let Pending { lane, place, flows, .. } = &*pending;
        if pending.stage == Stage::Queued {
            flows.iter().for_each(|flow| self.queue.remove(*lane, flow, *place));
        }
        let is_refused = stage == Stage::Queued
            && flows.iter().filter(|flow| self.queue.push(*lane, flow, *place)).count() == 0;
        pending.stage = stage;
        self.timers.extend(pending.timer());
        if is_refused {
            self.refuse(id, "database_queue", QUEUED_MAX);
        }
    }

    fn refuse(&mut self, id: u64, limit: &'static str, max: usize) {
        self.actions.push(Action::CountLimit(limit, max));
        self.reply(id, Err(CallError::Overloaded));
    }

    fn reply(&mut self, id: u64, result: Result<Response, CallError>) {
        if let Some(caller) = self.remove(id) {
            self.actions.push(Action::Reply(caller, result));
        }
    }
}

impl History {
    fn note(&mut self, call: &Call, result: &Responses, is_slow: bool, now: Moment) {
        let Ok(responses) = result else { return };
        self.succeeded_at = now;
        if call.requests[0].is_read() {
            self.has_slow_reads = is_slow;
        } else if responses.iter().flatten().any(Response::is_executed) {
            self.has_slow_commits = is_slow;
        }
    }
}
