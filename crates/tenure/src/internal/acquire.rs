//! Acquires locks over a network that can lose any request or response.
//!
//! Without a response, the client cannot tell whether it holds the lock. A grant that no caller knows of would be
//! renewed with the session, and block others for as long as the program runs. So the invariant is: each request that
//! may have reached the server either ends as a grant in the caller's hands, or is known to hold nothing, or is
//! cancelled.
//!
//! The request ID is an *idempotency key*: the server answers a repeated request with the same grant or place in the
//! queue. [`PendingRequests`] is a *drop guard*, which cancels the request in the background unless it is *settled*
//! first: marked as one of the other two cases. There are three levels. A call (`Acquisition::run`) takes a new ID only
//! if the old request was refused or has ended. A request (`Acquisition::request`) has one ID and one guard. Its
//! [`attempts`] repeat it after failures.
//!
//! For example, the server grants a lock, and the response is lost. The next attempt has the same ID, and gets that
//! grant. If the caller drops its future instead, the guard sends a release with that ID, which frees the lock.

mod attempts;
pub(super) mod backlog;
mod batches;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_api::{AcquireRequest, Grant, HandOverRequest, Seconds};
use tenure_core::{Lease, LockName, RequestId, limits, marks};
use tenure_runtime::Moment;

use super::calls::HandOver;
use super::cleanup::{AbandonedRequest, GiveUpAt, PendingRequests};
use super::lease::{SessionState, Validity};
use super::open_requests::{ReentrantKey, RequestNumber};
use super::overdue::OverdueWatch;
use super::retry::Backoff;
use super::retry::waiting::RetryState;
use super::{Client, Denied, Failure, random};
use crate::error::{Held, LossReason};
use attempts::Outcome;
use batches::Position;

/// How often a request is repeated under a new ID because the old one, or its session, has ended.
pub(super) const NEW_IDS_MAX: u32 = 3;
/// A shorter rest of a wait is not worth a new request: the clocks of client and server differ.
const WAIT_LEFT_MIN: Duration = Duration::from_millis(250);

pub(super) const NO_WAIT: Option<Duration> = Some(Duration::ZERO);

/// What keeps a grant alive.
#[derive(Clone)]
pub(crate) enum Lifetime {
    /// The client's own session.
    DefaultSession,
    /// The client's own session, until the grant is [handed over](super::interim).
    Interim,
    Session(Arc<SessionState>),
    /// Its own TTL, which the library renews.
    Ttl(Duration),
    /// The caller keeps the lease itself, for this TTL or the server's default.
    Raw(Option<Duration>),
}

/// An answer that grants locks. They are released if this is dropped before `pending` is settled.
pub(crate) struct Granted {
    pub(crate) answer: Grant,
    pub(crate) validity: Validity,
    pub(crate) session: Option<Arc<SessionState>>,
    /// The number of its request in that session.
    pub(crate) number: Option<RequestNumber>,
    pub(crate) pending: PendingRequests,
}

impl Granted {
    /// For a caller that keeps the lease itself.
    pub(crate) fn into_answer(mut self) -> Grant {
        self.pending.settle();
        self.answer
    }
}

impl Lifetime {
    /// A new request for these locks, in the form in which it is cancelled.
    async fn begin_request(
        &self,
        client: &Arc<Client>,
        names: Vec<LockName>,
        reentrant: Option<ReentrantKey>,
        began: Moment,
        wait: Option<Duration>,
    ) -> Result<AbandonedRequest, Failure> {
        let without_session = |names, ttl| {
            let request = random::request_id(&*client.runtime);
            let give_up_at = GiveUpAt::after(client.now(), ttl);
            Ok(AbandonedRequest { names, request, give_up_at, number: None, has_member: None })
        };
        let session = match self {
            Lifetime::DefaultSession | Lifetime::Interim => client.session(began, wait).await?,
            Lifetime::Session(session) => match session.ended() {
                Some(end) => return Err(Denied::SessionEnded(end).into()),
                None => session.clone(),
            },
            Lifetime::Ttl(ttl) => return without_session(names, *ttl),
            Lifetime::Raw(ttl) => return without_session(names, ttl.unwrap_or_default()),
        };
        let number = session.requests.add(reentrant);
        let give_up_at = GiveUpAt::SessionEnd(session);
        Ok(AbandonedRequest {
            names,
            request: number.id(),
            give_up_at,
            number: Some(number),
            has_member: None,
        })
    }
}

/// Acquires the locks of `body`, and waits for them up to `wait`; `None`: without limit. If `body` has an ID, no other
/// one is used.
pub(crate) fn acquire(
    client: Arc<Client>,
    body: AcquireRequest,
    lifetime: Lifetime,
    wait: Option<Duration>,
) -> BoxFuture<'static, Result<Granted, Failure>> {
    acquire_with(client.now(), client, body, lifetime, wait, None)
}

/// Like [`acquire`] without a wait, for a step of a larger call: it also returns [`Denied::Overdue`] at once.
pub(super) fn acquire_at_once(
    client: Arc<Client>,
    body: AcquireRequest,
    lifetime: Lifetime,
) -> BoxFuture<'static, Result<Granted, Failure>> {
    let (began, wait) = (client.now(), NO_WAIT);
    let (position, held, has_member, overdue) = (None, None, None, None);
    Box::pin(
        Acquisition { client, body, lifetime, began, wait, position, held, has_member, overdue }
            .run(),
    )
}

/// Like [`acquire`], for a wait that `began` earlier. For `has_member`, see [`AbandonedRequest::has_member`].
pub(super) fn acquire_with(
    began: Moment,
    client: Arc<Client>,
    body: AcquireRequest,
    lifetime: Lifetime,
    wait: Option<Duration>,
    has_member: Option<Arc<AtomicBool>>,
) -> BoxFuture<'static, Result<Granted, Failure>> {
    let waits_in_session = !matches!(lifetime, Lifetime::Ttl(_) | Lifetime::Raw(_))
        && wait != Some(Duration::ZERO)
        && client.is_remote();
    // Outside of the future, so that the order is that of the calls.
    let first = lock_names(&body).next().filter(|_| waits_in_session);
    let position = first.map(|name| Position::last(client.clone(), name.clone()));
    let (held, overdue) = (None, (wait == NO_WAIT).then(OverdueWatch::default));
    Box::pin(
        Acquisition { client, body, lifetime, began, wait, position, held, has_member, overdue }
            .run(),
    )
}

/// One call for locks, which may need several requests.
struct Acquisition {
    client: Arc<Client>,
    body: AcquireRequest,
    lifetime: Lifetime,
    began: Moment,
    wait: Option<Duration>,
    /// Its place among this client's callers of the same lock. `None`: it does not wait through the session's shared
    /// long poll.
    position: Option<Position>,
    /// Why it had to wait, when the server last said so.
    held: Option<Held>,
    has_member: Option<Arc<AtomicBool>>,
    overdue: Option<OverdueWatch>,
}

impl Acquisition {
    async fn run(mut self) -> Result<Granted, Failure> {
        if self.client.connection().await_end_of_pause().await {
            self.began = self.client.now();
        }
        let (mut new_ids, mut backoff) = (0, Backoff::default());
        loop {
            let failure = match self.request().await {
                Ok(granted) => return Ok(granted),
                Err(failure) => failure,
            };
            if let (Some(Denied::Overdue(held, token)), Some(watch)) =
                (failure.denial(), &mut self.overdue)
            {
                watch.pause(&self.client, held, *token).await?;
                // Each request has the whole time to reach the backend.
                self.began = self.client.now();
                continue;
            }
            let has_time = self.wait_left().is_none_or(|left| left >= WAIT_LEFT_MIN);
            match failure.denial() {
                _ if self.body.request_id.is_some() => return Err(failure),
                // The request or its session has ended, so this ID can never be granted. Begin again with a new one.
                Some(Denied::Finished(..) | Denied::SessionEnded(_)) if new_ids < NEW_IDS_MAX => {
                    if new_ids > 0 {
                        self.client.back_off(&mut backoff, Duration::ZERO).await;
                    }
                    new_ids += 1;
                }
                // The server has ended the wait before the caller would, for example at the longest wait that it
                // allows.
                Some(Denied::TimedOut(_) | Denied::Finished(..)) if has_time => {
                    let delay = backoff.next(Duration::ZERO, self.client.runtime.random());
                    self.client.runtime.sleep(delay.min(WAIT_LEFT_MIN)).await;
                }
                Some(Denied::Held(held) | Denied::Overdue(held, _) | Denied::TimedOut(held))
                    if self.held.is_some() =>
                {
                    return Err(self.timed_out(held.clone()));
                }
                _ => return Err(failure),
            }
        }
    }

    /// Sends one request under one ID until it is answered or the caller's time is over.
    async fn request(&mut self) -> Result<Granted, Failure> {
        let client = self.client.clone();
        let names = lock_names(&self.body).cloned().collect();
        let reentrant = reentrant_key(&self.body);
        let mut abandoned =
            self.lifetime.begin_request(&client, names, reentrant, self.began, self.wait).await?;
        abandoned.request = self.body.request_id.clone().unwrap_or(abandoned.request);
        abandoned.has_member = self.has_member.clone();
        let request = abandoned.request.clone();
        let session = abandoned.give_up_at.session().cloned();
        let body = self.complete_body(request.clone(), session.as_deref());
        let pending = PendingRequests::new(client.clone(), vec![abandoned]);
        // Without a limit for the wait, the time for retries begins anew with each request.
        let began = self.wait.map_or_else(|| client.now(), |_| self.began);
        let mut state = RetryState::new(began, self.wait, client.options.retry);
        state.may_leave_parts =
            self.body.request_id.is_none() && lock_names(&self.body).count() > 1;
        let deadline = client.deadline(self.began, self.wait);
        let outcome =
            client.until(deadline, self.send(body, session.as_deref(), &pending, &mut state)).await;
        self.held = state.held.take().or(self.held.take());
        let answered_at = session.as_ref().map(|session| session.waiters.answered_at());
        let outcome = match (outcome, &self.held) {
            (Some(outcome), _) => outcome,
            (None, Some(held)) if state.was_answered_at_end(answered_at) => {
                return Err(self.timed_out(held.clone()));
            }
            (None, _) => Err(client.unanswered(state.interrupt())),
        };
        conclude(outcome, &state, request, session, pending)
    }

    async fn send(
        &mut self,
        body: AcquireRequest,
        session: Option<&SessionState>,
        pending: &PendingRequests,
        state: &mut RetryState,
    ) -> Outcome {
        let client = &self.client;
        let (answer, validity) = match session.zip(self.position.as_mut()) {
            // Boxed, so that other calls do not carry the memory of this future.
            Some((session, position)) => {
                Box::pin(attempts::with_session_wait(
                    client, session, position, body, pending, state,
                ))
                .await?
            }
            None => attempts::with_held_request(client, body, state).await?,
        };
        if let Some(session) = session {
            // If the session's renewals are overdue, the grant would be lost at once. So wait for a keep-alive first.
            session.revalidated(validity).await.map_err(Denied::SessionEnded)?;
        }
        Ok((answer, validity))
    }

    fn complete_body(&self, request: RequestId, session: Option<&SessionState>) -> AcquireRequest {
        // An owner for each request, so that the tasks of one program exclude each other.
        let label = match self.lifetime {
            Lifetime::Raw(_) => None,
            Lifetime::Interim => Some(marks::INTERIM),
            _ => Some("o"),
        };
        let mut body = self.body.clone();
        body.session = session.map(|session| session.handle).or(body.session);
        body.owner = body.owner.or_else(|| label.map(|label| self.client.names.owner(label)));
        body.wait =
            Some(Seconds(self.wait_left().unwrap_or(limits::WAIT_MAX).min(limits::WAIT_MAX)));
        body.request_id = Some(request);
        body
    }

    fn wait_left(&self) -> Option<Duration> {
        self.wait.map(|wait| wait.saturating_sub(self.client.now().since(self.began)))
    }

    /// The failure at the end of the caller's wait. It has the whole time: the server knows only that of the last
    /// request.
    fn timed_out(&self, held: Held) -> Failure {
        let waited = held.waited.max(self.wait.unwrap_or_default());
        Denied::TimedOut(Held { waited, ..held }).into()
    }
}

fn lock_names(body: &AcquireRequest) -> impl Iterator<Item = &LockName> {
    body.name.iter().chain(body.locks.iter().flatten().map(|wanted| &wanted.name))
}

/// A request that is not re-entrant itself can still be the first level of a later one.
fn reentrant_key(body: &AcquireRequest) -> Option<ReentrantKey> {
    body.owner.clone().zip(body.name.clone())
}

/// Takes a grant over from another process. `names`: all its locks, the one to name in the request first.
pub(crate) fn take_over(
    client: Arc<Client>,
    names: Vec<LockName>,
    lease: Lease,
    lifetime: Lifetime,
) -> BoxFuture<'static, Result<Granted, Failure>> {
    take_over_with(client, names, lease, lifetime, None, NO_WAIT)
}

/// Like [`take_over`], and repeated like a request with this `wait`. A request with the caller's ID is never cancelled.
pub(super) fn take_over_with(
    client: Arc<Client>,
    names: Vec<LockName>,
    lease: Lease,
    lifetime: Lifetime,
    callers_id: Option<RequestId>,
    wait: Option<Duration>,
) -> BoxFuture<'static, Result<Granted, Failure>> {
    Box::pin(async move {
        let (mut new_ids, mut backoff) = (0, Backoff::default());
        loop {
            let abandoned =
                lifetime.begin_request(&client, names.clone(), None, client.now(), wait).await?;
            let to_cancel =
                if callers_id.is_some() { Vec::new() } else { abandoned.for_each_lock() };
            let pending = PendingRequests::new(client.clone(), to_cancel);
            let AbandonedRequest { request, give_up_at, .. } = abandoned;
            let id = callers_id.clone().unwrap_or(request);
            let mut body = HandOverRequest::new(lease);
            body.session = give_up_at.session().map(|session| session.handle);
            body.ttl = if let Lifetime::Raw(ttl) = lifetime { ttl.map(Seconds) } else { None };
            body.request_id = Some(id.clone());
            let call = HandOver { name: names[0].clone(), body };
            let mut state = RetryState::new(client.now(), wait, client.options.retry);
            state.may_leave_parts = names.len() > 1;
            let answer = client.wait_for_answer(call, &mut state, |_, _| {}).await;
            let outcome = answer.map(|(answer, sent)| attempts::with_validity(answer, sent));
            let session = give_up_at.session().cloned();
            let failure = match conclude(outcome, &state, id, session, pending) {
                Ok(granted) => return Ok(granted),
                Err(failure) => failure,
            };
            match failure.denial() {
                // This program's session had expired unnoticed. That has nothing to do with the grant.
                Some(Denied::SessionEnded(_))
                    if give_up_at.session().is_some() && new_ids < NEW_IDS_MAX =>
                {
                    if new_ids > 0 {
                        client.back_off(&mut backoff, Duration::ZERO).await;
                    }
                    new_ids += 1;
                }
                Some(Denied::Finished(..)) if callers_id.is_some() => return Err(failure),
                // A finished hand-over means that the grant which it made has ended, too.
                Some(Denied::Finished(..) | Denied::SessionEnded(_)) => {
                    return Err(Denied::Lost(LossReason::Unknown).into());
                }
                _ => return Err(failure),
            }
        }
    })
}

/// The result of a request after its last attempt. `pending` gives a failed one up, unless it certainly holds nothing.
fn conclude(
    outcome: Outcome,
    state: &RetryState,
    request: RequestId,
    session: Option<Arc<SessionState>>,
    mut pending: PendingRequests,
) -> Result<Granted, Failure> {
    let failure = match outcome {
        Ok((answer, validity)) => {
            let number =
                pending.number().inspect(|number| number.granted(answer.depth.unwrap_or(1)));
            return Ok(Granted { answer, validity, session, number, pending });
        }
        Err(failure) => failure,
    };
    if state.holds_nothing_after(&failure) {
        pending.settle();
    }
    if let (Some(session), Some(end)) = (&session, failure.session_end()) {
        session.end(end);
    }
    match (failure.session_end(), failure) {
        // A position in the queue was lost with the session, and perhaps other grants: the caller must know.
        (Some(end), _) if state.was_queued => Err(Denied::QueuePositionLost(end).into()),
        (_, Failure::Unknown(why)) => {
            pending.remember();
            Err(Failure::Abandoned { request, why })
        }
        (_, failure) => Err(failure),
    }
}
