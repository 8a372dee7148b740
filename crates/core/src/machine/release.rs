//! Releasing grants and cancelling requests.

use std::time::Duration;

use super::checks::{RuleResult, invalid, refuse};
use super::end::granted_locks;
use super::state::ended_leases::EndedLease;
use super::state::requests::{RequestState, generated_key, request_key};
use super::state::ticket::Parts;
use super::{Attribution, Machine, Mode};
use crate::answer::{Answer, Ended, Refusal, Released};
use crate::change::{Action, Change, Settled};
use crate::command::{Cancel, Detach, Release, Target};
use crate::id::{RequestKey, SessionId, TicketId};
use crate::limits;
use crate::receipt::Receipt;
use crate::text::LockName;

impl Machine {
    /// Whether a recent release had this receipt. It looks at all that are kept.
    pub fn has_receipt(&self, receipt: Receipt) -> bool {
        self.extensions.receipts.contains(receipt)
    }

    pub(super) fn release(&mut self, release: &Release) -> RuleResult<Answer> {
        match &release.target {
            Target::Lease(hash) => self.release_lease(release, hash),
            Target::Session(handle) => {
                self.check_session(handle)?;
                Ok(self.release_session(handle.id))
            }
        }
    }

    fn release_lease(&mut self, release: &Release, hash: &[u8; 32]) -> RuleResult<Answer> {
        let retry = release.request.as_ref().map(|id| {
            RequestKey::of(&[
                b"release",
                release.caller.key.as_str().as_bytes(),
                hash,
                id.as_str().as_bytes(),
            ])
        });
        if let Some(seen) = retry.and_then(|key| self.state.requests.get(&key)) {
            return Ok(Answer::Released(self.repeat_partial_release(seen.state, hash)));
        }
        let Some(id) = self.ticket_of_lease(hash).filter(|id| self.ticket(*id).is_granted()) else {
            return self.repeat_full_release(hash, release.name.as_ref());
        };
        let names = self.names_released(id, release)?;
        // A client that releases a part has received the grant.
        self.set_grace(id, None);
        if let Some(key) = retry {
            self.remember_release(key, id, &names)?;
        }
        if let Some(receipt) = release.receipt {
            self.keep_receipt(id, receipt);
        }
        Ok(Answer::Released(self.release_names(id, &names)))
    }

    fn keep_receipt(&mut self, id: TicketId, receipt: Receipt) {
        match self.mode {
            Mode::Complete => self.extensions.receipts.add(receipt, self.state.now),
            Mode::SingleRecord => {
                let note = self.ticket(id).note.clone();
                self.extensions.receipts.add_to_record(receipt, note.as_ref(), self.state.now);
            }
        }
    }

    /// The result of a retried partial release: the same as before, with the current depth.
    fn repeat_partial_release(&self, state: RequestState, hash: &[u8; 32]) -> Released {
        let gave_locks_back = matches!(state, RequestState::Ended(_, Some(_)));
        let depth = self.ticket_of_lease(hash).map_or(0, |id| self.ticket(id).depth);
        let before = self.earlier_release(hash);
        let released = before.released || gave_locks_back;
        Released { released, depth: if released { 0 } else { depth }, ..before }
    }

    /// The locks to release. A lock that the ticket does not hold makes the release fail.
    fn names_released(&self, id: TicketId, release: &Release) -> RuleResult<Vec<LockName>> {
        let ticket = self.ticket(id);
        let foreign = |name: &&LockName| ticket.part(name).is_none();
        if release.names.iter().chain(&release.name).any(|name| foreign(&name)) {
            return refuse(Refusal::Lost(self.lost(&[0; 32])));
        }
        let mut names = release.names.clone();
        names.sort();
        names.dedup();
        Ok(names)
    }

    fn release_names(&mut self, id: TicketId, names: &[LockName]) -> Released {
        let held_for = self.ticket(id).held_for(self.state.now);
        if self.ticket(id).depth > 1 {
            let depth = self.release_level(id);
            return Released { released: false, cancelled: false, depth, held_for, locks: vec![] };
        }
        let mut locks = granted_locks(self.ticket(id));
        if self.is_partial(id, names) {
            locks.retain(|lock| names.contains(&lock.name));
            self.release_part(id, names);
        } else {
            self.finish_released_run(id);
            self.end_and_grant_next(id, Ended::Released, Attribution::default());
        }
        Released { released: true, cancelled: false, depth: 0, held_for, locks }
    }

    fn is_partial(&self, id: TicketId, names: &[LockName]) -> bool {
        !names.is_empty() && names.len() < self.ticket(id).parts.as_slice().len()
    }

    /// Releases one level of a re-entrant grant. There are never more request ids than levels, so the latest
    /// id has ended.
    fn release_level(&mut self, id: TicketId) -> u32 {
        let now = self.state.now;
        let ticket = self.ticket_mut(id);
        ticket.depth -= 1;
        let (depth, token) = (ticket.depth, ticket.parts.as_slice()[0].token);
        let requests = &mut ticket.cold_mut().requests;
        let over = if requests.len() > depth as usize { requests.pop() } else { None };
        if let Some(key) = over {
            let by = self.ticket(id).key.clone();
            self.state.requests.end(key, Ended::Released, Some(token), now, &by);
        }
        depth
    }

    fn release_part(&mut self, id: TicketId, names: &[LockName]) {
        self.unindex_ticket(id);
        for name in names {
            self.end_lock(id, name, Ended::Released, Attribution::default());
        }
        if let Parts::Many(parts) = &mut self.ticket_mut(id).parts {
            parts.retain(|part| !names.contains(&part.name));
        }
        if let Some(cold) = &mut self.ticket_mut(id).cold {
            cold.recalls.retain(|recall| !names.contains(&recall.name));
            cold.upgraded.retain(|(name, _)| !names.contains(name));
        }
        self.index_ticket(id);
        self.grant_waiters(names.iter().cloned());
    }

    /// Releasing a lease again succeeds. A lease that ended in another way is lost.
    fn repeat_full_release(&self, hash: &[u8; 32], name: Option<&LockName>) -> RuleResult<Answer> {
        let ended = self.state.ended_leases.get(hash).map(|lease| lease.ended);
        match ended {
            Some(Ended::Released | Ended::Cancelled) if !self.is_of_other_lock(hash, name) => {
                Ok(Answer::Released(self.earlier_release(hash)))
            }
            _ => refuse(Refusal::Lost(self.lost_for_lock(hash, name))),
        }
    }

    fn earlier_release(&self, hash: &[u8; 32]) -> Released {
        let given_back =
            |lease: &&EndedLease| matches!(lease.ended, Ended::Released | Ended::Cancelled);
        let ended = self.state.ended_leases.get(hash).filter(given_back);
        Released {
            released: ended.is_some(),
            cancelled: false,
            depth: 0,
            held_for: ended.map_or(Duration::ZERO, |lease| lease.held),
            locks: vec![],
        }
    }

    /// Remembers a partial release for its retry. For a full release, the ended lease is enough. The stored
    /// token distinguishes a release of some locks from the release of a level.
    fn remember_release(
        &mut self,
        key: RequestKey,
        id: TicketId,
        names: &[LockName],
    ) -> RuleResult<()> {
        let is_part = self.is_partial(id, names);
        if self.ticket(id).depth == 1 && !is_part {
            return Ok(());
        }
        let by = self.ticket(id).key.clone();
        if let Some(full) = self.state.requests.limit_reached_by(&by) {
            return refuse(full);
        }
        let token = self.ticket(id).parts.as_slice().first().map(|part| part.token);
        let token = token.filter(|_| is_part);
        self.state.requests.insert_ended(key, Ended::Released, token, self.state.now, &by);
        Ok(())
    }

    fn release_session(&mut self, id: SessionId) -> Answer {
        self.refuse_waits_of(
            id,
            &Refusal::RequestFinished { ended: Ended::Cancelled, token: None, force: None },
        );
        let (released, cancelled) =
            self.end_tickets_of(id, Ended::Released, Attribution::default());
        Answer::Released(Released {
            released: released > 0,
            cancelled: cancelled > 0,
            depth: 0,
            held_for: Duration::ZERO,
            locks: vec![],
        })
    }

    /// Cancels a request, whether it waits, was granted or has not arrived. No later answer to it is a grant.
    pub(super) fn cancel(&mut self, cancel: &Cancel) -> RuleResult<Answer> {
        if let Some(handle) = &cancel.session {
            self.check_session(handle)?;
        }
        if let Some(id) = self.ticket_of_generated_id(&cancel.request) {
            return Ok(Answer::Released(self.cancel_level(id, None)));
        }
        if let Some((id, upgrade_id)) = self.upgrade_of_generated_id(&cancel.request) {
            return Ok(Answer::Released(self.cancel_upgrade(id, upgrade_id)));
        }
        if cancel.names.is_empty() && !self.is_numbered(cancel) {
            return Err(invalid("name", "must be given to cancel a request by its ID"));
        }
        let session = cancel.session.map(|handle| handle.id);
        let key = request_key(&cancel.caller.key, session, cancel.names.iter(), &cancel.request);
        match self.state.requests.get(&key).map(|seen| seen.state) {
            Some(RequestState::Ticket(id)) => {
                let own_change = self.applied.changes.len();
                let released = self.cancel_level(id, Some(key));
                if let Some(Change::Lock(change)) = self.applied.changes.get_mut(own_change)
                    && change.action == Action::Left
                    && !cancel.attributes.is_empty()
                {
                    change.attributes.get_or_insert_default().merge(&cancel.attributes);
                }
                Ok(Answer::Released(released))
            }
            Some(RequestState::Ended(ended, token)) => self.cancel_again(ended, token, cancel),
            Some(RequestState::Session(_)) => refuse(Refusal::RequestIdReused),
            None => self.cancel_before_arrival(key, session, cancel),
        }
    }

    fn is_numbered(&self, cancel: &Cancel) -> bool {
        cancel.session.is_some() && cancel.request.sequence().is_some()
    }

    /// Cancels a request. If it added a level to a re-entrant grant, only that level is released.
    pub(super) fn cancel_level(&mut self, id: TicketId, key: Option<RequestKey>) -> Released {
        let now = self.state.now;
        if self.ticket(id).depth <= 1 {
            return self.cancel_ticket(id);
        }
        let key = key.unwrap_or_else(|| generated_key(id));
        let ticket = self.ticket_mut(id);
        ticket.depth -= 1;
        let (depth, held_for) = (ticket.depth, ticket.held_for(now));
        let requests = &mut ticket.cold_mut().requests;
        if let Some(index) = requests.iter().rposition(|request| *request == key) {
            requests.remove(index);
        }
        let by = ticket.key.clone();
        self.state.requests.end(key, Ended::Cancelled, None, now, &by);
        Released { released: false, cancelled: true, depth, held_for, locks: vec![] }
    }

    fn cancel_ticket(&mut self, id: TicketId) -> Released {
        let now = self.state.now;
        let ticket = self.ticket(id);
        let (granted, held_for, locks) =
            (ticket.is_granted(), ticket.held_for(now), granted_locks(ticket));
        self.end_cancelled(id);
        Released {
            released: granted,
            cancelled: true,
            depth: 0,
            held_for,
            locks: if granted { locks } else { vec![] },
        }
    }

    pub(super) fn end_cancelled(&mut self, id: TicketId) {
        if !self.ticket(id).is_granted() {
            let finished =
                Refusal::RequestFinished { ended: Ended::Cancelled, token: None, force: None };
            self.settle(id, Settled::Refused(Box::new(finished)));
        }
        self.end_and_grant_next(id, Ended::Cancelled, Attribution::default());
    }

    fn cancel_again(
        &self,
        ended: Ended,
        token: Option<crate::Token>,
        cancel: &Cancel,
    ) -> RuleResult<Answer> {
        match ended {
            Ended::Released | Ended::Cancelled | Ended::TimedOut => {
                Ok(Answer::Released(Released {
                    released: token.is_some(),
                    cancelled: true,
                    depth: 0,
                    held_for: Duration::ZERO,
                    locks: vec![],
                }))
            }
            _ => refuse(self.finished(ended, token, &cancel.names)),
        }
    }

    /// The cancel arrived before its request, or there was no request. The request will be refused when it
    /// arrives.
    fn cancel_before_arrival(
        &mut self,
        key: RequestKey,
        session: Option<SessionId>,
        cancel: &Cancel,
    ) -> RuleResult<Answer> {
        let number = Self::number_of(session, &cancel.request);
        if number.is_some() {
            self.mark_number_used(number);
        } else if let Some(full) = self.state.requests.limit_reached_by(&cancel.caller.key) {
            return refuse(full);
        } else {
            let (now, by) = (self.state.now, &cancel.caller.key);
            self.state.requests.insert_ended(key, Ended::Cancelled, None, now, by);
        }
        self.cancel_again(Ended::Cancelled, None, cancel)
    }

    /// The response to a waiting request ended without the grant.
    pub(super) fn detach(&mut self, detach: Detach) -> Answer {
        let id = detach.ticket;
        let upgrade = self.state.upgrades.contains_key(&id);
        if !upgrade && !self.state.tickets.contains_key(&id) {
            return Answer::Done;
        }
        if !detach.returning {
            self.abandon(id);
            return Answer::Done;
        }
        let in_session = !upgrade && self.ticket(id).session().is_some();
        if !in_session {
            self.set_grace(id, Some(self.state.now + limits::WAITER_GRACE));
        } else if self.mode == Mode::SingleRecord && !self.ticket(id).is_granted() {
            self.ticket_mut(id).cold_mut().client_knows_id = true;
            self.pass_over(id);
        }
        // Otherwise the ticket ends with its session. With a log, [`Command::Absent`](crate::Command) reports
        // the disconnected client, which nodes with version 1 of the commands do not know.
        Answer::Done
    }

    /// Starts a new term: no connection waits for a result any more. The grace period of all waiters begins,
    /// except for those in a session whose clients know their request id.
    pub(super) fn begin_term(&mut self) -> Answer {
        let at = self.state.now + limits::WAITER_GRACE;
        let waiting: Vec<TicketId> = self.index.waiting.iter().copied().collect();
        for id in waiting {
            let ticket = self.ticket(id);
            let named = ticket.cold.as_ref().is_some_and(|cold| cold.client_knows_id);
            if ticket.session().is_none() || !named {
                self.set_grace(id, Some(at));
            }
        }
        let upgrades: Vec<TicketId> = self.state.upgrades.keys().copied().collect();
        for id in upgrades {
            self.set_grace(id, Some(at));
        }
        Answer::Done
    }
}
