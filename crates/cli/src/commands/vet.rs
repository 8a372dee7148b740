//! `tenure vet`: checks whether a database is suitable for locks.

mod progress;
mod report;

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use tenure_store::vet::{self, Fault, Options, ProgressEvent, Report, Subject};
use tenure_store::{OpenError, StoreUrl};
use tokio::runtime::Builder;
use tokio::sync::oneshot;

use crate::arguments::{self, Global};
use crate::failure::{Exit, Failure};
use crate::output::{Output, print_message};
use crate::supervised_command::Signals;
use progress::Progress;

/// Check whether a database is suitable for locks: consistency, fault handling, latency
///
/// Writes some hundred rows of up to 1 MiB under a prefix of its own, and removes them at the end, on Ctrl-C and after
/// a failed check. Tables, buckets or keyspaces that `serve --store` needs are created and stay. Faults are injected
/// only into the connections of this program; other users of the database see many small requests for about a minute.
///
/// With --json the report is one object: `url`, `driver`, `prefix`, `holds`, `efficiency_only`, `capabilities`, `promises`
/// and `faults` (each with `name`, `fault`, `verdict` and `why`), `latencies` in seconds, `left_behind`, `interrupted`, `took`.
///
/// Exit status: 0 all checks passed; 1 a check failed, the database cannot be used as it is configured, or not
/// everything was tested; 64 wrong URL; 69 unreachable; 77 user or password rejected; 128+n stopped by signal n.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  tenure vet postgres://tenure@db/tenure
  TENURE_STORE=redis://:secret@cache tenure vet      (a password in an argument is shown by `ps`)
  tenure vet etcd://a,b,c --watch-restart 2m         (restart the database when it says so)")]
pub(crate) struct VetArgs {
    /// The database, as for `serve --store`
    #[arg(value_name = "STORE_URL", env = "TENURE_STORE", hide_env_values = true)]
    store: String,
    /// Inject only these faults: cut (connections), answer (lost), late (requests), partition, pause (of a client), race; or none
    #[arg(long, value_name = "FAULT,…", value_delimiter = ',', value_parser = faults)]
    faults: Option<Vec<Option<Fault>>>,
    /// Time limit for all tests with faults
    #[arg(long = "for", value_name = "DUR", value_parser = arguments::duration, default_value = "60s")]
    period: Duration,
    /// At the end, wait this long for you to restart the database, and check what survived
    #[arg(long, value_name = "DUR", value_parser = arguments::duration)]
    watch_restart: Option<Duration>,
}

/// A fault; `None` for none at all.
fn faults(text: &str) -> Result<Option<Fault>, String> {
    if text == "none" { Ok(None) } else { text.parse().map(Some) }
}

/// Runs the checks.
pub(crate) fn run(arguments: VetArgs, global: &Global) -> Result<(), Failure> {
    let url: StoreUrl =
        arguments.store.parse().map_err(|bad| Failure::from(OpenError::Url(bad)))?;
    let options = Options {
        faults: arguments
            .faults
            .map_or(Fault::ALL.into(), |faults| faults.into_iter().flatten().collect()),
        faults_max: arguments.period,
        restart_within: arguments.watch_restart,
    };
    let out = Output::new(global.json, global.quiet, global.verbose);
    let runtime = Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(Failure::cannot_start)?;
    runtime.block_on(check_and_report(Subject::new(url), &options, &out))
}

async fn check_and_report(
    subject: Subject,
    options: &Options,
    out: &Output,
) -> Result<(), Failure> {
    let mut signals = Signals::listen().map_err(Failure::cannot_start)?;
    let (stop, stopped) = oneshot::channel::<()>();
    let stopped = async {
        if stopped.await.is_err() {
            std::future::pending().await
        }
    };
    let has_begun = AtomicBool::new(false);
    let progress = Progress::new(options, out);
    let handle_news = |news: ProgressEvent<'_>| {
        has_begun.fetch_or(matches!(news, ProgressEvent::Begun { .. }), Ordering::Relaxed);
        progress.report(&news);
    };
    let mut run = pin!(vet::run(subject, options, &handle_news, stopped));
    let signal = tokio::select! {
        report = &mut run => return conclude(&report?, out),
        signal = signals.next_fatal() => signal,
    };
    if !has_begun.load(Ordering::Relaxed) {
        return Err(Failure::silent(Exit::signalled(signal)));
    }
    // Fails only if the run has ended already.
    let _ = stop.send(());
    tokio::select! {
        report = &mut run => {
            // The signal decides the exit status, not the partial report.
            let _ = conclude(&report?, out);
        }
        _ = signals.next_fatal() => print_message("stopped before all test data was removed (delete the rest from the database yourself)"),
    }
    Err(Failure::silent(Exit::signalled(signal)))
}

/// Prints the report, and fails if a check did.
fn conclude(report: &Report, out: &Output) -> Result<(), Failure> {
    if out.json {
        out.json(&report::JsonReport::of(report))?;
    } else {
        report::show(report, out)?;
    }
    if report.holds() { Ok(()) } else { Err(Failure::silent(Exit::No)) }
}

impl From<OpenError> for Failure {
    fn from(error: OpenError) -> Self {
        let exit = match error {
            OpenError::Url(_) => Exit::Usage,
            OpenError::Unavailable { .. } => Exit::Unavailable,
            OpenError::Credentials { .. } => Exit::Refused,
            OpenError::Unfit { .. } => Exit::No,
        };
        Failure::new(exit, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn none_selects_no_faults() {
        assert_eq!(faults("none"), Ok(None));
        assert_eq!(faults("late"), Ok(Some(Fault::Late)));
        assert!(faults("fire").unwrap_err().contains("partition"));
    }
}
