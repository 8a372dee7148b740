//! What happens to a call that is late, so that a silent connection costs no holder its lock.
//!
//! A late call is not given up, because the database may only be slow. Instead the driver checks its connections. If calls
//! share one, and it is silent, the driver replaces it, and the call fails as if it had been closed. A connection of a pool
//! cannot be checked while it carries the call, and etcd can lose a call behind a healthy connection. There, a *copy* of the
//! call is sent, and the first result counts (a hedged request).
//!
//! A conditional write and its copy expect the same revision, so at most one of them is executed. But each can be the
//! reason why the other conflicts. So beside a copy, only success is certain, and anything else is an unknown outcome,
//! which `conditional_write.rs` settles. If a copy finds a row locked, the original may be in a slow commit, so the call
//! goes on waiting.

use tenure_core::budget::LATE;
use tenure_runtime::Moment;

use super::batches::Call;
use super::request::{Response, Responses};
use super::timers::COPY_TIME_MAX;
use super::{Action, Attempt, Dispatcher};

/// A check of the connections, and the copy that follows it. One runs at a time, whatever the number of late calls, and it
/// needs no slot.
pub(super) struct Probe {
    call: u64,
    /// The copy, and when the next probe begins without its result. `None`: the check is running.
    copy: Option<(Attempt, Moment)>,
}

impl<C> Dispatcher<C> {
    pub(super) fn start_probe(&mut self, now: Moment) {
        if self.probe.is_some() && self.next_probe_at().is_some_and(|at| at <= now) {
            self.end_probe(now);
        }
        let late = self.first_late_call().filter(|(at, _)| *at <= now && self.probe.is_none());
        if let Some((_, call)) = late {
            self.probe = Some(Probe { call, copy: None });
            self.actions.push(Action::CheckConnections);
        }
    }

    pub(super) fn next_probe_at(&self) -> Option<Moment> {
        match &self.probe {
            Some(probe) => probe.copy.map(|(_, until)| until),
            None => self.first_late_call().map(|(at, _)| at),
        }
    }

    pub(super) fn finish_check(&mut self, needs_copy: bool, now: Moment) {
        let probe = self.probe.as_mut().expect("a check belongs to a probe");
        let Some(call) = self.calls.get_mut(&probe.call).filter(|_| needs_copy) else {
            return self.end_probe(now);
        };
        (call.copies, call.rivals) = (call.copies + 1, call.rivals + 1);
        let attempt = Attempt { call: probe.call, copy: call.copies };
        probe.copy = Some((attempt, now + COPY_TIME_MAX));
        self.actions.push(Action::Send(attempt, call.requests.clone()));
    }

    /// Returns the call if this result ends it.
    pub(super) fn end_attempt(
        &mut self,
        attempt: Attempt,
        result: &Responses,
        now: Moment,
    ) -> Option<Call> {
        if self.probe.as_ref().and_then(|probe| probe.copy).is_some_and(|(it, _)| it == attempt) {
            self.end_probe(now);
        }
        let Some(call) = self.calls.get_mut(&attempt.call) else {
            if attempt.copy == 0 && result.is_err() {
                tracing::warn!(
                    event = "store_silent",
                    "a request to the database got no response, but its copy did"
                );
            }
            return None;
        };
        let is_complete = |all: &Vec<_>| !call.is_write() || all.iter().all(Option::is_some);
        if attempt.copy == 0 || result.as_ref().is_ok_and(is_complete) {
            return self.calls.remove(&attempt.call);
        }
        let may_be_executed = match result {
            Ok(responses) => responses.iter().flatten().any(Response::is_executed),
            Err(error) => error.is_unknown(),
        };
        call.rivals -= usize::from(!may_be_executed);
        None
    }

    fn first_late_call(&self) -> Option<(Moment, u64)> {
        self.calls.iter().filter_map(|(number, call)| Some((call.check_at?, *number))).min()
    }

    fn end_probe(&mut self, now: Moment) {
        if let Some(call) = self.probe.take().and_then(|probe| self.calls.get_mut(&probe.call)) {
            call.check_at = Some(now + LATE);
        }
    }
}
