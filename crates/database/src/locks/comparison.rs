//! Compares what the clients of sessions say with the records of their locks.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{
    Agreement, KeyName, LockName, Machine, RecordTicket, SessionId, StatedState, Statement,
    SubmitError,
};

use crate::context::read_error;
use crate::dispatcher::Flow;
use crate::locks::Locks;

impl Locks {
    /// See [`Machine::numbered_requests`](tenure_core::Machine::numbered_requests). Only observed records count.
    pub(crate) fn numbered_requests(&self, id: SessionId) -> Vec<(u64, LockName)> {
        let names = self.index.lock().locks_of_session(id);
        let mut requests = Vec::new();
        for name in names {
            let state = self.observed_state(&name);
            let tickets = state.tickets().iter().filter(|ticket| ticket.session() == Some(id));
            let numbers = tickets.filter_map(RecordTicket::request_number);
            requests.extend(numbers.map(|number| (number, name.clone())));
        }
        requests
    }

    /// Any result but [`Agreement::Same`] is confirmed like that of a check.
    pub(crate) async fn compare(
        self: &Arc<Self>,
        stated: &Statement,
        key: Option<KeyName>,
    ) -> Result<Agreement, SubmitError> {
        let flow = Flow { key, ..Flow::HOLDER_READ };
        let session = self.sessions.attached_for_view(stated.session, self.context.now());
        if self.agrees_with_recent_read(stated, &flow, session.ttl / 2).await? {
            return Ok(Agreement::Same);
        }
        let compare = |mut machine: Machine| {
            machine.attach_session(&session, machine.now());
            if let Some(entry) = self.known_entry(&stated.name) {
                entry.state.lock().summary.metadata.restore_numbers(&mut machine);
            }
            machine.compare(stated)
        };
        let agreement = self.ask_current(&stated.name, flow, compare, |it| *it == Agreement::Same);
        Ok(match (agreement.await?, stated.state) {
            (Agreement::Ended | Agreement::Unexplained, StatedState::Holds { token, .. })
                if self.sessions.has_released(stated, token) || self.is_left_out(stated) =>
            {
                Agreement::Released
            }
            (agreement, _) => agreement,
        })
    }

    /// Whether the request holds other locks, whose records no longer list this one. Only a release does that.
    fn is_left_out(&self, stated: &Statement) -> bool {
        stated.held.iter().filter_map(|name| self.known_entry(name)).any(|entry| {
            let summary = &entry.state.lock().summary;
            summary.state.tickets().iter().any(|ticket| {
                let locks = summary.metadata.lease_locks().get(&ticket.lease());
                ticket.session() == Some(stated.session)
                    && ticket.request_number() == Some(stated.number)
                    && locks.is_some_and(|locks| !locks.contains(&stated.name))
            })
        })
    }

    /// The watch does not report a record that was deleted by hand, so only a read counts. All sessions of a lock share
    /// it, unless it may have been stale.
    async fn agrees_with_recent_read(
        self: &Arc<Self>,
        stated: &Statement,
        flow: &Flow,
        age_max: Duration,
    ) -> Result<bool, SubmitError> {
        let recent = self.known_entry(&stated.name).and_then(|entry| {
            let snapshot = entry.state.lock().snapshot.clone()?;
            let is_recent = self.context.now().since(snapshot.read_at) < age_max;
            (is_recent && !self.context.reads_may_be_stale).then_some((entry, snapshot))
        });
        let (entry, snapshot) = match recent {
            Some(recent) => recent,
            None => {
                let read = self.read_lock(&flow.clone().into(), &stated.name).await;
                let snapshot = read.map_err(read_error)?;
                (self.observe_foreign(&stated.name, snapshot.clone()), snapshot)
            }
        };
        Ok(self.ask_machine(&entry, &snapshot, |it| it.compare(stated)) == Agreement::Same)
    }
}
