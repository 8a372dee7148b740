//! Calls about a grant, which are repeated while it lasts.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_api::{ConvertRequest, Grant, HandOverRequest, Mode, Seconds};
use tenure_core::{LockName, Token, limits};

use crate::error::LossReason;
use crate::internal::call::Call;
use crate::internal::calls::{Convert, HandOver};
use crate::internal::cleanup::run::Report;
use crate::internal::cleanup::{AbandonedRequest, GiveUpAt, PendingRequests};
use crate::internal::lease::{HeldGrant, Validity};
use crate::internal::retry::waiting::{NextStep, next_poll};
use crate::internal::timeouts::HOLD_MAX;
use crate::internal::{Client, Denied, Failure, logging, random};

/// Sends a call about a grant until it is answered or the grant is lost.
pub(super) async fn while_held<C: Call>(
    client: &Client,
    grant: &HeldGrant,
    call: &C,
) -> Result<C::Answer, Failure> {
    match client.retry_until(call, grant.entry.lost()).await {
        Some(answer) => answer,
        None => Err(Denied::Lost(grant.entry.lost().await).into()),
    }
}

/// Sends the outcome of a run until it is answered or the grant is lost.
pub(super) fn report(
    client: Arc<Client>,
    grant: Arc<HeldGrant>,
    report: Report,
) -> BoxFuture<'static, Result<(), Failure>> {
    Box::pin(async move {
        tokio::select! {
            biased;
            delivered = report.deliver(&client) => delivered,
            reason = grant.entry.lost() => Err(Denied::Lost(reason).into()),
        }
    })
}

/// Gives a grant in a session a new lease that lasts for `good_for`. The pending requests release it unless they are
/// settled when the caller has received it.
pub(super) fn leave_session(
    client: Arc<Client>,
    grant: Arc<HeldGrant>,
    locks: Vec<(LockName, Token)>,
    good_for: Duration,
) -> BoxFuture<'static, Result<(Grant, PendingRequests), Failure>> {
    Box::pin(async move {
        let (name, request) = (locks[0].0.clone(), random::request_id(&*client.runtime));
        let abandoned = AbandonedRequest {
            names: locks.into_iter().map(|lock| lock.0).collect(),
            request: request.clone(),
            give_up_at: GiveUpAt::after(client.now(), good_for),
            number: None,
            has_member: None,
        };
        let pending = PendingRequests::new(client.clone(), abandoned.for_each_lock());
        let (lease, ttl) = (grant.secret, Some(Seconds(good_for)));
        let mut body = HandOverRequest::new(lease);
        (body.ttl, body.request_id) = (ttl, Some(request));
        Ok((while_held(&client, &grant, &HandOver { name, body }).await?, pending))
    })
}

/// Changes the mode of a grant, for which it may have to wait.
pub(super) fn convert(
    client: Arc<Client>,
    grant: Arc<HeldGrant>,
    (name, token): (LockName, Token),
    mode: Mode,
    wait: Duration,
) -> BoxFuture<'static, Result<(Grant, Validity), Failure>> {
    Box::pin(async move {
        let wait = wait.min(limits::WAIT_MAX);
        let wait_end = client.now() + wait;
        let hold = Some(Seconds(wait.min(HOLD_MAX)));
        let mut body = ConvertRequest::new(grant.secret, mode);
        (body.wait, body.hold) = (Some(Seconds(wait)), hold);
        let mut call = Convert { name, body, token };
        loop {
            let sent = client.now();
            match while_held(&client, &grant, &call).await {
                Err(failure) if matches!(failure.denial(), Some(Denied::Waiting(_))) => {}
                // Another server has ended the wait. An error would cost the caller its shared grant.
                Err(failure) if matches!(failure.denial(), Some(Denied::Finished(..))) => {
                    call.body.wait = Some(Seconds(wait_end.since(client.now())));
                }
                answer => {
                    return answer
                        .map(|answer| (answer.clone(), Validity::of_grant(sent, &answer)));
                }
            }
            if let NextStep::RepeatAfter(delay) =
                next_poll(client.now().since(sent), client.runtime.random())
            {
                client.runtime.sleep(delay).await;
            }
        }
    })
}

/// Reports the loss of a grant after `span`, and releases it when its work has had the grace to stop.
pub(super) fn end_after(
    client: Arc<Client>,
    grant: Arc<HeldGrant>,
    span: Duration,
) -> BoxFuture<'static, ()> {
    let end = client.now() + span;
    grant.entry.lease.update(|lease, _| lease.limit(grant.entry.id, end));
    Box::pin(async move {
        client.runtime.sleep_until(end).await;
        let loss = grant.lose(LossReason::AtMost);
        logging::log(move || tracing::warn!(event = "held_too_long", %loss));
        client.runtime.sleep(client.options.grace_for(grant.entry.lease.ttl)).await;
        client.release_later(&grant);
    })
}

/// Injects the bug `KeepsOldValidityAfterUpgrade`.
#[cfg(feature = "simulation")]
pub(super) fn inject_old_validity(client: &Client, grant: &Arc<HeldGrant>) {
    use futures::FutureExt;

    use crate::internal::injected_bug::InjectedBug;

    if client.options.injected_bug == Some(InjectedBug::KeepsOldValidityAfterUpgrade)
        && grant.session.is_none()
    {
        let (old_end, grant) =
            (client.runtime.sleep_until(grant.entry.lease.validity().until), grant.clone());
        client
            .runtime
            .spawn(Box::pin(old_end.map(move |()| drop(grant.lose(LossReason::Unreachable)))));
    }
}
