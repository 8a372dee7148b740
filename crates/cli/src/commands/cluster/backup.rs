//! `tenure cluster backup` and `restore`: the whole state in a file, and a new data directory from it.

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;

use clap::Args;
use tenure::{Backup, Error};
use tenure_server::RestoreFailed;

use crate::arguments::Global;
use crate::connection::{Connection, resolve_paths};
use crate::failure::{Exit, Failure};
use crate::output::{self, Output, clean, count};
use crate::pending_file::{PendingFile, cannot_write};
use crate::supervised_command::Signals;

/// Where a backup goes.
#[derive(Args, Debug)]
pub(crate) struct Destination {
    /// The file, or - for standard output
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Replace an existing file
    #[arg(long)]
    overwrite: bool,
}

/// What to restore.
#[derive(Args, Debug)]
pub(crate) struct Restore {
    /// The backup, - for standard input, or the data directory of a stopped node
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The new data directory; it must not contain a server's data
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Start tokens above N times 2^46 (1 to 127). Needed only if lost tokens are above the date in microseconds, for
    /// example because a clock was set back, or with format version 10
    #[arg(long, value_name = "N")]
    epoch: Option<u64>,
}

/// Writes a backup. The file gets its name only when it is complete and synced to disk.
pub(super) fn run(into: Destination, global: &Global) -> Result<(), Failure> {
    Connection::new(global)?.run(async |connection| back_up(into, connection).await)
}

async fn back_up(into: Destination, connection: &Connection) -> Result<(), Failure> {
    let mut signals = Signals::listen().map_err(Failure::cannot_start)?;
    let writing = async {
        let tenure = connection.connect().await?;
        if into.file.as_os_str() == "-" {
            print(tenure.admin().backup()).await
        } else {
            write(tenure.admin().backup(), into, connection.out()).await
        }
    };
    tokio::select! {
        written = writing => written,
        // The temporary file is removed.
        signal = signals.next_fatal() => Err(Failure::silent(Exit::signalled(signal))),
    }
}

async fn print(backup: Backup) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    if out.is_terminal() {
        return Err(Failure::usage(
            "a backup cannot be printed on a terminal: give a file, or use a pipe",
        ));
    }
    copy(backup, &mut out, Failure::output).await.map(drop)
}

/// Copies the whole backup and returns its size in bytes.
async fn copy(
    mut backup: Backup,
    to: &mut impl Write,
    cannot: impl Fn(io::Error) -> Failure,
) -> Result<u64, Failure> {
    let mut bytes = 0;
    while let Some(piece) = backup.next().await.map_err(explain)? {
        to.write_all(&piece).map_err(&cannot)?;
        bytes += piece.len() as u64;
    }
    to.flush().map_err(&cannot)?;
    Ok(bytes)
}

fn explain(error: Error) -> Failure {
    match error {
        Error::NotSupported { .. } => Failure::usage(
            "only a server with the built-in storage makes backups (back up a database with its own tools)",
        ),
        other => Failure::from(other),
    }
}

async fn write(backup: Backup, into: Destination, out: &Output) -> Result<(), Failure> {
    let Destination { file, overwrite } = into;
    let mut pending = PendingFile::create(&file, overwrite)?;
    let bytes = copy(backup, &mut pending.temporary, |error| cannot_write(&file, &error)).await?;
    // Read back at once, so that a corrupt backup is noticed now and not when it is needed.
    tenure_server::check_backup(pending.temporary.path())?;
    pending.persist()?;
    if out.json {
        return out.json(&serde_json::json!({ "file": file, "bytes": bytes }));
    }
    if out.quiet {
        return Ok(());
    }
    out.line(&format!("{}: {bytes} bytes, complete", clean(&file.to_string_lossy())))
}

/// Creates a data directory from a backup.
pub(super) fn restore(restore: &Restore, global: &Global) -> Result<(), Failure> {
    let Restore { file, data, epoch } = restore;
    if file.as_os_str() == "-" && io::stdin().is_terminal() {
        return Err(Failure::usage(
            "a backup cannot be read from a terminal: give a file, or use a pipe",
        ));
    }
    // No shell expands the `~` of `--data=~/locks`, and `serve` does.
    let data = &resolve_paths(|paths| paths.reject_url(data).map(|()| paths.with_home(data)))?;
    let restored = tenure_server::restore(file, data, *epoch)?;
    if restored.is_unused {
        output::print_message(
            "warning: this is the backup of an empty server, which knows no earlier token (check that it is the right file)",
        );
    }
    let (epoch, stats) = (restored.epoch, restored.stats);
    let out = Output::new(global.json, global.quiet, global.verbose);
    if out.json {
        return out.json(&serde_json::json!({
            "data": data, "epoch": epoch, "grants": stats.grants, "waiters": stats.waiters,
            "sessions": stats.sessions, "rows": stats.rows,
        }));
    }
    if out.quiet {
        return Ok(());
    }
    let found = [
        count(stats.grants, "grant"),
        count(stats.waiters, "waiter"),
        count(stats.sessions, "session"),
        count(stats.rows, "row"),
    ];
    let data = clean(&data.to_string_lossy());
    out.line(&format!("{data}: {}; epoch {epoch}", found.join(", ")))?;
    if !restored.has_dated_tokens {
        output::print_message(&format!(
            "the tokens do not follow the date: the next restore of this data or of older data needs --epoch {} or higher",
            epoch + 1
        ));
    }
    output::print_message(
        "all changes since the backup are undone: a removed API key works again, and a job can run again in its period",
    );
    output::print_message(
        "the backup does not contain the file api-key: start the server with its earlier key, in that file or in --api-key-file",
    );
    Ok(())
}

impl From<RestoreFailed> for Failure {
    fn from(failed: RestoreFailed) -> Self {
        let why = failed.to_string();
        Failure::new(Exit::Given(failed.exit().code()), why)
    }
}
