//! `tenure cluster backup` and `restore`: the whole state in a file, and a new data directory from it.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use tempfile::NamedTempFile;
use tenure::Backup;
use tenure_server::RestoreFailed;

use crate::arguments::Global;
use crate::connection::{Connection, resolve_paths};
use crate::failure::{Exit, Failure};
use crate::output::{self, Output, clean, count};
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
    /// The backup, or the data directory of a stopped node
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The new data directory; it must not contain a server's data
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// An epoch never used before, 1 to 127 [default: one more than that of the backup]
    #[arg(long, value_name = "N")]
    epoch: Option<u64>,
}

/// Writes a backup. The file gets its name only when it is complete and synced to disk.
pub(super) fn run(into: Destination, global: &Global) -> Result<(), Failure> {
    Connection::new(global)?.run(async |connection| back_up(into, connection).await)
}

async fn back_up(into: Destination, connection: &Connection) -> Result<(), Failure> {
    let cannot = |error| Failure::new(Exit::Unavailable, format!("cannot start: {error}"));
    let mut signals = Signals::listen().map_err(cannot)?;
    let writing = async {
        let tenure = connection.connect().await?;
        if into.file.as_os_str() == "-" {
            print(tenure.admin().backup()).await
        } else {
            let target = Target::new(into)?;
            target.write(tenure.admin().backup(), connection.out()).await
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
    while let Some(piece) = backup.next().await? {
        to.write_all(&piece).map_err(&cannot)?;
        bytes += piece.len() as u64;
    }
    to.flush().map_err(&cannot)?;
    Ok(bytes)
}

/// A temporary file beside the target, readable by its owner only.
struct Target {
    into: Destination,
    dir: PathBuf,
    beside: NamedTempFile,
}

impl Target {
    fn new(into: Destination) -> Result<Self, Failure> {
        if !into.overwrite && into.file.exists() {
            return Err(there_is_one(&into.file));
        }
        let parent = into.file.parent().filter(|parent| !parent.as_os_str().is_empty());
        let dir = parent.unwrap_or(Path::new(".")).to_owned();
        let beside = tempfile::Builder::new().prefix(".tenure-backup-").tempfile_in(&dir);
        let beside = beside.map_err(|error| cannot_write(&into.file, &error))?;
        Ok(Target { into, dir, beside })
    }

    async fn write(mut self, backup: Backup, out: &Output) -> Result<(), Failure> {
        let path = self.into.file.clone();
        let cannot = |error| cannot_write(&path, &error);
        let bytes = copy(backup, &mut self.beside, cannot).await?;
        self.beside.as_file().sync_all().map_err(cannot)?;
        // Read back at once, so that a corrupt backup is noticed now and not when it is needed.
        tenure_server::check_backup(self.beside.path())?;
        let Destination { file, overwrite } = self.into;
        let named = if overwrite {
            self.beside.persist(&file)
        } else {
            self.beside.persist_noclobber(&file)
        };
        named.map_err(|failed| match failed.error.kind() {
            io::ErrorKind::AlreadyExists => there_is_one(&file),
            _ => cannot(failed.error),
        })?;
        File::open(self.dir).and_then(|dir| dir.sync_all()).map_err(cannot)?;
        if out.json {
            return out.json(&serde_json::json!({ "file": file, "bytes": bytes }));
        }
        if out.quiet {
            return Ok(());
        }
        out.line(&format!("{}: {bytes} bytes, complete", clean(&file.to_string_lossy())))
    }
}

fn cannot_write(file: &Path, error: &io::Error) -> Failure {
    Failure::new(Exit::Given(74), format!("cannot write {}: {error}", file.display()))
}

fn there_is_one(file: &Path) -> Failure {
    Failure::usage(format!("{} exists (another name, or: --overwrite)", file.display()))
}

/// Creates a data directory from a backup.
pub(super) fn restore(restore: &Restore, global: &Global) -> Result<(), Failure> {
    let Restore { file, data, epoch } = restore;
    // No shell expands the `~` of `--data=~/locks`, and `serve` does.
    let data = &resolve_paths(|paths| Ok(paths.with_home(data)))?;
    let restored = tenure_server::restore(file, data, *epoch)?;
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
    output::print_message(&format!(
        "note the epoch: the next restore of this data or of older data needs --epoch {} or higher",
        epoch + 1
    ));
    Ok(())
}

impl From<RestoreFailed> for Failure {
    fn from(failed: RestoreFailed) -> Self {
        let why = failed.to_string();
        Failure::new(Exit::Given(failed.exit().code()), why)
    }
}
