//! Acquiring a lock in one delayed response. A waiter is a future and occupies no thread; when its client disconnects, it
//! is dropped and leaves the queue.

use std::time::{Duration, Instant};

use tenure_api::{AcquireRequest, Code, RenewRequest, Seconds};
use tenure_core::{Claim, Lease, LeaseRecord, Refusal, limits};
use tenure_service::{AcquireOutcome, ReleaseOnDrop};

use super::answer::{Answer, Endpoint};
use super::owner;
use super::request::GetLock;
use crate::app::App;
use crate::identity::Identity;

const ROUTE: Endpoint = Endpoint::GetLock;
/// A client counts the lifetime of a grant from the response. A grant that may be older than this is renewed first.
const GRANT_AGE_MAX: Duration = Duration::from_secs(1);

/// Waits for the lock as long as the request says.
pub(super) async fn acquire(app: &App, caller: &Identity, wanted: &GetLock) -> Answer {
    if caller.ttl_max.is_some_and(|max| wanted.lifetime > max) {
        return ROUTE.bad("lifetime is longer than this api key may ask for");
    }
    let (mut wait_left, mut was_lost) = (wanted.timeout, false);
    loop {
        let token = Lease::from_random(super::random_bytes());
        let began = Instant::now();
        // A place in the queue lasts a day at most; a longer wait goes to the end of the queue once a day.
        let wait = wait_left.min(limits::WAIT_MAX);
        wait_left -= wait;
        let hash = token.hash();
        let mut request = AcquireRequest::default();
        (request.name, request.owner) = (Some(wanted.name.clone()), Some(owner::of_token(&hash)));
        (request.ttl, request.wait) = (Some(Seconds(wanted.lifetime)), Some(Seconds(wait)));
        let record = match app.settings.doubledutch.status_tokens {
            true => LeaseRecord::Plain(token),
            false => LeaseRecord::Hashed(hash),
        };
        let refusal = match app.service.acquire_with_lease(caller, request, record).await {
            Ok(AcquireOutcome::Granted { granted, .. }) => {
                let is_new = began.elapsed() <= granted.waited + GRANT_AGE_MAX;
                if is_new || is_renewed(app, caller, wanted, &token, record).await {
                    app.metrics.granted(&granted);
                    return Answer::acquired(wanted.name.as_str(), &token);
                }
                Refusal::Superseded
            }
            Ok(AcquireOutcome::Refused { refusal, .. }) => *refusal,
            Err(error) if error.code == Code::Waiting => Refusal::Superseded,
            Err(error) => return ROUTE.failed(&error),
        };
        if is_lost(&refusal) && (!was_lost || !wait_left.is_zero()) {
            wait_left += wait.saturating_sub(began.elapsed());
            was_lost = true;
        } else if !matches!(refusal, Refusal::TimedOut(_)) || wait_left.is_zero() {
            app.metrics.not_granted(&Claim::Exclusive, &refusal);
            return refused(&refusal, wanted);
        }
    }
}

/// Whether the place in the queue, or the grant, was lost while this server was frozen or cut off from its cluster.
fn is_lost(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::RequestFinished { .. } | Refusal::Superseded)
}

/// Renews a grant, or releases it.
async fn is_renewed(
    app: &App,
    caller: &Identity,
    wanted: &GetLock,
    token: &Lease,
    record: LeaseRecord,
) -> bool {
    let mut release = ReleaseOnDrop::new(&*app.backend, caller.caller(), record);
    let mut request = RenewRequest::default();
    request.lease = Some(*token);
    let renewed = app.service.renew_lock(caller, wanted.name.clone(), request).await;
    if renewed.is_ok() {
        release.disarm();
    }
    renewed.is_ok()
}

fn refused(refusal: &Refusal, wanted: &GetLock) -> Answer {
    match refusal {
        Refusal::Held(_) | Refusal::TimedOut(_) => Answer::not_acquired(wanted.name.as_str()),
        lost if is_lost(lost) => Answer::not_acquired(wanted.name.as_str()),
        Refusal::CapacityMismatch { .. } => ROUTE.mismatch(),
        Refusal::Limit(_) => ROUTE.limited(refusal, Duration::from_secs(1)),
        _ => {
            tracing::error!(event = "bug", %refusal, "a plain acquire was refused for another reason");
            ROUTE.bug()
        }
    }
}
