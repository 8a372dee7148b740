//! A client that starts scheduled jobs with the library. Sometimes it first waits until a job is due, takes the lock of a job
//! as a plain lock, reads a job, or allows a rerun.

use std::time::Duration;

use parking_lot::Mutex;
use tenure::api::{JobDue, JobOutcome, WaitForJobRequest};
use tenure::{AcquireError, Attempt, Error, Grant, Once, RunError, RunOutcome, Tenure, Turn};
use tenure_core::{Claim, Want};

use super::locks::Tokens;
use super::{Client, Ending, GrantLifetime, LOCKS, LockTask, lock};
use crate::check::{JOB_PERIOD, JobRequest};

/// The job with an interval, and the one with a calendar.
const JOBS: [&str; 2] = [LOCKS[0], LOCKS[1]];
/// Starts after the faults, one in each period, of which one must run. Dates differ by a few periods.
const FINAL_STARTS_MAX: usize = 12;
/// Polls after which a scheduler turns to another task.
const POLLS_MAX: usize = 4;

/// One start, and what its run does.
#[derive(Debug)]
struct JobTask {
    request: JobRequest,
    /// `None`: the one that the server proposes.
    ttl: Option<Duration>,
    wait: Option<Duration>,
    /// The response that a scheduler follows.
    due: Option<JobDue>,
    lasts: Duration,
    fails: bool,
}

impl Client {
    pub(super) async fn start_jobs(&self) {
        let tenure = self.connect().await;
        while let Some(name) = self.begin_task() {
            let (rest, job, kind) = self.with_rng(|rng| {
                (rng.span(Duration::ZERO, JOB_PERIOD / 2), *rng.pick(&JOBS), rng.below(23))
            });
            self.node.sleep(rest).await;
            match kind {
                0 | 1 => self.take_plain_lock(&tenure, name, job).await,
                2 => self.allow_rerun(&tenure, job).await,
                3..12 => self.run_as_block(&tenure, &self.draw_task(job)).await,
                12..15 => self.run_when_due(&tenure).await,
                _ => drop(self.run_with_grant(&tenure, &self.draw_task(job)).await),
            }
            if self.with_rng(|rng| rng.chance(400)) {
                self.read_job(&tenure, job).await;
            }
        }
        // What it cannot release expires.
        let _ = tenure.close().await;
        self.journal.lock().is_done = true;
    }

    /// Starts each job until it runs, when there are no faults and no other clients. Returns a job that never does.
    pub(crate) async fn find_stuck_job(&self) -> Option<&'static str> {
        let tenure = self.connect().await;
        for job in JOBS {
            if !self.runs_soon(&tenure, job).await {
                return Some(job);
            }
            self.deployment.world.count("runs after the faults");
            self.read_job(&tenure, job).await;
        }
        let _ = tenure.close().await;
        None
    }

    async fn runs_soon(&self, tenure: &Tenure, job: &'static str) -> bool {
        for _ in 0..FINAL_STARTS_MAX {
            if self.run_with_grant(tenure, &self.plain_task(job)).await.is_some() {
                return true;
            }
            self.node.sleep(JOB_PERIOD).await;
        }
        false
    }

    /// One round of `tenure schedule`.
    async fn run_when_due(&self, tenure: &Tenure) {
        let mut task = JobTask { wait: None, ..self.draw_task(JOBS[1]) };
        (task.request.is_rerun, task.request.is_scheduler) = (false, true);
        let mut poll = WaitForJobRequest::default();
        for _ in 0..POLLS_MAX {
            // A poll is sent only once, so any fault ends it.
            let Ok(response) = self.once(tenure, &task).poll_due(poll.clone()).await else {
                return;
            };
            if response.due {
                (task.due, task.request.sent_at) = (Some(response), self.deployment.world.now());
                if self.run_with_grant(tenure, &task).await.is_some() {
                    self.deployment.world.count("runs of schedulers");
                }
                return;
            }
            poll.after = Some(response.cursor);
        }
    }

    /// Runs the job with [`Once::try_run`], and sometimes drops that future.
    async fn run_as_block(&self, tenure: &Tenure, task: &JobTask) {
        let working: Mutex<Option<Tokens>> = Mutex::default();
        let end = |outcome| {
            let tokens = working.lock().take()?;
            self.end_run(task, &tokens, outcome);
            Some(tokens)
        };
        let running = self.once(tenure, task).try_run(async |grant: &Grant| {
            *working.lock() = Some(grant.tokens().clone());
            if self.work(task, grant).await.is_none() {
                // The library drops the work of a run that is lost.
                std::future::pending::<()>().await;
            }
            end(if task.fails { JobOutcome::Failed } else { JobOutcome::Finished });
            if task.fails { Err(()) } else { Ok(()) }
        });
        let patience = self.with_rng(|rng| match rng.chance(250) {
            true => rng.span(Duration::ZERO, task.lasts),
            false => 20 * JOB_PERIOD,
        });
        let turn = tokio::select! {
            biased;
            turn = running => Some(turn),
            () = self.node.sleep(patience) => None,
        };
        if let (Some(tokens), Some(Err(RunError::Lost(loss)))) = (end(JobOutcome::Stopped), &turn) {
            self.note_loss(&tokens, loss);
        }
        match turn {
            Some(Ok(Turn::Skipped(_))) => self.note_skip(task),
            Some(Err(RunError::NotAcquired(AcquireError::Other(error)))) => self.note_error(&error),
            _ => {}
        }
    }

    /// Runs the job with [`Once::try_acquire`] and [`Grant::finish`]. Returns `None` if it does not run.
    async fn run_with_grant(&self, tenure: &Tenure, task: &JobTask) -> Option<()> {
        let count_waits = |response: tenure::api::JobStart| {
            if response.retry_after.is_some() {
                self.deployment.world.count("starts that wait");
            }
        };
        let attempt = self.once(tenure, task).try_acquire_observed(count_waits).await;
        let Attempt::Granted(grant) = attempt.inspect_err(|error| self.note_error(error)).ok()?
        else {
            self.note_skip(task);
            return None;
        };
        let (listed, outcome) = match self.work(task, &grant).await {
            None => (JobOutcome::Stopped, RunOutcome::Stopped("lock lost".to_owned())),
            Some(()) if task.fails => {
                (JobOutcome::Failed, RunOutcome::Failed { exit_status: Some(1), detail: None })
            }
            Some(()) => (JobOutcome::Finished, RunOutcome::Finished),
        };
        let (job, token) = (task.request.job, grant.token().get());
        self.end_run(task, grant.tokens(), listed);
        if grant.finish(outcome).await.is_ok() {
            self.deployment.world.count("outcomes confirmed");
            self.deployment.checker.check_jobs(|jobs, now| jobs.confirmed(job, token, now));
        }
        Some(())
    }

    /// Returns `None` if the lock is lost.
    async fn work(&self, task: &JobTask, grant: &Grant) -> Option<()> {
        let token = grant.token().get();
        self.log(|| format!("begins the run {token}"));
        self.deployment.world.count("runs");
        self.deployment.checker.check_jobs(|jobs, now| jobs.began(task.request, token, now));
        self.hold(&[want(task.request.job)], grant, task.lasts).await
    }

    fn end_run(&self, task: &JobTask, tokens: &Tokens, outcome: JobOutcome) {
        let job = task.request.job;
        let token = tokens[&lock(job)].get();
        self.log(|| format!("ends the run {token} as {outcome:?}"));
        self.stop_believing(tokens);
        self.deployment.world.count(match outcome {
            JobOutcome::Finished => "runs finished",
            JobOutcome::Failed => "runs failed",
            _ => "runs stopped",
        });
        self.deployment.checker.check_jobs(|jobs, _| jobs.ended(job, token, outcome));
    }

    fn note_skip(&self, task: &JobTask) {
        self.deployment.world.count("starts skipped");
        self.deployment.checker.check_jobs(|jobs, now| jobs.skipped(task.request, now));
    }

    fn note_error(&self, error: &Error) {
        match error {
            Error::NotSupported { .. } => {
                self.deployment.checker.report("bug", format!("a start is rejected: {error}"));
            }
            _ => self.note_failure(error),
        }
    }

    /// Returns the token of its latest run.
    async fn read_job(&self, tenure: &Tenure, job: &str) -> Option<tenure::Token> {
        let sent_at = self.deployment.world.now();
        let view = tenure.admin().job(job).await.ok()?;
        self.log(|| format!("reads {view:?}"));
        self.deployment.world.count("jobs read");
        self.deployment.checker.check_jobs(|jobs, _| jobs.read(&view, sent_at));
        view.runs.first().map(|run| run.token)
    }

    async fn allow_rerun(&self, tenure: &Tenure, job: &str) {
        let Some(latest) = self.read_job(tenure, job).await else { return };
        self.deployment.checker.check_jobs(|jobs, _| jobs.rerun_allowed(job));
        // Whatever the outcome is, the checker allows one rerun.
        let _ = tenure.admin().allow_rerun(job, latest, "because").await;
    }

    async fn take_plain_lock(&self, tenure: &Tenure, name: String, job: &str) {
        let task = LockTask {
            wants: vec![want(job)],
            life: GrantLifetime::Session,
            converts: false,
            ending: Ending::Release,
            ..self.with_rng(|rng| LockTask::draw(rng, name, &self.limits))
        };
        self.use_grant(tenure, task).await;
    }

    fn once<'a>(&self, tenure: &'a Tenure, task: &JobTask) -> Once<'a> {
        self.log(|| format!("starts {task:?}"));
        let JobRequest { job, has_calendar, retries, is_rerun, .. } = task.request;
        let mut once = match has_calendar {
            true => tenure.scheduled(job, &format!("*/{} * * * * *", JOB_PERIOD.as_secs())),
            false => tenure.once(job, JOB_PERIOD),
        };
        if is_rerun {
            once = once.rerun();
        }
        if let Some(ttl) = task.ttl {
            once = once.ttl(ttl);
        }
        if let Some(limit) = task.wait {
            once = once.wait(limit);
        }
        if let Some(due) = &task.due {
            once = once.following(due);
        }
        tenure::simulation::on_host(once.retries(retries), &format!("host-{}", self.number))
    }

    fn draw_task(&self, job: &'static str) -> JobTask {
        let plain = self.plain_task(job).request;
        self.with_rng(|rng| JobTask {
            request: JobRequest {
                retries: *rng.pick(&[0, 0, 1, 2]),
                is_rerun: rng.chance(50),
                ..plain
            },
            ttl: rng.chance(800).then(|| self.limits.ttl(rng)),
            wait: rng
                .chance(300)
                .then(|| *rng.pick(&[Duration::ZERO, JOB_PERIOD / 4, 2 * JOB_PERIOD])),
            due: None,
            lasts: {
                let longest = *rng.pick(&[JOB_PERIOD / 6, JOB_PERIOD / 6, JOB_PERIOD * 3 / 2]);
                rng.span(Duration::ZERO, longest)
            },
            fails: rng.chance(350),
        })
    }

    fn plain_task(&self, job: &'static str) -> JobTask {
        let sent_at = self.deployment.world.now();
        let request = JobRequest {
            job,
            has_calendar: job == JOBS[1],
            retries: 0,
            is_rerun: false,
            is_scheduler: false,
            sent_at,
        };
        JobTask { request, ttl: None, wait: None, due: None, lasts: Duration::ZERO, fails: false }
    }
}

fn want(job: &str) -> Want {
    Want { name: lock(job), claim: Claim::Exclusive }
}
