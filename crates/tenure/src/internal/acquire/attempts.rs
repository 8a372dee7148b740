//! Sends a request for locks under one ID until it has a result: with the session's wait, or as a held request.
//!
//! A *held request* is a long poll: the server delays its response for a limited time, and the client repeats the
//! request while it is still queued. With the *session's wait*, the server responds at once that the request is queued,
//! and one long poll brings the news for all waiters of the session. A grant in that news is used only if it has its
//! lease and the session is still valid. After any other news, or shortly after the caller's wait has ended, the client
//! sends the request again to get its result. Two invariants make this safe. Every attempt has the same ID, so a
//! repetition keeps its place in the queue or collects the same grant. And the [`Waiter`] is registered before the
//! first attempt, so news that overtakes the response is not lost.

use std::time::Duration;

use tenure_api::{AcquireRequest, Grant, Seconds};
use tenure_core::limits;
use tenure_runtime::Moment;

use super::batches::Position;
use super::lock_names;
use crate::internal::calls::Acquire;
use crate::internal::cleanup::PendingRequests;
use crate::internal::lease::{SessionState, Validity};
use crate::internal::retry::waiting::RetryState;
use crate::internal::timeouts::HOLD_MAX;
use crate::internal::waiters::Waiter;
use crate::internal::{Client, Denied, Failure};

/// The server ends a wait by itself. If it has not done so this long after the caller's wait, it is asked.
const WAIT_END_DELAY: Duration = Duration::from_millis(250);

pub(super) type Outcome = Result<(Grant, Validity), Failure>;

/// Lets the server hold the request while it waits.
pub(super) async fn with_held_request(
    client: &Client,
    body: AcquireRequest,
    state: &mut RetryState,
) -> Outcome {
    let wait_end = state.wait_end();
    let update = |call: &mut Acquire, now: Moment| {
        let left = wait_end.map_or(HOLD_MAX, |end| (end + WAIT_END_DELAY).since(now));
        call.0.hold = call.0.wait.map(|wait| Seconds(wait.get().min(left).min(HOLD_MAX)));
        if !client.is_remote() {
            // There is no `hold` in this process.
            shorten_wait(&mut call.0, wait_end, now);
        }
    };
    let (answer, sent) = client.wait_for_answer(Acquire(body), state, update).await?;
    Ok(with_validity(answer, sent))
}

/// Joins the queue, and sends nothing more until the session's wait has news.
pub(super) async fn with_session_wait(
    client: &Client,
    session: &SessionState,
    position: &mut Position,
    mut body: AcquireRequest,
    pending: &PendingRequests,
    state: &mut RetryState,
) -> Outcome {
    body.session = None;
    let mut call = Acquire(body);
    client.add_prefix(&mut call)?;
    let waiter = add_waiter(session, &call.0);
    loop {
        shorten_wait(&mut call.0, state.wait_end(), client.now());
        // If the caller leaves now, its cancellation can overtake the repeated request. A busy record in a database has
        // forgotten the ID by then, and would queue the request anew. A second cancellation ends or prevents that.
        let mut second_cancellation = state.was_queued.then(|| pending.clone());
        let (answer, sent) = position.send(session.handle, call.0.clone()).await;
        second_cancellation.iter_mut().for_each(PendingRequests::settle);
        let failure = match client.remove_prefix::<Acquire>(answer) {
            Ok(answer) => return Ok(with_validity(answer, sent)),
            Err(failure) => failure,
        };
        if let Some(reachability) = &client.options.reachability {
            reachability.note(Some(&failure));
        }
        if let Some(Denied::Waiting(held)) = failure.denial() {
            state.queued(held, client.now());
            position.leave();
            if let Some(grant) = wait_for_news(client, session, &waiter, state.wait_end()).await? {
                // It is not known when the grant was made, so it does not extend the session's validity.
                return Ok((client.remove_prefix::<Acquire>(Ok(grant))?, session.lease.promised()));
            }
        } else {
            position.has_failed = true;
            client.pause_or_give_up(state, failure, sent).await?;
        }
    }
}

pub(super) fn with_validity(answer: Grant, sent: Moment) -> (Grant, Validity) {
    let validity = Validity::of_grant(sent, &answer);
    (answer, validity)
}

fn add_waiter<'a>(session: &'a SessionState, body: &AcquireRequest) -> Waiter<'a> {
    let known = body.request_id.clone().zip(body.owner.as_ref());
    let (request, owner) = known.expect("a request in a session has an ID and an owner");
    let waits = lock_names(body).map(|name| (name.clone(), owner.as_str().to_owned()));
    session.add_waiter(request, waits.collect())
}

/// `None`: the request has to be sent again.
async fn wait_for_news(
    client: &Client,
    session: &SessionState,
    waiter: &Waiter<'_>,
    wait_end: Option<Moment>,
) -> Result<Option<Grant>, Failure> {
    let ask_at = wait_end.map(|end| end.max(client.now()) + WAIT_END_DELAY);
    waiter.set_queued(true);
    let news = tokio::select! {
        biased;
        end = session.over() => Err(Denied::SessionEnded(end).into()),
        news = client.until(ask_at, waiter.news()) => {
            let is_usable = |grant: &Grant| grant.lease.is_some() && session.is_valid();
            news.unwrap_or(Ok(None)).map(|grant| grant.filter(is_usable))
        }
    };
    waiter.set_queued(false);
    news
}

/// Lets a late attempt wait only for the time that its caller has left. A request that may wait stays one.
fn shorten_wait(body: &mut AcquireRequest, wait_end: Option<Moment>, now: Moment) {
    let left = wait_end.map_or(limits::WAIT_MAX, |end| end.since(now) + Duration::from_millis(1));
    body.wait = body.wait.map(|wait| Seconds(wait.get().min(left)));
}
