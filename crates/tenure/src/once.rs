//! Tasks that run at most once per interval, whichever program tries.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{BadText, LockName, Note};

use crate::error::{AcquireError, Error, Held, Refusal, RunError};
use crate::grant::Grant;
use crate::internal::ClientHandle;
use crate::request::{Attempt, Request, Wanted};
use crate::text::IntoText;

/// A task that runs at most once per interval, in one of all programs; see [`Tenure::once`](crate::Tenure::once). The
/// next run is possible after nine tenths of the interval, so that the jitter of a timer does not skip one.
#[must_use = "nothing runs before `run`"]
#[derive(Debug, Clone)]
pub struct Once<'a> {
    client: &'a Arc<ClientHandle>,
    name: Result<LockName, Refusal>,
    every: Duration,
    note: Option<Result<Note, Refusal>>,
}

/// The result of [`Once::run`].
#[derive(Debug)]
pub enum Turn<T> {
    /// The task has run, with this result.
    Ran(T),
    /// Another program runs the task, or has run it within the interval.
    Skipped(Held),
}

impl<'a> Once<'a> {
    pub(crate) fn new(
        client: &'a Arc<ClientHandle>,
        name: Result<LockName, BadText>,
        every: Duration,
    ) -> Self {
        let name = name.map_err(|why| Refusal::text("name", &why));
        Once { client, name, every, note: None }
    }

    /// A note for people who look at the lock, 1,024 bytes at most.
    pub fn note(mut self, text: impl IntoText<Note>) -> Self {
        self.note = Some(text.into_text().map_err(|why| Refusal::text("note", &why)));
        self
    }

    /// Acquires the lock of the task if no program has run it within the interval. The interval begins now, whatever
    /// happens to the task.
    pub async fn try_acquire(self) -> Result<Attempt, Error> {
        self.request()?.try_acquire().await
    }

    /// Runs `work` if no program has done so within the interval. If the lock is lost, `work` is dropped as by
    /// [`Grant::protect`].
    pub async fn run<T>(self, work: impl AsyncFnOnce(&Grant) -> T) -> Result<Turn<T>, RunError> {
        let grant = match self.try_acquire().await.map_err(AcquireError::from)? {
            Attempt::Granted(grant) => grant,
            Attempt::Held(held) => return Ok(Turn::Skipped(held)),
        };
        let done = grant.protect(work(&grant)).await?;
        drop(grant);
        Ok(Turn::Ran(done))
    }

    fn request(&self) -> Result<Request<'a>, Error> {
        let wanted = Wanted::exclusive(self.name.clone()?);
        let request = Request::new(self.client, [wanted]).at_least(self.every.mul_f64(0.9));
        match &self.note {
            Some(note) => Ok(request.note(note.clone()?)),
            None => Ok(request),
        }
    }
}
