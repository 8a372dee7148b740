//! `tenure once`: starts a scheduled job, for cron on many machines.

use std::ffi::OsString;
use std::time::Duration;

use clap::{ArgGroup, Args};
use tenure::{Attempt, Error, Grant, Once, Tenure};
use tenure_api::{JobStart, SkipName};
use tenure_core::{LockName, Note, limits};

use crate::arguments::{self, Global, Name};
use crate::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::output::{self, Output, messages};
use crate::supervised_command::{self, Signals, SupervisedCommand};
use crate::{acquire, grant_variables, sentinel};

/// How much later a machine that lacks the program starts. Less than the 6 s by which `--every 1m` may be late.
const MISSING_PROGRAM_DELAY: Duration = Duration::from_secs(5);
/// Fields of the HTTP API in the server's errors, and the flags that set them.
const FLAGS: [(&str, &str); 5] = [
    ("`schedule`", "--schedule"),
    ("`time_zone`", "--time-zone"),
    ("`every`", "--every"),
    ("`hung_after`", "--hung-after"),
    ("`ttl`", "--ttl or TENURE_TTL"),
];

/// Run a command once per period, on any number of machines
///
/// Start this from cron on each machine. The first start in a period runs the command and returns its exit status. The
/// others are skipped (exit status 0, or -E), and print why on a terminal only.
///
/// A failed run counts, unless you give --retries. The results of all jobs: tenure jobs.
///
/// Needs a server, whose clock decides when a job is due.
#[derive(Args, Debug)]
#[command(
    override_usage = "tenure once NAME <--schedule CRON|--every DUR> [FLAGS] -- CMD [ARGS…]",
    after_help = "Example, in the crontab of every machine:\n  0 3 * * *  tenure once nightly --schedule '0 3 * * *' -- ./nightly-report",
    group = ArgGroup::new("period").required(true).args(["schedule", "every"])
)]
pub(crate) struct OnceArgs {
    #[command(flatten)]
    name: Name,
    /// One run for each time of this cron expression: five fields, or six with seconds first
    #[arg(long, value_name = "CRON")]
    schedule: Option<String>,
    /// Time zone of --schedule, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE", conflicts_with = "every")]
    time_zone: Option<String>,
    /// Run if the last scheduled run began at least 90 % of this ago
    #[arg(long, value_name = "DUR", value_parser = arguments::duration)]
    every: Option<Duration>,
    /// Let other starts repeat a failed run within its period, this often at most
    #[arg(long, value_name = "N", default_value_t = 0)]
    #[arg(value_parser = clap::value_parser!(u32).range(..=i64::from(limits::JOB_RETRIES_MAX)))]
    retries: u32,
    /// Run now, even if the job is not due; the next scheduled run does not move
    #[arg(long)]
    rerun: bool,
    /// Report the run as hung after this long [default: the length of its period]
    #[arg(long, value_name = "DUR", value_parser = arguments::duration)]
    hung_after: Option<Duration>,
    /// Stop the command after this long
    #[arg(long, value_name = "DUR", value_parser = arguments::duration)]
    at_most: Option<Duration>,
    /// Session TTL: the command outlasts a server outage of about half of it, and after a crash of this program the
    /// job counts as running for this long [default: 90 % of the period, at least 15s, at most 10m]
    #[arg(long, value_name = "DUR", value_parser = arguments::duration, env = "TENURE_TTL", hide_env = true)]
    ttl: Option<Duration>,
    /// Exit status of a skipped start
    #[arg(short = 'E', long = "conflict-exit-code", value_name = "CODE", default_value_t = 0)]
    conflict: u8,
    /// Shown to other clients as the holder (default: user@host:pid program)
    #[arg(long, value_name = "TEXT", value_parser = arguments::note(), env = "TENURE_NOTE", hide_env = true)]
    note: Option<Note>,
    /// The command and its arguments; they are not passed to a shell
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<OsString>,
}

/// Runs the command; this process exits with its status.
pub(crate) fn run(arguments: OnceArgs, global: &Global) -> Result<(), Failure> {
    let connection = Connection::new(global)?.session_note(acquire::note_for(&arguments.command));
    if !connection.uses_server() {
        return Err(Failure::usage(
            "`once` needs a server, whose clock decides when a job is due: set TENURE_URL",
        ));
    }
    let act = async |tenure: &Tenure, signals: &mut Signals| {
        let grant = tokio::select! {
            // A signal that has arrived before the command begins gives the turn back.
            biased;
            signal = signals.next_fatal() => return Err(Failure::silent(Exit::signalled(signal))),
            started = arguments.start(tenure, connection.out()) => started?,
        };
        let task = SupervisedCommand {
            command: arguments.command,
            note: None,
            is_job: true,
            ttl: grant.ttl(),
            grace: supervised_command::default_grace(grant.ttl()),
            kill: true,
            on_recall: None,
            at_most: arguments.at_most,
        };
        supervised_command::run(tenure, grant, task, signals, connection.out()).await
    };
    connection.run(async |connection| connection.hold(act).await)
}

impl OnceArgs {
    async fn start(&self, tenure: &Tenure, out: &Output) -> Result<Grant, Failure> {
        let name = self.name.clone().get();
        self.delay_if_program_is_missing(out).await;
        // Skipping is the normal case, and cron sends mail for every output.
        let explains = !out.quiet && (out.verbose || self.rerun || output::is_stderr_terminal());
        let mut reason = None;
        let observe = |response: JobStart| {
            let waits = describe_wait(&response).filter(|_| explains && reason.is_none());
            waits
                .iter()
                .chain(&response.warning)
                .for_each(|text| output::print_message(&output::clean(text)));
            reason = response.message;
        };
        let attempt = self.request(tenure, &name).try_acquire_observed(observe).await;
        let held = match attempt.map_err(with_flag_names)? {
            Attempt::Granted(grant) => {
                acquire::report_grant(&grant, out);
                return Ok(grant);
            }
            Attempt::Held(held) => held,
        };
        // A server without jobs gives no reason, and no warning if the last run had a longer interval.
        let is_unexpected = reason.is_none() && !out.quiet && Some(held.opens_in) > self.every;
        let reason = reason.unwrap_or_else(|| {
            format!("{name} is skipped: {}", messages::describe_conflict(&held))
        });
        let exit = Exit::Given(self.conflict);
        Err(if explains || is_unexpected {
            Failure::new(exit, reason)
        } else {
            Failure::silent(exit)
        })
    }

    /// Lets a machine that has the program take the run. The start still follows, so that the job is reported as failed
    /// if no machine has it.
    async fn delay_if_program_is_missing(&self, out: &Output) {
        let program = &self.command[0];
        if self.rerun || sentinel::is_executable(program) {
            return;
        }
        if !out.quiet {
            output::print_message(&format!(
                "{} is missing or not executable; waiting {} so that another machine can run the job",
                output::clean(&program.to_string_lossy()),
                output::format_duration(MISSING_PROGRAM_DELAY)
            ));
        }
        tokio::time::sleep(MISSING_PROGRAM_DELAY).await;
    }

    fn request<'a>(&self, tenure: &'a Tenure, name: &LockName) -> Once<'a> {
        let mut once = match &self.schedule {
            Some(schedule) => tenure.scheduled(name.clone(), schedule),
            None => {
                tenure.once(name.clone(), self.every.expect("one of the two flags is required"))
            }
        };
        if let Some(zone) = &self.time_zone {
            once = once.time_zone(zone);
        }
        if self.rerun {
            once = once.rerun();
        }
        if let Some(span) = self.hung_after {
            once = once.hung_after(span);
        }
        if let Some(ttl) = self.ttl {
            once = once.ttl(ttl);
        }
        if let Some(note) = &self.note {
            once = once.note(note.clone());
        }
        if let Some(lease) = grant_variables::outer_lease() {
            once = once.under(lease);
        }
        once.retries(self.retries)
    }
}

fn describe_wait(response: &JobStart) -> Option<String> {
    let (_, message) = response.retry_after.zip(response.message.as_ref())?;
    let awaited =
        if response.reason == Some(SkipName::Running) { "that run to end" } else { "the lock" };
    Some(format!("{message}; waiting for {awaited}"))
}

fn with_flag_names(error: Error) -> Failure {
    match error {
        Error::Refused(mut refusal) => {
            let sentence = refusal.sentence();
            refusal.detail =
                FLAGS.iter().fold(sentence, |text, (field, flag)| text.replace(field, flag));
            refusal.field = None;
            refusal.into()
        }
        Error::NotSupported { .. } => Failure::usage(error.to_string()),
        other => other.into(),
    }
}
