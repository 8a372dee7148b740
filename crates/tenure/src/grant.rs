//! The user's side of a grant.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tenure_api::{Mode, Seconds};
use tenure_core::{Lease, LockName, Note, Owner as OwnerText, RequestId, SessionHandle, Token};
use tenure_runtime::Moment;

use crate::error::{Error, GrantError, Loss, LossReason, Refusal, ReleaseError};
use crate::internal::acquire::Granted;
use crate::internal::call::Call;
use crate::internal::calls::Renew;
use crate::internal::cleanup::run::RunSession;
use crate::internal::lease::{
    GrantId, HeldGrant, LeaseKind, LeaseMachine, Phase, SharedLease, Validity, keeper,
};
use crate::internal::open_work::{Holding, Registration};
use crate::internal::release::release;
use crate::internal::thread::Running;
use crate::internal::{ClientHandle, Denied, Failure, random};
use crate::recall::Recall;
use crate::run_outcome::RunOutcome;
use crate::session::Session;
use crate::stop::Stop;
use crate::text::IntoText;

mod calls;
pub(crate) mod handle;
pub(crate) mod upgrade;

use handle::GrantHandle;
use upgrade::UpgradeError;

/// Whether a grant is still valid.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum State {
    /// It is valid.
    Held {
        /// For at least this long, even if the server cannot be reached any more.
        for_sure: Duration,
    },
    /// It is valid, but a renewal is overdue.
    Jeopardy {
        /// For at least this long, even if the server cannot be reached any more.
        for_sure: Duration,
    },
    /// It is lost and stays lost.
    Lost(Loss),
}

/// One lock that this program holds, or several that were acquired together. The library keeps it valid. It may move
/// to any thread. Dropping it releases it in the background; [`release`](Grant::release) also returns the result.
///
/// A lock cannot stop a program that was paused. Only the guarded resource can, by refusing each
/// [`token`](Grant::token) that is lower than the highest it has seen.
#[must_use = "dropping a grant releases it in the background"]
pub struct Grant {
    name: LockName,
    full_name: LockName,
    tokens: BTreeMap<LockName, Token>,
    owner: OwnerText,
    request: RequestId,
    pub(crate) held: Arc<HeldGrant>,
    pub(crate) client: Arc<ClientHandle>,
    /// Whether the server may still have it.
    needs_release: bool,
    /// If it is the lock of a scheduled job. The report of the outcome then takes the place of the release.
    run: Option<Box<RunSession>>,
    _guards: Box<Guards>,
}

/// What lasts as long as a grant.
struct Guards {
    _in_client: Registration,
    /// A session ends with its last handle.
    _in_session: Option<(Registration, Session)>,
    _at_most: Option<Running<()>>,
}

/// The settings of a request that concern only the library.
#[derive(Default)]
pub(crate) struct GrantOptions {
    /// When the call began; `None`: it does not wait for a lock.
    pub(crate) began: Option<Moment>,
    pub(crate) is_reentrant: bool,
    pub(crate) at_most: Option<Duration>,
    pub(crate) session: Option<Session>,
    /// The grants in whose work it is acquired.
    pub(crate) outer: Vec<Arc<HeldGrant>>,
    pub(crate) run: Option<Box<RunSession>>,
}

impl Guards {
    /// Fails if the client or the session is being closed.
    fn new(
        client: &ClientHandle,
        held: &Arc<HeldGrant>,
        session: Option<Session>,
        at_most: Option<Duration>,
    ) -> Result<Self, Failure> {
        let holding = || Holding::Grant(held.clone());
        let in_session = session.as_ref().map(|session| session.work().add(holding()));
        let end_after = |span| client.start(|client| calls::end_after(client, held.clone(), span));
        Ok(Guards {
            _in_client: client.work.add(holding())?,
            _in_session: in_session.transpose()?.zip(session),
            _at_most: at_most.map(end_after),
        })
    }
}

impl fmt::Debug for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Grant")
            .field("name", &self.name)
            .field("token", &self.token())
            .finish_non_exhaustive()
    }
}

impl Grant {
    /// Keeps the locks of an answer valid from now on. `name` is one of them.
    pub(crate) fn keep(
        client: Arc<ClientHandle>,
        granted: Granted,
        name: LockName,
        options: GrantOptions,
    ) -> Result<Self, Failure> {
        let Granted { answer, validity, session, number, mut pending } = granted;
        let tokens: BTreeMap<_, _> = answer.tokens().into_iter().collect();
        let Some(secret) = answer.lease.filter(|_| tokens.contains_key(&name)) else {
            return Err(Failure::NotUnderstood(
                "the server granted a lock, but sent no lease or another lock's name".into(),
            ));
        };
        let full_name = client.namespace.full(&name).map_err(Failure::Refused)?;
        let lease = match &session {
            Some(session) => session.lease.clone(),
            None => SharedLease::new(
                client.runtime.clone(),
                LeaseKind::Grant,
                answer.ttl.get(),
                client.options.grace_for(answer.ttl.get()),
                validity,
            ),
        };
        let entry = lease.add(named_first(&name, &tokens), validity);
        if let Some(number) = &number {
            lease.update(|lease, _| lease.set_number(entry.id, number.get()));
        }
        let number = number.into();
        let release_id = options.is_reentrant.then(|| random::request_id(&*client.runtime));
        let outer = options.outer.into();
        let only_name = (tokens.len() == 1).then(|| name.clone());
        let waited = options.began.map_or(Duration::ZERO, |began| client.now().since(began));
        let held = Arc::new(HeldGrant {
            waited,
            entry,
            secret,
            only_name,
            release_id,
            session,
            number,
            outer,
        });
        let _guards = Box::new(Guards::new(&client, &held, options.session, options.at_most)?);
        pending.settle();
        if held.session.is_none() {
            keeper::keep_grant(&client, &held);
        }
        let (owner, request, run) = (answer.owner, answer.request_id, options.run);
        Ok(Grant {
            name,
            full_name,
            tokens,
            owner,
            request,
            held,
            client,
            needs_release: run.is_none(),
            run,
            _guards,
        })
    }

    /// The lock; of several the one named first.
    pub fn name(&self) -> &LockName {
        &self.name
    }

    /// The name with the prefix of the URL, which is the same for all clients. Give this one to a guard.
    pub fn full_name(&self) -> &LockName {
        &self.full_name
    }

    /// The fencing token for the guarded resource. It is higher than those of all earlier grants of the lock.
    pub fn token(&self) -> Token {
        self.tokens[&self.name]
    }

    /// The tokens of all its locks.
    pub fn tokens(&self) -> &BTreeMap<LockName, Token> {
        &self.tokens
    }

    /// The time from the call to its grant, by this program's clock. Zero after [`resume`](crate::Tenure::resume).
    pub fn waited(&self) -> Duration {
        self.held.waited
    }

    /// The secret that proves ownership. A program that has it can release the lock.
    pub fn lease(&self) -> Lease {
        self.held.secret
    }

    /// The owner that the lock was acquired for; see [`Request::owner`](crate::Request::owner).
    pub fn owner(&self) -> &OwnerText {
        &self.owner
    }

    /// The handle of its session; `None` if it has its own [ttl](crate::Request::ttl). The handle is a secret: a
    /// program that has it can act for the session.
    pub fn session(&self) -> Option<SessionHandle> {
        self.held.session.as_ref().map(|session| session.handle)
    }

    /// The TTL of its session, or its own.
    pub fn ttl(&self) -> Duration {
        self.held.entry.lease.ttl
    }

    /// The time that the run of a [scheduled job](crate::Tenure::scheduled) is for, also if it is early, late or
    /// repeated. `None` for a job with an interval, and for other locks.
    pub fn scheduled_at(&self) -> Option<SystemTime> {
        self.run.as_ref()?.scheduled_at
    }

    /// Whether it is valid now, and for how long at least. The library counts the time from when it sent the last
    /// request, with a clock that also runs while the machine sleeps. The grant ends a [grace](crate::Connect::grace)
    /// earlier here than at the server.
    pub fn state(&self) -> State {
        state_of(&self.held).expect("a grant is not released while its user has it")
    }

    /// Resolves when the work has to stop, with the first reason: the grant is lost or recalled, the connection is being
    /// closed, or the same happens to an [outer lock](crate::Request::under). Never resolves if the grant is released
    /// before.
    pub fn stopped(&self) -> impl Future<Output = Stop> + Send + 'static {
        self.held.clone().stopped()
    }

    /// The result of [`stopped`](Grant::stopped), if there is one yet.
    pub fn stop_notice(&self) -> Option<Stop> {
        self.held.stop_notice()
    }

    /// Resolves when the grant is lost: as soon as the server reports it, and at the latest when the grant was not
    /// renewed in time. Never resolves if the grant is released before.
    pub fn lost(&self) -> impl Future<Output = Loss> + Send + 'static {
        let held = self.held.clone();
        async move { held.loss(held.entry.lost().await) }
    }

    /// Resolves when an operator requests that the grant is released soon, with the latest request. The grant stays
    /// valid; release it when you can.
    pub fn recalled(&self) -> impl Future<Output = Recall> + Send + 'static {
        self.next_recall(None)
    }

    /// Resolves when there is another request than `known`: a more urgent one, or one with another reason.
    pub fn recalled_again(&self, known: &Recall) -> impl Future<Output = Recall> + Send + use<> {
        self.next_recall(Some(known.clone()))
    }

    fn next_recall(&self, known: Option<Recall>) -> impl Future<Output = Recall> + Send + use<> {
        let held = self.held.clone();
        async move {
            let is_new = |recall: &&Recall| Some(*recall) != known.as_ref();
            held.entry
                .wait_for(|lease, _| lease.latest_recall(held.entry.id).filter(is_new).cloned())
                .await
        }
    }

    /// Resolves after the next renewal or when the grant is lost, with the state after that. Never resolves if the grant
    /// is released before.
    pub fn renewed(&self) -> impl Future<Output = State> + Send + 'static {
        let held = self.held.clone();
        async move {
            tokio::select! {
                biased;
                _ = held.entry.lost() => {}
                () = held.entry.lease.extended_beyond(held.entry.lease.validity()) => {}
            }
            match state_of(&held) {
                Some(state) => state,
                None => std::future::pending().await,
            }
        }
    }

    /// Runs `work` while the grant is valid. If it or an [outer lock](crate::Request::under) is lost, `work` is dropped
    /// before another client can get the lock. This works only at an `await`: code that blocks its thread cannot be
    /// stopped.
    pub async fn protect<F: Future>(&self, work: F) -> Result<F::Output, Loss> {
        self.held.protect(work).await
    }

    /// Replaces the note that others see, 1,024 bytes at most.
    pub async fn set_note(&self, note: impl IntoText<Note>) -> Result<(), GrantError> {
        let note = note.into_text().map_err(|why| Error::from(Refusal::text("note", &why)))?;
        let mut body = self.held.renewal();
        body.note = Some(note);
        self.call(Renew(body)).await?;
        Ok(())
    }

    /// Sends a call about this grant until it is answered or the grant is lost.
    async fn call<C: Call>(&self, call: C) -> Result<C::Answer, GrantError> {
        let held = self.held.clone();
        let answer = self
            .client
            .start_inline(|client| async move { calls::while_held(&client, &held, &call).await });
        answer.await?.map_err(|failure| self.error(failure))
    }

    /// The error for the caller. If the failure means that the grant is lost, this records the loss.
    fn error(&self, failure: Failure) -> GrantError {
        match failure.loss_reason() {
            Some(reason) => GrantError::Lost(self.held.lose(reason)),
            None => GrantError::Other(failure.into()),
        }
    }

    fn update(&self, input: impl FnOnce(&mut LeaseMachine, GrantId)) {
        self.held.entry.lease.update(|lease, now| {
            lease.advance_grant(self.held.entry.id, now);
            input(lease, self.held.entry.id);
        });
    }

    /// Makes an exclusive grant shared, at once and with the same token. If this fails, the grant is released.
    pub async fn downgrade(self) -> Result<Grant, GrantError> {
        match self.convert(Mode::Shared, Duration::ZERO).await? {
            Ok(_) => Ok(self),
            Err(failure) => Err(self.error(failure)),
        }
    }

    /// Makes a shared grant exclusive, with a new token. Waits up to `wait` for the other shared holders, ahead of
    /// the queue. Dropping the future releases the grant.
    pub async fn upgrade(mut self, wait: Duration) -> Result<Grant, UpgradeError> {
        #[cfg(feature = "simulation")]
        calls::inject_old_validity(&self.client, &self.held);
        self.update(LeaseMachine::begin_upgrade);
        let failure =
            match self.convert(Mode::Exclusive, wait).await.map_err(UpgradeError::Other)? {
                Ok((answer, validity)) => {
                    self.tokens.extend(answer.tokens());
                    let (entry, tokens) = (&self.held.entry, named_first(&self.name, &self.tokens));
                    entry.lease.update(|lease, now| lease.upgrade(entry.id, tokens, validity, now));
                    return Ok(self);
                }
                Err(failure) => failure,
            };
        Err(match (failure.denial().cloned(), self.error(failure)) {
            (Some(Denied::Held(held) | Denied::TimedOut(held)), _) => {
                UpgradeError::TimedOut { grant: self, held: Box::new(held) }
            }
            (Some(Denied::Deadlock(cycle)), _) => UpgradeError::Deadlock { grant: self, cycle },
            (_, GrantError::Lost(loss)) => UpgradeError::Lost(loss),
            (_, GrantError::Other(error)) => UpgradeError::Other(error),
        })
    }

    async fn convert(
        &self,
        mode: Mode,
        wait: Duration,
    ) -> Result<Result<(tenure_api::Grant, Validity), Failure>, Error> {
        self.client
            .start(|client| {
                calls::convert(
                    client,
                    self.held.clone(),
                    (self.name.clone(), self.token()),
                    mode,
                    wait,
                )
            })
            .await
    }

    /// Leaves the grant to another process, which continues it with [`Tenure::resume`](crate::Tenure::resume). From
    /// now on it is not renewed: it lasts for `good_for` (100 ms to 366 days), whatever happens to this program. A
    /// grant that belonged to a session leaves it and gets a new token. Dropping the future releases the grant.
    pub async fn into_handle(mut self, good_for: Duration) -> Result<GrantHandle, GrantError> {
        self.update(LeaseMachine::begin_release);
        let (mut tokens, mut lease) = (self.tokens.clone(), self.held.secret);
        if self.held.session.is_some() {
            let locks = named_first(&self.name, &tokens);
            let left = self
                .client
                .start(|client| calls::leave_session(client, self.held.clone(), locks, good_for));
            let (answer, mut pending) = left.await?.map_err(|failure| self.error(failure))?;
            let no_lease = || Error::NotUnderstood {
                why: "the server granted a lock, but sent no lease".into(),
            };
            (lease, tokens) =
                (answer.lease.ok_or_else(no_lease)?, answer.tokens().into_iter().collect());
            pending.settle();
        } else {
            let ttl = Some(Seconds(good_for));
            let mut body = self.held.renewal();
            body.ttl = ttl;
            self.call(Renew(body)).await?;
        }
        self.needs_release = false;
        Ok(GrantHandle::new(self.name.clone(), tokens, lease))
    }

    /// Ends the work without a release, for a caller that goes on with [`Tenure::raw`](crate::Tenure::raw). The lock
    /// is free at the latest when its session ends or its own TTL is over; `close` does not wait for it.
    pub fn into_lease(mut self) -> Lease {
        self.needs_release = false;
        if let Some(number) = self.held.number.lock().take() {
            number.detach();
        }
        if let Some(run) = self.run.take() {
            run.detach();
        }
        self.held.secret
    }

    /// Releases the grant and waits for the answer, at most for as long as the grant could have lasted.
    /// [`ReleaseError::Lost`]: it was lost before. Dropping the future releases the grant in the background.
    pub fn release(self) -> impl Future<Output = Result<(), ReleaseError>> + Send {
        self.finish(RunOutcome::Finished)
    }

    /// Like [`release`](Grant::release), but records the outcome if this is the lock of a [scheduled job](crate::Once).
    pub fn finish(
        mut self,
        outcome: RunOutcome,
    ) -> impl Future<Output = Result<(), ReleaseError>> + Send {
        self.set_outcome(outcome);
        self.end()
    }

    async fn end(mut self) -> Result<(), ReleaseError> {
        self.update(LeaseMachine::begin_release);
        if let Phase::Lost(reason) = self.held.entry.phase() {
            return Err(ReleaseError::Lost(self.held.loss(reason)));
        }
        let result = match self.send_release().await {
            Ok(()) => Ok(()),
            Err(GrantError::Lost(loss)) if loss.reason != LossReason::Unreachable => {
                Err(ReleaseError::Lost(loss))
            }
            Err(GrantError::Other(Error::SessionEnded(end))) => {
                Err(ReleaseError::Lost(self.held.lose((&end).into())))
            }
            Err(_) => return Err(ReleaseError::Unknown(self.request.clone())),
        };
        // The loss of one lock ends the wait for the answer, and the others may still be held.
        self.needs_release = result.is_err() && self.tokens().len() > 1;
        if let Some(run) = &mut self.run {
            run.report = None;
        }
        result
    }

    /// What a release reports, if this is the lock of a scheduled job.
    pub(crate) fn set_outcome(&mut self, outcome: RunOutcome) {
        if let Some(report) = self.run.as_mut().and_then(|run| run.report.as_mut()) {
            report.outcome = outcome;
        }
    }

    async fn send_release(&self) -> Result<(), GrantError> {
        if let Some(report) = self.run.as_ref().and_then(|run| run.report.as_ref()) {
            let delivered = self
                .client
                .start(|client| calls::report(client, self.held.clone(), report.clone()));
            return delivered.await?.map_err(|failure| self.error(failure));
        }
        let released = self.client.start_inline(|client| release(client, self.held.clone()));
        released.await?.map_err(|failure| self.error(failure))
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        self.update(LeaseMachine::finish);
        self.held.outer.lock().clear();
        if std::thread::panicking() {
            self.set_outcome(RunOutcome::Stopped("panic".to_owned()));
        }
        if self.needs_release {
            self.client.release_later(&self.held);
        }
        self.held.number.lock().take();
    }
}

/// `None`: it is released.
fn state_of(grant: &HeldGrant) -> Option<State> {
    let entry = &grant.entry;
    let (phase, for_sure, is_overdue) = entry.lease.read(|lease, now| {
        (
            lease.phase(entry.id, now),
            lease.time_left(entry.id, now),
            now >= lease.validity().overdue_at,
        )
    });
    match phase {
        Phase::Released => None,
        Phase::Lost(reason) => Some(State::Lost(grant.loss(reason))),
        _ if is_overdue => Some(State::Jeopardy { for_sure }),
        _ => Some(State::Held { for_sure }),
    }
}

/// The locks and tokens, with the lock that the grant is named after first.
fn named_first(name: &LockName, tokens: &BTreeMap<LockName, Token>) -> Vec<(LockName, Token)> {
    let mut locks: Vec<_> = tokens.iter().map(|(name, token)| (name.clone(), *token)).collect();
    locks.sort_by_key(|(lock, _)| lock != name);
    locks
}
