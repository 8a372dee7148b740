//! Releases and cancellations of one session that share a request.

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use tenure_api::{ReleaseRequest, ReleaseResults, Released};
use tenure_core::{Attributes, SessionHandle, SubmitError};
use tokio::sync::oneshot;

use super::entries::{self, SlowEntries};
use crate::{Error, Identity, Service};

impl Service {
    /// Does what [`Self::release`] does for each request. An error stands for one that could not be read. For
    /// `is_superseded`, see [`Attributes::is_superseded`].
    pub fn release_each<'a>(
        &'a self,
        identity: &'a Identity,
        session: SessionHandle,
        requests: impl ExactSizeIterator<Item = Result<ReleaseRequest, Error>> + Send + 'a,
        is_superseded: bool,
    ) -> BoxFuture<'a, Result<ReleaseResults, Error>> {
        Box::pin(async move {
            entries::check_count(requests.len())?;
            let requests = requests.map(|request| in_session(session, request?)).collect();
            let attributes = Attributes { is_superseded, ..Attributes::default() };
            let results = self.spawn_releases(identity.clone(), requests, attributes).await;
            results.map_err(|_| SubmitError::Unknown.into())
        })
    }

    fn spawn_releases(
        &self,
        identity: Identity,
        requests: Vec<Result<ReleaseRequest, Error>>,
        attributes: Attributes,
    ) -> oneshot::Receiver<ReleaseResults> {
        let (service, (sender, receiver)) = (self.clone(), oneshot::channel());
        self.runtime.spawn(Box::pin(async move {
            let release = |request| {
                service
                    .release_with(&identity, request, attributes.clone())
                    .map_ok(without_locks)
                    .boxed()
            };
            let releases = requests.into_iter().map(|request| request.map(release)).collect();
            let respond = |results| drop(sender.send(ReleaseResults::from_iter(results)));
            entries::execute(&*service.runtime, releases, SlowEntries::Report, respond).await;
        }));
        receiver
    }
}

fn in_session(
    session: SessionHandle,
    mut request: ReleaseRequest,
) -> Result<ReleaseRequest, Error> {
    let excluded = [("session", request.session.is_some()), ("leases", !request.leases.is_empty())];
    if let Some((field, _)) = excluded.iter().find(|(_, is_given)| *is_given) {
        return Err(Error::exclusive(field, "requests"));
    }
    // With nothing but a session, a request would release all its grants.
    let is_cancellation = request.lease.is_none() && request.request_id.is_some();
    request.session = is_cancellation.then_some(session);
    Ok(request)
}

/// Only the response to a single release lists the locks.
fn without_locks(mut released: Released) -> Released {
    released.locks.clear();
    released
}
