//! Leases without automatic renewal.

mod works;

use std::sync::Arc;
use std::time::Duration;

use tenure_api::{
    AcquireRequest, CheckAnswer, CheckRequest, FindRequest, Grant, ReleaseRequest, Released,
    RenewRequest, Renewed, Seconds,
};
use tenure_core::{Lease, LockName, Note, RequestId, Token};

use crate::error::{AcquireError, Error, GrantError, Loss, Refusal};
use crate::internal::ClientHandle;
use crate::internal::acquire::{self, Lifetime};
use crate::internal::call::Call;
use crate::internal::calls::{Check, Find, Release, Renew};
use crate::internal::retry::rule::RetryRule;
use crate::internal::{Denied, Failure, interim, pool};
use crate::text::{IntoText, lock_name};

/// Leases without automatic renewal, for programs that store them outside of memory, such as a shell script between
/// two commands; see [`Tenure::raw`](crate::Tenure::raw). The library neither renews nor releases them: a grant lasts
/// for its `ttl` from when it was granted or last renewed.
#[derive(Debug, Clone)]
pub struct Raw<'a> {
    client: &'a Arc<ClientHandle>,
    of: Option<LockName>,
}

impl<'a> Raw<'a> {
    pub(crate) fn new(client: &'a Arc<ClientHandle>) -> Self {
        Raw { client, of: None }
    }

    /// Accepts leases of this lock only. Renewing or releasing another lock's lease fails with [`GrantError::Lost`],
    /// and changes nothing.
    pub fn of(self, name: LockName) -> Self {
        Raw { of: Some(name), ..self }
    }

    /// Acquires locks, and waits for them up to `wait`; `None`: without limit. The fields `wait` and `hold` of the
    /// request are ignored. Dropping the future gives the request up.
    pub async fn acquire(
        &self,
        request: AcquireRequest,
        wait: Option<Duration>,
    ) -> Result<Grant, AcquireError> {
        let lifetime = Lifetime::Raw(request.ttl.map(Seconds::get));
        Ok(self
            .client
            .start(|client| {
                client.work.clone().run_request(acquire::acquire(client, request, lifetime, wait))
            })
            .await??
            .into_answer())
    }

    /// Like [`Raw::acquire`], but it waits in the client's session, so that a frozen waiter cannot get the locks for its
    /// whole `ttl`. A `request_id` is for [`Raw::find`] and [`Raw::release_request`], and needs a request for one lock.
    pub async fn acquire_through_session(
        &self,
        request: AcquireRequest,
        wait: Option<Duration>,
    ) -> Result<Grant, AcquireError> {
        let granted = self.client.start(|client| {
            client.work.clone().run_request(interim::acquire_for_ttl(client, request, wait))
        });
        Ok(granted.await??.into_answer())
    }

    /// Like [`Raw::acquire_through_session`], for any one of the request's `locks`; see
    /// [`Tenure::any_lock`](crate::Tenure::any_lock). The request needs a `ttl`, and the result has the `name` of the member.
    pub async fn acquire_any(
        &self,
        request: AcquireRequest,
        wait: Option<Duration>,
    ) -> Result<Grant, AcquireError> {
        let no_ttl = || Error::from(Refusal::field("ttl", "is needed for a pool"));
        let lifetime = Lifetime::Raw(Some(request.ttl.ok_or_else(no_ttl)?.get()));
        let granted = self.client.start(|client| {
            client.work.clone().run_request(pool::acquire_any(client, request, lifetime, wait))
        });
        Ok(granted.await??.into_answer())
    }

    /// Extends a grant to `ttl` from now; `None`: by its present ttl. Never shortens it. Replaces the note, if there
    /// is one.
    pub async fn renew(
        &self,
        lease: Lease,
        ttl: Option<Duration>,
        note: Option<Note>,
    ) -> Result<Renewed, GrantError> {
        let ttl = ttl.map(Seconds);
        let (name, lease) = (self.of.clone(), Some(lease));
        let mut body = RenewRequest::default();
        (body.name, body.lease, body.ttl) = (name, lease, ttl);
        body.note = note;
        self.call(Renew(body)).await
    }

    /// Releases a grant. If it has several locks, the result names them.
    pub async fn release(&self, lease: Lease) -> Result<Released, GrantError> {
        let mut body = ReleaseRequest::default();
        (body.name, body.lease) = (self.of.clone(), Some(lease));
        self.call(Release(body)).await
    }

    /// The grant that this API key has got for one lock with this request ID; `None`: there is none yet, or the server has
    /// forgotten its end. An ID that has ended is refused as `request_finished`.
    pub async fn find(
        &self,
        name: LockName,
        request_id: RequestId,
    ) -> Result<Option<Grant>, Error> {
        let find = Find { name, body: FindRequest::new(request_id) };
        match self.client.retry(find, RetryRule::UntilAccepted).await {
            Ok(grant) => Ok(Some(grant)),
            Err(failure) if failure.loss_reason().is_some() => Ok(None),
            Err(failure) => Err(failure.of_repeatable().into()),
        }
    }

    /// Gives up a request for these locks by its id, whether it waits or was granted.
    pub async fn release_request(
        &self,
        names: Vec<LockName>,
        request: RequestId,
    ) -> Result<Released, GrantError> {
        let mut body = ReleaseRequest::default();
        (body.names, body.request_id) = (names, Some(request));
        self.call(Release(body)).await
    }

    /// Takes a grant over with a new lease and a higher token. It lasts for `ttl` from now; `None`: for its present
    /// ttl. The old lease is lost.
    pub async fn hand_over(
        &self,
        name: impl IntoText<LockName>,
        lease: Lease,
        ttl: Option<Duration>,
    ) -> Result<Grant, GrantError> {
        let name = lock_name(name).map_err(Error::from)?;
        let taken_over =
            |client| acquire::take_over(client, vec![name.clone()], lease, Lifetime::Raw(ttl));
        Ok(self
            .client
            .start(taken_over)
            .await?
            .map_err(|failure| error(Some(name), failure))?
            .into_answer())
    }

    /// Whether a token belongs to a grant that is valid now. For guarded resources.
    pub async fn check(
        &self,
        name: impl IntoText<LockName>,
        token: Token,
    ) -> Result<CheckAnswer, Error> {
        let name = lock_name(name)?;
        self.client.call(Check { name, body: CheckRequest::new(token) }).await
    }

    async fn call<C: Call>(&self, call: C) -> Result<C::Answer, GrantError> {
        let timeout = self.client.options.retry.outage;
        let answer = self.client.start(|client| async move {
            client.retry_until(&call, client.runtime.sleep(timeout)).await
        });
        // These calls may be repeated, so the caller needs no request id.
        let unanswered = || {
            let why = format!("no response from the server within {} s", timeout.as_secs());
            Err(self.client.unanswered(why))
        };
        answer.await?.unwrap_or_else(unanswered).map_err(|failure| error(None, failure))
    }
}

/// If the name and token of a loss are not known they are a dash and zero, which its text leaves out.
fn error(name: Option<LockName>, failure: Failure) -> GrantError {
    let Some(Denied::Lost(reason)) = failure.denial().cloned() else {
        return GrantError::Other(failure.into());
    };
    let name = name.unwrap_or_else(|| LockName::new("-").expect("a dash is a name"));
    GrantError::Lost(Loss { name, token: Token::new(0), reason })
}
