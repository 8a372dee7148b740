//! Runs commands side by side. Each writes to a log of its own, whose end is printed if it fails.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use crate::Outcome;
use crate::step::{cargo, command_line, program_path};

/// Tells a command of this program that its caller has built everything. Cargo would wait for the job that runs rustdoc.
pub(crate) const IS_BUILT: &str = "XTASK_IS_BUILT";

/// Lines at the end of a failed job's log that are printed.
const LINES_SHOWN: usize = 200;
/// How often a long job says that it is still running.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(120);

/// A command whose output is of interest only if it fails.
pub(crate) struct Job {
    pub(crate) name: String,
    pub(crate) command: Command,
    /// What a user types to repeat it.
    pub(crate) retry: String,
}

/// Jobs that run in their order.
pub(crate) struct Queue {
    pub(crate) jobs: Vec<Job>,
    /// How many run at the same time.
    pub(crate) at_once: usize,
}

/// Runs queues, also from several threads, and prints a line for each job that ends.
pub(crate) struct Runner {
    logs: PathBuf,
    total: usize,
    /// For each job that has ended, its name and how to repeat it if it has failed.
    ended: Mutex<Vec<Outcome>>,
}

impl Job {
    /// A command of this program, whose tests have been built.
    pub(crate) fn xtask(arguments: &[&str]) -> Self {
        let mut command = Command::new(std::env::current_exe().expect("a program has a path"));
        command.args(arguments).env(IS_BUILT, "1");
        let name = arguments.join(" ");
        Job { retry: format!("cargo xtask {name}"), name, command }
    }

    /// A command of cargo, whose arguments are separated by spaces.
    pub(crate) fn cargo(root: &Path, name: &str, arguments: &str) -> Self {
        let command = cargo(root, &arguments.split(' ').collect::<Vec<_>>());
        Job { name: name.to_owned(), retry: command_line(&command), command }
    }

    /// The same job with a variable that decides its result.
    pub(crate) fn with_variable(mut self, name: &str, value: &str) -> Self {
        self.command.env(name, value);
        Job { retry: format!("{name}={value} {}", self.retry), ..self }
    }

    /// The same job, on the processor time that others leave.
    pub(crate) fn with_low_priority(self) -> Self {
        let mut nice = Command::new("nice");
        nice.args(["-n", "19"]).arg(self.command.get_program()).args(self.command.get_args());
        nice.envs(self.command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        if let Some(directory) = self.command.get_current_dir() {
            nice.current_dir(directory);
        }
        Job { command: nice, ..self }
    }
}

impl Runner {
    /// A runner for `total` jobs. Replaces the directory `target/logs/NAME`.
    pub(crate) fn new(name: &str, total: usize) -> Result<Self, String> {
        let logs = program_path("logs", name);
        let failed = |error| format!("{}: {error}", logs.display());
        if logs.exists() {
            fs::remove_dir_all(&logs).map_err(failed)?;
        }
        fs::create_dir_all(&logs).map_err(failed)?;
        println!("{total} jobs write their output to {}", logs.display());
        Ok(Runner { logs, total, ended: Mutex::default() })
    }

    /// Runs all jobs, also after one has failed.
    pub(crate) fn run(&self, queue: Queue) {
        let jobs = Mutex::new(queue.jobs.into_iter());
        let next = || jobs.lock().expect("no thread panics").next();
        thread::scope(|scope| {
            for _ in 0..queue.at_once {
                scope.spawn(|| std::iter::from_fn(next).for_each(|job| self.run_job(job)));
            }
        });
    }

    /// # Errors
    /// If jobs have failed, with the commands that repeat them.
    pub(crate) fn finish(self) -> Outcome {
        let ended = self.ended.into_inner().expect("no thread panics");
        let failures: Vec<String> = ended.into_iter().filter_map(Result::err).collect();
        if failures.is_empty() {
            return Ok(());
        }
        Err(format!("{} of {} jobs failed:\n{}", failures.len(), self.total, failures.join("\n")))
    }

    fn run_job(&self, Job { name, command, retry }: Job) {
        let words = name.split(|character: char| !character.is_alphanumeric());
        let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
        let log = self.logs.join(words.join("-") + ".log");
        let started = Instant::now();
        let run = || File::create(&log).and_then(|file| succeeds(command, file));
        let say_running =
            || println!("{:>7}  running {:>5}  {name}", "", minutes(started.elapsed()));
        let failure = match with_progress(run, say_running) {
            Ok(true) => None,
            Ok(false) => Some(end_of(&log)),
            Err(error) => Some(format!("{name}: {error}")),
        };
        // Held while printing, so that the output of two jobs does not mix.
        let mut ended = self.ended.lock().expect("no thread panics");
        if let Some(output) = &failure {
            println!("\n{output}");
        }
        let result = if failure.is_some() { "FAILED" } else { "ok" };
        let (number, time) = (ended.len() + 1, minutes(started.elapsed()));
        println!("{:>7}  {result:<7} {time:>5}  {name}", format!("{number}/{}", self.total));
        ended.push(failure.map_or(Ok(()), |_| Err(format!("  {name}; repeat it: {retry}"))));
    }
}

/// Minutes and seconds, such as `2:05`.
pub(crate) fn minutes(duration: Duration) -> String {
    format!("{}:{:02}", duration.as_secs() / 60, duration.as_secs() % 60)
}

/// Calls `report` from time to time, until `work` has ended.
fn with_progress<T>(work: impl FnOnce() -> T, report: impl Fn() + Send) -> T {
    let (running, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        scope.spawn(move || {
            while ended.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                report();
            }
        });
        let _running = running;
        work()
    })
}

fn end_of(log: &Path) -> String {
    let bytes = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    let shown = lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n");
    format!("{shown}\n\nAll of this output is in {}", log.display())
}

fn succeeds(mut command: Command, log: File) -> io::Result<bool> {
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    Ok(command.status()?.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(name: &str, program: &str, arguments: &[&str]) -> Job {
        let mut command = Command::new(program);
        command.args(arguments);
        Job { name: name.to_owned(), command, retry: format!("run {name}") }
    }

    #[test]
    fn failures_are_reported_after_all_jobs_have_run() {
        let logs = tempfile::tempdir().unwrap();
        let runner = Runner { logs: logs.path().to_owned(), total: 3, ended: Mutex::default() };
        let jobs = vec![
            job("a", "sh", &["-c", "exit 1"]).with_low_priority(),
            job("b", "no-such-program", &[]),
            job("c: last", "sh", &["-c", "echo out; echo error >&2"]),
        ];
        runner.run(Queue { jobs, at_once: 1 });
        let expected = "2 of 3 jobs failed:\n  a; repeat it: run a\n  b; repeat it: run b";
        assert_eq!(runner.finish().unwrap_err(), expected);
        assert_eq!(fs::read_to_string(logs.path().join("c-last.log")).unwrap(), "out\nerror\n");
    }
}
