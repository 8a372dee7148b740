//! `tenure bench`: measures a running server.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use tenure_bench::{BenchError, Options};
use tenure_store::PathResolver;
use tenure_store::redaction::shown_path;

use crate::arguments::{self, Global};
use crate::connection::Connection;
use crate::failure::{Exit, Failure, NO_KEY, with_key_advice};
use crate::output::clean;
use crate::output::status_line::{self, StatusLine};

/// Measure a running server: throughput, latency, hand-off between clients, memory
///
/// It takes and releases thousands of locks. Do not run it on a server that is in use.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  tenure bench --clients 16,64 --for 10s")]
pub(crate) struct BenchArgs {
    /// Numbers of concurrent clients, one run for each
    #[arg(long, value_name = "N,…", value_delimiter = ',', default_values_t = [1, 16, 64, 256])]
    clients: Vec<usize>,
    /// How long one run lasts
    #[arg(long = "for", value_name = "DUR", value_parser = arguments::duration, default_value = "3s")]
    period: Duration,
    /// Runs of each kind; the median is printed
    #[arg(long, value_name = "N", default_value_t = 3, help_heading = "Advanced")]
    rounds: usize,
    /// Locks held at the same time to measure memory; 0 skips this
    #[arg(long, value_name = "N", default_value_t = 100_000, help_heading = "Advanced")]
    held: usize,
    /// Clients that wait for one lock while another is released; 0 skips this
    #[arg(long, value_name = "N", default_value_t = 1_000, help_heading = "Advanced")]
    waiters: usize,
    /// Process id of the server on this machine, to measure its CPU time and memory
    #[arg(long, value_name = "PID")]
    server_pid: Option<u32>,
    /// A directory on the disk of the server, to measure fdatasync alone
    #[arg(long, value_name = "DIR")]
    disk: Option<PathBuf>,
}

/// Measures it.
pub(crate) fn run(arguments: BenchArgs, global: &Global) -> Result<(), Failure> {
    let connection = Connection::new(global)?;
    let settings = connection.settings();
    let disk = arguments.disk.map(|disk| PathResolver::of_process().full(&disk));
    if let Some(disk) = disk.as_ref().filter(|disk| !disk.is_dir()) {
        let why = format!("--disk: {} is not a directory", shown_path(disk).display());
        return Err(Failure::new(Exit::Unavailable, why));
    }
    let options = Options {
        api_key: settings.api_key.as_ref().map(|key| key.secret().to_owned()),
        clients: arguments.clients,
        period: arguments.period,
        rounds: arguments.rounds,
        held_locks: arguments.held,
        waiters: arguments.waiters,
        server_pid: arguments.server_pid,
        disk,
        ..Options::new(settings.url.clone().unwrap_or_default())
    };
    let is_shown = status_line::is_supported() && !connection.out().quiet;
    let line = is_shown.then(StatusLine::default);
    let progress = |next: &str| {
        if let Some(line) = &line {
            line.show(&clean(next));
        }
    };
    let measured = tenure_bench::run_with_progress(&options, &progress);
    drop(line);
    let report = measured.map_err(|mut error| {
        if let BenchError::Url { url, .. } = &mut error {
            // That of a database may contain a password.
            *url = tenure::config::shown(url);
        }
        let exit = match error {
            BenchError::Url { .. } => Exit::Usage,
            BenchError::Io { .. } => Exit::Unavailable,
            BenchError::Answer { .. } => Exit::NotUnderstood,
        };
        let why = error.to_string();
        Failure::new(exit, if why.contains(NO_KEY) { with_key_advice(&why) } else { why })
    })?;
    let out = connection.out();
    if out.json { out.json(&report) } else { out.line(report.to_string().trim_end()) }
}
