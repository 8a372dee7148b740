//! `tenure once`: runs a periodic task once, for cron jobs on many machines.

use std::ffi::OsString;
use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;
use tenure::Tenure;
use tenure_api::LockView;
use tenure_core::{LockName, Note};
use tokio::time::timeout;

use crate::acquire::{self, AcquireOptions};
use crate::arguments::{self, Global, Name, WaitLimit};
use crate::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::output::{self, Output, clean, format_duration, messages, shell_word};
use crate::supervised_command::{self, Signals, SupervisedCommand};

/// The next run is due after this part of the interval, because a cron job may start slightly early.
const MIN_INTERVAL_FACTOR: f64 = 0.9;
/// Bounds of the default session TTL. With the longest, a command outlasts an outage of six minutes, such as a reboot.
const DEFAULT_TTL_MIN: Duration = Duration::from_secs(15);
const DEFAULT_TTL_MAX: Duration = Duration::from_secs(600);
/// Time limit for finding out why a run is skipped.
const REASON_TIMEOUT: Duration = Duration::from_secs(2);

/// Run a command once per interval, on any number of machines
///
/// A start is skipped if the last run began less than 90 % of --every ago, or if the command is still running (exit
/// status 0, or -E). The 90 % allow for cron jobs that start slightly early. The reason is printed on a terminal only.
/// A shorter --every applies from the next run on; until then each start that would be due by it prints a message.
///
/// A failed run counts: its exit status is returned, and there is no retry before the next interval. To run it again
/// now: tenure break NAME --any --reason "run it again". The results of all jobs: tenure ls --jobs.
///
/// Needs a server, which measures the time between two runs.
#[derive(Args, Debug)]
#[command(
    override_usage = "tenure once NAME --every DUR [FLAGS] -- CMD [ARGS…]",
    after_help = "Example, in the crontab of every machine:\n  0 3 * * *  tenure once nightly --every 1d -- ./nightly-report"
)]
pub(crate) struct OnceArgs {
    #[command(flatten)]
    name: Name,
    /// The interval
    #[arg(long, value_name = "DUR", value_parser = arguments::duration)]
    every: Duration,
    /// Stop the command after this long
    #[arg(long, value_name = "DUR", value_parser = arguments::duration)]
    at_most: Option<Duration>,
    /// Session TTL: the command outlasts a server outage of about half of it, and after a crash of this program
    /// starts are skipped for this long [default: 90 % of --every, at least 15s, at most 10m]
    #[arg(long, value_name = "DUR", value_parser = arguments::duration, env = "TENURE_TTL", hide_env = true)]
    ttl: Option<Duration>,
    /// Exit status of a skipped run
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
    let process = acquire::note_for(&arguments.command);
    let due_after = arguments.every.mul_f64(MIN_INTERVAL_FACTOR);
    let ttl = arguments.ttl.unwrap_or_else(|| default_ttl(due_after));
    let options = AcquireOptions {
        wait: WaitLimit::None,
        note: arguments.note.unwrap_or_else(|| process.clone()),
        at_least: Some(due_after),
        owner_label: Some(tenure_core::JOB),
        conflict: Exit::Given(arguments.conflict),
        ..AcquireOptions::default()
    };
    let task = SupervisedCommand {
        command: arguments.command,
        note: Some(options.note.clone()),
        is_job: true,
        ttl,
        grace: supervised_command::default_grace(ttl),
        kill: true,
        on_recall: None,
        at_most: arguments.at_most,
    };
    let connection = Connection::new(global)?.session_ttl(ttl).session_note(process);
    if !connection.uses_server() {
        // Without a server nothing measures the time between two runs, and the second one would never be due.
        return Err(Failure::usage(
            "`once` needs a server, which measures the time between two runs: set TENURE_URL",
        ));
    }
    let (name, every) = (arguments.name.get(), arguments.every);
    connection.run(async |connection| {
        let (names, out) = (std::slice::from_ref(&name), connection.out());
        let act = async |tenure: &Tenure, signals: &mut Signals| {
            match acquire::acquire_for_command(tenure, names, &options, signals, out).await {
                Ok(grant) => supervised_command::run(tenure, grant, task, signals, out).await,
                // Skipping is the normal case, and cron sends mail for every output.
                Err(skipped) if skipped.exit() == options.conflict && !out.verbose => {
                    report_skipped(tenure, &name, every, out).await;
                    Err(Failure::silent(options.conflict))
                }
                Err(other) => Err(other),
            }
        };
        connection.hold(act).await
    })
}

/// The lock is unavailable for `due_after` in any case. So a TTL of that length is within the `max_ttl` of the API key,
/// and a crash costs at most one more run.
fn default_ttl(due_after: Duration) -> Duration {
    due_after.clamp(DEFAULT_TTL_MIN, DEFAULT_TTL_MAX)
}

/// Prints why a run was skipped, unless the server is slow to respond.
async fn report_skipped(tenure: &Tenure, name: &LockName, every: Duration, out: &Output) {
    if out.quiet {
        return;
    }
    if let Ok(Ok(view)) = timeout(REASON_TIMEOUT, tenure.why(name.clone())).await
        && let Some(message) = skip_reason(&view, every, std::io::stderr().is_terminal())
    {
        output::print_message(&message);
    }
}

/// Why a run is skipped, if that should be printed.
fn skip_reason(view: &LockView, every: Duration, to_a_terminal: bool) -> Option<String> {
    let name = clean(view.name.as_str());
    if !view.holders.is_empty() {
        return to_a_terminal
            .then(|| format!("{name} is already running: {}", messages::describe_holders(view)));
    }
    let last = view.history.iter().find(|past| past.token.is_some())?;
    let (began_ago, due_in) = (last.held.get() + last.ended_ago.get(), view.opens_in.get());
    if due_in.is_zero() {
        // It has become due in the meantime.
        return None;
    }
    let (ago, due_in) = (format_duration(began_ago), format_duration(due_in));
    if began_ago >= every {
        return Some(format!(
            "{name} skipped: its last run began {ago} ago with a longer --every, which ends in \
             {due_in} (to run it now: tenure break {} --any --reason \"another period\")",
            shell_word(view.name.as_str())
        ));
    }
    to_a_terminal.then(|| format!("{name} ran {ago} ago, due again in {due_in}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_api::{EndedName, HistoryView, KindName, LockState, Seconds};
    use tenure_core::{Owner, Permits, Token};

    /// A lock whose last run took a minute and ended this many seconds ago.
    fn shut(ended_ago: u64, opens_in: u64) -> LockView {
        let ran = HistoryView {
            token: Some(Token::new(1)),
            owner: Owner::new("o").unwrap(),
            note: None,
            waited: Seconds::ZERO,
            held: Seconds::from_secs(60),
            ended: EndedName::Released,
            ended_ago: Seconds::from_secs(ended_ago),
            at: String::new(),
            by: None,
            why: None,
            run: None,
        };
        LockView {
            name: LockName::new("nightly").unwrap(),
            state: LockState::Free,
            kind: KindName::Plain,
            permits: Permits::new(1).unwrap(),
            latest_token: Some(Token::new(1)),
            opens_in: Seconds::from_secs(opens_in),
            holders: Vec::new(),
            queue_length: 0,
            queue: Vec::new(),
            history: vec![ran],
            cursor: None,
            purpose: None,
            standby: None,
            longest_wait: None,
            overdue: false,
            last_run: None,
        }
    }

    #[test]
    fn next_run_is_shown_on_a_terminal_only() {
        let (hour, view) = (Duration::from_secs(3600), shut(60, 3120));
        assert_eq!(
            skip_reason(&view, hour, true).as_deref(),
            Some("nightly ran 2m00s ago, due again in 52m00s")
        );
        assert_eq!(skip_reason(&view, hour, false), None, "cron would mail it");
    }

    #[test]
    fn longer_earlier_period_is_always_reported() {
        let message = skip_reason(&shut(7200, 86_400), Duration::from_secs(3600), false).unwrap();
        assert!(
            message.contains("longer --every, which ends in 1d0h")
                && message.contains("tenure break"),
            "{message}"
        );
        assert_eq!(skip_reason(&shut(7200, 0), Duration::from_secs(3600), true), None, "it is due");
    }
}
