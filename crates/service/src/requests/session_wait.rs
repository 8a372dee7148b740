//! One long poll for all waiters and grants of a session.
//!
//! The server keeps nothing between two polls. The client's cursor is a position in the feed, so a poll can be repeated
//! after a lost response, and at any server.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::poll_fn;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tenure_api::{BadReason, ChangedWait, Grant, Seconds, SessionUpdates, SessionWaitRequest};
use tenure_core::{Change, LockChange, Refusal, SessionFilter, SessionId, Unready};

use super::fields::{HOLD_MAX, at_most};
use super::queue::key_revoked;
use super::sessions::SessionEvent;
use crate::host::CountedEvent;
use crate::{Backend, Cursor, Error, Event, Identity, Service, Subscription};

/// Delay before waiters are marked as present again, after that has failed.
const PRESENCE_RETRY_DELAY: Duration = Duration::from_millis(500);

impl Service {
    /// Waits for updates of a session, and keeps its waiters present. They become absent if the future is dropped.
    pub fn wait_in_session<'a>(
        &'a self,
        identity: &'a Identity,
        request: SessionWaitRequest,
    ) -> BoxFuture<'a, Result<SessionUpdates, Error>> {
        Box::pin(async move {
            let hold = at_most("hold", request.hold, HOLD_MAX)?.unwrap_or_else(|| self.host.hold());
            let (id, after) = self.check_wait(identity, &request).await?;
            let disconnect = AbsentOnDrop { backend: &*self.backend, id };
            let awaited = tokio::select! {
                biased;
                () = self.host.key_revoked(identity) => Err(key_revoked()),
                never = self.keep_present(id) => match never {},
                awaited = self.await_event(id, after, hold) => awaited,
            };
            std::mem::forget(disconnect);
            let (mut subscription, mut event) = awaited?;
            let mut updates = SessionUpdates::default();
            while let Event::Resync(_) = event {
                // The changes that are still kept follow at once.
                updates.resync = true;
                event = subscription.next().now_or_never().unwrap_or(Event::Changes(Vec::new()));
            }
            match event {
                Event::Changes(changes) => {
                    let changes: Vec<Change> =
                        changes.into_iter().map(|(_, change)| change).collect();
                    self.add_losses(&mut updates, identity, id, &changes).await?;
                    let waits = changes.iter().filter_map(ended_wait);
                    let waits = waits.filter(|wait| identity.covers(wait.name.as_str()));
                    match request.grants {
                        Some(false) => updates.changed.extend(waits.filter_map(changed_wait)),
                        Some(true) | None => self.add_results(&mut updates, waits),
                    }
                }
                Event::Resync(_) | Event::Slow => {}
                Event::Stopping => return Err(Error::unavailable(Unready::Stopping)),
            }
            updates.cursor =
                subscription.resume_cursor().map_or(request.after, |at| at.to_string());
            Ok(updates)
        })
    }

    /// The session and the cursor of a valid request.
    async fn check_wait(
        &self,
        identity: &Identity,
        request: &SessionWaitRequest,
    ) -> Result<(SessionId, Cursor), Error> {
        let session = request.session.ok_or_else(|| Error::missing("session"))?;
        self.refuse_stream()?;
        // Before the cursor is read: a server with other data knows neither, and the client must open a new session.
        let known = self.backend.verify_session(&session).await?;
        known.map_err(|end| Error::refusal(Refusal::SessionEnded(end), identity))?;
        let after = self.backend.parse_cursor(&request.after).map_err(|_| {
            Error::field(
                "after",
                BadReason::Syntax,
                "`after` must be the `cursor` of the session or of its last wait",
            )
        })?;
        Ok((session.id, after))
    }

    /// The next event, or no changes after `hold`. An error if the client must turn to another server.
    async fn await_event(
        &self,
        id: SessionId,
        after: Cursor,
        hold: Duration,
    ) -> Result<(Subscription, Event), Error> {
        let until = self.runtime.now() + hold;
        self.backend.catch_up_to(&after).await?;
        let mut subscription =
            self.backend.session_changes(SessionFilter { id, with_waits: true }, after);
        let event = tokio::select! {
            biased;
            event = subscription.next() => event,
            () = self.host.drain_begun() => return Err(Error::draining(None)),
            () = self.waiter_must_move() => match self.outage() {
                Some(reason) => return Err(Error::unavailable(reason)),
                None => Event::Changes(Vec::new()),
            },
            () = self.runtime.sleep_until(until) => Event::Changes(Vec::new()),
        };
        Ok((subscription, event))
    }

    /// Waiters can become absent during a poll: after an election, or because a server notices the end of an earlier connection.
    async fn keep_present(&self, id: SessionId) -> Infallible {
        let mut absences = self.backend.absences(id);
        loop {
            match self.backend.mark_present(id).await {
                Ok(()) => poll_fn(|task| absences.poll_signal(task)).await,
                Err(_) => self.runtime.sleep(PRESENCE_RETRY_DELAY).await,
            }
            absences.take();
        }
    }

    /// Adds lost and recalled grants. An error if the session has ended.
    async fn add_losses(
        &self,
        updates: &mut SessionUpdates,
        identity: &Identity,
        id: SessionId,
        changes: &[Change],
    ) -> Result<(), Error> {
        for change in changes {
            if let Change::SessionEnded { reason, .. } = change {
                return Err(Error::refusal(Refusal::SessionEnded(reason.clone()), identity));
            }
            match self.backend.session_event(id, change).await {
                Some(SessionEvent::Lost(lost)) => updates.lost.push(lost),
                Some(SessionEvent::Recalled(recalled)) => updates.recalled.push(recalled),
                Some(SessionEvent::Ended(_)) | None => {}
            }
        }
        Ok(())
    }

    /// Adds the grant of each wait if it can be delivered, and otherwise asks for the request again.
    fn add_results<'a>(
        &self,
        updates: &mut SessionUpdates,
        waits: impl Iterator<Item = &'a LockChange>,
    ) {
        // A grant has a change for each of its locks.
        let mut delivered = BTreeSet::new();
        for wait in waits {
            match wait.token.and_then(|token| self.backend.deliverable_grant(&wait.name, token)) {
                Some(granted) if delivered.insert(granted.ticket) => {
                    self.host.count(CountedEvent::Granted(&granted));
                    // The times were read without a write, so they may be too high to be a promise.
                    let mut grant = Grant::of_one(granted, Duration::ZERO);
                    grant.valid_for = Seconds::ZERO;
                    updates.granted.push(grant);
                }
                Some(_) => {}
                None => updates.changed.extend(changed_wait(wait)),
            }
        }
    }
}

fn ended_wait(change: &Change) -> Option<&LockChange> {
    match change {
        Change::Lock(wait) if change.session_of_ended_wait().is_some() => Some(wait),
        _ => None,
    }
}

fn changed_wait(wait: &LockChange) -> Option<ChangedWait> {
    let owner = wait.owner.as_ref()?.to_string();
    Some(ChangedWait::builder().name(wait.name.clone()).owner(owner).build())
}

/// Reports a broken connection; forgotten when there is a response.
struct AbsentOnDrop<'a> {
    backend: &'a dyn Backend,
    id: SessionId,
}

impl Drop for AbsentOnDrop<'_> {
    fn drop(&mut self) {
        self.backend.mark_absent(self.id);
    }
}

#[cfg(test)]
#[cfg(all(feature = "database", feature = "log"))]
mod tests;
