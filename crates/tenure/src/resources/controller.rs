//! Carries out operations on resources in another system, and continues those of programs that died.

use std::collections::HashMap;
use std::future::Future;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt;
use parking_lot::Mutex;
use tenure_api::{Code, OperationName};
use tenure_core::{Revision, Token};
use tokio::sync::{OwnedMutexGuard, Semaphore};

use super::{BeginError, Op, Resources, Work, WorkError};
use crate::error::Error;
use crate::internal::retry::{Backoff, jitter};
use crate::table::Row;

/// Default for [`Controller::parallel`].
const PARALLEL_DEFAULT: usize = 8;
/// Default for [`Controller::retry`].
const RETRY_DEFAULT: Duration = Duration::from_secs(60);
/// Longest time between two searches for orphans. Shorter by up to a half, so that programs do not search at the same
/// moment.
const ADOPT_INTERVAL_MAX: Duration = Duration::from_secs(10);

/// The operations of another system, for a [`Controller`].
///
/// **Each call must be idempotent.** It may be repeated with the same token, because an answer was lost. It may also be
/// repeated with a higher token, because the program that made it died before it could store the result. The other
/// system should refuse a token that is lower than the highest it has seen for the resource: nothing else stops a late
/// call of a program that was paused and replaced.
pub trait Backend<V>: Send + Sync + 'static {
    /// Creates a resource, and returns its value.
    fn create(
        &self,
        id: &str,
        value: &V,
        token: Token,
    ) -> impl Future<Output = Result<V, BackendError>> + Send;

    /// Changes a resource, and returns its new value. After a failure, `old` is the value of the last attempt.
    fn update(
        &self,
        id: &str,
        old: &V,
        new: &V,
        token: Token,
    ) -> impl Future<Output = Result<V, BackendError>> + Send;

    /// Deletes a resource. Succeeds if it does not exist.
    fn delete(
        &self,
        id: &str,
        value: &V,
        token: Token,
    ) -> impl Future<Output = Result<(), BackendError>> + Send;
}

/// The other system has not done it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackendError {
    /// Temporary: the call is repeated.
    #[error("{0}")]
    Passing(String),
    /// Permanent: the operation fails.
    #[error("{0}")]
    Final(String),
}

/// What to do with operations whose sessions have ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Policy {
    /// Complete them.
    #[default]
    Resume,
    /// Delete what was being created, and restore the old value of what was being changed. Deletions are completed.
    RollBack,
    /// Put the resource in `ERROR`, for a person to decide.
    Fail,
}

/// An operation was not carried out.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ControlError {
    /// It could not begin.
    #[error(transparent)]
    NotBegun(#[from] BeginError),
    /// The other system has not done it. The resource is in `ERROR` with this reason.
    #[error(
        "the operation failed, so the resource is in ERROR: {0} (fix the cause, then update or delete the resource)"
    )]
    Failed(String),
    /// The other system has done it, but the result could not be stored.
    #[error(transparent)]
    NotNoted(#[from] WorkError),
}

/// Carries out operations on resources in another system; see [`Resources::controller`].
#[derive(Debug)]
pub struct Controller<V, B> {
    resources: Resources<V>,
    backend: B,
    parallel: usize,
    permits: Semaphore,
    turns: Turns,
    retry: Duration,
    policy: Policy,
}

impl<V: Row + Sync> Resources<V> {
    /// A controller that carries out operations on these resources with `backend`.
    pub fn controller<B: Backend<V>>(&self, backend: B) -> Controller<V, B> {
        Controller {
            resources: self.clone(),
            backend,
            parallel: PARALLEL_DEFAULT,
            permits: Semaphore::new(PARALLEL_DEFAULT),
            turns: Turns::default(),
            retry: RETRY_DEFAULT,
            policy: Policy::default(),
        }
    }
}

impl<V: Row + Sync, B: Backend<V>> Controller<V, B> {
    /// Most calls to the other system at once. The default is 8.
    pub fn parallel(self, calls: usize) -> Self {
        let parallel = calls.max(1);
        Controller { parallel, permits: Semaphore::new(parallel), ..self }
    }

    /// How long an operation is repeated after temporary failures, with growing delays. Then it fails. The default is
    /// 60 s.
    pub fn retry(self, at_most: Duration) -> Self {
        Controller { retry: at_most, ..self }
    }

    /// What to do with operations whose sessions have ended. The default is [`Policy::Resume`].
    pub fn on_orphan(self, policy: Policy) -> Self {
        Controller { policy, ..self }
    }

    /// Carries out an operation and stores its result. Operations on one resource are carried out in the order of these
    /// calls. Those of other programs come before or after, never in between.
    pub async fn apply(&self, op: Op<V>) -> Result<Revision, ControlError> {
        let _turn = self.turns.take(op.id()).await;
        let work = self.resources.begin(op).await?;
        self.carry_out(work).await
    }

    /// Adopts orphaned operations for as long as it is polled. Returns the first error that a retry does not solve.
    pub async fn run(&self) -> Error {
        loop {
            match self.adopt().await {
                Ok(_) | Err(Error::Unavailable { .. } | Error::Unknown { .. }) => {}
                Err(Error::Refused(refusal)) if refusal.code == Code::Limit => {}
                // The next search has a new session.
                Err(Error::SessionEnded(end)) if end != crate::SessionEnd::Closed => {}
                Err(error) => return error,
            }
            self.pause(jitter(ADOPT_INTERVAL_MAX, self.resources.client.runtime.random())).await;
        }
    }

    /// Adopts the operations that are orphaned now, by the [policy](Controller::on_orphan), and returns their number. After
    /// an error it stops searching, but completes the operations that it has begun.
    pub async fn adopt(&self) -> Result<usize, Error> {
        let orphans = self.resources.orphans().stream();
        let followed = orphans.map(|work| async move {
            // The status of the resource shows the result.
            let _settled = self.follow(work?).await;
            Ok::<_, Error>(())
        });
        let mut followed = std::pin::pin!(followed.buffer_unordered(self.parallel));
        let mut adopted = Ok(0);
        while let Some(followed) = followed.next().await {
            adopted = adopted.and_then(|works| followed.map(|()| works + 1));
        }
        adopted
    }

    async fn follow(&self, work: Work<V>) -> Result<Revision, ControlError> {
        match (self.policy, work.operation()) {
            (Policy::Fail, _) => Ok(work.fail("its owner died").await?),
            (Policy::RollBack, OperationName::Create) => {
                let id = work.id().to_string();
                let failed = work.fail("its owner died; it is being deleted").await?;
                // A program that has changed it since then needs it.
                self.apply(Op::delete(id).at(failed)).await
            }
            (Policy::RollBack | Policy::Resume, _) => self.carry_out(work).await,
        }
    }

    async fn carry_out(&self, work: Work<V>) -> Result<Revision, ControlError> {
        let _permit = self.permits.acquire().await.expect("permits are never closed");
        let runtime = &self.resources.client.runtime;
        let (began, mut backoff) = (runtime.now(), Backoff::default());
        loop {
            let why = match work.protect(self.call(&work)).await? {
                Ok(Some(value)) => return Ok(work.commit_as(&value).await?),
                Ok(None) => return Ok(work.commit().await?),
                Err(why) => why,
            };
            let pause = backoff.next(Duration::ZERO, runtime.random());
            let is_final = matches!(why, BackendError::Final(_));
            if is_final || runtime.now().since(began) + pause >= self.retry {
                work.fail(&why.to_string()).await?;
                return Err(ControlError::Failed(why.to_string()));
            }
            self.pause(pause).await;
        }
    }

    /// Calls the other system once. An orphaned operation may have to be undone instead.
    async fn call(&self, work: &Work<V>) -> Result<Option<V>, BackendError> {
        let (id, value, token) = (work.id().as_str(), work.value(), work.token());
        let is_undone = self.policy == Policy::RollBack && work.from().is_some();
        match (work.operation(), work.previous()) {
            (OperationName::Delete, _) => {
                self.backend.delete(id, value, token).await.map(|()| None)
            }
            (OperationName::Update, Some(old)) => {
                let (old, new) = if is_undone { (value, old) } else { (old, value) };
                self.backend.update(id, old, new, token).await.map(Some)
            }
            _ => self.backend.create(id, value, token).await.map(Some),
        }
    }

    async fn pause(&self, pause: Duration) {
        // An error means that the connection was closed: then the next call fails.
        let _closed = self.resources.client.sleep(pause).await;
    }
}

/// A lock for each resource, so that operations keep their order.
#[derive(Debug, Default)]
struct Turns(Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>);

impl Turns {
    /// Waits for all earlier operations on the same resource.
    async fn take(&self, id: &str) -> OwnedMutexGuard<()> {
        let turn = {
            let mut turns = self.0.lock();
            turns.retain(|_, turn| turn.strong_count() > 0);
            let known = turns.get(id).and_then(Weak::upgrade);
            known.unwrap_or_else(|| {
                let turn = Arc::default();
                turns.insert(id.to_owned(), Arc::downgrade(&turn));
                turn
            })
        };
        turn.lock_owned().await
    }
}
