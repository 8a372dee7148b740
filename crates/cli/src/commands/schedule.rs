//! `tenure schedule`: stays running, and starts a command whenever the server says that its job is due.

mod journal;
mod scheduler;

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use tenure_api::{Timestamp, brief, today};
use tenure_core::{LockName, WallTime, limits};
use tenure_service::Calendar;

use crate::arguments::{self, Global};
use crate::failure::{Exit, Failure};
use crate::job_options::{self, JobOptions};
use crate::output::{self, Output};
use crate::{local_time, watchdog};
use journal::{Times, reword};
use scheduler::Job;

const DRY_RUN_TIMES: usize = 5;
/// As with a cron expression, runs are at least a second apart.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const EXAMPLE: &str = "tenure schedule report '15 2 * * *' -- ./report";

/// Run a command on a schedule, on one of any number of machines
///
/// Start this on each machine as a service, in place of cron. At each scheduled time, one of the machines runs the
/// command. If all of them are down, the first one that returns runs it late. Only the latest missed run is made up. A
/// new job waits for its first scheduled time.
///
/// With an interval in place of CRON, a new job runs at once, and then whenever that time has passed since the last
/// scheduled run began.
///
/// With CRON, TENURE_SCHEDULED_AT tells the command the time that the run is for: 2030-03-27T02:15:00+01:00.
///
/// The scheduler continues after failed runs and outages of the server. It reports each run on standard error, or with
/// -q only failures and warnings.
///
/// Between runs, SIGTERM and SIGINT end the scheduler with status 0. During a run, it passes them to the command, and
/// ends with the command's status. Give a service --finish-run, so that a deployment does not stop a run.
#[derive(Args, Debug)]
#[command(
    override_usage = "tenure schedule NAME 'CRON' [FLAGS] -- CMD [ARGS…]\n       tenure schedule NAME --every DUR [FLAGS] -- CMD [ARGS…]\n       tenure schedule --dry-run 'CRON' [--time-zone ZONE]",
    after_help = "Examples:\n  tenure schedule report '15 2 * * *' --time-zone Europe/Berlin --finish-run -- ./report\n  tenure schedule sync '*/5 * * * *' --retries 2 --ttl 1m --at-most 1m -- ./sync\n  tenure schedule cleanup --every 90m -- ./cleanup\n  tenure schedule --dry-run '0 9-17 * * MON-FRI'"
)]
pub(crate) struct ScheduleArgs {
    /// The name of the job, and of its lock
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// A cron expression in quotes: five fields, or six with seconds first. A duration stands for --every
    #[arg(value_name = "CRON")]
    expression: Option<String>,
    /// What a shell has made of an expression without quotes.
    #[arg(hide = true)]
    surplus: Vec<OsString>,
    /// Run at this interval, such as 90m, in place of CRON
    #[arg(long, value_name = "DUR", value_parser = |text: &str| arguments::duration(text).map(|_| text.to_owned()))]
    every: Option<String>,
    /// The name of the job, in place of NAME, if it may begin with a hyphen
    #[arg(
        long = "name",
        value_name = "NAME",
        allow_hyphen_values = true,
        help_heading = "Advanced"
    )]
    named: Option<String>,
    /// Time zone of CRON, such as Europe/Berlin [default: this machine's zone, but an existing job keeps its
    /// zone]
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// At SIGTERM, let a run finish, and record its exit status; a second signal stops it
    #[arg(long)]
    finish_run: bool,
    /// Print the next five times, and run nothing; needs no server
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    options: JobOptions,
    /// The command and its arguments; they are not passed to a shell
    #[arg(last = true, value_name = "CMD")]
    command: Vec<OsString>,
}

/// Runs until a signal ends it.
pub(crate) fn run(arguments: ScheduleArgs, global: &Global) -> Result<(), Failure> {
    let (name, expression) = arguments.name_and_expression()?;
    let ScheduleArgs { time_zone, finish_run, dry_run, options, command, .. } = arguments;
    let every = arguments::duration(&expression).ok();
    let host_time_zone =
        (time_zone.is_none() && every.is_none()).then(tenure::host_time_zone).flatten();
    let times = match every {
        Some(every) => {
            check_interval(every, time_zone.as_deref()).map(|()| Times::Interval(every))?
        }
        None => read_calendar(&expression, time_zone.as_deref().or(host_time_zone.as_deref()))?,
    };
    let Some(name) = name.filter(|_| !dry_run) else {
        return print_times(&times, &Output::new(global.json, global.quiet, global.verbose));
    };
    check_run(&command, &options)?;
    let connection = job_options::connection("schedule", &command, global)?;
    let job =
        Job { name, expression, every, time_zone, host_time_zone, finish_run, options, command };
    connection.run_unreported(async |connection| scheduler::run(&job, times, connection).await)
}

impl ScheduleArgs {
    /// Only a dry run may lack the name.
    fn name_and_expression(&self) -> Result<(Option<LockName>, String), Failure> {
        let words = [&self.named, &self.name, &self.expression, &self.every];
        let words = Vec::from_iter(words.into_iter().flatten());
        // A bare number is more likely the first field of an expression without quotes.
        let is_expression = |word: &str| {
            word.starts_with('@')
                || word.split_whitespace().count() >= 5
                || word.contains(char::is_alphabetic) && arguments::duration(word).is_ok()
        };
        let surplus = self.surplus.iter().filter_map(|word| word.to_str());
        let after_name = words.iter().skip(1).map(|word| word.as_str()).chain(surplus);
        let has_several = after_name.filter(|word| is_expression(word)).count() > 1;
        let advice = match words[..] {
            [expression] if self.dry_run => return Ok((None, expression.clone())),
            [name, expression] if self.surplus.is_empty() => {
                let name = arguments::lock_name(name).map_err(Failure::usage)?;
                return Ok((Some(name), expression.clone()));
            }
            [] | [_] => "give a name and a cron expression, or an interval",
            _ if has_several => {
                "a job has one cron expression or interval: for other times, start a second job with another name"
            }
            [_, second, ..] if is_expression(second) || self.every.is_some() => {
                "put the command after --"
            }
            _ => {
                "put the cron expression in quotes, or the shell splits it and replaces * with names of files"
            }
        };
        Err(Failure::usage(format!("{advice} (example: {EXAMPLE})")))
    }
}

fn read_calendar(expression: &str, zone: Option<&str>) -> Result<Times, Failure> {
    let zone = zone.ok_or_else(|| {
        Failure::usage("the time zone of this machine has no known name: give one, as in --time-zone Europe/Berlin")
    })?;
    let calendar = Calendar::new(expression, zone)
        .map_err(|error| Failure::usage(reword(error.detail.as_ref().unwrap_or(&error.title))))?;
    Ok(Times::Calendar(Box::new(calendar)))
}

fn check_interval(every: Duration, zone: Option<&str>) -> Result<(), Failure> {
    if zone.is_some() {
        return Err(Failure::usage("an interval has no time zone: leave --time-zone out"));
    }
    if !(INTERVAL_MIN..=limits::TTL_MAX).contains(&every) {
        let longest = brief(limits::TTL_MAX);
        return Err(Failure::usage(format!("the interval must be from 1s to {longest}")));
    }
    Ok(())
}

/// Finds now what would make the first run fail, hours later.
fn check_run(command: &[OsString], options: &JobOptions) -> Result<(), Failure> {
    let Some(program) = command.first() else {
        return Err(Failure::usage(format!("no command to run: put it after --, as in {EXAMPLE}")));
    };
    job_options::refuse_shell_word(program)?;
    if !watchdog::is_executable(program) {
        let shown = program.to_string_lossy();
        let advice = if shown.contains(' ') { " (for a shell line: -- sh -c 'LINE')" } else { "" };
        let exists = shown.contains('/') && std::path::Path::new(program).exists();
        let exit = Exit::Given(if exists { 126 } else { 127 });
        return Err(Failure::new(exit, format!("{shown} is missing or not executable{advice}")));
    }
    if options
        .hung_after
        .is_some_and(|span| span < Duration::from_millis(1) || span > limits::TTL_MAX)
    {
        let longest = brief(limits::TTL_MAX);
        return Err(Failure::usage(format!("--hung-after must be from 1ms to {longest}")));
    }
    Ok(())
}

fn print_times(times: &Times, out: &Output) -> Result<(), Failure> {
    let (next, warning): (Vec<WallTime>, Option<String>) = match times {
        Times::Calendar(calendar) => {
            (calendar.times_after(today()).take(DRY_RUN_TIMES).collect(), calendar.warning())
        }
        Times::Interval(every) => {
            let next = std::iter::successors(Some(today()), |time| Some(time.after(*every)));
            (next.take(DRY_RUN_TIMES).collect(), None)
        }
    };
    if let Some(warning) = warning.as_ref().filter(|_| !out.quiet) {
        output::print_message(&output::clean(&reword(warning)));
    }
    let zone = &times.zone();
    let name = zone.iana_name().unwrap_or("UTC");
    let next = Vec::from_iter(next.into_iter().map(Timestamp));
    if out.json {
        return out
            .json(&serde_json::json!({ "time_zone": name, "next": next, "warning": warning }));
    }
    out.line(&format!("time zone {name}"))?;
    next.into_iter()
        .try_for_each(|time| out.line(&local_time::format_in(time.into(), zone, "%a %F %T %:z")))
}
