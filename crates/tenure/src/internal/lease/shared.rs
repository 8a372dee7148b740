//! A lease that tasks and threads share: the machine behind a lock, and the means to wait for its changes.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::{ReleaseRequest, RenewRequest, SessionOpened};
use tenure_core::{Lease, LockName, RequestId, SessionHandle, Token};
use tenure_runtime::{Moment, Runtime};
use tokio::sync::Notify;

use super::{GrantId, LeaseKind, LeaseMachine, Phase, Validity};
use crate::error::{Loss, LossReason, SessionEnd};
use crate::internal::open_requests::{OpenRequests, RequestNumber};
use crate::internal::release::unsent::UnsentReleases;
use crate::internal::waiters::{WaitKey, Waiter, Waiters};
use crate::stop::Stop;

/// A [`LeaseMachine`] with a clock.
pub(crate) struct SharedLease {
    runtime: Arc<dyn Runtime>,
    pub(crate) ttl: Duration,
    locked: Mutex<Locked>,
    extended: Notify,
    over: Notify,
    /// There is a new entry, or a new waiter in its session.
    added: Notify,
}

struct Locked {
    machine: LeaseMachine,
    /// Wakes those that wait for one grant, so that a loss costs nothing for the others.
    listeners: BTreeMap<GrantId, Arc<Notify>>,
}

impl SharedLease {
    pub(crate) fn new(
        runtime: Arc<dyn Runtime>,
        kind: LeaseKind,
        ttl: Duration,
        grace: Duration,
        validity: Validity,
    ) -> Arc<Self> {
        let machine = LeaseMachine::new(kind, ttl, grace, validity, runtime.now());
        let locked = Mutex::new(Locked { machine, listeners: BTreeMap::new() });
        Arc::new(SharedLease {
            runtime,
            ttl,
            locked,
            extended: Notify::new(),
            over: Notify::new(),
            added: Notify::new(),
        })
    }

    /// Reads the machine. The clock is read under the lock, so no input can be earlier than what a reader has seen.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&LeaseMachine, Moment) -> T) -> T {
        let locked = self.locked.lock();
        read(&locked.machine, self.runtime.now())
    }

    /// Gives the machine the time and an input, and wakes those that it concerns.
    pub(crate) fn update<T>(&self, input: impl FnOnce(&mut LeaseMachine, Moment) -> T) -> T {
        let mut locked = self.locked.lock();
        let before = locked.machine.validity();
        let now = self.runtime.now();
        locked.machine.advance(now);
        let output = input(&mut locked.machine, now);
        let changed = locked.machine.take_changed();
        let listeners = changed.iter().filter_map(|id| locked.listeners.get(id).cloned());
        let listeners: Vec<_> = listeners.collect();
        let (is_extended, is_over) =
            (locked.machine.validity() != before, locked.machine.is_over());
        // A waker may drop a task, and with it a grant.
        drop(locked);
        listeners.iter().for_each(|listener| listener.notify_waiters());
        if is_extended {
            self.extended.notify_waiters();
        }
        if is_over {
            self.over.notify_waiters();
        }
        output
    }

    /// Adds a grant; see [`LeaseMachine::add_grant`].
    pub(crate) fn add(
        self: &Arc<Self>,
        tokens: Vec<(LockName, Token)>,
        validity: Validity,
    ) -> LeaseEntry {
        let id = self.update(|machine, now| machine.add_grant(tokens, validity, now));
        self.added.notify_waiters();
        LeaseEntry { lease: self.clone(), id }
    }

    pub(crate) fn validity(&self) -> Validity {
        self.locked.lock().machine.validity()
    }

    /// The validity without the grace, as [`SharedLease::add`] takes it.
    pub(crate) fn promised(&self) -> Validity {
        self.locked.lock().machine.promised
    }

    /// Resolves when the validity is another one than `old`.
    pub(crate) async fn extended_beyond(&self, old: Validity) {
        self.wait_for(&self.extended, |machine, _| (machine.validity() != old).then_some(())).await;
    }

    /// Resolves when nothing can change any more.
    pub(crate) async fn over(&self) {
        self.wait_for(&self.over, |machine, _| machine.is_over().then_some(())).await;
    }

    async fn wait_for<T>(
        &self,
        signal: &Notify,
        find: impl Fn(&LeaseMachine, Moment) -> Option<T>,
    ) -> T {
        loop {
            let notified = signal.notified();
            if let Some(found) = self.read(&find) {
                return found;
            }
            notified.await;
        }
    }
}

/// Something that is valid as long as a lease: a grant, or work on a resource. The machine forgets it when this is
/// dropped.
pub(crate) struct LeaseEntry {
    pub(crate) lease: Arc<SharedLease>,
    pub(crate) id: GrantId,
}

impl LeaseEntry {
    pub(crate) fn phase(&self) -> Phase {
        self.lease.read(|machine, now| machine.phase(self.id, now))
    }

    /// Waits until `find` has a result. It is called again after each loss, recall and stop notice.
    pub(crate) async fn wait_for<T>(&self, find: impl Fn(&LeaseMachine, Moment) -> Option<T>) -> T {
        let listener = self.lease.locked.lock().listeners.entry(self.id).or_default().clone();
        self.lease.wait_for(&listener, find).await
    }

    /// Resolves when it is lost; never if it is released before.
    pub(crate) async fn lost(&self) -> LossReason {
        self.wait_for(|machine, now| match machine.phase(self.id, now) {
            Phase::Lost(reason) => Some(reason),
            _ => None,
        })
        .await
    }

    /// Resolves when it has a stop notice.
    pub(crate) async fn stopped(&self) {
        self.wait_for(|machine, _| machine.stop_notice(self.id).map(drop)).await;
    }

    /// Runs `work` until it is done or the entry is lost.
    pub(crate) async fn protect<F: Future>(&self, work: F) -> Result<F::Output, LossReason> {
        let (mut work, mut lost) = (pin!(work), pin!(self.lost()));
        poll_fn(|context| {
            // Checked each time: after a pause of the program, `lost` may not have been woken yet.
            if let Phase::Lost(reason) = self.phase() {
                return Poll::Ready(Err(reason));
            }
            if let Poll::Ready(reason) = lost.as_mut().poll(context) {
                return Poll::Ready(Err(reason));
            }
            work.as_mut().poll(context).map(Ok)
        })
        .await
    }
}

impl Drop for LeaseEntry {
    fn drop(&mut self) {
        let mut locked = self.lease.locked.lock();
        locked.machine.forget(self.id);
        locked.listeners.remove(&self.id);
    }
}

/// What the user's [`Grant`](crate::Grant) shares with its futures and with the task that renews it.
pub(crate) struct HeldGrant {
    /// From the call to its grant.
    pub(crate) waited: Duration,
    pub(crate) entry: LeaseEntry,
    pub(crate) secret: Lease,
    /// Saves the server a search for the lease. `None` for several locks: if the named one has forgotten the lease, the
    /// others would stay held.
    pub(crate) only_name: Option<LockName>,
    /// Identifies the release of a re-entrant grant: without it, each repetition would take off another level.
    pub(crate) release_id: Option<RequestId>,
    /// `None`: it has its own TTL.
    pub(crate) session: Option<Arc<SessionState>>,
    /// Keeps its request open, until the release has succeeded or is left to the cleanup.
    pub(crate) number: Mutex<Option<RequestNumber>>,
    /// The grants in whose work it was acquired, at any depth. Empty after its release.
    pub(crate) outer: Mutex<Vec<Arc<HeldGrant>>>,
}

impl HeldGrant {
    pub(crate) fn name(&self) -> LockName {
        self.entry.lease.read(|lease, _| lease.tokens(self.entry.id)[0].0.clone())
    }

    /// A renewal that keeps its TTL and its note.
    pub(crate) fn renewal(&self) -> RenewRequest {
        let (name, lease) = (self.only_name.clone(), Some(self.secret));
        let mut request = RenewRequest::default();
        (request.name, request.lease) = (name, lease);
        request
    }

    pub(crate) fn release_request(&self) -> ReleaseRequest {
        let mut request = ReleaseRequest::default();
        (request.name, request.lease) = (self.only_name.clone(), Some(self.secret));
        request.request_id = self.release_id.clone();
        request
    }

    /// Tells its work to stop.
    pub(crate) fn stop(&self, stop: Stop) {
        self.entry.lease.update(|lease, _| lease.stop(self.entry.id, stop));
    }

    /// The loss of this grant, for its user.
    pub(crate) fn loss(&self, reason: LossReason) -> Loss {
        let (name, token) =
            self.entry.lease.read(|lease, _| lease.tokens(self.entry.id)[0].clone());
        Loss { name, token, reason }
    }

    /// Records a loss. Returns the loss with the first reason.
    pub(crate) fn lose(&self, reason: LossReason) -> Loss {
        let phase = self.entry.lease.update(|lease, now| {
            lease.lose(self.entry.id, reason.clone());
            lease.phase(self.entry.id, now)
        });
        self.loss(if let Phase::Lost(first) = phase { first } else { reason })
    }
}

/// One of this program's sessions.
pub(crate) struct SessionState {
    pub(crate) handle: SessionHandle,
    pub(crate) lease: Arc<SharedLease>,
    pub(in crate::internal) waiters: Waiters,
    pub(in crate::internal) releases: UnsentReleases,
    pub(in crate::internal) requests: OpenRequests,
    pub(super) comparison_due: Notify,
}

impl SessionState {
    /// `sent`: when the request to open it was sent.
    pub(crate) fn new(
        runtime: Arc<dyn Runtime>,
        opened: &SessionOpened,
        sent: Moment,
        grace: Duration,
    ) -> Self {
        let validity = Validity::of(sent, Duration::ZERO, opened.valid_for.get());
        let lease =
            SharedLease::new(runtime, LeaseKind::Session, opened.ttl.get(), grace, validity);
        SessionState {
            handle: opened.session,
            lease,
            waiters: Waiters::default(),
            releases: UnsentReleases::default(),
            requests: OpenRequests::default(),
            comparison_due: Notify::new(),
        }
    }

    /// Why it has ended, if it has.
    pub(crate) fn ended(&self) -> Option<SessionEnd> {
        self.lease.locked.lock().machine.ended().cloned()
    }

    /// Resolves when it has ended, with the reason.
    pub(crate) async fn over(&self) -> SessionEnd {
        self.lease.wait_for(&self.lease.over, |machine, _| machine.ended().cloned()).await
    }

    /// See [`Waiters::add`].
    pub(crate) fn add_waiter(&self, request: RequestId, waits: Vec<WaitKey>) -> Waiter<'_> {
        let waiter = self.waiters.add(request, waits);
        self.lease.added.notify_waiters();
        waiter
    }

    /// Whether nothing depends on its wait.
    fn is_idle(&self) -> bool {
        self.waiters.is_empty() && !self.lease.locked.lock().machine.has_grants()
    }

    /// Resolves if it is not idle, or else with the next entry or waiter, even one that is gone by then.
    pub(super) async fn used(&self) {
        let added = self.lease.added.notified();
        if self.is_idle() {
            added.await;
        }
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.lease.read(|machine, now| !machine.validity().is_over(now))
    }

    /// Records the validity of an answer, and waits for a keep-alive if that is not enough to make the session valid.
    pub(crate) async fn revalidated(&self, validity: Validity) -> Result<(), SessionEnd> {
        self.lease.update(|machine, _| machine.extend(validity));
        let is_valid =
            |machine: &LeaseMachine, now| (!machine.validity().is_over(now)).then_some(());
        tokio::select! {
            biased;
            () = self.lease.wait_for(&self.lease.extended, is_valid) => Ok(()),
            end = self.over() => Err(end),
        }
    }

    /// Records that it has ended, and all its grants are lost.
    pub(crate) fn end(&self, end: SessionEnd) {
        self.lease.update(|machine, _| machine.end(end));
    }

    /// An entry that is lost as soon as the session is not certainly valid. It keeps the session's wait open.
    pub(crate) fn watch(&self) -> LeaseEntry {
        self.lease.add(Vec::new(), self.lease.promised())
    }
}
