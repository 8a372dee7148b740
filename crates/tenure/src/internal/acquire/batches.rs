//! Sends the requests for a lock in the order of their callers.
//!
//! The server queues requests as they arrive, but concurrent HTTP calls can overtake each other. So at most one call is
//! in flight for each lock. The requests that come meanwhile wait in the lock's [`Backlog`], and go together in the
//! next call, as in *group commit*. A single caller waits for nobody, and a thousand callers need only a few round
//! trips. The requests for other locks that are ready at the same time share that call, too.
//!
//! Each caller takes a numbered [`Position`] when it asks for the lock, as in a *ticket lock*, and keeps it until the
//! server has queued its request or the caller stops trying. A request is sent only together with those of all earlier
//! positions. Once the server has queued it, its place is fixed there, and it can be repeated in any order.
//!
//! For example, A's request is in flight when B and C ask for the same lock. It fails, and A pauses. B and C are ready,
//! but A still has the first position, so they wait. When A tries again, one call carries A, B and C in this order.

use std::sync::Arc;

use futures::future::join_all;
use tenure_api::{AcquireRequest, AcquireResult, Grant, SessionAcquireRequest};
use tenure_core::budget::LATE;
use tenure_core::{LockName, SessionHandle};
use tokio::sync::oneshot;

use super::backlog::{Backlog, Batch, Reply, Unsent};
use crate::internal::calls::AcquireInSession;
use crate::internal::{Client, Failure};

/// A caller's position among those of one lock, which it keeps through failed attempts.
pub(super) struct Position {
    client: Arc<Client>,
    name: LockName,
    /// `None`: later callers do not wait for this one any more.
    number: Option<u64>,
    /// Whether an attempt has failed. The lock may be slow, so its retries share no call with other locks.
    pub(super) has_failed: bool,
}

impl Position {
    pub(super) fn last(client: Arc<Client>, name: LockName) -> Self {
        let number = update(&client, &name, |backlog| {
            let number = backlog.ordered.last_key_value().map_or(0, |(last, _)| last + 1);
            backlog.ordered.insert(number, None);
            number
        });
        Position { client, name, number: Some(number), has_failed: false }
    }

    /// Sends a request once. If the client's URL sets a prefix for lock names, the names in `body` already have it.
    pub(super) async fn send(&self, session: SessionHandle, body: AcquireRequest) -> Reply {
        let (reply, replied) = oneshot::channel();
        let unsent = Unsent { session, body, reply, has_failed: self.has_failed };
        update(&self.client, &self.name, |backlog| match self.number {
            Some(number) => drop(backlog.ordered.insert(number, Some(Box::new(unsent)))),
            None => backlog.repeated.push_back(unsent),
        });
        replied.await.unwrap_or_else(|_| (Err(Failure::closed()), self.client.now()))
    }

    /// Lets the later callers go on.
    pub(super) fn leave(&mut self) {
        if let Some(number) = self.number.take() {
            update(&self.client, &self.name, |backlog| backlog.ordered.remove(&number));
        }
    }
}

impl Drop for Position {
    fn drop(&mut self) {
        self.leave();
    }
}

/// Changes the backlog of a lock, and starts its next call if that is possible now.
fn update<T>(client: &Arc<Client>, name: &LockName, change: impl FnOnce(&mut Backlog) -> T) -> T {
    let mut backlogs = client.batches.backlogs.lock();
    let backlog = backlogs.entry(name.clone()).or_default();
    let output = change(backlog);
    if backlog.is_sending {
        return output;
    }
    if backlog.is_ready() {
        backlog.is_sending = true;
        drop(backlogs);
        // The outbox collects the locks that are ready. True: it was empty, so no task is about to take them.
        if client.batches.outbox.add(name.clone()) {
            client.runtime.spawn(Box::pin(send_ready(client.clone())));
        }
    } else if backlog.ordered.is_empty() {
        backlogs.remove(name);
    }
    output
}

async fn send_ready(client: Arc<Client>) {
    // This permit is a soft limit: with a few calls in flight, the next waits briefly, so that more locks join it.
    let (names, _permit) = client.batches.outbox.take(&*client.runtime).await;
    let taken = names.into_iter().map(|name| {
        let requests = update(&client, &name, Backlog::take_next);
        (name, requests)
    });
    join_all(Batch::pack(taken).into_iter().map(|batch| send_batch(&client, batch))).await;
}

async fn send_batch(client: &Arc<Client>, mut batch: Batch) {
    // This permit is the hard limit on calls in flight.
    let _permit = client.batches.permits.acquire().await;
    batch.requests.retain(|request| !request.reply.is_closed());
    if let Some(session) = batch.session() {
        let (bodies, replies): (_, Vec<_>) =
            batch.requests.into_iter().map(|it| (it.body, it.reply)).unzip();
        // `is_independent` lets the server respond without the results of slow locks, which would delay the others.
        let (body, is_independent) =
            (SessionAcquireRequest::new(session, bodies), batch.names.len() > 1);
        let (call, sent) =
            (AcquireInSession { id: session.id, body, is_independent }, client.now());
        let answer = client.send_in_background(&call, LATE).await;
        let mut results = answer.map(|answer| answer.results.into_iter());
        for reply in replies {
            let result = results.as_mut().map(Iterator::next).map_err(|failure| failure.clone());
            // If the caller has left, its `PendingRequests` cancels the request, which releases an unread grant.
            let _unread = reply.send((result.and_then(into_grant), sent));
        }
    }
    for name in &batch.names {
        update(client, name, |backlog| backlog.is_sending = false);
    }
}

fn into_grant(result: Option<AcquireResult>) -> Result<Grant, Failure> {
    match result {
        Some(AcquireResult::Grant(grant)) => Ok(*grant),
        Some(AcquireResult::Error(problem)) => {
            Err(Failure::of_problem(*problem, Default::default()))
        }
        _ => Err(Failure::Unknown("the response has no result for the request".into())),
    }
}
