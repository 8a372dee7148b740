//! A server process with its directory, and the supervisor that removes both when this process ends.

use std::fmt;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tempfile::TempDir;

/// Time limit for a server to accept clients. Cassandra needs the most time on a busy machine.
const READY_MAX: Duration = Duration::from_secs(240);
/// Time limit for the threads of a paused server to stop.
const PAUSED_MAX: Duration = Duration::from_secs(10);
/// Interval between checks.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Lines of the server's log in an error.
const LOG_LINES_SHOWN: usize = 30;

/// With this variable no server starts, so that a machine with databases notices a test that fails on one without.
pub const NO_DATABASES: &str = "TENURE_NO_DATABASES";

/// The supervisor: a shell that starts the server as its child. It reads one command per line: `start`, `stop` and
/// `kill`, `pause` (freezes the server) and `resume`, and answers each with a line. Its input ends when
/// this process ends for any reason; then it kills the server and deletes the directory. It has its own process
/// group, so that Ctrl-C reaches it only as the end of its input. The search path is extended because Debian installs
/// some servers outside of it.
const SUPERVISOR: &str = r#"
directory=$1; shift
PATH=$PATH:/usr/sbin:/sbin
server=
ended() { [ -z "$server" ] || { kill "-$1" "$server"; wait "$server"; server=; } 2>/dev/null; }
while read -r word; do
  case $word in
    start) "$@" >>"$directory/log" 2>&1 </dev/null & server=$! ;;
    stop) ended TERM ;;
    kill) ended KILL ;;
    pause) kill -STOP "$server" ;;
    resume) kill -CONT "$server" ;;
  esac
  echo "$server"
done
[ -z "$server" ] || kill -CONT "$server" 2>/dev/null
ended KILL
rm -rf "$directory"
"#;

/// A server could not be started, stopped or reached. Contains the end of its log.
#[derive(Debug)]
pub struct ServerError(String);

impl ServerError {
    pub(crate) fn new(what: &str, why: impl fmt::Display) -> Self {
        ServerError(format!("{what}: {why}"))
    }
}

impl fmt::Display for ServerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ServerError {}

/// A server process. It is killed and its directory deleted when this is dropped or the process ends.
#[derive(Debug)]
pub struct Server {
    directory: PathBuf,
    supervisor: Mutex<Supervisor>,
}

#[derive(Debug)]
struct Supervisor {
    shell: Child,
    commands: Option<ChildStdin>,
    replies: BufReader<ChildStdout>,
}

impl Server {
    /// Creates a server without starting it. `command` receives the server's directory. The caller writes files that
    /// the directory must contain before the start.
    pub fn new(
        command: impl FnOnce(&Path) -> Result<Command, ServerError>,
    ) -> Result<Self, ServerError> {
        Self::new_in(&std::env::temp_dir(), command)
    }

    /// Like [`Self::new`], with the server's directory in `parent`.
    pub(crate) fn new_in(
        parent: &Path,
        command: impl FnOnce(&Path) -> Result<Command, ServerError>,
    ) -> Result<Self, ServerError> {
        if std::env::var_os(NO_DATABASES).is_some() {
            let remedy = "move this test into the module `databases` of its test program";
            return Err(ServerError::new("`cargo xtask test` starts no database", remedy));
        }
        let failed = |error| ServerError::new("creating a server's directory", error);
        // The supervisor deletes the directory.
        let directory = TempDir::with_prefix_in("tenure-server-", parent).map_err(failed)?.keep();
        let command = command(&directory)?;
        let mut shell = Command::new("sh");
        shell.args(["-c", SUPERVISOR, "keeper"]).arg(&directory);
        shell.arg(command.get_program()).args(command.get_args());
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => shell.env(name, value),
                None => shell.env_remove(name),
            };
        }
        if let Some(place) = command.get_current_dir() {
            shell.current_dir(place);
        }
        shell.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
        let mut shell = shell.spawn().map_err(|error| ServerError::new("sh", error))?;
        let commands = shell.stdin.take();
        let replies = shell.stdout.take().expect("the output is piped");
        let supervisor = Supervisor { shell, commands, replies: BufReader::new(replies) };
        Ok(Server { directory, supervisor: Mutex::new(supervisor) })
    }

    /// The server's directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Starts the server, and waits until `serves` returns true.
    pub fn start(&self, serves: impl Fn() -> bool) -> Result<(), ServerError> {
        let process = self.command_supervisor("start")?;
        let begun = Instant::now();
        while !serves() {
            let alive = is_alive(&process);
            if !alive || begun.elapsed() > READY_MAX {
                let why = if alive { "it does not accept clients" } else { "it ended" };
                return Err(ServerError::new(why, self.log_tail()));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Stops the server normally, and waits for its end.
    pub fn stop(&self) -> Result<(), ServerError> {
        self.command_supervisor("stop").map(drop)
    }

    /// Kills the server, and waits for its end.
    pub fn kill(&self) -> Result<(), ServerError> {
        self.command_supervisor("kill").map(drop)
    }

    /// Freezes the server: it neither answers nor closes connections.
    pub fn pause(&self) -> Result<(), ServerError> {
        let process = self.command_supervisor("pause")?;
        // A running thread stops a little later than the signal is sent.
        wait_until("a pause", PAUSED_MAX, || threads_are_stopped(&process))
    }

    /// Resumes a frozen server.
    pub fn resume(&self) -> Result<(), ServerError> {
        self.command_supervisor("resume").map(drop)
    }

    /// The id of the process, unless it was stopped or killed.
    pub fn process_id(&self) -> Option<u32> {
        // The supervisor also answers an empty command.
        self.command_supervisor("").ok()?.parse().ok()
    }

    /// The end of the server's log.
    pub fn log_tail(&self) -> String {
        read_tail(&self.directory.join("log"))
    }

    /// Sends a command to the supervisor, and waits for its answer: the process id of the server.
    fn command_supervisor(&self, word: &str) -> Result<String, ServerError> {
        let failed = |error| ServerError::new(word, error);
        let mut supervisor = self.supervisor.lock().unwrap_or_else(PoisonError::into_inner);
        let commands = supervisor.commands.as_mut().expect("it is taken only on drop");
        writeln!(commands, "{word}").map_err(failed)?;
        let mut answer = String::new();
        supervisor.replies.read_line(&mut answer).map_err(failed)?;
        Ok(answer.trim().to_owned())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let supervisor = self.supervisor.get_mut().unwrap_or_else(PoisonError::into_inner);
        drop(supervisor.commands.take());
        // The supervisor ends by itself. Waiting for it makes sure that no zombie process and no directory remain.
        let _ = supervisor.shell.wait();
    }
}

/// The last lines of a log.
pub(crate) fn read_tail(log: &Path) -> String {
    let log = std::fs::read(log).unwrap_or_default();
    let log = String::from_utf8_lossy(&log);
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n")
}

fn threads_are_stopped(process: &str) -> bool {
    let tasks = std::fs::read_dir(Path::new("/proc").join(process).join("task"));
    // The format is `1234 (name) T …`. A thread that is gone counts as stopped.
    let is_stopped = |task: std::fs::DirEntry| {
        let stat = std::fs::read_to_string(task.path().join("stat")).unwrap_or_default();
        stat.rsplit_once(')').is_none_or(|(_, rest)| rest.trim_start().starts_with('T'))
    };
    tasks.is_ok_and(|tasks| tasks.flatten().all(is_stopped))
}

/// Whether the process runs. One that ended but was not waited for yet is still listed.
fn is_alive(process: &str) -> bool {
    let status = std::fs::read_to_string(Path::new("/proc").join(process).join("stat"));
    status.is_ok_and(|status| !status.contains(") Z "))
}

/// Attempts to start a new server: a program that does not reserve its ports may take the free one.
const ATTEMPTS_MAX: usize = 3;

/// Creates and starts a new server; retries if it does not accept clients.
pub(crate) fn retry<S>(make: impl Fn() -> Result<S, ServerError>) -> Result<S, ServerError> {
    let mut made = make();
    for _ in 1..ATTEMPTS_MAX {
        if made.is_ok() {
            break;
        }
        made = make();
    }
    made
}

/// Waits until a condition is met, for example that servers have found each other.
pub fn wait_until(
    what: &str,
    within: Duration,
    holds: impl Fn() -> bool,
) -> Result<(), ServerError> {
    let begun = Instant::now();
    while !holds() {
        if begun.elapsed() > within {
            return Err(ServerError::new(what, format!("not within {} s", within.as_secs())));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sleeper() -> Server {
        let command = |_: &Path| {
            let mut command = Command::new("sleep");
            command.arg("1000");
            Ok(command)
        };
        Server::new(command).unwrap()
    }

    fn lives(process: &str) -> bool {
        !process.is_empty() && Path::new("/proc").join(process).exists()
    }

    #[test]
    fn dropping_a_server_ends_it_and_removes_its_directory() {
        let server = sleeper();
        let process = server.command_supervisor("start").unwrap();
        let directory = server.directory().to_owned();
        assert!(lives(&process) && directory.exists());
        drop(server);
        assert!(!lives(&process) && !directory.exists());
    }

    #[test]
    fn a_killed_server_starts_again() {
        let server = sleeper();
        let first = server.command_supervisor("start").unwrap();
        server.kill().unwrap();
        assert!(!lives(&first));
        let second = server.command_supervisor("start").unwrap();
        assert!(lives(&second));
    }

    #[test]
    fn a_server_that_exits_is_reported_with_its_log() {
        let command = |_: &Path| {
            let mut command = Command::new("sh");
            command.args(["-c", "echo out of order; exit 3"]);
            Ok(command)
        };
        let server = Server::new(command).unwrap();
        let error = server.start(|| false).unwrap_err().to_string();
        assert!(error.contains("out of order"), "{error}");
    }
}
