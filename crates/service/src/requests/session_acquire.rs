//! Acquires of one session that join their queues in order, and return without waiting.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use tenure_api::{
    AcquireRequest, AcquireResults, Code, Grant, Holder, Seconds, SessionAcquireRequest,
};
use tenure_core::{LockName, SessionHandle, SubmitError};
use tokio::sync::oneshot;

use super::entries::{self, SlowEntries};
use crate::{Error, Identity, Service};

/// Most holders in the result of a queued request.
const HOLDERS_MAX: usize = 10;

impl Service {
    /// Acquires locks for several callers of a session. Each has a result of its own.
    pub fn acquire_in_session<'a>(
        &'a self,
        identity: &'a Identity,
        request: SessionAcquireRequest,
    ) -> BoxFuture<'a, Result<AcquireResults, Error>> {
        Box::pin(async move {
            let session = request.session.ok_or_else(|| Error::missing("session"))?;
            let requests = request.requests.into_iter().map(Ok);
            self.acquire_each(identity, session, requests, SlowEntries::Await).await
        })
    }

    /// Like [`Self::acquire_in_session`], with an error in place of each request that could not be read.
    pub async fn acquire_each(
        &self,
        identity: &Identity,
        session: SessionHandle,
        requests: impl ExactSizeIterator<Item = Result<AcquireRequest, Error>>,
        slow: SlowEntries,
    ) -> Result<AcquireResults, Error> {
        entries::check_count(requests.len())?;
        self.refuse_while_draining()?;
        let requests = requests.map(|request| in_session(session, request?)).collect();
        let results = self.spawn_acquires(identity.clone(), requests, slow).await;
        results.map_err(|_| SubmitError::Unknown.into())
    }

    /// The acquires must not be dropped with their connection: the backend would take back a grant that the session's wait
    /// may have delivered.
    fn spawn_acquires(
        &self,
        identity: Identity,
        requests: Vec<Result<AcquireRequest, Error>>,
        slow: SlowEntries,
    ) -> oneshot::Receiver<AcquireResults> {
        let (service, (sender, receiver)) = (self.clone(), oneshot::channel());
        self.runtime.spawn(Box::pin(async move {
            let names: Vec<_> = requests
                .iter()
                .map(|request| request.as_ref().map(names_of).unwrap_or_default())
                .collect();
            let acquires =
                requests.into_iter().map(|it| Ok(service.acquire(&identity, it?))).collect();
            let respond = |mut results: Vec<Result<Grant, Error>>| {
                service.add_holders(&mut results, &names);
                let results = results.into_iter().map(|result| result.map_err(Error::of_acquire));
                drop(sender.send(results.collect()));
            };
            entries::execute(&*service.runtime, acquires, slow, respond).await;
        }));
        receiver
    }

    /// Tells each queued request the holders of its first lock that has any. Each lock is read once.
    fn add_holders(&self, results: &mut [Result<Grant, Error>], names: &[Vec<LockName>]) {
        let mut known: BTreeMap<LockName, Vec<Holder>> = BTreeMap::new();
        let mut holders_of = |name: &LockName| {
            let read = || {
                self.backend
                    .local_holders(name)
                    .into_iter()
                    .take(HOLDERS_MAX)
                    .map(Holder::from)
                    .collect()
            };
            known.entry(name.clone()).or_insert_with(read).clone()
        };
        for (result, names) in results.iter_mut().zip(names) {
            if let Err(error) = result
                && error.code == Code::Waiting
            {
                error.detail =
                    Some("the request is queued; the session's wait reports its result".to_owned());
                error.holders =
                    names.iter().map(&mut holders_of).find(|holders| !holders.is_empty());
            }
        }
    }
}

fn in_session(
    session: SessionHandle,
    mut request: AcquireRequest,
) -> Result<AcquireRequest, Error> {
    let excluded = [("session", request.session.is_some()), ("hold", request.hold.is_some())];
    if let Some((field, _)) = excluded.iter().find(|(_, is_given)| *is_given) {
        return Err(Error::exclusive(field, "requests"));
    }
    if request.request_id.is_none() {
        return Err(Error::missing("request_id"));
    }
    (request.session, request.hold) = (Some(session), Some(Seconds::ZERO));
    Ok(request)
}

fn names_of(request: &AcquireRequest) -> Vec<LockName> {
    let listed = request.locks.iter().flatten().map(|lock| &lock.name);
    request.name.iter().chain(listed).cloned().collect()
}
