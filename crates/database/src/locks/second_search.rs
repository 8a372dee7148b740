//! Searches for a deadlock again after a wait is written.
//!
//! The search before the write misses a cycle whose other waits are being written at other servers. Of all these writes one
//! is the last. Its server observes the others once its watch has caught up, and so finds the cycle.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{
    Answer, Command, KnownRecords, Life, LockName, Refusal, TicketId, cycle_in_records,
};
use tokio::sync::oneshot;

use crate::answers::refused;
use crate::dispatcher::Flow;
use crate::locks::Locks;
use crate::locks::several::step::MultiLockStep;
use crate::locks::worker::decide::acquire_of;
use crate::locks::worker::outcome::Reply;

/// How long a reply waits for the search. Clients repeat a request 5 s after its response is due.
const REPLY_DELAY_MAX: Duration = Duration::from_secs(2);
/// How long the watch gets to report a write without a catch-up.
const WATCH_DELAY: Duration = Duration::from_secs(1);

impl Locks {
    /// Returns the reply to a queued request, or the refusal in its place. A search that the reply does not wait for
    /// continues. Its refusal is then the request's outcome, or makes a session's client ask again.
    pub(super) async fn search_again(
        self: &Arc<Self>,
        flow: Flow,
        name: &LockName,
        mut reply: Reply,
        delay_max: Duration,
    ) -> Reply {
        let (Answer::Queued(queued), Some(outcome)) = (&reply.answer, &mut reply.outcome) else {
            return reply;
        };
        let (locks, name, ticket) = (self.clone(), name.clone(), queued.ticket);
        let holds = self.holds_and_waits(&name, ticket);
        let (sender, receiver) = oneshot::channel();
        self.context.spawn_until_stopped(async move {
            if !holds {
                // The owner may have just acquired a lock at another server.
                locks.context.sleep(WATCH_DELAY).await;
            }
            drop(sender.send(locks.remove_if_deadlocked(flow, &name, ticket).await));
        });
        if !holds {
            return reply;
        }
        let refusal = tokio::select! {
            biased;
            refusal = outcome.peek_deadlock() => refusal,
            refusal = receiver => refusal.ok().flatten(),
            () = self.context.sleep(delay_max) => None,
        };
        outcome.returning(false);
        refusal.map_or(reply, |refusal| Reply::done(refused(refusal)))
    }

    /// The observed records only give the suspicion. The worker decides, by current ones.
    async fn remove_if_deadlocked(
        self: &Arc<Self>,
        flow: Flow,
        name: &LockName,
        ticket: TicketId,
    ) -> Option<Refusal> {
        if !self.holds_and_waits(name, ticket) {
            return None;
        }
        if self.watch_progress.catch_up().await != Ok(true) {
            self.context.sleep(WATCH_DELAY).await;
        }
        cycle_in_records(&**self, name, ticket)?;
        match self.submit_in(flow, name, Command::Tick, None, Some(ticket)).await.ok()?.answer {
            Answer::Refused(refusal) => Some(*refusal),
            _ => None,
        }
    }

    /// A request for several locks does not renew the earlier ones while it waits for a reply.
    pub(super) fn reply_delay_max(command: &Command, step: Option<&MultiLockStep>) -> Duration {
        match step.and(acquire_of(command)).map(|acquire| acquire.life) {
            Some(Life::Own(ttl)) => REPLY_DELAY_MAX.min(ttl / 4),
            Some(Life::Session(_)) | None => REPLY_DELAY_MAX,
        }
    }
}
