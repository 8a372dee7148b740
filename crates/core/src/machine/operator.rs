//! Commands of operators: recall, break and resize.

use super::checks::{RuleResult, check_at_most, invalid, refuse};
use super::state::lock::Kind;
use super::state::ticket::RecallRecord;
use super::{Attribution, Machine};
use crate::answer::{Answer, Ended, OperatorAction, Refusal};
use crate::change::{Action, Settled};
use crate::command::{Break, EndDelay, NameScope, RecallHolders, Resize};
use crate::id::{Permits, TicketId, Token};
use crate::limits;
use crate::text::LockName;

impl Machine {
    /// Asks holders to release soon. They read it in renewals, keep-alives and the feed. Their grants stay.
    pub(super) fn recall(&mut self, recall: &RecallHolders) -> RuleResult<Answer> {
        check_at_most("within", recall.within, limits::TTL_MAX)?;
        let holders = self.holders_of(&recall.name, recall.token);
        let until = self.state.now + recall.within;
        let attribution =
            Attribution { by: Some(&recall.caller.key), reason: Some(&recall.reason) };
        for id in &holders {
            let recalls = &mut self.ticket_mut(*id).cold_mut().recalls;
            recalls.retain(|before| before.name != recall.name);
            let force =
                OperatorAction { by: recall.caller.key.clone(), reason: recall.reason.clone() };
            recalls.push(RecallRecord { name: recall.name.clone(), until, force });
            self.record_change(*id, &recall.name, Action::Recalled, attribution);
        }
        Ok(Answer::Recalled { asked: holders.len() })
    }

    fn holders_of(&self, name: &LockName, token: Option<Token>) -> Vec<TicketId> {
        let Some(lock) = self.state.locks.get(name) else { return vec![] };
        match token {
            Some(token) => Vec::from_iter(lock.holder_with(token)),
            None => lock.holders().map(|(_, id)| id).collect(),
        }
    }

    /// Ends the grant with this token, or all grants of the lock. If the token is not a current one, nothing
    /// ends, because the operator decided on an outdated state. Without a token, a delay that keeps the lock
    /// unavailable ends, too: no other command can end it, and it may last a year.
    pub(super) fn break_grants(&mut self, breaking: &Break) -> RuleResult<Answer> {
        let ids = self.holders_of(&breaking.name, breaking.token);
        if !breaking.scope.covers(&breaking.name) || !self.is_in_scope(&breaking.scope, &ids) {
            return refuse(Refusal::OutOfScope);
        }
        if ids.is_empty() && breaking.token.is_some() {
            return refuse(Refusal::Held(self.held_by(&breaking.name)));
        }
        let attribution =
            Attribution { by: Some(&breaking.caller.key), reason: Some(&breaking.reason) };
        let latest =
            |machine: &Self| machine.state.locks.get(&breaking.name).and_then(|lock| lock.latest());
        let before = latest(self);
        let mut names = Vec::new();
        for id in &ids {
            names.append(&mut self.end(*id, Ended::Broken, attribution));
        }
        let mut opened = false;
        if breaking.token.is_none() {
            opened = self.open_lock(&breaking.name, attribution);
            names.push(breaking.name.clone());
        }
        self.grant_waiters(names);
        Ok(Answer::Broken { broken: ids.len(), next_granted: latest(self) != before, opened })
    }

    /// Ends no grant: a client may have got the lock since the operator saw its delay.
    pub(super) fn end_only_delay(&mut self, end: &EndDelay) -> RuleResult<Answer> {
        let EndDelay { caller, scope, name, reason } = end.clone();
        if scope.covers(&name) && !self.holders_of(&name, None).is_empty() {
            return refuse(Refusal::Held(self.held_by(&name)));
        }
        if scope.covers(&name) && !self.note_rerun_request(end) {
            return Ok(Answer::Broken { broken: 0, next_granted: false, opened: false });
        }
        self.break_grants(&Break { caller, scope, name, reason, token: None })
    }

    /// Whether all locks of these tickets, held or waited for, are in the operator's scope.
    pub(super) fn is_in_scope<'a>(
        &self,
        scope: &NameScope,
        ids: impl IntoIterator<Item = &'a TicketId>,
    ) -> bool {
        let parts = |id| self.ticket(id).parts.as_slice().iter();
        scope.covers_all(ids.into_iter().flat_map(|id| parts(*id)).map(|part| &part.name))
    }

    /// Sets the number of permits of a busy semaphore until it is idle, whatever number later requests name.
    /// If it grows, waiters get the lock at once. If it shrinks, holders keep their permits, and waiters that
    /// want more than the new total are refused.
    pub(super) fn resize(&mut self, resize: &Resize) -> RuleResult<Answer> {
        let Some(lock) = self.state.locks.get_mut(&resize.name).filter(|lock| !lock.is_idle())
        else {
            return Err(invalid(
                "permits",
                "cannot be changed while nobody holds or waits for the lock: its next request sets the number",
            ));
        };
        if lock.kind == Kind::Plain {
            return refuse(Refusal::CapacityMismatch { name: resize.name.clone(), permits: None });
        }
        lock.resize(Some(resize.permits));
        let any_holder = lock.holders().next();
        let attribution = Attribution { by: Some(&resize.caller.key), reason: None };
        match any_holder {
            Some((_, id)) => self.record_change(id, &resize.name, Action::Resized, attribution),
            None => self.record_lock_change(&resize.name, Action::Resized, attribution),
        }
        let mut names = self.refuse_oversized_claims(&resize.name, resize.permits);
        let waiting_before = self.lock_mut(&resize.name).queue_length();
        names.push(resize.name.clone());
        self.grant_waiters(names);
        let waiting_after = self.lock_mut(&resize.name).queue_length();
        Ok(Answer::Resized { permits: resize.permits, granted: waiting_before - waiting_after })
    }

    /// Refuses waiters that want more permits than there are, because they would block all waiters behind
    /// them. Returns their locks.
    fn refuse_oversized_claims(&mut self, name: &LockName, permits: Permits) -> Vec<LockName> {
        let too_heavy = |id: &TicketId| {
            let part = self.ticket(*id).part(name).expect("the waiter has a claim on the lock");
            part.claim.weight() > u64::from(permits.get())
        };
        let lock = self.state.locks.get(name).expect("the caller checked that the lock is busy");
        let refused: Vec<TicketId> = lock.queue().filter(too_heavy).collect();
        let mut names = Vec::new();
        for id in refused {
            let mismatch = Refusal::CapacityMismatch { name: name.clone(), permits: Some(permits) };
            self.settle(id, Settled::Refused(Box::new(mismatch)));
            names.append(&mut self.end(id, Ended::Cancelled, Attribution::default()));
        }
        names
    }
}
