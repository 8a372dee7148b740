//! Combines the calls of each client into its grants and requests.

use std::collections::BTreeMap;

use crate::history::{Answer, Call, Event, History, Moment, Operation};

/// One grant, as its client saw it.
#[derive(Debug)]
pub(super) struct Grant<'h> {
    pub(super) request: &'h str,
    /// A response that contained it.
    pub(super) response: &'h Call,
}

/// One request for a lock.
#[derive(Debug, Default)]
pub(super) struct Request<'h> {
    pub(super) attempts: Vec<&'h Call>,
}

/// All grants of a history by lock and token, and all requests.
#[derive(Debug, Default)]
pub(super) struct Grants<'h> {
    pub(super) locks: BTreeMap<&'h str, BTreeMap<u64, Grant<'h>>>,
    pub(super) requests: BTreeMap<&'h str, Request<'h>>,
    /// All calls in the order in which they were sent.
    pub(super) calls: Vec<&'h Call>,
    /// When the last fault was over.
    pub(super) calm: Option<Moment>,
}

impl<'h> Grants<'h> {
    pub(super) fn of(history: &'h History) -> Self {
        let mut grants = Grants { calls: history.calls.iter().collect(), ..Self::default() };
        grants.calls.sort_by_key(|call| call.sent);
        let calm = history.events.iter().find(|noted| noted.event == Event::FaultsEnded);
        grants.calm = calm.map(|noted| noted.at);
        for call in grants.calls.clone() {
            grants.add_attempt(call);
            for grant in call.delivered() {
                grants.add_grant(&grant.lock, grant.token, &grant.request, call);
            }
        }
        grants
    }

    fn add_attempt(&mut self, call: &'h Call) {
        let Operation::Acquire { lock, request, .. } = &call.operation else { return };
        self.requests.entry(request).or_default().attempts.push(call);
        if let Answer::Granted { token, .. } = call.answer {
            self.add_grant(lock, token, request, call);
        }
    }

    fn add_grant(&mut self, lock: &'h str, token: u64, request: &'h str, response: &'h Call) {
        self.locks.entry(lock).or_default().entry(token).or_insert(Grant { request, response });
    }
}
