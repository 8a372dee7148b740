//! Sends changes to the service.

use futures::future::join_all;
use tenure_api::Code;
use tenure_core::{KeyWrite, LockName, Receipt, Refusal, Step, Time, limits};
use tenure_service::{Error, Identity, NamedGrant, Service};

use crate::transaction::{Action, Change, Transaction};

#[derive(Clone, Copy)]
pub(super) struct Commit<'a> {
    pub(super) service: &'a Service,
    pub(super) identity: &'a Identity,
    /// If set, an extension names the token in this copy, and not the lease. So it succeeds while the holder re-enters its lock.
    pub(super) tokens: Option<&'a Transaction>,
}

pub(super) enum Committed {
    All,
    /// With this deadline.
    Acquired(Time),
    /// These locks, or none. The others are not as they were read.
    Only(Vec<LockName>),
    Refused(Box<Refusal>),
}

impl Committed {
    pub(super) fn is_done(&self) -> bool {
        matches!(self, Committed::All | Committed::Acquired(_))
    }
}

impl Commit<'_> {
    /// The changes as one command of the rules. `None`: they must be written key by key.
    pub(super) fn steps(
        self,
        copy: &Transaction,
        changes: &[Change],
    ) -> Result<Option<Vec<Step>>, Error> {
        if !self.service.backend().has_transactions() || changes.iter().any(|it| it.names.len() > 1)
        {
            return Ok(None);
        }
        let (mut steps, mut changes) = (Vec::new(), changes.iter().peekable());
        for (name, expected) in copy.expectations() {
            let change = changes.next_if(|change| change.names[0] == *name);
            let write = change.map(|it| self.write_of(name, it.action.clone())).transpose()?;
            steps.push(Step { name: name.clone(), expected, write });
        }
        let bytes: usize = steps.iter().map(Step::bytes).sum();
        Ok((bytes <= limits::TRANSACTION_BYTES_MAX).then_some(steps))
    }

    fn write_of(self, name: &LockName, action: Action) -> Result<KeyWrite, Error> {
        let Commit { service, identity, .. } = self;
        Ok(match action {
            Action::Acquire { value, ttl } => KeyWrite::Acquire(service.new_value(value)?, ttl),
            Action::Amend { value, ttl } => KeyWrite::Amend(service.new_value(value)?, ttl),
            // The step has their conditions.
            Action::Renew { ttl } | Action::RenewIf { ttl, .. } => KeyWrite::Renew(ttl),
            Action::Shorten { ttl, if_expires_at } => KeyWrite::Shorten(ttl, if_expires_at),
            Action::Release { latch } => {
                KeyWrite::Release(latch.map(|it| Receipt::new(&identity.name, name, &it)))
            }
        })
    }

    /// Sends many at the same time, so that they share a sync. After an error, the last ones may have no outcome.
    pub(super) async fn send_all(self, changes: &[Change]) -> Vec<Result<Committed, Error>> {
        let mut outcomes = Vec::with_capacity(changes.len());
        for part in changes.chunks(limits::LOCKS_IN_REQUEST_MAX) {
            let sent = outcomes.len();
            outcomes.extend(join_all(part.iter().map(|change| self.send(change))).await);
            if outcomes[sent..].iter().any(Result::is_err) {
                break;
            }
        }
        outcomes
    }

    pub(super) async fn send(self, change: &Change) -> Result<Committed, Error> {
        let Commit { service, identity, .. } = self;
        let grant = || NamedGrant {
            names: change.names.clone(),
            lease: change.lease.expect("only an acquire has no lease"),
        };
        let is_done = match change.action.clone() {
            Action::Acquire { value, ttl } => {
                let acquired =
                    service.acquire_by_name(identity, change.names[0].clone(), value, ttl).await?;
                return Ok(acquired.map_or_else(Committed::Refused, Committed::Acquired));
            }
            Action::Release { latch } => {
                match service.release_by_name(identity, grant(), latch).await? {
                    released if released.len() == change.names.len() => true,
                    released => return Ok(Committed::Only(released)),
                }
            }
            Action::Amend { value, ttl } => {
                service.amend_by_name(identity, grant(), value, ttl).await?
            }
            Action::Shorten { ttl, if_expires_at } => {
                service.shorten_by_name(identity, grant(), ttl, if_expires_at).await?
            }
            Action::Renew { ttl }
                if let [name] = &change.names[..]
                    && let Some(entry) = self.tokens.and_then(|copy| copy.stored_entry(name)) =>
            {
                service.renew_by_token(identity, name.clone(), entry.token, ttl).await?
            }
            Action::Renew { ttl } => service.renew_by_name(identity, grant(), ttl).await?,
            Action::RenewIf { ttl, if_expires_at } => {
                match service.shorten_by_name(identity, grant(), ttl, if_expires_at).await {
                    // A holder must be able to extend, even a part of a grant of several locks, which cannot have the condition.
                    Err(error) if error.code == Code::BadRequest => {
                        service.renew_by_name(identity, grant(), ttl).await?
                    }
                    is_done => is_done?,
                }
            }
        };
        Ok(if is_done { Committed::All } else { Committed::Only(Vec::new()) })
    }
}
