//! The session's wait: one long poll that keeps the waiters present, and reports grants, losses and recalls.

use std::sync::Arc;
use std::time::Duration;

use tenure_api::{Seconds, SessionUpdates, SessionWaitRequest};

use super::{SessionState, keeper};
use crate::internal::calls::WaitInSession;
use crate::internal::retry::Backoff;
use crate::internal::{Client, Failure, Obstacle};

/// Short, so that a silent node is noticed.
const WAIT_HOLD: Duration = Duration::from_secs(5);
/// Longest delay between two requests. After two seconds without one, the waiters are absent.
const WAIT_RETRY_DELAY_MAX: Duration = Duration::from_secs(1);
/// Shortest time from a request that brought no news to the next one.
const EMPTY_WAIT_MIN: Duration = Duration::from_millis(100);

/// Sends one request after the other, unless the session is idle. Never returns.
pub(super) async fn run(client: &Arc<Client>, session: &Arc<SessionState>, mut cursor: String) {
    let mut backoff = Backoff::default();
    loop {
        session.used().await;
        // The client moves to another server only when that has responded.
        let hold = if backoff.failures() == 0 { WAIT_HOLD } else { Duration::ZERO };
        let body = SessionWaitRequest::new(session.handle, cursor.clone(), Seconds(hold));
        let (call, sent) = (WaitInSession { id: session.handle.id, body, hold }, client.now());
        let answer = client.send_in_background(&call, hold).await;
        if let Some(reachability) = &client.options.reachability
            && !session.waiters.is_empty()
        {
            reachability.note(answer.as_ref().err());
        }
        match answer {
            Ok(updates) => {
                backoff.reset();
                cursor.clone_from(&updates.cursor);
                let is_empty = updates.granted.is_empty() && updates.changed.is_empty();
                record(client, session, updates);
                if is_empty {
                    client.runtime.sleep_until(sent + EMPTY_WAIT_MIN).await;
                }
            }
            Err(failure) => {
                record_failure(client, session, &failure);
                let delay = backoff.after(&failure, client.runtime.random());
                client.runtime.sleep(delay.min(WAIT_RETRY_DELAY_MAX)).await;
            }
        }
    }
}

fn record(client: &Arc<Client>, session: &Arc<SessionState>, mut updates: SessionUpdates) {
    session.lease.update(|lease, now| {
        updates.lost.drain(..).for_each(|lost| lease.report_loss(lost));
        updates.recalled.iter().for_each(|recalled| lease.report_recall(recalled, now));
    });
    if updates.resync {
        // Its answer has the losses and recalls that were missed.
        keep_alive_now(client, session);
    }
    session.waiters.deliver(updates, client.now());
}

fn record_failure(client: &Arc<Client>, session: &Arc<SessionState>, failure: &Failure) {
    if let Some(end) = failure.session_end() {
        session.end(end);
    } else if failure.is_of(Obstacle::Restart) {
        // The later the last renewal, the more time is left for the restart.
        keep_alive_now(client, session);
    } else if failure.is_of(Obstacle::Overload) {
        // Only their own requests can bring the waiters their grants.
        session.waiters.wake_all();
    } else if failure.is_of(Obstacle::Outage) {
        session.lease.update(|lease, _| lease.note_outage(failure.cause()));
    } else if failure.is_definitive() {
        session.waiters.fail(failure);
    } else if failure.is_of_key() && !session.is_valid() {
        // The key was not replaced in time. The waiters get that error from their own requests.
        session.waiters.wake_all();
    }
}

fn keep_alive_now(client: &Arc<Client>, session: &Arc<SessionState>) {
    let (own_client, session) = (client.clone(), session.clone());
    client.runtime.spawn(Box::pin(async move {
        // If it fails, the regular ones follow.
        let _ = keeper::keep_alive(&own_client, &session).await;
    }));
}
