//! Acquires several locks for one request, although a write covers only the record of one lock.
//!
//! This is a saga: the locks are acquired one after the other, and if one is refused, the earlier ones are released
//! (*undone*). All requests use the order of the names (lock ordering), so two of them cannot wait for each other. The
//! client is told of a grant only when all locks are held, but others can see a part of them held before. All locks
//! share one *lease*, the secret that renews and releases the grant.
//!
//! For example, a request for `b` and `a` gets `a`, and finds `b` held. The client is told that it is queued. A task
//! waits for `b`, and keeps renewing `a` unless a session does that. If the wait times out, it releases `a`. If it gets
//! `b`, it renews both once more. That proves that `a` was not lost meanwhile, and the shorter remaining time applies
//! to both.
//!
//! A client that gets no response repeats its request, perhaps at another server, while the first *attempt* still runs.
//! Both attempts find the same grants by the request ID, and the one that fails must not release what the other reports
//! as granted. So each attempt has a random number, each lock's record stores the number of the latest attempt, and an
//! undo releases only the locks that have its own number. The final renewal marks each lock as *delivered*, after which
//! no other attempt can take it over or undo it.
//!
//! An earlier attempt may have got further than the one that is refused, and then crashed. So before the client gets a
//! refusal, the undelivered locks of all attempts are released.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tenure_core::marks::is_redis_lease;
use tenure_core::{
    Acquire, Answer, Attributes, Command, Ended, Granted, Life, LockName, Lost, LostReason, Queued,
    Refusal, Renew, RequestId, RequestName, SessionHandle, Settled, SubmitError, Superseded,
    Target, limits,
};
use tenure_runtime::Moment;
use tokio::sync::oneshot;

use crate::answers::refused;
use crate::dispatcher::Flow;
use crate::locks::Locks;
use crate::locks::several::step::MultiLockStep;
use crate::locks::several::visit::{OnRefusal, Visit, merge_grants};
use crate::locks::worker::decide::age_answer;
use crate::locks::worker::outcome::{MultiLockProgress, Outcome, Reply, WaitTarget};

/// Delay between attempts to release what a failed request left in a session.
const UNDO_RETRY_INTERVAL: Duration = Duration::from_secs(1);

struct MultiLockAcquire {
    request: Acquire,
    /// Whether the client chose the request id. Then it can repeat the request, also at another server.
    is_named: bool,
    /// The random number that tells this attempt from others of the same request.
    attempt: u64,
    /// In the order in which they are acquired.
    names: Arc<[LockName]>,
    granted: Option<Granted>,
    /// How many locks are held.
    held: usize,
    /// Until when the client may consider all held locks valid.
    valid_until: Moment,
    /// The end of the wait.
    until: Moment,
    /// How long the request had waited when this was reported to the client, and when that was.
    reported_wait: Option<(Duration, Moment)>,
}

impl Locks {
    pub(crate) async fn acquire_several(
        self: &Arc<Self>,
        acquire: Acquire,
    ) -> Result<Reply, SubmitError> {
        let mut names: Vec<LockName> = acquire.wants.iter().map(|want| want.name.clone()).collect();
        names.sort();
        if let Some(twice) = names.windows(2).find(|pair| pair[0] == pair[1]) {
            return Ok(Reply::done(refused(Refusal::DuplicateName(twice[0].clone()))));
        }
        if names.is_empty() || names.len() > limits::LOCKS_IN_REQUEST_MAX {
            let refusal = Refusal::Invalid { field: "locks", why: "must name 1 to 256 locks" };
            return Ok(Reply::done(refused(refusal)));
        }
        let is_named = acquire.is_named();
        let request = self.with_request_id(acquire);
        let until = self.context.now() + request.wait;
        let acquire = MultiLockAcquire {
            request,
            is_named,
            // The record uses the top bit to mark the lock as delivered.
            attempt: self.context.runtime.random() >> 1,
            names: names.into(),
            granted: None,
            held: 0,
            valid_until: Moment::default(),
            reported_wait: None,
            until,
        };
        // In a task of its own, so that held locks are released even if the caller disconnects.
        let (locks, (sender, receiver)) = (self.clone(), oneshot::channel());
        self.context.spawn(async move { locks.acquire_all(acquire, sender).await });
        receiver.await.unwrap_or(Err(SubmitError::Unknown))
    }

    async fn acquire_all(
        self: Arc<Self>,
        mut acquire: MultiLockAcquire,
        sender: oneshot::Sender<Result<Reply, SubmitError>>,
    ) {
        let is_named = acquire.is_named;
        let undelivered = match self.acquire_from(&mut acquire, 0).await {
            Err(error) => sender.send(Err(error)),
            Ok(Err((index, reply))) => sender.send(Ok(self.queued_reply(acquire, index, reply))),
            Ok(Ok(Answer::Refused(refusal))) if !sender.is_closed() => {
                let undone = self.undo_all_attempts(&acquire, &refusal).await;
                sender.send(undone.map(|()| Reply::done(Answer::Refused(refusal))))
            }
            Ok(Ok(answer)) => {
                let undelivered = sender.send(Ok(Reply::done(answer)));
                if undelivered.is_err() && !is_named {
                    // What cannot be released expires.
                    let _ = self.undo(&acquire).await;
                }
                undelivered
            }
        };
        // A client that chose the request id can return for the result.
        if let Err(Ok(Reply { outcome: Some(outcome), .. })) = undelivered {
            outcome.leave(is_named);
        }
    }

    /// All steps of a request have the same id, so that a repeated request finds all of them.
    fn with_request_id(&self, acquire: Acquire) -> Acquire {
        if acquire.is_named() {
            return acquire;
        }
        let text = format!(
            "many-{:016x}{:016x}",
            self.context.runtime.random(),
            self.context.runtime.random()
        );
        let id = RequestId::new(text).expect("letters and digits are a request id");
        Acquire { request: RequestName::Client(id), ..acquire }
    }

    /// Acquires the locks from index `from` on. The inner `Err`: the lock at this index must be waited for.
    async fn acquire_from(
        self: &Arc<Self>,
        acquire: &mut MultiLockAcquire,
        from: usize,
    ) -> Result<Result<Answer, (usize, Reply)>, SubmitError> {
        // A Redis client that repeats its request elsewhere finds its value in all keys, and begins to work. So neither
        // an unknown outcome at the last lock nor a failed final renewal undoes its request.
        let is_of_redis = is_redis_lease(&acquire.lease());
        for index in from..acquire.names.len() {
            let part = acquire.part(index, self.context.now());
            let name = &acquire.names[index];
            let command = Command::Acquire(Box::new(part));
            match self.submit_step(name, command, Some(acquire.acquire_step())).await {
                Ok(Reply { answer: Answer::Granted(granted), .. }) => acquire.add_grant(*granted),
                Ok(reply @ Reply { answer: Answer::Queued(_), .. }) => {
                    return Ok(Err((index, reply)));
                }
                Ok(Reply { answer, .. }) => {
                    self.undo(acquire).await?;
                    return Ok(Ok(answer));
                }
                Err(SubmitError::Unknown) if is_of_redis && index + 1 == acquire.names.len() => {
                    return Err(SubmitError::Unknown);
                }
                Err(error) => {
                    self.undo(acquire).await?;
                    return Err(error);
                }
            }
        }
        // Mark the locks as delivered, so that no other attempt of this request can undo them.
        match self.renew_held(acquire, true).await {
            Ok(Ok(())) => match acquire.answer(self.context.now()) {
                Some(answer) => Ok(Ok(answer)),
                // The TTL has run out during the renewal. A client that chose the request id can still find the grant
                // if it is alive, so it is not undone.
                None if acquire.is_named => Err(SubmitError::Unknown),
                None => self.undo(acquire).await.and(Err(SubmitError::Unknown)),
            },
            _ if is_of_redis => Err(SubmitError::Unknown),
            Ok(Err(refusal)) => {
                self.undo(acquire).await?;
                Ok(Ok(Answer::Refused(refusal)))
            }
            Err(error) => {
                self.undo(acquire).await?;
                Err(error)
            }
        }
    }

    /// Renews the held locks, which were granted one after the other. `delivers`: the grant is about to be returned
    /// to the client.
    async fn renew_held(
        self: &Arc<Self>,
        acquire: &mut MultiLockAcquire,
        delivers: bool,
    ) -> Result<Result<(), Box<Refusal>>, SubmitError> {
        let lease = acquire.lease();
        let renewal = |name, _: &Visit| {
            Command::Renew(Box::new(Renew {
                caller: acquire.request.caller.clone(),
                name: Some(name),
                target: Target::Lease(lease),
                ttl: None,
                note: None,
                attributes: Attributes::default(),
            }))
        };
        let step = delivers.then_some(MultiLockStep::Deliver(acquire.attempt, lease));
        let held = &acquire.names[..acquire.held];
        let visit = self.visit(held, step, renewal, |_, _| OnRefusal::Stop).await?;
        acquire.valid_until = visit.valid_until.unwrap_or_default();
        Ok(visit.refusal.map_or(Ok(()), |(_, refusal)| Err(Box::new(refusal_of_acquire(*refusal)))))
    }

    fn queued_reply(
        self: &Arc<Self>,
        mut acquire: MultiLockAcquire,
        index: usize,
        reply: Reply,
    ) -> Reply {
        let (Answer::Queued(queued), Some(outcome)) = (reply.answer, reply.outcome) else {
            unreachable!("the caller passes queued replies only")
        };
        let (sender, receiver) = oneshot::channel();
        let at = Mutex::new((acquire.names[index].clone(), queued.ticket));
        let progress = Arc::new(MultiLockProgress { at, may_return: AtomicBool::new(false) });
        let reported = Outcome::new(self.clone(), WaitTarget::Several(progress.clone()), receiver);
        acquire.reported_wait = Some((queued.waited, self.context.now()));
        let queued = acquire.with_client_request_id(queued);
        let locks = self.clone();
        let acquiring =
            async move { locks.acquire_rest(acquire, progress, (index, outcome), sender).await };
        self.context.spawn(acquiring);
        Reply { answer: Answer::Queued(queued), outcome: Some(reported) }
    }

    async fn acquire_rest(
        self: Arc<Self>,
        mut acquire: MultiLockAcquire,
        progress: Arc<MultiLockProgress>,
        (mut index, mut outcome): (usize, Outcome),
        mut sender: oneshot::Sender<Result<Settled, Superseded>>,
    ) {
        let mut is_connected = true;
        loop {
            let settled = tokio::select! {
                biased;
                settled = &mut outcome => settled,
                () = self.context.sleep(acquire.renewal_interval()), if !acquire.has_session() => match self.renew_held(&mut acquire, false).await {
                    Ok(Err(refusal)) => {
                        let _ = self.undo(&acquire).await;
                        return self.end_refused_wait(&acquire, refusal, sender).await;
                    }
                    // A failed renewal is repeated. The final renewal detects a lost lock.
                    Ok(Ok(())) | Err(_) => continue,
                },
                () = sender.closed(), if is_connected => {
                    let may_return = acquire.may_return(&progress);
                    // In a session the request stays queued as long as the session lives.
                    if may_return && acquire.has_session() {
                        is_connected = false;
                        continue;
                    }
                    outcome.leave(may_return);
                    return self.undo_after_grace(&acquire, may_return).await;
                }
            };
            match settled {
                Ok(Settled::Granted(granted)) => acquire.add_grant(*granted),
                Ok(Settled::Refused(refusal)) => {
                    let _ = self.undo(&acquire).await;
                    return self.end_refused_wait(&acquire, refusal, sender).await;
                }
                Err(superseded) => return drop(sender.send(Err(superseded))),
            }
            let ended = match self.acquire_from(&mut acquire, index + 1).await {
                Ok(Ok(Answer::Granted(granted))) => Settled::Granted(granted),
                Ok(Ok(Answer::Refused(refusal))) => {
                    return self.end_refused_wait(&acquire, refusal, sender).await;
                }
                Ok(Err((next, Reply { answer: Answer::Queued(queued), outcome: Some(more) }))) => {
                    *progress.at.lock() = (acquire.names[next].clone(), queued.ticket);
                    (index, outcome) = (next, more);
                    continue;
                }
                // The outcome may be unknown. `Superseded` ends the wait without a result, which the client gets by
                // repeating the request.
                Err(_) => return drop(sender.send(Err(Superseded))),
                Ok(_) => Settled::Refused(Box::new(cancelled())),
            };
            let may_return = acquire.may_return(&progress);
            let is_undelivered = matches!(sender.send(Ok(ended)), Err(Ok(Settled::Granted(_))));
            if is_undelivered && !(may_return && acquire.has_session()) {
                self.undo_after_grace(&acquire, may_return).await;
            }
            return;
        }
    }

    /// A client that has disconnected repeats its request, and that attempt is refused, too.
    async fn end_refused_wait(
        self: &Arc<Self>,
        acquire: &MultiLockAcquire,
        refusal: Box<Refusal>,
        sender: oneshot::Sender<Result<Settled, Superseded>>,
    ) {
        if !sender.is_closed() {
            let undone = self.undo_all_attempts(acquire, &refusal).await;
            drop(sender.send(undone.map(|()| Settled::Refused(refusal)).map_err(|_| Superseded)));
        }
    }

    /// Releases what any attempt of a refused request has left, since its client will not return for it.
    async fn undo_all_attempts(
        self: &Arc<Self>,
        acquire: &MultiLockAcquire,
        refusal: &Refusal,
    ) -> Result<(), SubmitError> {
        let may_have_parts = match refusal {
            // Without a wait, an earlier attempt can only have had an unknown outcome, and then the client cancels.
            Refusal::Held(_) => !acquire.request.wait.is_zero(),
            Refusal::TimedOut(_) | Refusal::Deadlock(_) => true,
            Refusal::RequestFinished { .. } => true,
            // The ID may belong to another request, or the session to another client.
            _ => false,
        };
        if !(may_have_parts && acquire.is_named) {
            return Ok(());
        }
        let undo = |(index, name)| {
            let step = MultiLockStep::Refused(Box::new(acquire.part(index, self.context.now())));
            self.submit_step(name, Command::Tick, Some(step))
        };
        let replies = join_all(acquire.names.iter().enumerate().map(undo)).await;
        if replies.iter().all(Result::is_ok) { Ok(()) } else { Err(SubmitError::Unknown) }
    }

    /// Releases what this attempt acquired, except for what another attempt of the same request has taken over. After
    /// a failure the rest expires. In a session, which may live long, the release is repeated in the background.
    async fn undo(self: &Arc<Self>, acquire: &MultiLockAcquire) -> Result<(), SubmitError> {
        // The first lock that is not held may have been queued, or granted without a response.
        let names: Vec<LockName> = acquire.names.iter().take(acquire.held + 1).cloned().collect();
        let lease = acquire.lease();
        let result = self.undo_once(acquire.attempt, &lease, &names).await;
        if let (Err(_), Life::Session(handle)) = (&result, acquire.request.life) {
            let (locks, attempt) = (self.clone(), acquire.attempt);
            self.context.spawn(async move {
                while locks.may_retry_undo(&handle).await {
                    if locks.undo_once(attempt, &lease, &names).await.is_ok() {
                        return;
                    }
                }
            });
        }
        result
    }

    /// Stops at a lock that another attempt has delivered, because nothing would release it if the rest were undone.
    async fn undo_once(
        self: &Arc<Self>,
        attempt: u64,
        lease: &[u8; 32],
        names: &[LockName],
    ) -> Result<(), SubmitError> {
        let mut result = Ok(());
        for name in names {
            let step = Some(MultiLockStep::Undo(attempt));
            // A step travels with a command, and `Tick` is the one that only advances the time.
            if self.submit_step(name, Command::Tick, step).await.is_err() {
                result = Err(SubmitError::Unknown);
            }
            if !is_redis_lease(lease) && self.is_delivered(name, lease) {
                break;
            }
        }
        result
    }

    fn is_delivered(&self, name: &LockName, lease: &[u8; 32]) -> bool {
        let Some(entry) = self.known_entry(name) else { return false };
        let summary = &entry.state.lock().summary;
        let ticket = summary.state.ticket_of_lease(lease);
        ticket.is_some_and(|it| !summary.metadata.undelivered().contains(&it.id))
    }

    /// Waits for the retry interval. Returns false if the session has ended, which frees its locks, or this process
    /// stops.
    async fn may_retry_undo(&self, handle: &SessionHandle) -> bool {
        self.context.sleep(UNDO_RETRY_INTERVAL).await;
        !self.context.health.is_stopping()
            && !matches!(self.sessions.check(&Flow::EXPIRY.into(), handle).await, Ok(Err(_)))
    }

    /// Undoes a request whose client has disconnected. A client that can return has some seconds to do so.
    async fn undo_after_grace(self: &Arc<Self>, acquire: &MultiLockAcquire, may_return: bool) {
        if may_return {
            self.context.sleep(limits::WAITER_GRACE).await;
        }
        // What cannot be released expires.
        let _ = self.undo(acquire).await;
    }
}

impl MultiLockAcquire {
    fn acquire_step(&self) -> MultiLockStep {
        MultiLockStep::Acquire(Some(self.attempt), self.names.clone())
    }

    fn has_session(&self) -> bool {
        matches!(self.request.life, Life::Session(_))
    }

    /// Whether the client knows the request id and can repeat the request.
    fn may_return(&self, progress: &MultiLockProgress) -> bool {
        self.is_named || progress.may_return.load(Ordering::Relaxed)
    }

    /// The request for the single lock at `index`, with the time that is left to wait.
    fn part(&self, index: usize, now: Moment) -> Acquire {
        let wants = self.request.wants.iter().filter(|want| want.name == self.names[index]);
        let wait = self.until.since(now);
        // All locks share one lease. If an earlier attempt has acquired the first lock, it is that attempt's lease.
        let known = self.granted.as_ref().and_then(|granted| granted.lease);
        let lease = known.map_or(self.request.lease, tenure_core::LeaseRecord::Plain);
        // An owner that already holds one of the locks is refused, as it is by the built-in storage.
        let reentrant = false;
        Acquire { wants: wants.cloned().collect(), wait, lease, reentrant, ..self.request.clone() }
    }

    fn add_grant(&mut self, granted: Granted) {
        match &mut self.granted {
            Some(whole) => merge_grants(whole, granted),
            None => self.granted = Some(granted),
        }
        self.held += 1;
    }

    fn ttl(&self) -> Duration {
        self.granted.as_ref().map_or(limits::TTL_MAX, |granted| granted.ttl)
    }

    /// The hash of the lease that all locks share; see [`Self::part`].
    fn lease(&self) -> [u8; 32] {
        let known = self.granted.as_ref().and_then(|granted| granted.lease);
        known.map_or_else(|| self.request.lease.hash(), |lease| lease.hash())
    }

    fn renewal_interval(&self) -> Duration {
        self.ttl() / 3
    }

    /// The complete grant, with the locks in the order of the request and the shortest remaining TTL. `None`: no time
    /// is left.
    fn answer(&mut self, now: Moment) -> Option<Answer> {
        let mut granted = self.granted.take().expect("at least one lock was asked for");
        let index = |name: &LockName| self.request.wants.iter().position(|want| want.name == *name);
        granted.locks.sort_by_key(|lock| index(&lock.name));
        if let Some((waited, then)) = self.reported_wait {
            granted.waited = waited + now.since(then);
        }
        granted.expires_at = granted.now + self.valid_until.since(now);
        // With zero, this only checks that time is left.
        age_answer(Answer::Granted(Box::new(granted)), Duration::ZERO)
    }

    fn with_client_request_id(&self, queued: Queued) -> Queued {
        match &self.request.request {
            RequestName::Client(request) => Queued { request: request.clone(), ..queued },
            RequestName::Unnamed => queued,
        }
    }
}

fn cancelled() -> Refusal {
    let ended = tenure_core::Ended::Cancelled;
    Refusal::RequestFinished { ended, token: None, force: None }
}

/// If a request loses one of its locks before it has all of them, the request is finished. A repetition would get that answer, too.
fn refusal_of_acquire(of_renewal: Refusal) -> Refusal {
    let Refusal::Lost(Lost { reason, token, .. }) = of_renewal else { return of_renewal };
    let ended = match reason {
        LostReason::Expired => Ended::Expired,
        LostReason::SessionEnded(_) => Ended::SessionEnded,
        LostReason::Broken(_) => Ended::Broken,
        LostReason::HandedOver => Ended::HandedOver,
        LostReason::Unknown => Ended::Over,
    };
    Refusal::RequestFinished { ended, token, force: reason.force().cloned() }
}
