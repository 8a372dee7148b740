//! `tenure once`: starts a scheduled job, for cron on many machines.

mod other_run;

use std::cell::Cell;
use std::ffi::OsString;
use std::time::Duration;

use clap::{ArgGroup, Args};
use tenure::{Attempt, Grant, JobNotice, Once, Tenure};
use tenure_api::{JobOutcome, JobStart, SkipName, brief};
use tokio::time::Instant;

use crate::acquire;
use crate::arguments::{self, Global, Name, WaitLimit};
use crate::failure::{Exit, Failure};
use crate::job_options::{self, JobOptions, describe_wait, with_flag_names};
use crate::output::{self, Output};
use crate::supervised_command::{self, Signals, SupervisedJob};
use other_run::Liveness;

/// Run a command once per period, on any number of machines
///
/// Start this from cron on each machine. The first start in a period runs the command and returns its exit status. The
/// others are skipped (exit status 0, or -E), and print why on a terminal only. Warnings are always printed. To do
/// without cron, use tenure schedule.
///
/// A failed run counts, unless you give --retries: later starts in its period report the failure, and exit with 1. The
/// results of all jobs: tenure jobs.
///
/// With --schedule, TENURE_SCHEDULED_AT tells the command the time that the run is for: 2030-03-27T03:00:00+01:00.
///
/// Needs a server, whose clock decides when a job is due.
#[derive(Args, Debug)]
#[command(
    override_usage = "tenure once NAME <--schedule CRON|--every DUR> [FLAGS] -- CMD [ARGS…]",
    after_help = "Example, in the crontab of every machine:\n  0 3 * * *  tenure once nightly --schedule '0 3 * * *' -- sh -c 'cd /app && ./report | gzip > report.gz'",
    group = ArgGroup::new("period").required(true).args(["schedule", "every"])
)]
pub(crate) struct OnceArgs {
    #[command(flatten)]
    name: Name,
    /// One run for each time of this cron expression: five fields, or six with seconds first
    #[arg(long, value_name = "CRON")]
    schedule: Option<String>,
    /// The time zone in which your cron runs, such as Europe/Berlin [default: this machine's zone, but an existing job
    /// keeps its zone]
    #[arg(long, value_name = "ZONE", conflicts_with = "every")]
    time_zone: Option<String>,
    /// Run once in each interval of this length. A start may be up to 10 % early
    #[arg(long, value_name = "DUR", value_parser = arguments::duration)]
    every: Option<Duration>,
    /// Run now, even if the job is not due; the next scheduled run does not move
    #[arg(long)]
    rerun: bool,
    /// Skip the start if it has waited this long for the job's lock [default: until its period ends]
    // Without TENURE_WAIT, which is meant for locks and would drop runs.
    #[arg(short, long, value_name = "DUR", value_parser = arguments::duration, help_heading = "Advanced")]
    wait: Option<Duration>,
    #[command(flatten)]
    options: JobOptions,
    /// Exit status of a skipped start
    #[arg(
        short = 'E',
        long = "conflict-exit-code",
        value_name = "CODE",
        default_value_t = 0,
        help_heading = "Advanced"
    )]
    conflict: u8,
    /// Exit status of a start that is skipped after a run without success
    #[arg(long, value_name = "CODE", default_value_t = 1, help_heading = "Advanced")]
    failed_exit_code: u8,
    /// The command and its arguments; they are not passed to a shell
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<OsString>,
}

/// Runs the command; this process exits with its status.
pub(crate) fn run(arguments: OnceArgs, global: &Global) -> Result<(), Failure> {
    job_options::refuse_shell_word(&arguments.command[0])?;
    let connection = job_options::connection("once", &arguments.command, global)?;
    let connection = connection.waiting(arguments.wait.map_or(WaitLimit::None, WaitLimit::AtMost));
    let act = async |tenure: &Tenure, signals: &mut Signals| {
        let has_response = Cell::new(false);
        let starting = arguments.start(tenure, &has_response, connection.out());
        let late_outage = async {
            let failure = connection.late_outage().await;
            // Without --wait, a start that the server has told to wait outlasts an outage.
            (arguments.wait.is_some() || !has_response.get()).then_some(failure)
        };
        let (grant, zone) = tokio::select! {
            // A signal that has arrived before the command begins gives the turn back.
            biased;
            signal = signals.next_fatal() => return Err(Failure::silent(Exit::signalled(signal))),
            started = starting => started?,
            Some(failure) = late_outage => return Err(failure),
        };
        let job = SupervisedJob {
            scheduled_at: job_options::scheduled_at(&grant, &zone),
            repeats: false,
        };
        let task = arguments.options.task(&arguments.command, &grant, job);
        supervised_command::run(tenure, grant, task, signals, connection.out()).await
    };
    connection.run(async |connection| connection.hold(act).await)
}

impl OnceArgs {
    /// Returns the grant of the run, and the zone of its schedule.
    async fn start(
        &self,
        tenure: &Tenure,
        has_response: &Cell<bool>,
        out: &Output,
    ) -> Result<(Grant, String), Failure> {
        if !self.rerun {
            job_options::delay_if_program_is_missing(&self.command[0], out).await;
        }
        let print = |text: &str| output::print_message(&output::clean(&with_flag_names(text)));
        let (mut last, mut first_run_warning) = (JobStart::default(), None);
        let (mut zone, began) = ("UTC".to_owned(), Instant::now());
        let observe = |notice| match notice {
            JobNotice::TimeZone(name) => zone = name,
            JobNotice::PlanWarning(_) if out.quiet => {}
            JobNotice::PlanWarning(text) if !self.explains(out) => first_run_warning = Some(text),
            JobNotice::PlanWarning(text) => print(&text),
            JobNotice::Response(response) => {
                has_response.set(true);
                let waits = describe_wait(&response)
                    .filter(|_| self.explains(out) && last.message.is_none());
                let warning =
                    response.warning.as_ref().filter(|_| response.warning != last.warning);
                waits.iter().chain(warning).for_each(|text| print(text));
                last = *response;
            }
        };
        let attempt = self.request(tenure).try_acquire_with_notices(observe).await;
        match attempt.map_err(|error| job_options::failure(error, with_flag_names))? {
            Attempt::Granted(grant) => {
                if let Some(text) = first_run_warning
                    && tenure
                        .admin()
                        .job(grant.name().clone())
                        .await
                        .is_ok_and(|job| job.runs.len() <= 1)
                {
                    print(&text);
                }
                acquire::report_grant(&grant, out);
                Ok((grant, zone))
            }
            Attempt::Held(_) => {
                self.check_other_run(tenure, &last, began, out).await?;
                Err(self.skip(last, out))
            }
        }
    }

    /// Fails if the start is skipped for a run in progress that turns out to have no success.
    async fn check_other_run(
        &self,
        tenure: &Tenure,
        response: &JobStart,
        began: Instant,
        out: &Output,
    ) -> Result<(), Failure> {
        let (Some(SkipName::Running), [run]) = (response.reason, &response.holders[..]) else {
            return Ok(());
        };
        let limit = self.wait.map_or(Duration::MAX, |wait| wait.saturating_sub(began.elapsed()));
        let (name, liveness) = (self.name.clone().get(), other_run::liveness(run));
        if liveness == Liveness::Alive || limit.is_zero() {
            return Ok(());
        }
        if self.explains(out) || liveness == Liveness::ProcessGone && !out.quiet {
            let longest = brief(limit.min(run.expires_in.get()));
            output::print_message(&format!(
                "{name} has a run that may have been killed; waiting up to {longest} to find out"
            ));
        }
        let failure = tokio::time::timeout(limit, other_run::await_failure(tenure, &name, run));
        let ending = match failure.await.unwrap_or(Ok(None))? {
            None => return Ok(()),
            Some(JobOutcome::Lost) => "ended without a report",
            Some(JobOutcome::Stopped) => "was stopped",
            Some(_) => "failed",
        };
        let text = format!("{name} is skipped, although its last run {ending}; --rerun repeats it");
        output::print_message(&text);
        Err(Failure::silent(Exit::Given(self.failed_exit_code)))
    }

    /// Skipping is the normal case, and cron sends mail for every output.
    fn explains(&self, out: &Output) -> bool {
        !out.quiet && (out.verbose || self.rerun || output::is_stderr_terminal())
    }

    fn skip(&self, response: JobStart, out: &Output) -> Failure {
        let has_failed = response.failed == Some(true);
        let exit = Exit::Given(if has_failed { self.failed_exit_code } else { self.conflict });
        match response.message.filter(|_| self.explains(out)) {
            Some(reason) => Failure::new(exit, with_flag_names(&reason)),
            None => Failure::silent(exit),
        }
    }

    fn request<'a>(&self, tenure: &'a Tenure) -> Once<'a> {
        let name = self.name.clone().get();
        let mut once = match &self.schedule {
            Some(schedule) => tenure.scheduled(name, schedule),
            None => tenure.once(name, self.every.expect("one of the two flags is required")),
        };
        if let Some(zone) = &self.time_zone {
            once = once.time_zone(zone);
        }
        if self.rerun {
            once = once.rerun();
        }
        if let Some(limit) = self.wait {
            once = once.wait(limit);
        }
        self.options.apply(once)
    }
}
