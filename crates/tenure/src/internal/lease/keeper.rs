//! The task that keeps a lease: it sends renewals, reports the end of the validity, and receives a session's events.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_api::Seconds;
use tenure_core::budget::LATE;

use super::{HeldGrant, SessionState, SharedLease, comparison, session_wait};
use crate::error::SessionEnd;
use crate::internal::call::Call;
use crate::internal::calls::{KeepAlive, Renew};
use crate::internal::cleanup::CleanupTask;
#[cfg(feature = "simulation")]
use crate::internal::injected_bug::InjectedBug;
use crate::internal::{Client, Denied, Failure, logging};
use crate::recall::Recall;

/// Longest wait for the answer to one renewal.
const RENEWAL_MAX: Duration = Duration::from_secs(10);
/// A renewal is never late before this. A distant server would otherwise cost a connection for each one.
const LATE_MIN: Duration = Duration::from_millis(250);

/// Keeps a session alive until it ends. Its news begin after `cursor`.
pub(crate) fn keep_session(client: &Arc<Client>, session: &Arc<SessionState>, cursor: String) {
    let (own_client, session) = (client.clone(), session.clone());
    client.runtime.spawn(Box::pin(async move {
        let renew = || keep_alive(&own_client, &session);
        let receive = async {
            #[cfg(feature = "embedded")]
            if let Some(backend) = own_client.connection().embedded() {
                return super::session_events::run(&own_client, backend, &session).await;
            }
            session_wait::run(&own_client, &session, cursor).await;
        };
        tokio::select! {
            biased;
            () = keep(&own_client, &session.lease, &renew) => {}
            () = receive => {}
            () = comparison::run(&own_client, &session) => {}
        }
        if session.ended() == Some(SessionEnd::Unknown) && session.is_valid() {
            own_client.cleanup.add(CleanupTask::ReportLostSession(session.handle));
        }
    }));
}

/// Renews a grant with its own TTL until it is released or lost.
pub(crate) fn keep_grant(client: &Arc<Client>, grant: &Arc<HeldGrant>) {
    let (own_client, grant) = (client.clone(), grant.clone());
    client.runtime.spawn(Box::pin(async move {
        keep(&own_client, &grant.entry.lease, &|| renew_grant(&own_client, &grant)).await;
    }));
}

/// Sends one renewal and records its answer.
type Renewal<'a> = BoxFuture<'a, Result<(), Failure>>;

async fn keep<'a>(client: &Client, lease: &SharedLease, renew: &(dyn Fn() -> Renewal<'a> + Sync)) {
    let expire = async {
        loop {
            let validity = lease.validity();
            client.runtime.sleep_until(validity.until).await;
            let cause = lease.update(|lease, now| {
                lease.validity().is_over(now).then(|| lease.renewal_failure().to_owned())
            });
            if let Some(cause) = cause {
                logging::log(move || tracing::warn!(event = "not_renewed_in_time", %cause));
            }
            lease.extended_beyond(validity).await;
        }
    };
    let renew_when_due = async {
        while let Some((due, now)) = lease.read(|lease, now| Some((lease.renewal_due()?, now))) {
            if now < due {
                client.runtime.sleep_until(due).await;
            } else if let Err(failure) = renew().await {
                let (cause, random) = (failure.cause(), client.runtime.random());
                lease.update(|lease, now| {
                    lease.renewal_failed(cause, failure.retry_after(), random, now)
                });
                logging::log(move || tracing::debug!(event = "renewal_failed", ?failure));
            }
        }
        std::future::pending().await
    };
    tokio::select! {
        biased;
        () = lease.over() => {}
        () = expire => {}
        () = renew_when_due => {}
    }
}

/// Sends one keep-alive and records all that its answer contains.
pub(crate) fn keep_alive<'a>(client: &'a Client, session: &'a SessionState) -> Renewal<'a> {
    Box::pin(async move {
        let sent = client.now();
        let answer = send(client, &KeepAlive(session.handle), session.lease.ttl).await;
        if let Some(end) = answer.as_ref().err().and_then(Failure::session_end) {
            session.end(end);
        }
        let kept = answer?;
        let compare = kept.compare;
        session.lease.update(|lease, now| {
            lease.renewed(sent, kept.valid_for.get());
            lease.renew_earlier(kept.ttl.get().saturating_sub(kept.expires_in.get()));
            kept.lost.into_iter().for_each(|lost| lease.report_loss(lost));
            kept.recalled.iter().for_each(|recalled| lease.report_recall(recalled, now));
        });
        #[cfg(feature = "simulation")]
        let compare = compare && client.options.injected_bug != Some(InjectedBug::NeverCompares);
        if compare {
            session.comparison_due.notify_one();
        }
        Ok(())
    })
}

fn renew_grant<'a>(client: &'a Client, grant: &'a HeldGrant) -> Renewal<'a> {
    Box::pin(async move {
        let (sent, lease) = (client.now(), &grant.entry.lease);
        let tokens = lease.read(|lease, _| lease.tokens(grant.entry.id).to_vec());
        let mut call = Renew(grant.renewal());
        call.0.ttl = Some(Seconds(lease.ttl));
        let answer = send(client, &call, lease.ttl).await;
        if let Some(Denied::Lost(reason)) = answer.as_ref().err().and_then(Failure::denial) {
            lease.update(|lease, _| lease.renewal_refused(reason));
        }
        let renewed = answer?;
        lease.update(|lease, now| {
            lease.check_renewed_tokens(&tokens, &renewed);
            lease.renewed(sent, renewed.valid_for.get());
            if let Some(view) = renewed.recall {
                let recall = Recall::new(view.within, &view.reason, view.by.as_ref());
                lease.recall(grant.entry.id, recall, now);
            }
        });
        Ok(())
    })
}

/// Sends a renewal, for a third of the TTL at most.
async fn send<C: Call>(client: &Client, call: &C, ttl: Duration) -> Result<C::Answer, Failure> {
    let (late, at_most) = ((ttl / 9).clamp(LATE_MIN, LATE), (ttl / 3).min(RENEWAL_MAX));
    #[cfg(feature = "simulation")]
    let (late, at_most) = match client.options.injected_bug {
        Some(InjectedBug::WaitsForEachServer) => (ttl, ttl),
        _ => (late, at_most),
    };
    let answer =
        client.runtime.until(client.now() + at_most, client.send_in_background(call, late)).await;
    answer.unwrap_or_else(|| Err(client.unanswered("no answer to the renewal in time")))
}
