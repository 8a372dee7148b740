//! Sends all releases and cancellations. Those of a session that are ready together share a call.

pub(super) mod unsent;

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tenure_api::{ReleaseRequest, ReleaseResult, Released};
use tenure_core::budget::LATE;
use tenure_core::limits::ACQUIRES_IN_REQUEST_MAX as ENTRIES_MAX;
use tokio::sync::oneshot;

use super::calls::{Release, ReleaseInSession};
use super::lease::{HeldGrant, SessionState};
use super::retry::rule::RetryRule;
use super::{Client, Denied, Failure};
use unsent::{Entry, Origin};

/// Releases a grant for its caller, until that is answered or the grant is lost. Only the first attempt shares a call, so
/// that a slow lock delays the others only once.
pub(crate) fn release(
    client: Arc<Client>,
    grant: Arc<HeldGrant>,
) -> BoxFuture<'static, Result<(), Failure>> {
    Box::pin(async move {
        let call = Release(grant.release_request());
        let attempts = async {
            client.check_open()?;
            let first = send(&client, grant.session.as_ref(), call.0.clone(), Origin::Caller).await;
            client.retry_after(Some(first), &call, RetryRule::Unbounded).await
        };
        tokio::select! {
            biased;
            answer = attempts => answer.map(drop),
            reason = grant.entry.lost() => Err(Denied::Lost(reason).into()),
        }
    })
}

/// Makes one attempt. With a backend in this process, a shared call would save nothing.
pub(super) async fn send(
    client: &Arc<Client>,
    session: Option<&Arc<SessionState>>,
    request: ReleaseRequest,
    origin: Origin,
) -> Result<Released, Failure> {
    let Some(session) = session.filter(|_| client.is_remote() || origin == Origin::Superseded)
    else {
        return Box::pin(client.send_in_background(&Release(request), LATE)).await;
    };
    let (reply, replied) = oneshot::channel();
    if session.releases.outbox.add(Entry { request, origin, reply }) {
        client.runtime.spawn(Box::pin(send_ready(client.clone(), session.clone())));
    }
    replied.await.unwrap_or_else(|_| Err(Failure::closed()))
}

async fn send_ready(client: Arc<Client>, session: Arc<SessionState>) {
    let (mut ready, _permit) = session.releases.outbox.take(&*client.runtime).await;
    let superseded = ready.extract_if(.., |entry| entry.origin == Origin::Superseded).collect();
    let mut calls = Vec::new();
    for mut entries in [ready, superseded] {
        while !entries.is_empty() {
            let batch = entries.drain(..entries.len().min(ENTRIES_MAX)).collect();
            calls.push(send_batch(&client, &session, batch));
        }
    }
    join_all(calls).await;
}

/// A caller that has left reads no reply: it has passed its release on to the cleanup.
async fn send_batch(client: &Client, session: &SessionState, batch: Vec<Entry>) {
    let is_superseded = batch[0].origin == Origin::Superseded;
    if batch.len() == 1 && !is_superseded {
        join_all(batch.into_iter().map(|entry| send_alone(client, entry))).await;
        return;
    }
    let in_session = |entry: &Entry| {
        let mut request = entry.request.clone();
        request.session = None;
        request
    };
    let requests = batch.iter().map(in_session).collect();
    let call = ReleaseInSession { session: session.handle, requests, is_superseded };
    match client.send_in_background(&call, LATE).await {
        Ok(answer) => {
            let mut results = answer.results.into_iter();
            batch
                .into_iter()
                .for_each(|entry| drop(entry.reply.send(into_released(results.next()))));
        }
        Err(failure) => {
            join_all(batch.into_iter().map(|entry| replace(client, session, entry, &failure)))
                .await;
        }
    }
}

/// Continues with an entry whose shared call has failed, perhaps because a proxy refuses such calls.
async fn replace(client: &Client, session: &SessionState, entry: Entry, failure: &Failure) {
    // A caller goes on alone by itself, and must know if this attempt may have been executed.
    if entry.origin == Origin::Caller && failure.is_transient() {
        return drop(entry.reply.send(Err(failure.clone())));
    }
    let _permit = session.releases.replacements.acquire().await;
    send_alone(client, entry).await;
}

async fn send_alone(client: &Client, entry: Entry) {
    drop(entry.reply.send(client.send_in_background(&Release(entry.request), LATE).await));
}

fn into_released(result: Option<ReleaseResult>) -> Result<Released, Failure> {
    match result {
        Some(ReleaseResult::Release(released)) => Ok(released),
        Some(ReleaseResult::Error(problem)) => Err(Failure::of_problem(*problem, Duration::ZERO)),
        _ => Err(Failure::Unknown("the response has no result for the release".into())),
    }
}
