//! Sends a command to each lock of a grant, one after the other, and merges the answers.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{Answer, Command, Granted, LockName, Refusal, SubmitError, Target};
use tenure_runtime::Moment;

use crate::answers::{partial_error, unknown_lease};
use crate::locks::Locks;
use crate::locks::several::step::MultiLockStep;
use crate::sessions::SessionError;

/// What follows if one of the locks refuses.
pub(crate) enum OnRefusal {
    Stop,
    /// The other locks get their commands, but the refusal is the answer.
    Continue,
    Ignore,
}

#[derive(Default)]
pub(crate) struct Visit {
    /// Of the locks that have not refused.
    pub(crate) merged: Option<Answer>,
    /// The first refusal that counts.
    pub(crate) refusal: Option<(LockName, Box<Refusal>)>,
    /// When the first of the locks expires.
    pub(crate) valid_until: Option<Moment>,
}

impl Locks {
    /// After the first success, each error means an unknown outcome.
    pub(crate) async fn visit(
        self: &Arc<Self>,
        names: &[LockName],
        step: Option<MultiLockStep>,
        command_for: impl Fn(LockName, &Visit) -> Command,
        on_refusal: impl Fn(&Refusal, &Visit) -> OnRefusal,
    ) -> Result<Visit, SubmitError> {
        let mut visit = Visit::default();
        for name in names {
            // This process may be suspended until it gets the answer, so the TTL counts from here.
            let (command, sent_at) = (command_for(name.clone(), &visit), self.context.now());
            self.extend_renewed_session(name, &command).await?;
            let reply = self.submit_step(name, command, step.clone()).await;
            match reply.map_err(|error| partial_error(error, visit.merged.is_some()))?.answer {
                Answer::Refused(refusal) => match on_refusal(&refusal, &visit) {
                    OnRefusal::Stop => {
                        return Ok(Visit { refusal: Some((name.clone(), refusal)), ..visit });
                    }
                    OnRefusal::Continue => _ = visit.refusal.get_or_insert((name.clone(), refusal)),
                    OnRefusal::Ignore => {}
                },
                answer => visit.add(answer, sent_at),
            }
        }
        Ok(visit)
    }

    /// A renewal by lease also proves that the session of the grant is alive.
    async fn extend_renewed_session(
        &self,
        name: &LockName,
        command: &Command,
    ) -> Result<(), SubmitError> {
        if let Command::Renew(renew) = command
            && let Target::Lease(hash) = &renew.target
            && let Some(id) =
                self.observed_state(name).ticket_of_lease(hash).and_then(|it| it.session())
            && let Err(SessionError::Submit(error)) = self.sessions.extend_unchecked(id).await
        {
            return Err(error);
        }
        Ok(())
    }
}

impl Visit {
    /// The answer for the whole grant.
    pub(crate) fn answer(self, now: Moment) -> Answer {
        let refused = self.refusal.map(|(_, refusal)| Answer::Refused(refusal));
        let mut answer = refused.or(self.merged).unwrap_or_else(unknown_lease);
        let expires_in = self.valid_until.unwrap_or_default().since(now);
        match &mut answer {
            Answer::Granted(granted) => granted.expires_at = granted.now + expires_in,
            Answer::Renewed(renewed) => renewed.expires_in = expires_in,
            _ => {}
        }
        answer
    }

    fn add(&mut self, answer: Answer, sent_at: Moment) {
        let until = sent_at
            + match &answer {
                Answer::Granted(granted) => granted.expires_in(),
                Answer::Renewed(renewed) => renewed.expires_in,
                _ => Duration::ZERO,
            };
        self.valid_until = Some(self.valid_until.map_or(until, |first| first.min(until)));
        match (&mut self.merged, answer) {
            (Some(Answer::Granted(whole)), Answer::Granted(more)) => merge_grants(whole, *more),
            (Some(Answer::Renewed(whole)), Answer::Renewed(more)) => {
                whole.locks.extend(more.locks);
                whole.recall = whole.recall.take().or(more.recall);
                whole.first_token = whole.first_token.into_iter().chain(more.first_token).min();
            }
            (Some(Answer::Released(whole)), Answer::Released(more)) => {
                whole.released |= more.released;
                whole.cancelled |= more.cancelled;
                whole.depth = whole.depth.max(more.depth);
                whole.held_for = whole.held_for.max(more.held_for);
                whole.locks.extend(more.locks);
            }
            (merged, answer) => *merged = Some(answer),
        }
    }
}

/// Adds a lock to a grant, but leaves its remaining time.
pub(crate) fn merge_grants(whole: &mut Granted, more: Granted) {
    whole.ttl = whole.ttl.min(more.ttl);
    whole.locks.extend(more.locks);
    whole.waited += more.waited;
}
