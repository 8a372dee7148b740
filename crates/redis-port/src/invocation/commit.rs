//! Sends changes to the service.

use futures::future::join_all;
use tenure_api::Code;
use tenure_core::{LockName, Refusal, limits};
use tenure_service::{Error, Identity, NamedGrant, Service};

use crate::transaction::{Action, Change};

#[derive(Clone, Copy)]
pub(super) struct Commit<'a> {
    pub(super) service: &'a Service,
    pub(super) identity: &'a Identity,
}

pub(super) enum Committed {
    All,
    /// These locks, or none. The others are not as they were read.
    Only(Vec<LockName>),
    Refused(Box<Refusal>),
}

impl Commit<'_> {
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
        let Commit { service, identity } = self;
        let grant = || NamedGrant {
            names: change.names.clone(),
            lease: change.lease.expect("only an acquire has no lease"),
        };
        let is_done = match change.action.clone() {
            Action::Acquire { value, ttl } => {
                let acquired =
                    service.acquire_by_name(identity, change.names.clone(), value, ttl).await?;
                return Ok(acquired.map_or_else(Committed::Refused, |()| Committed::All));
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
            Action::Renew { ttl } => service.renew_by_name(identity, grant(), ttl).await?,
            Action::RenewIf { ttl, if_expires_at } => {
                match service.shorten_by_name(identity, grant(), ttl, if_expires_at).await {
                    // A holder must be able to extend, even where the condition is not available.
                    Err(error) if matches!(error.code, Code::NotSupported | Code::BadRequest) => {
                        service.renew_by_name(identity, grant(), ttl).await?
                    }
                    is_done => is_done?,
                }
            }
        };
        Ok(if is_done { Committed::All } else { Committed::Only(Vec::new()) })
    }
}
