//! A client of locks: a program that uses the Rust library. It acquires, holds, converts and ends grants, and reports to
//! the checker what the library tells it about them.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join;
use tenure::{
    AcquireError, Code, Error, Grant, GrantError, Loss, LossReason, ReleaseError, State, Tenure,
    UpgradeError, Wanted, simulation,
};
use tenure_core::{Claim, LockName, Token, Want};

use super::{Client, Companion, Ending, GrantLifetime, LockTask};
use crate::check::Belief;

/// How long after the end of a grant's validity `Grant::lost` may resolve in a run without pauses, in microseconds.
const LOSS_DELAY_MAX: u64 = 10_000;

/// The locks of a grant.
pub(super) type Tokens = BTreeMap<LockName, Token>;

impl Client {
    /// Does its tasks. It has no connection during a long rest.
    pub(super) async fn take_locks(&self) {
        loop {
            self.take_long_rest().await;
            let tenure = self.connect().await;
            while self.end_of_due_rest().is_none()
                && let Some(task) = self.next_task()
            {
                let rest = self.with_rng(|rng| rng.span(Duration::ZERO, Duration::from_secs(2)));
                self.node.sleep(rest).await;
                self.log(|| format!("begins {task:?}"));
                match (task.life, task.companion) {
                    (GrantLifetime::Raw, _) => self.use_raw_lease(&tenure, &task).await,
                    (_, Some(Companion::Caller)) => {
                        join(
                            self.use_grant(&tenure, task.clone()),
                            self.call_beside(&tenure, &task),
                        )
                        .await;
                    }
                    _ => drop(self.use_grant(&tenure, task).await),
                }
                self.journal.lock().task = None;
            }
            // What it cannot release expires.
            let _ = tenure.close().await;
            if self.end_of_due_rest().is_none() {
                break;
            }
        }
        self.journal.lock().is_done = true;
    }

    /// Connects the library, with a random TTL for its session.
    pub(super) async fn connect(&self) -> Tenure {
        let ttl = self.with_rng(|rng| self.limits.ttl(rng));
        self.deployment.connect(&self.node, self.url, ttl, self.limits.has_grace, self.bug).await
    }

    /// Returns the task from its journal, or a new one.
    fn next_task(&self) -> Option<LockTask> {
        let written_down = self.journal.lock().task.clone();
        if written_down.is_some() {
            return written_down;
        }
        let name = self.begin_task()?;
        let task = self.with_rng(|rng| LockTask::draw(rng, name, &self.limits));
        self.journal.lock().task = Some(task.clone());
        Some(task)
    }

    /// Returns `None` if the task ends early.
    pub(super) async fn use_grant(&self, tenure: &Tenure, mut task: LockTask) -> Option<()> {
        let mut request = tenure.locks(task.wants.iter().map(wanted));
        if task.life == GrantLifetime::Renewed {
            request = request.ttl(task.ttl);
        }
        let request = request.wait(task.wait).lock_delay(task.lock_delay).note(task.name.as_str());
        let acquiring = self.await_grant(&task, request.acquire());
        let mut grant = self.deployment.checker.acquiring(&task.name, acquiring).await?;
        // A pending future must not keep anything of a grant in effect after its conversion or its end.
        let _renewed = grant.renewed();
        if task.converts {
            self.hold(&task.wants, &grant, task.holds_for / 4).await?;
            grant = self.convert(&mut task, grant).await?;
        }
        if task.companion == Some(Companion::Script) {
            self.hold_for_script(&task, &grant).await?;
            task.wants[0].claim = Claim::Shared;
        } else {
            self.hold(&task.wants, &grant, task.holds_for).await?;
        }
        match task.ending {
            Ending::Release => self.release(grant).await,
            Ending::GiveUp => self.give_back(grant.tokens()),
            Ending::Forget | Ending::HandOver => self.hand_over(tenure, &task, grant).await?,
        }
        Some(())
    }

    /// Waits for the result of an acquire, or drops its future if the task says so.
    pub(super) async fn await_grant<G>(
        &self,
        task: &LockTask,
        acquiring: impl Future<Output = Result<G, AcquireError>>,
    ) -> Option<G> {
        let began = self.deployment.world.now();
        let acquired = match task.gives_up_after {
            None => acquiring.await,
            Some(patience) => tokio::select! {
                biased;
                acquired = acquiring => acquired,
                () = self.node.sleep(patience) => {
                    self.log(|| "gives up".to_owned());
                    return None;
                }
            },
        };
        if task.wait.is_zero() {
            self.deployment.checker.attempt_answered(self.number, began);
        }
        match acquired {
            Ok(grant) => return Some(grant),
            Err(AcquireError::Other(error)) if !is_finished(&error) => self.note_failure(&error),
            Err(refusal) => self.log(|| format!("is refused: {refusal}")),
        }
        None
    }

    /// Holds a grant for a while, and reports each change of its state. Returns `None` if it was lost.
    pub(super) async fn hold(&self, wants: &[Want], grant: &Grant, span: Duration) -> Option<()> {
        let end = self.node.now() + micros(span);
        let mut lost = pin!(grant.lost());
        let was_compared = simulation::is_compared(grant);
        let loss = loop {
            if was_compared && !simulation::is_compared(grant) {
                self.deployment.checker.said_to_be_released(grant.tokens());
            }
            let valid_until = match self.report_state(wants, grant) {
                Ok(valid_until) => valid_until,
                Err(loss) => break loss,
            };
            if self.node.now() >= end {
                return Some(());
            }
            tokio::select! {
                biased;
                loss = &mut lost => break loss,
                _ = grant.renewed() => {}
                () = self.node.sleep_until(end) => {}
                () = self.node.sleep_until(valid_until + LOSS_DELAY_MAX) => {
                    if !self.deployment.has_pauses && matches!(grant.state(), State::Lost(_)) {
                        let what = format!("{grant:?} is lost, but `lost` has not resolved");
                        self.deployment.checker.report("G1", what);
                    }
                }
            }
        };
        if loss.reason == LossReason::Unknown {
            self.deployment.checker.lost_for_unknown_reason(grant.tokens(), was_compared);
        }
        self.note_loss(grant.tokens(), &loss);
        // A response that arrives late must not bring the grant back.
        self.pause().await;
        let _ = self.report_state(wants, grant);
        None
    }

    /// Believes what `Grant::state` says. Returns until when the grant is valid, by the client's clock.
    fn report_state(&self, wants: &[Want], grant: &Grant) -> Result<u64, Loss> {
        let for_sure = match grant.state() {
            State::Held { for_sure } | State::Jeopardy { for_sure } => for_sure,
            State::Lost(loss) => return Err(loss),
            other => panic!("a new state of grants: {other:?}"),
        };
        let until = self.node.now() + micros(for_sure);
        self.believe(wants, grant.tokens(), grant.session().map(|session| session.id), until);
        Ok(until)
    }

    /// Believes to hold these locks until its own clock shows `until`.
    pub(super) fn believe(
        &self,
        wants: &[Want],
        tokens: &Tokens,
        session: Option<tenure::SessionId>,
        until: u64,
    ) {
        for want in wants {
            self.deployment.checker.believe(Belief {
                client: self.number,
                name: want.name.as_str().to_owned(),
                token: tokens[&want.name].get(),
                claim: want.claim,
                session,
                until: self.node.clock().true_time(until),
            });
        }
    }

    /// Upgrades or downgrades a grant, and stores the new mode in the task.
    async fn convert(&self, task: &mut LockTask, grant: Grant) -> Option<Grant> {
        let tokens = grant.tokens().clone();
        self.stop_believing(&tokens);
        let claim = &mut task.wants[0].claim;
        if *claim == Claim::Exclusive {
            *claim = Claim::Shared;
            return self.note_result(&tokens, grant.downgrade().await);
        }
        match grant.upgrade(task.wait).await {
            Ok(grant) => {
                self.deployment.world.count("upgrades");
                *claim = Claim::Exclusive;
                return Some(grant);
            }
            Err(UpgradeError::TimedOut { grant, .. } | UpgradeError::Deadlock { grant, .. }) => {
                return Some(grant);
            }
            Err(UpgradeError::Lost(loss)) => self.note_loss(&tokens, &loss),
            Err(error) => self.note_failure(&error),
        }
        None
    }

    pub(super) async fn release(&self, grant: Grant) {
        let (tokens, mut lost) = (grant.tokens().clone(), grant.lost().boxed());
        self.give_back(&tokens);
        match grant.release().await {
            // Its validity ended while the release was under way.
            Ok(()) if (&mut lost).now_or_never().is_some() => {}
            Ok(()) => {
                let checker = self.deployment.checker.clone();
                self.node.spawn(Box::pin(async move {
                    let loss = lost.await;
                    checker.report("G3", format!("a released grant is reported lost: {loss}"));
                }));
            }
            Err(ReleaseError::Lost(loss)) => self.note_loss(&tokens, &loss),
            Err(error) => self.note_failure(&error),
        }
    }

    /// Leaves a grant to another process, which the same client plays, or to none.
    async fn hand_over(&self, tenure: &Tenure, task: &LockTask, grant: Grant) -> Option<()> {
        let tokens = grant.tokens().clone();
        self.stop_believing(&tokens);
        let handle = self.note_result(&tokens, grant.into_handle(task.ttl).await)?;
        if task.ending == Ending::Forget {
            self.deployment.world.count("grants forgotten");
            return None;
        }
        self.pause().await;
        let grant = self.note_result(&tokens, tenure.resume(handle).await)?;
        self.hold(&task.wants, &grant, task.holds_for / 4).await?;
        self.release(grant).await;
        Some(())
    }

    pub(super) fn stop_believing(&self, tokens: &Tokens) {
        for (name, token) in tokens {
            self.deployment.checker.disbelieve(name.as_str(), token.get());
        }
    }

    /// The client is done with the locks, and asks the library to release them.
    pub(super) fn give_back(&self, tokens: &Tokens) {
        self.stop_believing(tokens);
        self.deployment.checker.given_back(tokens);
    }

    fn note_result<T>(&self, tokens: &Tokens, result: Result<T, GrantError>) -> Option<T> {
        match result {
            Ok(value) => return Some(value),
            Err(GrantError::Lost(loss)) => self.note_loss(tokens, &loss),
            Err(error) => self.note_failure(&error),
        }
        None
    }

    pub(super) fn note_loss(&self, tokens: &Tokens, loss: &Loss) {
        self.deployment.world.count("grants lost");
        self.log(|| format!("learns: {loss}"));
        self.deployment.checker.lost(self.number, tokens, loss);
    }

    pub(super) fn note_failure(&self, error: &dyn std::error::Error) {
        self.deployment.world.count("calls failed");
        self.log(|| format!("fails: {error}"));
        self.deployment.checker.call_failed(self.number, error);
    }

    pub(super) fn log(&self, line: impl FnOnce() -> String) {
        self.deployment.world.log(|| format!("client {} {}", self.number, line()));
    }
}

/// One lock of a request, as the library takes it.
fn wanted(want: &Want) -> Wanted {
    let name = want.name.clone();
    match want.claim {
        Claim::Exclusive => Wanted::exclusive(name),
        Claim::Shared => Wanted::shared(name),
        Claim::Permits { permits, weight } => Wanted::permits(name, permits).weight(weight),
    }
}

/// Whether the request has ended before this call, which is the answer to a late repetition or cancellation.
pub(super) fn is_finished(error: &Error) -> bool {
    matches!(error, Error::Refused(refusal) if refusal.code == Code::RequestFinished)
}

pub(super) fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).expect("a span of a run")
}
