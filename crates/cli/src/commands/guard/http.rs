//! `tenure guard http`: a proxy that rejects stale tokens with 412.

use std::fs::{DirBuilder, File};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use tenure_guard::file::Marks;
use tenure_guard::http::{GuardLayer, Upstream, serve};
use tokio::net::TcpListener;

use super::block_on;
use crate::arguments::{self, Global};
use crate::connection::resolve_paths;
use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::supervised_command::Signals;

/// How much longer than the timeout of the service a request waits for those of earlier holders.
const EARLIER_HOLDERS_MARGIN: Duration = Duration::from_secs(1);
/// The default of `--marks` up to version 0.7.0. A guard that ignored this file would accept stale tokens.
const EARLIER_MARKS: &str = "./tenure-marks";

/// Protect an HTTP service that cannot check tokens: a proxy that rejects stale ones with 412
///
/// Clients send the fencing token of their lock in `Tenure-Token`, and its full name in `Tenure-Lock`
/// (percent-encoded). GET, HEAD and OPTIONS may come without both. A request waits until those of earlier holders are
/// done. See docs/learn/fencing.md.
///
/// Exit status: 0 stopped by a signal; 64 wrong upstream URL, or --marks is needed; 69 address in use or marks file
/// not readable.
#[derive(Args, Debug)]
#[command(after_help = "Example:
  tenure guard http --listen 127.0.0.1:7421 --upstream http://127.0.0.1:8080 \\
    --marks /var/lib/app/marks
  curl -X PUT -H \"Tenure-Token: $TENURE_TOKEN\" -H \"Tenure-Lock: $TENURE_FULL_NAME\" \\
    -d total=995 http://127.0.0.1:7421/invoices/42")]
pub(crate) struct HttpGuardArgs {
    /// Address for clients
    #[arg(long, value_name = "ADDRESS")]
    listen: SocketAddr,
    /// The service to protect: http://HOST:PORT or https://HOST:PORT
    #[arg(long, value_name = "URL")]
    upstream: String,
    /// File with the highest token of each lock; guards on one machine may share it [default: tenure-guard/marks in
    /// $XDG_STATE_HOME or ~/.local/state]
    #[arg(long, value_name = "FILE")]
    marks: Option<PathBuf>,
    /// How long the service may take to begin its response; its own timeout should be shorter
    #[arg(long, value_name = "DUR", value_parser = arguments::duration, default_value = "30s", help_heading = "Advanced")]
    answer_within: Duration,
    /// Address for `/metrics` [default: none]
    #[arg(long, value_name = "ADDRESS", help_heading = "Advanced")]
    metrics_listen: Option<SocketAddr>,
}

/// Runs the proxy until it is stopped.
pub(super) fn run(arguments: &HttpGuardArgs, global: &Global) -> Result<(), Failure> {
    let within = arguments.answer_within;
    let out = Output::new(global.json, global.quiet, global.verbose);
    block_on(async {
        let upstream = Upstream::new(&arguments.upstream, within);
        let upstream = upstream.map_err(|error| Failure::usage(error.to_string()))?;
        let marks = match &arguments.marks {
            Some(given) => resolve_paths(|paths| paths.data(given, Path::exists))?,
            None => default_marks()?,
        };
        let marks = Marks::open(marks).map_err(|error| {
            Failure::new(Exit::Unavailable, format!("cannot open the file of --marks: {error}"))
        })?;
        let guard = GuardLayer::new(Arc::new(marks)).patience(within + EARLIER_HOLDERS_MARGIN);
        let mut signals = Signals::listen().map_err(unusable)?;
        let listener = listen(arguments.listen).await?;
        if let Some(address) = arguments.metrics_listen {
            let metrics = listen(address).await?;
            tokio::spawn(serve(metrics, guard.metrics(), std::future::pending(), Duration::ZERO));
        }
        let address = listener.local_addr().map_err(unusable)?;
        out.line(&format!("guard of {} serving at http://{address}", arguments.upstream))?;
        let stopped = async {
            signals.next_fatal().await;
        };
        serve(
            listener,
            upstream.into_router().layer(guard),
            stopped,
            within + EARLIER_HOLDERS_MARGIN,
        )
        .await;
        Ok(())
    })
}

/// The marks file in the user's state directory. Creates its directory.
fn default_marks() -> Result<PathBuf, Failure> {
    let Some(state) = tenure_store::state_directory() else {
        return Err(Failure::usage("the home directory is not known: give --marks FILE"));
    };
    let directory = state.join("tenure-guard");
    if Path::new(EARLIER_MARKS).exists() {
        return Err(Failure::usage(format!(
            "{EARLIER_MARKS} exists, but the default is in {}: give --marks with the full path \
             of that file, so that the guard keeps its tokens",
            directory.display()
        )));
    }
    create_durably(&directory).map_err(|error| {
        let why = format!("cannot create {}: {error} (give --marks FILE)", directory.display());
        Failure::new(Exit::Unavailable, why)
    })?;
    Ok(directory.join("marks"))
}

/// A power failure that undid the creation of a directory would take the marks with it.
fn create_durably(directory: &Path) -> io::Result<()> {
    let missing = directory.ancestors().take_while(|path| !path.exists()).count();
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    directory.ancestors().skip(1).take(missing).try_for_each(|path| File::open(path)?.sync_all())
}

async fn listen(address: SocketAddr) -> Result<TcpListener, Failure> {
    let cannot = |error| format!("cannot listen on {address}: {error} (choose another --listen)");
    TcpListener::bind(address).await.map_err(|error| Failure::new(Exit::Unavailable, cannot(error)))
}

fn unusable(error: io::Error) -> Failure {
    Failure::new(Exit::Unavailable, error.to_string())
}
