//! Waits in a session for locks that get a TTL of their own.
//!
//! The server cannot tell a frozen waiter from a healthy one, and would grant it the locks for their whole TTL. A session
//! ends within seconds. So the request waits in one, and its grant is then handed over to get the TTL.

use std::time::{Duration, Instant};

use tenure::{
    AcquireError, Error, GrantError, Held, Request, SESSION_TTL_DEFAULT, SessionEnd, Tenure,
};
use tenure_api::{AcquireRequest, Grant, Seconds};
use tenure_core::{Lease, LockName};
use tokio::time::sleep;

const RETRY_DELAY: Duration = Duration::from_millis(500);

/// `body` and `in_session` request the same locks. `wait`: `None` is no limit.
pub(super) async fn acquire(
    tenure: &Tenure,
    names: &[LockName],
    body: AcquireRequest,
    in_session: Request<'_>,
    wait: Option<Duration>,
) -> Result<Grant, AcquireError> {
    let ttl = body.ttl.map(Seconds::get);
    // A hand-over drops the link to the outer lock, which the search for deadlocks follows.
    if wait == Some(Duration::ZERO) || ttl <= Some(SESSION_TTL_DEFAULT) || body.under.is_some() {
        return tenure.raw().acquire(body, wait).await;
    }
    let began = Instant::now();
    let wait_left = || wait.map(|wait| wait.saturating_sub(began.elapsed()));
    if let Some(grant) = acquire_if_free(tenure, &body, wait_left).await? {
        return Ok(grant);
    }
    let spent = began.elapsed();
    let in_session = match wait_left() {
        Some(left) => in_session.wait(left),
        None => in_session,
    };
    let acquired = match in_session.acquire().await {
        Ok(grant) => take_over(tenure, names, grant.into_lease(), ttl)
            .await
            .map(|grant| Grant { waited: Seconds(began.elapsed()), ..grant }),
        Err(AcquireError::Other(error)) if is_of_limit(&error, "sessions") => {
            tenure.raw().acquire(body, wait_left()).await
        }
        Err(error) => Err(error),
    };
    acquired.map_err(|error| match error {
        AcquireError::TimedOut(held) => {
            let waited = (held.waited + spent).max(wait.unwrap_or_default());
            AcquireError::TimedOut(Held { waited, ..held })
        }
        other => other,
    })
}

/// Free locks need no session and no second token. Like a waiting request, this outlasts a rate limit, and an outage
/// until a limited wait ends. Without a limit, the session's request decides how long an outage may last.
async fn acquire_if_free(
    tenure: &Tenure,
    body: &AcquireRequest,
    wait_left: impl Fn() -> Option<Duration>,
) -> Result<Option<Grant>, AcquireError> {
    loop {
        let error = match tenure.raw().acquire(body.clone(), Some(Duration::ZERO)).await {
            Err(AcquireError::TimedOut(_)) => return Ok(None),
            Err(AcquireError::Other(error)) => error,
            settled => return settled.map(Some),
        };
        let is_outage = matches!(error, Error::Unavailable { .. } | Error::Unknown { .. });
        if is_outage && wait_left().is_none() {
            return Ok(None);
        }
        if !(is_outage || is_of_rate_limit(&error)) || wait_left() == Some(Duration::ZERO) {
            return Err(error.into());
        }
        sleep(RETRY_DELAY).await;
    }
}

/// After a failure, the end of the session releases the locks.
async fn take_over(
    tenure: &Tenure,
    names: &[LockName],
    lease: Lease,
    ttl: Option<Duration>,
) -> Result<Grant, AcquireError> {
    loop {
        match tenure.raw().hand_over(names[0].clone(), lease, ttl).await {
            Ok(mut grant) => {
                if let Some(locks) = &mut grant.locks {
                    locks.sort_by_key(|lock| names.iter().position(|name| *name == lock.name));
                }
                return Ok(grant);
            }
            Err(GrantError::Other(error)) if is_of_rate_limit(&error) => sleep(RETRY_DELAY).await,
            Err(GrantError::Other(error)) => return Err(error.into()),
            // The grant has ended before the user got it, so the caller queues again.
            Err(_) => return Err(Error::SessionEnded(SessionEnd::Expired).into()),
        }
    }
}

fn is_of_rate_limit(error: &Error) -> bool {
    is_of_limit(error, "requests_per_second")
}

fn is_of_limit(error: &Error, limit: &str) -> bool {
    matches!(error, Error::Refused(refusal) if refusal.limit.as_deref() == Some(limit))
}
