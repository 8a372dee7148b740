//! `tenure lock NAME… -- CMD`: runs a command while it holds a lock, like flock(1).

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::time::Duration;

use clap::Args;
use rustix::fs::{Access, access};
use rustix::process::Signal;
use tenure::Tenure;
use tenure_core::Note;
use tenure_core::budget::default_grace;

use crate::acquire::{self, AcquireOptions};
use crate::arguments::{self, Global, Mode, Names, Waiting};
use crate::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::supervised_command::{self, Signals, SupervisedCommand};

/// Programs that /etc/passwd has in place of a shell to prevent logins.
const NO_SHELLS: [&str; 6] = ["nologin", "false", "true", "sync", "halt", "shutdown"];

/// Run a command while holding a lock
///
/// The command is stopped before the server can grant the lock to another client, even if this program is killed or
/// frozen: it gets SIGTERM when only the grace period is left, and SIGKILL at the end. Only after `tenure break`, which
/// passes the lock on at once, it may run for up to a second longer.
///
/// Exit status: that of the command, or 128+n if signal n ended it; 1 (or -E) not acquired; 64 wrong usage; 69 server
/// unreachable; 75 lock lost while the command ran; 77 API key rejected; 126/127 command cannot be executed.
///
/// The environment of the command has TENURE_LOCK, TENURE_TOKEN, TENURE_TOKENS (JSON), TENURE_LEASE, TENURE_SESSION and
/// TENURE_OWNER. TENURE_FULL_NAME is the lock's name with the prefix of the URL. Send it and TENURE_TOKEN with every
/// write: only this fencing token protects your data from the late write of a paused holder.
#[derive(Args, Debug)]
#[command(
    override_usage = "tenure lock NAME… [FLAGS] -- CMD [ARGS…]\n       tenure lock NAME… [FLAGS] -c 'SHELL LINE'",
    after_help = "Examples:\n  tenure lock deploy -- ./deploy.sh production\n  tenure lock -n backup -- restic backup /srv\n  tenure lock -w 30s -E 0 report -- ./report\n  tenure lock --permits 4 render -- ./render frame-17\n  tenure lock accounts/1 accounts/2 -- ./transfer\n  tenure lock --any staging/1 staging/2 -- ./test"
)]
pub(crate) struct LockArgs {
    #[command(flatten)]
    names: Names,
    #[command(flatten)]
    waiting: Waiting,
    #[command(flatten)]
    mode: Mode,
    /// Exit status when the lock is not acquired
    #[arg(short = 'E', long = "conflict-exit-code", value_name = "CODE", default_value_t = 1)]
    conflict: u8,
    /// If this machine crashes, the server releases the lock after this long
    #[arg(long, value_name = "DUR", value_parser = arguments::duration, default_value = "15s", env = "TENURE_TTL", hide_env = true)]
    ttl: Duration,
    /// Stop the command after this long, and release the lock
    #[arg(long, value_name = "DUR", value_parser = arguments::duration)]
    at_most: Option<Duration>,
    /// Time between SIGTERM and SIGKILL [default: a quarter of --ttl, at most 5s]
    #[arg(long, value_name = "DUR", value_parser = arguments::duration, env = "TENURE_GRACE", hide_env = true, help_heading = "Advanced")]
    grace: Option<Duration>,
    /// If this program crashes, keep the lock unavailable for this much longer
    #[arg(long, value_name = "DUR", value_parser = arguments::duration, env = "TENURE_LOCK_DELAY", hide_env = true, help_heading = "Advanced")]
    lock_delay: Option<Duration>,
    /// Shown to other clients as the holder (default: user@host:pid program)
    #[arg(long, value_name = "TEXT", value_parser = arguments::note(), env = "TENURE_NOTE", hide_env = true)]
    note: Option<Note>,
    /// Signal for the command when an operator requests the lock (tenure recall)
    #[arg(long, value_name = "SIGNAL", value_parser = signal, env = "TENURE_ON_RECALL", hide_env = true, help_heading = "Advanced")]
    on_recall: Option<Signal>,
    /// If the lock is lost, print a warning and let the command finish; exit status 75
    #[arg(long, help_heading = "Advanced")]
    no_kill: bool,
    /// Run a line in a shell: $SHELL, or /bin/sh if that does not run commands (nologin)
    #[arg(short = 'c', long = "command", value_name = "SHELL-LINE", conflicts_with = "command")]
    shell_line: Option<OsString>,
    /// The command and its arguments; they are not passed to a shell
    #[arg(last = true, value_name = "CMD")]
    command: Vec<OsString>,
}

/// Runs the command; this process exits with its status.
pub(crate) fn run(arguments: LockArgs, global: &Global) -> Result<(), Failure> {
    let command = command(arguments.shell_line, arguments.command)?;
    let process = acquire::note_for(&command);
    let note = arguments.note.unwrap_or_else(|| process.clone());
    let task = SupervisedCommand {
        command,
        note: Some(note.clone()),
        job: None,
        ttl: arguments.ttl,
        grace: arguments.grace.unwrap_or_else(|| default_grace(arguments.ttl)),
        kill: !arguments.no_kill,
        on_recall: arguments.on_recall,
        at_most: arguments.at_most,
    };
    if task.kill && task.grace > arguments.ttl / 2 {
        return Err(Failure::usage(
            "--grace must be at most half of --ttl, or there is no time to renew the lock",
        ));
    }
    let connection = Connection::new(global)?.session_ttl(arguments.ttl).session_note(process);
    let options = AcquireOptions {
        mode: arguments.mode,
        wait: arguments.waiting.limit(),
        note,
        lock_delay: arguments.lock_delay,
        conflict: Exit::Given(arguments.conflict),
        ..AcquireOptions::default()
    };
    let names = arguments.names.all(arguments.mode)?;
    connection.waiting(options.wait).run(async |connection| {
        let out = connection.out();
        let act = async |tenure: &Tenure, signals: &mut Signals| {
            let grant =
                acquire::acquire_for_command(tenure, &names, &options, signals, connection).await?;
            supervised_command::run(tenure, grant, task, signals, out).await
        };
        connection.hold(act).await
    })
}

fn command(shell_line: Option<OsString>, words: Vec<OsString>) -> Result<Vec<OsString>, Failure> {
    if let Some(line) = shell_line {
        let shell = std::env::var_os("SHELL").filter(|shell| is_shell(Path::new(shell)));
        return Ok(vec![shell.unwrap_or_else(|| "/bin/sh".into()), "-c".into(), line]);
    }
    if words.is_empty() {
        return Err(Failure::usage(
            "no command to run: put it after --, as in tenure lock deploy -- ./deploy.sh (or use tenure acquire)",
        ));
    }
    Ok(words)
}

/// Whether the program runs shell lines. Accounts of services often have one that refuses logins.
fn is_shell(program: &Path) -> bool {
    let name = program.file_name().and_then(OsStr::to_str).unwrap_or_default();
    let is_file = || program.metadata().is_ok_and(|found| found.is_file());
    !NO_SHELLS.contains(&name) && is_file() && access(program, Access::EXEC_OK).is_ok()
}

/// `HUP`, `SIGHUP` or `1`.
fn signal(text: &str) -> Result<Signal, String> {
    let wrong = || format!("`{text}` is not a signal (use HUP, SIGUSR1 or a number)");
    let number = match text.parse::<i32>() {
        Ok(number) => number,
        Err(_) => {
            let upper = text.to_ascii_uppercase();
            let name = if upper.starts_with("SIG") { upper } else { format!("SIG{upper}") };
            name.parse::<nix::sys::signal::Signal>().map_err(|_| wrong())? as i32
        }
    };
    Signal::from_named_raw(number).ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nologin_is_not_a_shell() {
        assert!(is_shell(Path::new("/bin/sh")));
        for none in ["/usr/sbin/nologin", "/bin/false", "/no/such/shell", "/etc/passwd", "/tmp", ""]
        {
            assert!(!is_shell(Path::new(none)), "{none}");
        }
    }

    #[test]
    fn signal_is_parsed_by_name_or_number() {
        assert_eq!(signal("HUP"), Ok(Signal::HUP));
        assert_eq!(signal("sigusr1"), Ok(Signal::USR1));
        assert_eq!(signal("15"), Ok(Signal::TERM));
        assert!(signal("NOPE").is_err());
        assert!(signal("0").is_err());
    }
}
