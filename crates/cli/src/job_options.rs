//! The flags and steps that `tenure once` and `tenure schedule` share.

use std::ffi::{OsStr, OsString};
use std::time::Duration;

use clap::Args;
use tenure::{Error, Grant, Once};
use tenure_api::{JobStart, SkipName, brief};
use tenure_core::budget::default_grace;
use tenure_core::{Note, limits};

use crate::arguments::{self, Global};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::output::{self, Output};
use crate::supervised_command::{SupervisedCommand, SupervisedJob};
use crate::{acquire, grant_variables, local_time, watchdog};

/// How much later a machine that lacks the program starts. Less than the 6 s by which `--every 1m` may be late.
const MISSING_PROGRAM_DELAY: Duration = Duration::from_secs(5);
/// Built-ins and keywords that work only inside a shell. Some systems have programs of these names, which have no effect.
const SHELL_WORDS: &str = "! . : { [[ alias builtin case cd command declare eval exec exit export for hash if local \
    popd pushd read readonly set shopt source trap typeset ulimit umask unset until wait while";
/// Fields of the HTTP API in the server's errors and warnings, and the flags that set them.
const FLAGS: [(&str, &str); 9] = [
    ("`schedule`", "--schedule"),
    ("`time_zone`", "--time-zone"),
    ("`every`", "--every"),
    ("`hung_after`", "--hung-after"),
    ("`overdue_after`", "--overdue-after"),
    ("`retries`", "--retries"),
    ("`rerun`", "--rerun"),
    ("`wait`", "--wait"),
    ("`ttl`", "--ttl or TENURE_TTL"),
];

/// How the runs of a job are recorded and supervised.
#[derive(Args, Debug)]
pub(crate) struct JobOptions {
    /// Repeat a failed run up to N times, on any machine, until the next run is due
    #[arg(long, value_name = "N", default_value_t = 0)]
    #[arg(value_parser = clap::value_parser!(u32).range(..=i64::from(limits::JOB_RETRIES_MAX)))]
    retries: u32,
    /// Report the run as hung after this long [default: the length of its period]
    #[arg(long, value_name = "DUR", value_parser = arguments::duration, help_heading = "Advanced")]
    pub(crate) hung_after: Option<Duration>,
    /// Report the job as overdue if a run is this late [default: half a period, at most 1h]
    #[arg(long, value_name = "DUR", value_parser = arguments::duration, help_heading = "Advanced")]
    overdue_after: Option<Duration>,
    /// Stop the command after this long
    #[arg(long, value_name = "DUR", value_parser = arguments::duration)]
    at_most: Option<Duration>,
    /// If this machine crashes, the job counts as running for this long. A run survives a server outage of about half
    /// this time [default: 90 % of the period, at least 15s, at most 10m]
    #[arg(long, value_name = "DUR", value_parser = arguments::duration, env = "TENURE_TTL", hide_env = true, help_heading = "Advanced")]
    pub(crate) ttl: Option<Duration>,
    /// Time between SIGTERM and SIGKILL, half of the TTL at most [default: a quarter of the TTL, at most 5s]
    #[arg(long, value_name = "DUR", value_parser = arguments::duration, help_heading = "Advanced")]
    grace: Option<Duration>,
    /// Shown to other clients as the holder (default: user@host:pid program)
    #[arg(long, value_name = "TEXT", value_parser = arguments::note(), env = "TENURE_NOTE", hide_env = true, help_heading = "Advanced")]
    note: Option<Note>,
}

impl JobOptions {
    /// Adds the options to a start.
    pub(crate) fn apply<'a>(&self, mut once: Once<'a>) -> Once<'a> {
        if let Some(span) = self.overdue_after {
            once = once.overdue_after(span);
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

    /// How the command of this run is supervised.
    pub(crate) fn task(
        &self,
        command: &[OsString],
        grant: &Grant,
        job: SupervisedJob,
    ) -> SupervisedCommand {
        SupervisedCommand {
            command: command.to_vec(),
            note: None,
            job: Some(job),
            ttl: grant.ttl(),
            grace: self.grace(grant.ttl()),
            kill: true,
            on_recall: None,
            at_most: self.at_most,
        }
    }

    /// The variable may be meant for other commands, so no value of it makes the job fail or print.
    fn grace(&self, ttl: Duration) -> Duration {
        let longest = ttl / 2;
        if self.grace > Some(longest) {
            output::print_message(&format!(
                "--grace is shortened to {}, half of the TTL (for more, raise --ttl)",
                brief(longest)
            ));
        }
        let inherited = || arguments::duration(&grant_variables::variable("TENURE_GRACE")?).ok();
        self.grace.or_else(inherited).unwrap_or(default_grace(ttl)).min(longest)
    }
}

/// The connection of the subcommand that runs `command` as a job.
pub(crate) fn connection(
    subcommand: &str,
    command: &[OsString],
    global: &Global,
) -> Result<Connection, Failure> {
    let connection = Connection::new(global)?.session_note(acquire::note_for(command));
    if !connection.uses_server() {
        return Err(Failure::usage(format!(
            "`{subcommand}` needs a server, whose clock decides when a job is due: give --url or TENURE_URL as https://HOST:PORT or http://HOST:PORT"
        )));
    }
    Ok(connection)
}

/// The time that a run is for, in RFC 3339. It begins with the date in the job's zone.
pub(crate) fn scheduled_at(grant: &Grant, zone: &str) -> Option<String> {
    Some(local_time::format_in(grant.scheduled_at()?, &local_time::zone_named(zone), "%FT%T%:z"))
}

/// Refuses the beginning of a shell line. With `-- cd DIR && CMD`, each machine that is skipped would run CMD.
pub(crate) fn refuse_shell_word(program: &OsStr) -> Result<(), Failure> {
    let word = program.to_string_lossy();
    let variable = word.split_once('=').map(|(name, _)| name).filter(|name| !name.contains('/'));
    // The value can be a secret.
    let shown = match variable {
        Some(name) => format!("{}=…", output::clean(name)),
        None if SHELL_WORDS.split(' ').any(|known| known == word) => word.to_string(),
        None => return Ok(()),
    };
    Err(Failure::usage(format!("`{shown}` needs a shell: put the whole line into -- sh -c 'LINE'")))
}

/// Lets a machine that has the program take the run. The start still follows, so that the job is reported as failed
/// if no machine has it.
pub(crate) async fn delay_if_program_is_missing(program: &OsStr, out: &Output) {
    if watchdog::is_executable(program) {
        return;
    }
    if !out.quiet {
        output::print_message(&format!(
            "{} is missing or not executable; waiting {} so that another machine can run the job",
            output::clean(&program.to_string_lossy()),
            brief(MISSING_PROGRAM_DELAY)
        ));
    }
    tokio::time::sleep(MISSING_PROGRAM_DELAY).await;
}

/// Why a start waits, if it does.
pub(crate) fn describe_wait(response: &JobStart) -> Option<String> {
    let (_, message) = response.retry_after.zip(response.message.as_ref())?;
    let awaited =
        if response.reason == Some(SkipName::Running) { "that run to end" } else { "the lock" };
    Some(format!("{message}; waiting for {awaited}"))
}

/// A text of the server, with flags in place of fields.
pub(crate) fn with_flag_names(text: &str) -> String {
    FLAGS.iter().fold(text.to_owned(), |text, (field, flag)| text.replace(field, flag))
}

/// The failure of a request about a job. `reword` replaces the names of fields.
pub(crate) fn failure(error: Error, reword: fn(&str) -> String) -> Failure {
    match error {
        Error::Refused(mut refusal) => {
            refusal.detail = reword(&refusal.sentence());
            refusal.field = None;
            refusal.into()
        }
        other => other.into(),
    }
}
