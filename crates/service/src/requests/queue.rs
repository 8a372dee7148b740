//! Waiting for a lock. A waiting request is a future that holds no thread; its place in the queue is in the backend.

use std::time::Duration;

use tenure_api::Code;
use tenure_core::{
    Acquire, Answer, Caller, Claim, Command, Granted, LeaseRecord, Queued, Refusal, Release,
    RequestName, Settled, Superseded, Target,
};

use crate::backend::Backend;
use crate::error::Error;
use crate::host::{CountedEvent, Host};
use crate::identity::{Identity, NotIdentified, Unauthenticated};
use crate::reply::{Outcome, Reply};
use crate::service::{Service, unexpected};

/// How much longer than its wait a request is observed, so that the rules decide that the wait passed, not this clock.
const SETTLE_SLACK: Duration = Duration::from_secs(1);

/// How long the response to a waiting request may be delayed.
#[derive(Clone, Copy)]
pub(super) struct Hold {
    /// The longest delay.
    pub(super) at_most: Duration,
    /// Whether the client can send the request again after that and get its place back.
    pub(super) client_returns: bool,
}

impl Hold {
    /// How long the response to a request with this place is delayed.
    fn delay(self, place: &Queued) -> Duration {
        let wait_passes_first = self.at_most >= place.wait_left;
        if wait_passes_first { place.wait_left + SETTLE_SLACK } else { self.at_most }
    }
}

/// The end of an acquire or of a conversion.
#[derive(Debug)]
pub enum AcquireOutcome {
    /// The request has the locks.
    Granted {
        /// The grant.
        granted: Box<Granted>,
        /// How long after the request the grant was made.
        since_request: Duration,
        /// Whether an earlier attempt of the same request had made the grant.
        is_repeated: bool,
    },
    /// The request got nothing.
    Refused {
        /// The reason of the rules.
        refusal: Box<Refusal>,
        /// How long it stood in the queue, if it did.
        waited: Option<Duration>,
    },
}

impl Service {
    /// Acquires locks. A request without an id of its client that is dropped before its response leaves the queue, and
    /// gives back what it may have been granted.
    pub(super) async fn run_acquire(
        &self,
        identity: &Identity,
        acquire: Box<Acquire>,
        hold: Hold,
    ) -> Result<AcquireOutcome, Error> {
        self.refuse_while_draining()?;
        let (claim, new_lease) = (acquire.wants[0].claim, acquire.lease);
        let is_named = acquire.request != RequestName::Unnamed;
        let _delayed = self.delay_response(identity, acquire.wait)?;
        // The client of a named request can cancel it, or get the same grant again.
        let mut release = (!is_named)
            .then(|| ReleaseOnDrop::new(&*self.backend, acquire.caller.clone(), acquire.lease));
        let submitted = self.execute(Command::Acquire(acquire)).await;
        if !submitted.as_ref().is_err_and(|error| error.code == Code::Unknown) {
            release.iter_mut().for_each(ReleaseOnDrop::disarm);
        }
        let Reply { answer, outcome } = submitted?;
        match (answer, outcome) {
            (Answer::Granted(granted), _) => {
                // An owner that enters a lock again also gets the first lease.
                let has_other_lease =
                    new_lease.plain().is_some_and(|new| granted.lease != Some(new));
                let is_repeated = has_other_lease && granted.depth == 1;
                if is_repeated {
                    self.host.count(CountedEvent::Repeated);
                }
                let since_request = Duration::ZERO;
                Ok(AcquireOutcome::Granted { granted, since_request, is_repeated })
            }
            (Answer::Refused(refusal), _) => Ok(AcquireOutcome::Refused { refusal, waited: None }),
            (Answer::Queued(place), Some(mut outcome)) => {
                if !place.waited.is_zero() {
                    self.host.count(CountedEvent::Repeated);
                }
                if hold.at_most.is_zero() {
                    outcome.leave(hold.client_returns);
                    return Err(Error::waiting(&place));
                }
                outcome.returning(is_named && self.host.clients_reconnect());
                let abandoned = AbandonedWait { host: &*self.host, claim };
                // Boxed, so that a request that does not wait does not carry the memory of one that does.
                let settled = Box::pin(self.wait_in_queue(identity, outcome, place, hold)).await;
                std::mem::forget(abandoned);
                settled
            }
            (other, _) => Err(unexpected(&other)),
        }
    }

    /// Waits until the request is settled, the response cannot be delayed any more, the key is revoked, or the server
    /// shuts down or has an outage.
    pub(super) async fn wait_in_queue(
        &self,
        identity: &Identity,
        mut outcome: Outcome,
        place: Queued,
        hold: Hold,
    ) -> Result<AcquireOutcome, Error> {
        let queued_at = self.runtime.now();
        let elapsed = || self.runtime.now().since(queued_at);
        let settled = tokio::select! {
            biased;
            () = self.host.key_revoked(identity) => {
                outcome.leave(false);
                return Err(key_revoked());
            }
            settled = &mut outcome => Ok(settled),
            () = self.host.drain_begun() => {
                outcome.leave(hold.client_returns);
                return Err(Error::draining(Some(place.request)));
            }
            // The response is `waiting` and not `unavailable`, so that the client knows that it has a place to return to.
            () = self.waiter_must_move(), if hold.client_returns => Err(place.clone()),
            () = self.runtime.sleep(hold.delay(&place)) => {
                self.settled_or_place(&mut outcome, &place).await
            }
        };
        let settled = settled.map_err(|latest| {
            outcome.leave(hold.client_returns);
            Error::waiting(&updated(&place, &latest, elapsed()))
        })?;
        match settled {
            Ok(Settled::Granted(granted)) => {
                // By the log's clock, which never runs ahead: a pause between the grant and the response must not make the
                // promise longer.
                let since_request = granted.waited.saturating_sub(place.waited);
                Ok(AcquireOutcome::Granted { granted, since_request, is_repeated: false })
            }
            Ok(Settled::Refused(refusal)) if *refusal != Refusal::Superseded => {
                let waited = Some(place.waited + elapsed());
                Ok(AcquireOutcome::Refused { refusal, waited })
            }
            Ok(Settled::Refused(_)) | Err(_) => Err(Error::superseded(Some(place.request))),
        }
    }

    /// The result of a request whose response is due, or else its latest place. A node that cannot read the queue returns
    /// the `first` one: sent again, the request finds its place or its end.
    async fn settled_or_place(
        &self,
        outcome: &mut Outcome,
        first: &Queued,
    ) -> Result<Result<Settled, Superseded>, Queued> {
        let reading = outcome.place();
        let latest = async {
            match reading.await {
                Ok(Some(place)) => return place,
                // Settled at this very moment: the outcome is on its way, unless this node was just cut off.
                Ok(None) => self.runtime.sleep(SETTLE_SLACK).await,
                Err(_) => {}
            }
            first.clone()
        };
        // A grant must not wait for a slow read, because its time runs.
        tokio::select! {
            biased;
            settled = outcome => Ok(settled),
            place = latest => Err(place),
        }
    }
}

/// The key was removed, rotated out or limited while the request was open.
pub(super) fn key_revoked() -> Error {
    NotIdentified::from(Unauthenticated::Wrong).into()
}

/// The place as it is `now`, with times that include those since it was taken: the log's clock advances with its entries
/// and may be a second behind.
fn updated(then: &Queued, now: &Queued, since: Duration) -> Queued {
    let waited = now.waited.max(then.waited + since);
    let wait_left = now.wait_left.min(then.wait_left.saturating_sub(since));
    Queued { waited, wait_left, ..now.clone() }
}

/// Releases what a request may have been granted, if it is dropped before its response: the connection broke, or the
/// outcome is unknown. No client knows the lease.
#[derive(Debug)]
pub struct ReleaseOnDrop<'a> {
    backend: &'a dyn Backend,
    unknown_grant: Option<(Caller, LeaseRecord)>,
}

impl<'a> ReleaseOnDrop<'a> {
    /// Releases the grant of this lease when it is dropped.
    pub fn new(backend: &'a dyn Backend, caller: Caller, lease: LeaseRecord) -> Self {
        ReleaseOnDrop { backend, unknown_grant: Some((caller, lease)) }
    }

    /// Releases nothing: the client gets the response.
    pub fn disarm(&mut self) {
        self.unknown_grant = None;
    }
}

impl Drop for ReleaseOnDrop<'_> {
    fn drop(&mut self) {
        let Some((caller, lease)) = self.unknown_grant.take() else { return };
        let target = Target::Lease(lease.hash());
        let release =
            Release { caller, name: None, target, names: Vec::new(), request: None, receipt: None };
        self.backend.submit_later(Command::Release(Box::new(release)));
    }
}

/// Counts a waiter whose client disconnected; forgotten when there is a response.
struct AbandonedWait<'a> {
    host: &'a dyn Host,
    claim: Claim,
}

impl Drop for AbandonedWait<'_> {
    fn drop(&mut self) {
        self.host.count(CountedEvent::WaitAbandoned(&self.claim));
    }
}

#[cfg(all(test, feature = "database", feature = "log"))]
mod tests;
