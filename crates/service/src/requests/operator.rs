//! What operators do to the locks of others. Each act is in the changes feed with the key's name; the audit log is made
//! of the feed. The end of a grant is in the lock's history, too.

use futures::future::BoxFuture;
use tenure_api::{
    BreakAnswer, BreakRequest, RecallAnswer, RecallRequest, ResizeAnswer, ResizeRequest,
};
use tenure_core::{Answer, Break, Command, EndDelay, LockName, RecallHolders, Resize, limits};

use super::fields::{at_most, permits};
use crate::service::unexpected;
use crate::{Error, Identity, Service};

impl Service {
    /// Requests that holders release a lock soon. Ends no grant.
    pub fn recall<'a>(
        &'a self,
        identity: &'a Identity,
        lock: LockName,
        request: RecallRequest,
    ) -> BoxFuture<'a, Result<RecallAnswer, Error>> {
        Box::pin(async move {
            if request.reason.as_str().is_empty() {
                return Err(Error::missing("reason"));
            }
            let within = at_most("within", Some(request.within), limits::TTL_MAX)?;
            let recall = RecallHolders {
                caller: identity.caller(),
                name: lock,
                within: within.unwrap_or_default(),
                reason: request.reason,
                token: request.token,
            };
            match self.submit(identity, Command::Recall(Box::new(recall))).await? {
                Answer::Recalled { asked } => Ok(RecallAnswer::builder().asked(asked).build()),
                other => Err(unexpected(&other)),
            }
        })
    }

    /// Ends a grant by force.
    pub fn break_grant<'a>(
        &'a self,
        identity: &'a Identity,
        lock: LockName,
        request: BreakRequest,
    ) -> BoxFuture<'a, Result<BreakAnswer, Error>> {
        Box::pin(async move {
            let (any, delay) = (request.any.unwrap_or(false), request.delay.unwrap_or(false));
            let token = match (request.token, any, delay) {
                (Some(_), true, _) => return Err(Error::exclusive("any", "token")),
                (Some(_), _, true) => return Err(Error::exclusive("delay", "token")),
                (_, true, true) => return Err(Error::exclusive("delay", "any")),
                (None, false, false) => return Err(Error::missing("token")),
                (token, ..) => token,
            };
            let (caller, scope, reason) = (identity.caller(), identity.scope(), request.reason);
            let command = match delay {
                true => Command::EndDelay(Box::new(EndDelay { caller, scope, name: lock, reason })),
                false => {
                    Command::Break(Box::new(Break { caller, scope, name: lock, reason, token }))
                }
            };
            let answer = self.submit(identity, command).await;
            match answer.map_err(|error| error.of_break(token))? {
                Answer::Broken { broken, next_granted, opened } => Ok(BreakAnswer::builder()
                    .broken(broken)
                    .next_granted(next_granted)
                    .opened(opened)
                    .build()),
                other => Err(unexpected(&other)),
            }
        })
    }

    /// Changes the size of a busy semaphore until it is idle.
    pub fn resize<'a>(
        &'a self,
        identity: &'a Identity,
        lock: LockName,
        request: ResizeRequest,
    ) -> BoxFuture<'a, Result<ResizeAnswer, Error>> {
        Box::pin(async move {
            let permits = permits("permits", request.permits)?;
            let resize = Resize { caller: identity.caller(), name: lock, permits };
            match self.submit(identity, Command::Resize(Box::new(resize))).await? {
                Answer::Resized { permits, granted } => {
                    Ok(ResizeAnswer::builder().permits(permits).granted(granted).build())
                }
                other => Err(unexpected(&other)),
            }
        })
    }
}
