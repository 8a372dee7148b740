//! Commands of operators.

use super::acquire::mismatch;
use super::*;

impl Naive {
    pub(super) fn holders_with(&self, name: &LockName, token: Option<Token>) -> Vec<TicketId> {
        let holders = self.holders(name).into_iter();
        holders
            .filter(|(held, ..)| token.is_none_or(|token| token == *held))
            .map(|(_, id, _)| id)
            .collect()
    }

    /// Whether all locks of these tickets are in the operator's scope.
    pub(super) fn is_in_scope(&self, scope: &NameScope, ids: &[TicketId]) -> bool {
        ids.iter().all(|id| self.ticket(*id).parts.iter().all(|part| scope.covers(&part.name)))
    }

    pub(super) fn break_grants(&mut self, breaking: &Break) -> ModelAnswer {
        let ids = self.holders_with(&breaking.name, breaking.token);
        if !breaking.scope.covers(&breaking.name) || !self.is_in_scope(&breaking.scope, &ids) {
            return Err("out of reach".into());
        }
        if ids.is_empty() && breaking.token.is_some() {
            return Err(self.describe_held(&breaking.name, Duration::ZERO));
        }
        let before = self.tokens;
        let mut names = vec![];
        let (by, reason) = (breaking.caller.key.clone(), breaking.reason.clone());
        let operator = OperatorAction { by, reason };
        self.force = Some(operator.clone());
        for id in &ids {
            names.append(&mut self.end(*id, Ended::Broken));
        }
        self.force = None;
        let opened = breaking.token.is_none() && self.open_lock(&breaking.name, &operator);
        names.extend(breaking.token.is_none().then(|| breaking.name.clone()));
        self.grant_waiters(&names);
        let newer = self.holders(&breaking.name).iter().any(|(token, ..)| token.get() > before);
        Ok(format!("broken {} next {newer} opened {opened}", ids.len()))
    }

    pub(super) fn end_only_delay(&mut self, end: &EndDelay) -> ModelAnswer {
        let EndDelay { caller, scope, name, reason } = end.clone();
        if !scope.covers(&name) {
            return Err("out of reach".into());
        }
        if !self.holders(&name).is_empty() {
            return Err(self.describe_held(&name, Duration::ZERO));
        }
        let (operator, date) =
            (OperatorAction { by: caller.key.clone(), reason: reason.clone() }, self.date);
        if self.job_mut(&name).is_some_and(|job| job.is_repeated_rerun(operator, date)) {
            return Ok("broken 0 next false opened false".into());
        }
        self.break_grants(&Break { caller, scope, name, reason, token: None })
    }

    /// Ends the delay, and allows a rerun of the job. Returns whether either was in the way.
    pub(super) fn open_lock(&mut self, name: &LockName, operator: &OperatorAction) -> bool {
        let date = self.date;
        let was_done = self.job_mut(name).is_some_and(|job| job.allow_rerun(date));
        let was_closed = self.end_delay(name) || was_done;
        if was_closed {
            self.report_opened(name, operator);
        }
        was_closed
    }

    pub(super) fn end_delay(&mut self, name: &LockName) -> bool {
        let now = self.now;
        let Some(lock) = self.lock_mut(name).filter(|lock| lock.opens > now) else { return false };
        (lock.opens, lock.opening) = (now, false);
        true
    }

    pub(super) fn recall(&mut self, recall: &RecallHolders) -> ModelAnswer {
        let RecallHolders { caller, name, within, reason, token } = recall;
        if *within > limits::TTL_MAX {
            return Err("invalid within".into());
        }
        let (ids, until) = (self.holders_with(name, *token), self.now + *within);
        let operator = OperatorAction { by: caller.key.clone(), reason: reason.clone() };
        for id in &ids {
            let recalls = &mut self.ticket_mut(*id).recalls;
            recalls.retain(|(recalled, ..)| recalled != name);
            recalls.push((name.clone(), until, operator.clone()));
            self.report_by(
                *id,
                name,
                Action::Recalled,
                Some(caller.key.clone()),
                Some(reason.clone()),
            );
        }
        Ok(format!("recalled {}", ids.len()))
    }

    /// The most urgent recall of this lock of a ticket, or of any.
    pub(super) fn recall_of(&self, id: TicketId, name: Option<&LockName>) -> Option<Recall> {
        let recalls = self.ticket(id).recalls.iter();
        let recalls = recalls.filter(|(recalled, ..)| name.is_none_or(|name| name == recalled));
        let (_, until, operator) = recalls.min_by_key(|(_, until, _)| *until)?.clone();
        Some(Recall { within: until.since(self.now), reason: operator.reason, by: operator.by })
    }

    pub(super) fn resize(&mut self, resize: &Resize) -> ModelAnswer {
        if self.is_idle(&resize.name) {
            return Err("invalid permits".into());
        }
        let permits = resize.permits.get();
        let lock = self.locks.iter_mut().find(|lock| lock.name == resize.name).expect("it is busy");
        if lock.permits.is_none() {
            return Err(mismatch(&resize.name, None));
        }
        lock.resized = Some(permits);
        let by = resize.caller.key.clone();
        match self.holders_with(&resize.name, None).first() {
            Some(id) => self.report_by(*id, &resize.name, Action::Resized, Some(by), None),
            None => self.report_lock(&resize.name, Action::Resized, by, None),
        }
        let mut names = vec![];
        let too_heavy = |(_, claim): &(TicketId, Claim)| weight(*claim) > u64::from(permits);
        for (id, _) in self.queue(&resize.name).into_iter().filter(too_heavy) {
            let text = mismatch(&resize.name, Some(permits));
            self.settled.push((id, format!("refused: {text}")));
            names.append(&mut self.end(id, Ended::Cancelled));
        }
        let before = self.queue_length(&resize.name);
        names.push(resize.name.clone());
        self.grant_waiters(&names);
        let granted = before - self.queue_length(&resize.name);
        Ok(format!("resized {permits} granted {granted}"))
    }
}
