//! Cancellations of one session share a call.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tenure_api::{ReleaseRequest, ReleaseResult};
use tenure_core::SessionHandle;
use tenure_core::limits::ACQUIRES_IN_REQUEST_MAX as ENTRIES_MAX;

use super::{AbandonedRequest, must_repeat};
use crate::internal::calls::ReleaseInSession;
use crate::internal::{Client, Failure};

/// The requests that shared calls have not cancelled.
#[derive(Default)]
pub(super) struct Uncancelled {
    /// They need a call of their own, for example because a proxy or an older server has refused the shared one.
    pub(super) alone: Vec<AbandonedRequest>,
    /// Their entry has failed.
    pub(super) failed: Vec<AbandonedRequest>,
}

/// Makes one attempt for the requests that can share a call.
pub(super) async fn send(client: &Client, requests: Vec<AbandonedRequest>) -> Uncancelled {
    let (mut rest, mut sessions) = (Uncancelled::default(), BTreeMap::new());
    for request in requests {
        // The end of the session would cancel it, too, but as given up.
        let is_superseded = request.is_superseded();
        let session =
            request.give_up_at.session().filter(|it| is_superseded || !client.is_ending(it));
        match session.map(|session| session.handle) {
            Some(handle) => sessions
                .entry((handle.id, is_superseded))
                .or_insert((handle, Vec::new()))
                .1
                .push(request),
            None => rest.alone.push(request),
        }
    }
    let mut calls = Vec::new();
    for (session, requests) in sessions.values() {
        calls.extend(requests.chunks(ENTRIES_MAX).map(|batch| send_batch(client, *session, batch)));
    }
    for of_batch in join_all(calls).await {
        rest.alone.extend(of_batch.alone);
        rest.failed.extend(of_batch.failed);
    }
    rest
}

async fn send_batch(
    client: &Client,
    session: SessionHandle,
    batch: &[AbandonedRequest],
) -> Uncancelled {
    let entry = |it: &AbandonedRequest| ReleaseRequest { session: None, ..it.release_request() };
    let is_superseded = batch.iter().all(AbandonedRequest::is_superseded);
    let call =
        ReleaseInSession { session, requests: batch.iter().map(entry).collect(), is_superseded };
    if (batch.len() > 1 || is_superseded)
        && let Ok(answer) = client.send(&call).await
        && answer.results.len() == batch.len()
    {
        let failed = batch.iter().zip(answer.results).filter_map(|(request, result)| {
            let ReleaseResult::Error(problem) = result else { return None };
            let failure = Failure::of_problem(*problem, Duration::ZERO);
            must_repeat(&request.give_up_at, Some(&failure), client.now()).then(|| request.clone())
        });
        return Uncancelled { failed: failed.collect(), alone: Vec::new() };
    }
    Uncancelled { alone: batch.to_vec(), failed: Vec::new() }
}
