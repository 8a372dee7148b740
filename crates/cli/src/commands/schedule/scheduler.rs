//! The loop of `tenure schedule`: wait, start, run. The server decides about catching up, retries and reruns.
//!
//! Several machines run this loop for one job, and their clocks may differ. So none of them has a timer for the job.
//! Each sends a *long poll* (a *wait*), which the server answers when the job is due, and then asks to start it. The
//! server grants the run to one of them.
//!
//! Each answer to a poll has a *cursor*, which the next poll sends back to say what has been handled. If the job is
//! due, the cursor advances only after the start was granted or skipped, so an error cannot make this loop miss a run.
//! For example, the job is due at 03:00, and the server restarts between the poll and the start. The next poll has the
//! old cursor, learns again that the job is due, and the start is repeated.
//!
//! Until the server has accepted the job once, a rejected key or a wrong URL ends the program, so that the user sees
//! the mistake. Later the same errors are reported and retried, because nobody may be there to start it again.

use std::ffi::OsString;
use std::time::Duration;

use rustix::process::Signal;
use tenure::{Attempt, Code, ConnectError, Error, Grant, JobNotice, Once, RunOutcome, Tenure};
use tenure_api::{JobDue, JobStart, RunKindName, Seconds, WaitForJobRequest};
use tenure_core::LockName;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::journal::{Journal, Times, reword};
use crate::acquire;
use crate::connection::{CLOSE_TIMEOUT, Connection};
use crate::failure::{Exit, Failure};
use crate::job_options::{self, JobOptions, describe_wait};
use crate::supervised_command::{self, RunEnd, Signals, SupervisedJob};

/// Shortest time between two waits that lead to no run.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(200);
const OUTAGE_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Delay after a rejected request, unless the server requests a shorter one.
const REFUSAL_RETRY_DELAY: Duration = Duration::from_secs(5);

/// What the command line says.
pub(super) struct Job {
    pub(super) name: LockName,
    pub(super) expression: String,
    /// Present if the expression is a duration.
    pub(super) every: Option<Duration>,
    pub(super) time_zone: Option<String>,
    pub(super) host_time_zone: Option<String>,
    pub(super) finish_run: bool,
    pub(super) options: JobOptions,
    pub(super) command: Vec<OsString>,
}

struct Scheduler<'a> {
    job: &'a Job,
    connection: &'a Connection,
    journal: &'a Journal<'a>,
    /// The last response to a wait; `None` until the server has accepted the job.
    due: Option<JobDue>,
    /// The cursor of the last poll that is fully handled: nothing was due, or the start was granted or skipped.
    cursor: Option<String>,
    /// Why the last attempt has failed.
    problem: Option<String>,
}

/// A run whose command has not begun.
struct Run {
    grant: Grant,
    kind: RunKindName,
    time_zone: String,
}

/// Runs the job until a signal arrives, or the server rejects its settings.
pub(super) async fn run(job: &Job, times: Times, connection: &Connection) -> Result<(), Failure> {
    let journal = &Journal::new(&job.name, times, connection.out().quiet);
    let scheduler = Scheduler { job, connection, journal, due: None, cursor: None, problem: None };
    let status = tokio::select! {
        status = scheduler.serve() => status?,
        failure = journal.report_outages(connection) => return Err(failure),
    };
    if status == 0 { Ok(()) } else { Err(Failure::silent(Exit::Given(status))) }
}

impl Scheduler<'_> {
    async fn serve(mut self) -> Result<u8, Failure> {
        let mut signals = Signals::listen().map_err(Failure::cannot_start)?;
        let tenure = tokio::select! {
            signal = signals.termination() => return Ok(idle_status(signal)),
            connected = self.connect() => connected?,
        };
        let status = self.repeat(&tenure, &mut signals).await;
        // If this fails, a session expires by itself.
        let _ = timeout(CLOSE_TIMEOUT, tenure.close()).await;
        status
    }

    async fn connect(&mut self) -> Result<Tenure, Failure> {
        loop {
            match self.connection.client(self.connection.url()).connect().await {
                Err(ConnectError::Refused(error)) => self.outlast(error).await?,
                connected => return Ok(connected?),
            }
        }
    }

    async fn repeat(&mut self, tenure: &Tenure, signals: &mut Signals) -> Result<u8, Failure> {
        loop {
            let run = tokio::select! {
                // A signal wins over a run that was just granted, which is then left to another machine.
                biased;
                signal = signals.termination() => return Ok(idle_status(signal)),
                run = self.next_run(tenure) => run?,
            };
            let deferred = self.job.finish_run.then(|| signals.defer_sigterm());
            let mut running = Box::pin(self.supervise(tenure, run, signals));
            let status = tokio::select! {
                status = &mut running => status,
                Some(_) = async { Some(deferred?.await) } => {
                    self.journal.inform(&format!("{}: ending after this run; another signal stops it", self.job.name));
                    (&mut running).await
                }
            };
            drop(running);
            if signals.is_terminating() {
                return Ok(status);
            }
        }
    }

    async fn next_run(&mut self, tenure: &Tenure) -> Result<Run, Failure> {
        loop {
            match self.attempt(tenure).await {
                Ok(Some(run)) => return Ok(run),
                Ok(None) => {}
                Err(error) => self.outlast(error).await?,
            }
        }
    }

    /// One wait, and the start that may follow. After an error the cursor stays, so the job is still due.
    async fn attempt(&mut self, tenure: &Tenure) -> Result<Option<Run>, Error> {
        let began = Instant::now();
        let due = self.wait(tenure).await?;
        let run = if due.due { self.start(tenure, &due).await? } else { None };
        (self.cursor, self.problem) = (Some(due.cursor), None);
        if run.is_none() {
            sleep_until(if due.due { Instant::now() } else { began } + POLL_INTERVAL_MIN).await;
        }
        Ok(run)
    }

    async fn wait(&mut self, tenure: &Tenure) -> Result<JobDue, Error> {
        if let Some(ttl) = self.job.options.ttl.filter(|_| self.due.is_none()) {
            check_ttl(tenure, ttl).await?;
        }
        let mut body = WaitForJobRequest::default();
        (body.after, body.host_time_zone) = (self.cursor.clone(), self.job.host_time_zone.clone());
        // At first and after a failure, ask for an immediate response: a held poll would not show that the server
        // works.
        let is_in_doubt = self.problem.is_some() || self.journal.is_in_outage();
        body.hold = (is_in_doubt || self.cursor.is_none()).then(Seconds::default);
        let due = self.request(tenure).poll_due(body).await?;
        // If the job is due, the start reports the recovery, because a rate or session limit may still refuse it.
        if !due.due {
            self.journal.report_recovery();
        }
        let last = self.due.replace(due.clone()).unwrap_or_default();
        if due.time_zone != last.time_zone {
            self.journal.report_schedule(&self.job.expression, &due);
        }
        if let Some(warning) = due.warning.as_ref().filter(|_| due.warning != last.warning) {
            self.journal.warn(warning);
        }
        Ok(due)
    }

    async fn start(&self, tenure: &Tenure, due: &JobDue) -> Result<Option<Run>, Error> {
        job_options::delay_if_program_is_missing(&self.job.command[0], self.connection.out()).await;
        let mut last = JobStart::default();
        let observe = |notice| {
            // The first wait has brought the warning about the expression.
            let JobNotice::Response(response) = notice else { return };
            self.journal.report_recovery();
            if let Some(waits) = describe_wait(&response).filter(|_| last.message.is_none()) {
                self.journal.inform(&waits);
            }
            if let Some(warning) =
                response.warning.as_ref().filter(|_| response.warning != last.warning)
            {
                self.journal.warn(warning);
            }
            last = *response;
        };
        let attempt = self.request(tenure).following(due).try_acquire_with_notices(observe).await?;
        let Attempt::Granted(grant) = attempt else {
            self.journal.inform(&format!("skipped here: {}", last.message.unwrap_or_default()));
            return Ok(None);
        };
        Ok(Some(Run {
            grant,
            kind: last.kind.unwrap_or_default(),
            time_zone: due.time_zone.clone(),
        }))
    }

    /// Returns the exit status that `tenure once` would have.
    async fn supervise(&self, tenure: &Tenure, run: Run, signals: &mut Signals) -> u8 {
        let (Run { grant, kind, time_zone }, out) = (run, self.connection.out());
        let job = SupervisedJob {
            scheduled_at: job_options::scheduled_at(&grant, &time_zone),
            repeats: true,
        };
        let task = self.job.options.task(&self.job.command, &grant, job);
        self.journal.report_begin(kind, &grant);
        acquire::report_grant(&grant, out);
        let scheduled_at = grant.scheduled_at();
        let RunEnd { mut outcome, took, status } =
            supervised_command::run_with_outcome(tenure, grant, task, signals, out).await;
        let status = status.unwrap_or_else(|failure| {
            failure.message().inspect(|text| self.journal.warn(text));
            if failure.exit() == Exit::Lost {
                outcome = RunOutcome::Stopped("lock lost".to_owned());
            }
            failure.exit().status()
        });
        self.journal.report_end(&outcome, took, scheduled_at);
        status
    }

    fn request<'a>(&self, tenure: &'a Tenure) -> Once<'a> {
        let name = self.job.name.clone();
        let once = self.job.options.apply(match self.job.every {
            Some(every) => tenure.once(name, every),
            None => tenure.scheduled(name, &self.job.expression),
        });
        match &self.job.time_zone {
            Some(zone) => once.time_zone(zone),
            None => once,
        }
    }

    /// Waits until the next attempt, or returns the failure that ends the program.
    async fn outlast(&mut self, error: Error) -> Result<(), Failure> {
        let is_outage = self.connection.outage().is_some();
        let delay = retry_delay(&error, self.due.is_some(), is_outage);
        let failure = job_options::failure(error, reword);
        let Some(delay) = delay else { return Err(failure) };
        let problem = failure.message().unwrap_or_default();
        // The journal, which prints this loop's messages, reports outages by itself.
        if !is_outage && self.problem.as_deref() != Some(problem) {
            self.journal.warn(&format!("{problem}; trying again"));
        }
        self.problem = Some(problem.to_owned());
        sleep(delay).await;
        Ok(())
    }
}

/// Only the server knows the bounds of a TTL, and the first run may be weeks away. Other errors are left to the wait.
async fn check_ttl(tenure: &Tenure, ttl: Duration) -> Result<(), Error> {
    match tenure.session(ttl).await {
        Err(Error::Refused(refusal)) if refusal.code == Code::BadRequest => Err(refusal.into()),
        _ => Ok(()),
    }
}

/// The delay before the next attempt. `None`: the user has to correct something. A key or a server that has worked
/// before is expected to work again.
fn retry_delay(error: &Error, has_worked: bool, is_outage: bool) -> Option<Duration> {
    let bounded = |delay: Duration| Some(delay.clamp(OUTAGE_RETRY_DELAY, REFUSAL_RETRY_DELAY));
    match error {
        Error::Refused(refusal) => match refusal.code {
            Code::BadRequest => None,
            Code::Limit | Code::Bug if refusal.limit.as_deref() != Some("auth_failures") => {
                bounded(refusal.retry_after.unwrap_or(REFUSAL_RETRY_DELAY))
            }
            _ => has_worked.then_some(REFUSAL_RETRY_DELAY),
        },
        Error::NotSupported { .. } => has_worked.then_some(REFUSAL_RETRY_DELAY),
        // The answer of a proxy is an outage, and gets the connect timeout.
        Error::NotUnderstood { .. } if !has_worked && !is_outage => None,
        Error::Unavailable { retry_after, .. } => bounded(*retry_after),
        _ => Some(OUTAGE_RETRY_DELAY),
    }
}

/// The exit status after a signal between runs.
fn idle_status(signal: Signal) -> u8 {
    if matches!(signal, Signal::TERM | Signal::INT) { 0 } else { Exit::signalled(signal).status() }
}
