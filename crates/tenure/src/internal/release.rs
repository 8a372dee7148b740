//! Releases a grant for its caller. In a session, the first attempt shares a call with the releases that are ready at the
//! same time. Further attempts go alone, so that a slow lock delays the others only once.

pub(super) mod unsent;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tenure_api::{ReleaseRequest, ReleaseResult, Released};
use tenure_core::limits::ACQUIRES_IN_REQUEST_MAX as ENTRIES_MAX;
use tokio::sync::oneshot;

use super::calls::{Release, ReleaseInSession};
use super::failover::LATE;
use super::lease::{HeldGrant, SessionState};
use super::retry::rule::RetryRule;
use super::{Client, Denied, Failure};

/// Sends the release until it is answered or the grant is lost.
pub(crate) fn release(
    client: Arc<Client>,
    grant: Arc<HeldGrant>,
) -> BoxFuture<'static, Result<(), Failure>> {
    Box::pin(async move {
        let (name, lease, request_id) =
            (grant.only_name.clone(), Some(grant.secret), grant.release_id.clone());
        let call = Release(ReleaseRequest { name, lease, request_id, ..ReleaseRequest::default() });
        let attempts = async {
            client.check_open()?;
            let first = match grant.session.as_ref().filter(|_| client.is_remote()) {
                Some(session) => Some(send_with_others(&client, session, call.0.clone()).await),
                None => None,
            };
            client.retry_after(first, &call, RetryRule::Unbounded).await
        };
        tokio::select! {
            biased;
            answer = attempts => answer.map(drop),
            reason = grant.entry.lost() => Err(Denied::Lost(reason).into()),
        }
    })
}

async fn send_with_others(
    client: &Arc<Client>,
    session: &Arc<SessionState>,
    request: ReleaseRequest,
) -> Result<Released, Failure> {
    let (reply, replied) = oneshot::channel();
    if session.releases.outbox.add((request, reply)) {
        client.runtime.spawn(Box::pin(send_ready(client.clone(), session.clone())));
    }
    replied.await.unwrap_or_else(|_| Err(Failure::closed()))
}

async fn send_ready(client: Arc<Client>, session: Arc<SessionState>) {
    let (mut ready, _permit) = session.releases.outbox.take(&*client.runtime).await;
    let mut calls = Vec::new();
    while !ready.is_empty() {
        let batch = ready.drain(..ready.len().min(ENTRIES_MAX)).collect();
        calls.push(send_batch(&client, &session, batch));
    }
    join_all(calls).await;
}

/// A caller that has left reads no reply: it has passed its release on to the cleanup.
async fn send_batch(client: &Client, session: &SessionState, batch: Vec<unsent::Entry>) {
    let (requests, replies): (_, Vec<_>) = batch.into_iter().unzip();
    let call = ReleaseInSession { session: session.handle, requests, is_superseded: false };
    if let Some(results) = send_shared(client, session, &call).await {
        return replies
            .into_iter()
            .zip(results)
            .for_each(|(reply, result)| drop(reply.send(result)));
    }
    let singles = call.requests.into_iter().zip(replies).map(|(request, reply)| async move {
        drop(reply.send(client.send_in_background(&Release(request), LATE).await));
    });
    join_all(singles).await;
}

/// The result of each entry. `None`: nothing was executed, and each entry needs a call of its own.
async fn send_shared(
    client: &Client,
    session: &SessionState,
    call: &ReleaseInSession,
) -> Option<Vec<Result<Released, Failure>>> {
    let entries = call.requests.len();
    if entries == 1 || session.releases.lacks_route.load(Relaxed) {
        return None;
    }
    match client.send_in_background(call, LATE).await {
        Ok(answer) => {
            let mut results = answer.results.into_iter();
            Some((0..entries).map(|_| into_released(results.next())).collect())
        }
        Err(failure) if failure.is_transient() => Some(vec![Err(failure); entries]),
        Err(refusal) => {
            session.releases.lacks_route.fetch_or(refusal.is_unknown_route(), Relaxed);
            None
        }
    }
}

fn into_released(result: Option<ReleaseResult>) -> Result<Released, Failure> {
    match result {
        Some(ReleaseResult::Release(released)) => Ok(released),
        Some(ReleaseResult::Error(problem)) => Err(Failure::of_problem(*problem, Duration::ZERO)),
        _ => Err(Failure::Unknown("the response has no result for the release".into())),
    }
}
