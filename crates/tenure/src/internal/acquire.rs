//! Acquires locks: sends the request, repeats it under the same ID until it is answered, and gives it up if the caller
//! stops waiting.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_api::{AcquireRequest, Code, Grant, HandOverRequest, Seconds};
use tenure_core::{Lease, LockName, RequestId, limits};

use super::call::Call;
use super::calls::{Acquire, HandOver};
use super::cleanup::{AbandonedRequest, GiveUpAt, PendingRequests};
use super::lease::{SessionState, Validity};
use super::retry::waiting::RetryState;
use super::timeouts::HOLD_MAX;
use super::{Client, Denied, Failure, random};
use crate::error::LossReason;

/// How often a request is repeated under a new ID because the old one, or its session, has ended.
const NEW_IDS_MAX: u32 = 3;

/// What a grant lasts as long as.
pub(crate) enum Lifetime {
    /// The client's own session.
    DefaultSession,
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
    /// The ID of a new request, and when there is no need to give it up any more.
    async fn begin_request(
        &self,
        client: &Arc<Client>,
        wait: Option<Duration>,
    ) -> Result<(RequestId, GiveUpAt), Failure> {
        let without_session =
            |ttl| Ok((random::request_id(&*client.runtime), GiveUpAt::after(client.now(), ttl)));
        let session = match self {
            Lifetime::DefaultSession => client.session(wait).await?,
            Lifetime::Session(session) => match session.ended() {
                Some(end) => return Err(Denied::SessionEnded(end).into()),
                None => session.clone(),
            },
            Lifetime::Ttl(ttl) => return without_session(*ttl),
            Lifetime::Raw(ttl) => return without_session(ttl.unwrap_or_default()),
        };
        Ok((session.next_request(), GiveUpAt::SessionEnd(session)))
    }
}

/// Acquires the locks of `body`, and waits for them up to `wait`; `None`: without limit. If `body` has an ID, no other
/// one is used.
pub(crate) fn acquire(
    client: Arc<Client>,
    mut body: AcquireRequest,
    lifetime: Lifetime,
    wait: Option<Duration>,
) -> BoxFuture<'static, Result<Granted, Failure>> {
    Box::pin(async move {
        let (began, given_id, mut new_ids) = (client.now(), body.request_id.take(), 0);
        // An owner for each request, so that the tasks of one program exclude each other.
        let new_owner = !matches!(lifetime, Lifetime::Raw(_));
        loop {
            let (id, give_up_at) = lifetime.begin_request(&client, wait).await?;
            let id = given_id.clone().unwrap_or(id);
            let wait_left = wait.map(|wait| wait.saturating_sub(client.now().since(began)));
            let server_wait = wait_left.unwrap_or(limits::WAIT_MAX).min(limits::WAIT_MAX);
            let call = Acquire(AcquireRequest {
                session: give_up_at.session().map(|session| session.handle).or(body.session),
                owner: body.owner.clone().or_else(|| new_owner.then(|| client.names.owner("o"))),
                wait: Some(Seconds(server_wait)),
                hold: Some(Seconds(server_wait.min(HOLD_MAX))),
                request_id: Some(id.clone()),
                ..body.clone()
            });
            let several = body.locks.iter().flatten().map(|wanted| &wanted.name);
            let names = body.name.iter().chain(several).cloned().collect();
            let requests = vec![AbandonedRequest { names, request: id, give_up_at }];
            let failure = match send(&client, call, requests, wait_left).await {
                Ok(granted) => return Ok(granted),
                Err(failure) => failure,
            };
            match failure.denial() {
                _ if is_under_unknown(&failure) && body.under.is_some() => body.under = None,
                _ if given_id.is_some() => return Err(failure),
                // The server was away for so long that the request or its session has ended.
                Some(Denied::Finished(..) | Denied::SessionEnded(_)) if new_ids < NEW_IDS_MAX => {
                    new_ids += 1;
                }
                // The longest wait that a server allows is over, but the caller waits longer.
                Some(Denied::TimedOut(_)) if wait_left.is_none_or(|left| left > server_wait) => {}
                _ => return Err(failure),
            }
        }
    })
}

/// Whether the server is too old to know the field `under`.
fn is_under_unknown(failure: &Failure) -> bool {
    let Failure::Refused(refusal) = failure else { return false };
    refusal.code == Code::BadRequest && refusal.field.as_deref() == Some("under")
}

/// Takes a grant over from another process. `names`: all its locks, the one to name in the request first.
pub(crate) fn take_over(
    client: Arc<Client>,
    names: Vec<LockName>,
    lease: Lease,
    lifetime: Lifetime,
) -> BoxFuture<'static, Result<Granted, Failure>> {
    Box::pin(async move {
        let mut new_ids = 0;
        loop {
            let (id, give_up_at) = lifetime.begin_request(&client, Some(Duration::ZERO)).await?;
            let body = HandOverRequest {
                lease,
                session: give_up_at.session().map(|session| session.handle),
                ttl: if let Lifetime::Raw(ttl) = lifetime { ttl.map(Seconds) } else { None },
                request_id: Some(id.clone()),
            };
            let requests = AbandonedRequest::of_each(names.iter().cloned(), &id, &give_up_at);
            let call = HandOver { name: names[0].clone(), body };
            let failure = match send(&client, call, requests, Some(Duration::ZERO)).await {
                Ok(granted) => return Ok(granted),
                Err(failure) => failure,
            };
            match failure.denial() {
                // This program's session had expired unnoticed. That has nothing to do with the grant.
                Some(Denied::SessionEnded(_))
                    if give_up_at.session().is_some() && new_ids < NEW_IDS_MAX =>
                {
                    new_ids += 1;
                }
                // The request ends only with the grant.
                Some(Denied::Finished(..) | Denied::SessionEnded(_)) => {
                    return Err(Denied::Lost(LossReason::Unknown).into());
                }
                _ => return Err(failure),
            }
        }
    })
}

/// Sends one request under one ID until it is answered. `requests` give it up, unless it certainly holds nothing.
async fn send<C: Call<Answer = Grant>>(
    client: &Arc<Client>,
    call: C,
    requests: Vec<AbandonedRequest>,
    wait: Option<Duration>,
) -> Result<Granted, Failure> {
    let (request, session) =
        (requests[0].request.clone(), requests[0].give_up_at.session().cloned());
    let mut pending = PendingRequests::new(client.clone(), requests);
    let mut state = RetryState::new(client.now(), wait, client.options.retry);
    let failure = match client.wait_for_answer(call, &mut state, |_, _| {}).await {
        Ok((answer, sent)) => {
            let validity = Validity::of_grant(sent, &answer);
            return Ok(Granted { answer, validity, session, pending });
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
