//! Scheduled jobs: one run in each period, whichever program starts it.

use std::any::type_name;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join};
use tenure_api::{JobDue, JobStart, Seconds, StartJobRequest, WaitForJobRequest};
use tenure_core::marks::JOB;
use tenure_core::{BadText, Lease, LockName, Note, limits};
use tokio::sync::mpsc;

use crate::config::host_name;
use crate::error::{AcquireError, Error, Held, Refusal, RunError};
use crate::grant::{Grant, GrantOptions};
use crate::host_zone::{host_time_zone, utc_offsets};
use crate::internal::calls::WaitForJob;
use crate::internal::job_start::{JobNotice, Start};
use crate::internal::retry::rule::RetryRule;
use crate::internal::timeouts::HOLD_MAX;
use crate::internal::{ClientHandle, Failure, logging, nesting};
use crate::request::Attempt;
use crate::run_outcome::RunOutcome;
use crate::text::IntoText;

/// A start of a scheduled job; see [`Tenure::once`](crate::Tenure::once) and
/// [`Tenure::scheduled`](crate::Tenure::scheduled). Of all starts in a period, in all programs, the first one runs.
///
/// A start waits, at most until its period ends, if it is due while the job's lock is held, or if it could become a
/// [retry](Once::retries). [`wait`](Once::wait) limits that, and dropping its future gives it up.
#[must_use = "nothing runs before `run`"]
#[derive(Debug, Clone)]
pub struct Once<'a> {
    client: &'a Arc<ClientHandle>,
    name: Result<LockName, Refusal>,
    pub(crate) body: StartJobRequest,
    /// Replaces the zone of the machine.
    pub(crate) host_time_zone: Option<String>,
    ttl: Option<Duration>,
    note: Option<Result<Note, Refusal>>,
}

/// The result of [`Once::run`].
#[derive(Debug)]
#[must_use = "it has the result of the work, which may be an error"]
pub enum Turn<T> {
    /// The job has run, with this result.
    Ran(T),
    /// Another program runs the job, or has run it in this period.
    Skipped(Held),
}

impl<'a> Once<'a> {
    pub(crate) fn new(
        client: &'a Arc<ClientHandle>,
        name: Result<LockName, BadText>,
        body: StartJobRequest,
    ) -> Self {
        let name = name.map_err(|why| Refusal::text("name", &why));
        Once { client, name, body, host_time_zone: None, ttl: None, note: None }
    }

    /// A note for people who look at the lock, 1,024 bytes at most.
    pub fn note(mut self, text: impl IntoText<Note>) -> Self {
        self.note = Some(text.into_text().map_err(|why| Refusal::text("note", &why)));
        self
    }

    /// The time zone of the cron expression, such as `Europe/Berlin`. By default, a new job takes that of this
    /// machine, and an existing job keeps its own.
    pub fn time_zone(mut self, name: &str) -> Self {
        self.body.time_zone = Some(name.to_owned());
        self
    }

    /// Repeats the run of this period if it has not succeeded, and was repeated less than `count` times. 10 at most.
    pub fn retries(mut self, count: u32) -> Self {
        self.body.retries = Some(count);
        self
    }

    /// When the run is reported as hung. The default is the length of its period. This does not stop it.
    pub fn hung_after(mut self, span: Duration) -> Self {
        self.body.hung_after = Some(Seconds(span));
        self
    }

    /// How late the next run may begin before the job is reported as overdue, from 1 ms to 366 days. The default is half
    /// a period, and an hour at most.
    pub fn overdue_after(mut self, span: Duration) -> Self {
        self.body.overdue_after = Some(Seconds(span));
        self
    }

    /// The longest wait for the job's lock; zero returns at once. After it, the start is skipped with a warning.
    pub fn wait(mut self, limit: Duration) -> Self {
        self.body.wait = Some(Seconds(limit.min(limits::TTL_MAX)));
        self
    }

    /// Runs the job even if it is not due, unless it is running. The next scheduled run does not move.
    pub fn rerun(mut self) -> Self {
        self.body.rerun = Some(true);
        self
    }

    /// The TTL of the run's session. The default is 90 % of the period, from 15 s to 10 minutes, and at least the
    /// [TTL of the connection](crate::Connect::session_ttl).
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// The lease of locks whose holder waits for this run; see [`Request::under`](crate::Request::under).
    pub fn under(mut self, lease: Lease) -> Self {
        self.body.under = Some(lease);
        self
    }

    /// Begins a run if the job is due. End it with [`Grant::finish`]. [`Grant::release`] reports a success. If the
    /// grant is dropped, as by `?`, the run is recorded as stopped.
    pub async fn try_acquire(self) -> Result<Attempt, Error> {
        self.try_acquire_observed(|response| response.warning.into_iter().for_each(log_warning))
            .await
    }

    /// Like [`try_acquire`](Once::try_acquire), but passes each response to a start to `observe`, which has to show
    /// its `warning`.
    pub async fn try_acquire_observed(
        self,
        mut observe: impl FnMut(JobStart),
    ) -> Result<Attempt, Error> {
        self.try_acquire_with_notices(|notice| match notice {
            JobNotice::Response(response) => observe(*response),
            JobNotice::PlanWarning(text) => log_warning(text),
            JobNotice::TimeZone(_) => {}
        })
        .await
    }

    /// For the program `tenure`: like [`try_acquire`](Once::try_acquire), but logs nothing.
    #[doc(hidden)]
    pub async fn try_acquire_with_notices(
        self,
        mut observe: impl FnMut(JobNotice),
    ) -> Result<Attempt, Error> {
        let (client, (sender, mut notices)) = (self.client, mpsc::unbounded_channel());
        let start = self.start(sender)?;
        let observed = async {
            while let Some(notice) = notices.recv().await {
                observe(notice);
            }
        };
        let mut attempt = Attempt::of(join(client.start(|_| start), observed).await.0?)?;
        if let Attempt::Granted(grant) = &mut attempt {
            grant.set_outcome(RunOutcome::Stopped("dropped".to_owned()));
        }
        Ok(attempt)
    }

    /// Runs `work` if the job is due. If the lock is lost, `work` is dropped as by [`Grant::protect`]. The run is
    /// recorded as stopped if `work` panics or is dropped, and otherwise as finished. Work that can fail or has a result
    /// needs [`try_run`](Once::try_run):
    ///
    /// ```compile_fail,E0308
    /// # async fn example(job: tenure::Once<'_>) {
    /// let _ = job.run(async |_| std::fs::remove_file("report")).await;
    /// # }
    /// ```
    pub async fn run(self, work: impl AsyncFnOnce(&Grant)) -> Result<Turn<()>, RunError> {
        self.run_and_report(work, |()| RunOutcome::Finished).await
    }

    /// Like [`run`](Once::run), but the run is recorded as failed if `work` returns an error. Only the name of the
    /// error's type is stored, because its text can contain a secret.
    pub async fn try_run<T, E>(
        self,
        work: impl AsyncFnOnce(&Grant) -> Result<T, E>,
    ) -> Result<Turn<Result<T, E>>, RunError> {
        let outcome_of = |result: &Result<T, E>| match result {
            Ok(_) => RunOutcome::Finished,
            Err(_) => {
                RunOutcome::Failed { exit_status: None, detail: Some(type_name::<E>().into()) }
            }
        };
        self.run_and_report(work, outcome_of).await
    }

    /// Like [`try_run`](Once::try_run), but the first 120 bytes of the error's text are stored with the run and its
    /// incident. Others can read them, so the text must have no secret.
    pub async fn try_run_with_detail<T, E: Display>(
        self,
        work: impl AsyncFnOnce(&Grant) -> Result<T, E>,
    ) -> Result<Turn<Result<T, E>>, RunError> {
        let outcome_of = |result: &Result<T, E>| match result {
            Ok(_) => RunOutcome::Finished,
            // The alternate form of anyhow and eyre includes the causes.
            Err(error) => {
                RunOutcome::Failed { exit_status: None, detail: Some(format!("{error:#}")) }
            }
        };
        self.run_and_report(work, outcome_of).await
    }

    /// For `tenure schedule`: sends one wait for this job, and does not repeat it. Of `body`, only `after`, `hold` and
    /// `host_time_zone` are used.
    #[doc(hidden)]
    pub async fn poll_due(self, mut body: WaitForJobRequest) -> Result<JobDue, Error> {
        body.host = Some(self.host());
        (body.schedule, body.time_zone) = (self.body.schedule, self.body.time_zone);
        body.every = self.body.every;
        (body.retries, body.overdue_after) = (self.body.retries, self.body.overdue_after);
        body.hold.get_or_insert(Seconds(HOLD_MAX));
        let answer =
            self.client.retry(WaitForJob { name: self.name?, body }, RetryRule::Attempts(1));
        Ok(answer.await.map_err(Failure::of_repeatable)?)
    }

    /// For `tenure schedule`: the start that follows this response.
    #[doc(hidden)]
    pub fn following(mut self, due: &JobDue) -> Self {
        self.body.scheduler = Some(true);
        if self.body.every.is_some() { self } else { self.time_zone(&due.time_zone) }
    }

    fn host(&self) -> Note {
        self.body.host.clone().unwrap_or_else(|| Note::cleaned(&host_name()))
    }

    async fn run_and_report<T>(
        self,
        work: impl AsyncFnOnce(&Grant) -> T,
        outcome_of: fn(&T) -> RunOutcome,
    ) -> Result<Turn<T>, RunError> {
        let mut grant = match self.try_acquire().await.map_err(AcquireError::from)? {
            Attempt::Granted(grant) => grant,
            Attempt::Held(held) => return Ok(Turn::Skipped(held)),
        };
        grant.held.check().inspect_err(|_| grant.set_outcome(RunOutcome::NotBegun))?;
        grant.set_outcome(RunOutcome::Stopped("cancelled".to_owned()));
        let protected = grant.protect(async { work(&grant).await }).await;
        let done = protected
            .inspect_err(|_| grant.set_outcome(RunOutcome::Stopped("lock lost".to_owned())))?;
        let (job, outcome) = (grant.name().clone(), outcome_of(&done));
        if let Err(error) = grant.finish(outcome).await {
            logging::log(move || tracing::warn!(event = "outcome_not_recorded", %job, %error));
        }
        Ok(Turn::Ran(done))
    }

    /// The task for the library's thread. Its grant reports a run that has not begun.
    fn start(
        self,
        notices: mpsc::UnboundedSender<JobNotice>,
    ) -> Result<BoxFuture<'static, Result<Grant, Failure>>, Refusal> {
        let host = self.host();
        let (client, name, mut body) = (self.client.clone(), self.name?, self.body);
        body.note = self.note.transpose()?.or_else(|| client.options.note.clone());
        body.owner = Some(client.names.owner(JOB));
        body.host = Some(host);
        let lacks_zone = body.schedule.is_some() && body.time_zone.is_none();
        body.utc_offsets = if lacks_zone { body.utc_offsets.or_else(utc_offsets) } else { None };
        let host_time_zone =
            if lacks_zone { self.host_time_zone.or_else(host_time_zone) } else { None };
        let outer = nesting::outer_grants(body.under.and_then(|lease| client.work.find(lease)));
        let start = Start {
            client: Arc::clone(&**client),
            name: name.clone(),
            body,
            host_time_zone,
            ttl: self.ttl,
            wait_end: None,
            notices,
        };
        Ok(Box::pin(client.work.clone().run_request(async move {
            let began = Some(client.now());
            let (granted, run) = start.run().await?;
            let options =
                GrantOptions { began, outer, run: Some(Box::new(run)), ..GrantOptions::default() };
            Grant::keep(client, granted, name, options)
        })))
    }
}

fn log_warning(warning: String) {
    logging::log(move || tracing::warn!(event = "job_warning", warning));
}
