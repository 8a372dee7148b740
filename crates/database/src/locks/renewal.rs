//! Renews a grant of one lock.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{Answer, Command, LockName, Renew, SessionId, SubmitError, Target};
use tenure_runtime::Moment;

use crate::answers::unknown_lease;
use crate::locks::Locks;
use crate::locks::multi_lock_step::MultiLockStep;
use crate::sessions::SessionError;

impl Locks {
    /// Renews the grant of the lock that `renew` names.
    pub(crate) async fn renew_one(
        self: &Arc<Self>,
        renew: Renew,
        step: Option<MultiLockStep>,
    ) -> Result<Answer, SubmitError> {
        let (Some(name), Target::Lease(hash)) = (renew.name.clone(), renew.target) else {
            return Ok(unknown_lease());
        };
        self.extend_session_of_lease(&name, &hash).await?;
        let command = Command::Renew(Box::new(renew));
        self.submit_step(&name, command, step).await.map(|reply| reply.answer)
    }

    /// A renewal by lease also proves that the session of the grant is alive.
    async fn extend_session_of_lease(
        self: &Arc<Self>,
        name: &LockName,
        hash: &[u8; 32],
    ) -> Result<(), SubmitError> {
        let session = self.observed_state(name).ticket_of_lease(hash).and_then(|it| it.session());
        match session {
            Some(id) => self.extend_session(id).await,
            None => Ok(()),
        }
    }

    async fn extend_session(&self, id: SessionId) -> Result<(), SubmitError> {
        match self.sessions.extend_unchecked(id).await {
            Ok(_) | Err(SessionError::Ended(_)) => Ok(()),
            Err(SessionError::Submit(error)) => Err(error),
        }
    }
}

/// The remaining time of a grant over several locks: the shortest of all.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RemainingTtl(Option<Moment>);

impl RemainingTtl {
    /// Adds a lock. Its time counts from before the request was sent, because this process may have been suspended
    /// until it received the answer.
    pub(crate) fn add(&mut self, sent_at: Moment, expires_in: Duration) {
        let until = sent_at + expires_in;
        self.0 = Some(self.0.map_or(until, |least| least.min(until)));
    }

    /// Zero if no lock was added.
    pub(crate) fn at(self, now: Moment) -> Duration {
        self.0.unwrap_or_default().since(now)
    }
}
