//! Sends a change to the service.

use tenure_api::Code;
use tenure_core::{LockName, Refusal, Time, Token};
use tenure_service::{Error, Identity, NamedGrant, NewTtl, Service};

use crate::transaction::{Action, Change};

pub(super) struct Commit<'a> {
    pub(super) service: &'a Service,
    pub(super) identity: &'a Identity,
    /// The deadline that the first attempt to shorten this lock has read. If it has changed, the client may have given up
    /// the command, and extended the lock at another node. That must stay.
    pub(super) first_deadline: Option<Time>,
    /// Set if an extension applies whatever the value is by then.
    pub(super) token: Option<Token>,
}

pub(super) enum Committed {
    All,
    /// These locks, or none. The others are not as they were read.
    Only(Vec<LockName>),
    Refused(Box<Refusal>),
}

impl Commit<'_> {
    pub(super) async fn send(self, change: &Change) -> Result<Committed, Error> {
        let Commit { service, identity, first_deadline, token } = self;
        let grant = || NamedGrant {
            names: change.names.clone(),
            lease: change.lease.expect("only an acquire has no lease"),
        };
        let is_late = |deadline| first_deadline.is_some_and(|first| first != deadline);
        let is_done = match change.action.clone() {
            Action::Acquire { value, ttl } => {
                let acquired =
                    service.acquire_by_name(identity, change.names.clone(), value, ttl).await?;
                return Ok(acquired.map_or_else(Committed::Refused, |()| Committed::All));
            }
            Action::Release => match service.release_by_name(identity, grant()).await? {
                released if released.len() == change.names.len() => true,
                released => return Ok(Committed::Only(released)),
            },
            Action::Amend { value, ttl: NewTtl::Exactly { ttl, if_expires_at } }
                if is_late(if_expires_at) =>
            {
                service.amend_by_name(identity, grant(), value, NewTtl::AtLeast(ttl)).await?
            }
            Action::Amend { value, ttl } => {
                service.amend_by_name(identity, grant(), value, ttl).await?
            }
            Action::Shorten { ttl, if_expires_at } if !is_late(if_expires_at) => {
                service.shorten_by_name(identity, grant(), ttl, if_expires_at).await?
            }
            Action::Shorten { ttl, .. } | Action::Renew { ttl } => match (token, &change.names[..])
            {
                (Some(token), [name]) => {
                    service.renew_by_token(identity, name.clone(), token, ttl).await?
                }
                _ => service.renew_by_name(identity, grant(), ttl).await?,
            },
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
