//! Waits in a session for locks that get a TTL of their own.
//!
//! The server cannot tell a frozen waiter from a healthy one, and would grant it the locks for their whole TTL. A session
//! ends within seconds. So the request waits in one, and this *interim* grant is then handed over to get the TTL.
//!
//! A request ID of the caller goes only into the hand-over. So a wait that fails does not use it up. It is never
//! cancelled here, because another process with the same ID may have found the grant.

use std::sync::Arc;
use std::time::Duration;

use tenure_api::{AcquireRequest, Seconds};
use tenure_runtime::Moment;

use super::acquire::{Granted, Lifetime, NO_WAIT, acquire_at_once, acquire_with, take_over_with};
use super::{Client, Denied, Failure};
use crate::error::SessionEnd;

/// Like [`acquire`](super::acquire::acquire), with the TTL of `body`.
pub(crate) async fn acquire_for_ttl(
    client: Arc<Client>,
    body: AcquireRequest,
    wait: Option<Duration>,
) -> Result<Granted, Failure> {
    let began = client.now();
    let ttl = body.ttl.map(Seconds::get);
    let send = |body, lifetime| acquire_with(began, client.clone(), body, lifetime, wait, None);
    if body.request_id.is_none() {
        // A hand-over drops the link to the outer lock, which the search for deadlocks follows.
        if wait == NO_WAIT || ttl <= Some(client.options.session_ttl) || body.under.is_some() {
            return send(body, Lifetime::Raw(ttl)).await;
        }
        // Free locks need no session and no second token.
        let attempt = acquire_at_once(client.clone(), body.clone(), Lifetime::Raw(ttl));
        if let Some(granted) = try_before_waiting(&client, attempt, began, wait).await? {
            return Ok(granted);
        }
    }
    match send(in_session(&body), Lifetime::Interim).await {
        Ok(granted) => hand_over(client, granted, body).await.map_err(|failure| {
            // The caller has not seen that grant.
            failure
                .loss_reason()
                .map_or(failure, |_| Denied::SessionEnded(SessionEnd::Expired).into())
        }),
        Err(failure) if failure.is_of_session_limit() && body.request_id.is_none() => {
            send(body, Lifetime::Raw(ttl)).await
        }
        Err(failure) => Err(failure),
    }
}

/// `None`: the caller should wait. Waiting requests outlast an outage for as long as the caller allows.
pub(super) async fn try_before_waiting(
    client: &Client,
    attempt: impl Future<Output = Result<Granted, Failure>>,
    began: Moment,
    wait: Option<Duration>,
) -> Result<Option<Granted>, Failure> {
    match client.until(client.deadline(began, wait), attempt).await {
        Some(Err(Failure::Abandoned { .. })) | None => Ok(None),
        Some(Err(failure))
            if matches!(failure.denial(), Some(Denied::Held(_) | Denied::Overdue(..))) =>
        {
            Ok(None)
        }
        Some(Err(failure)) if failure.is_worth_waiting(wait) => Ok(None),
        Some(settled) => settled.map(Some),
    }
}

/// The request for the interim grant.
pub(super) fn in_session(body: &AcquireRequest) -> AcquireRequest {
    let mut request = body.clone();
    (request.ttl, request.request_id) = (None, None);
    request
}

/// Gives an interim grant the TTL and the ID of `body`. A failure releases the interim grant.
pub(super) async fn hand_over(
    client: Arc<Client>,
    mut interim: Granted,
    body: AcquireRequest,
) -> Result<Granted, Failure> {
    let names = Vec::from_iter(interim.answer.tokens().into_iter().map(|(name, _)| name));
    let no_lease =
        || Failure::NotUnderstood("the server granted a lock, but sent no name or no lease".into());
    let lease = interim.answer.lease.filter(|_| !names.is_empty()).ok_or_else(no_lease)?;
    let lifetime = Lifetime::Raw(body.ttl.map(Seconds::get));
    let mut granted =
        take_over_with(client, names.clone(), lease, lifetime, body.request_id, None).await?;
    interim.pending.settle();
    if let Some(locks) = &mut granted.answer.locks {
        locks.sort_by_key(|lock| names.iter().position(|name| *name == lock.name));
    }
    Ok(granted)
}
