//! Tasks that run at most once per interval, whichever program tries.

use std::sync::Arc;
use std::time::Duration;

use tenure_api::RenewRequest;
use tenure_core::{BadText, JOB, LockName, Note};

use crate::error::{AcquireError, Error, Held, Refusal, RunError};
use crate::grant::Grant;
use crate::internal::ClientHandle;
use crate::internal::calls::Renew;
use crate::owner::Owner;
use crate::request::{Attempt, Request, Wanted};
use crate::text::IntoText;

/// How long the library tries to mark a run as stopped, even if its grant is lost.
const STOP_NOTE_TIME_MIN: Duration = Duration::from_secs(1);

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
    /// [`Grant::protect`]. The history shows a run as stopped if `work` panics or is dropped, and otherwise as
    /// finished.
    pub async fn run<T>(self, work: impl AsyncFnOnce(&Grant) -> T) -> Result<Turn<T>, RunError> {
        self.run_and_report(work, |_| false).await
    }

    /// Like [`run`](Once::run), but the history shows the run as failed if `work` returns an error.
    pub async fn try_run<T, E>(
        self,
        work: impl AsyncFnOnce(&Grant) -> Result<T, E>,
    ) -> Result<Turn<Result<T, E>>, RunError> {
        self.run_and_report(work, Result::is_err).await
    }

    async fn run_and_report<T>(
        self,
        work: impl AsyncFnOnce(&Grant) -> T,
        has_failed: fn(&T) -> bool,
    ) -> Result<Turn<T>, RunError> {
        let client = self.client;
        let note = self.note.clone().and_then(Result::ok).or_else(|| client.options.note.clone());
        let note = note.unwrap_or_else(|| Note::cleaned(""));
        let grant = match self.try_acquire().await.map_err(AcquireError::from)? {
            Attempt::Granted(grant) => grant,
            Attempt::Held(held) => return Ok(Turn::Skipped(held)),
        };
        let mut run = OpenRun { client, grant: Some(grant), note };
        let grant = run.grant.as_ref().expect("it was just set");
        let done = grant.protect(work(grant)).await?;
        if has_failed(&done) {
            // It fails only if the lock is lost; the history then shows the run as stopped.
            drop(grant.set_note(run.note.failed(None)).await);
        }
        run.grant = None;
        Ok(Turn::Ran(done))
    }

    fn request(&self) -> Result<Request<'a>, Error> {
        let wanted = Wanted::exclusive(self.name.clone()?);
        let request = Request::new(self.client, [wanted]).at_least(self.every.mul_f64(0.9));
        let request = request.owner(&Owner::new(&self.client.names, JOB));
        match &self.note {
            Some(note) => Ok(request.note(note.clone()?)),
            None => Ok(request),
        }
    }
}

/// Marks a run as stopped if it is dropped while it has its grant.
struct OpenRun<'a> {
    client: &'a ClientHandle,
    grant: Option<Grant>,
    note: Note,
}

impl Drop for OpenRun<'_> {
    fn drop(&mut self) {
        let Some(grant) = self.grant.take() else { return };
        let (lease, note) = (Some(grant.lease()), Some(self.note.stopped("cancelled")));
        let call = Renew(RenewRequest { lease, note, ..RenewRequest::default() });
        let client = Arc::clone(self.client);
        self.client.runtime.spawn(Box::pin(async move {
            // The server may still have a lost grant, and a release without the note counts as finished.
            let pointless =
                futures::future::join(grant.lost(), client.runtime.sleep(STOP_NOTE_TIME_MIN));
            drop(client.retry_until(&call, pointless).await);
        }));
    }
}
