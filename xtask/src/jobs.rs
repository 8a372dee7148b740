//! Runs commands side by side. Each writes to a log of its own, whose end is printed if it fails.

mod process;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, WaitId, WaitIdOptions, getpid, waitid};
use tempfile::TempDir;

use crate::Outcome;
use crate::step::{at, program_path};

/// Tells a command of this program that its caller has built everything. Cargo would wait for the builds in the background.
pub(crate) const IS_BUILT: &str = "XTASK_IS_BUILT";

/// Lines at the end of a failed job's log that are printed.
const LINES_SHOWN: usize = 200;
/// How often a long job says that it is still running.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Several times what the longest job of `ci` takes on two busy cores.
const TIME_LIMIT_DEFAULT: Duration = Duration::from_mins(20);

/// A command whose output is of interest only if it fails.
pub(crate) struct Job {
    pub(crate) name: String,
    pub(crate) command: Command,
    /// The job is killed and fails when this time has elapsed.
    pub(crate) time_limit: Duration,
}

/// Runs jobs, also from several threads, and prints a line for each job that ends.
pub(crate) struct Runner {
    logs: PathBuf,
    total: usize,
    /// For each job that has ended, its name if it has failed.
    ended: Mutex<Vec<Outcome>>,
}

impl Job {
    pub(crate) fn new(name: &str, command: Command) -> Self {
        Job { name: name.to_owned(), command, time_limit: TIME_LIMIT_DEFAULT }
    }

    /// A command of this program, whose tests have been built. Its arguments are separated by spaces.
    pub(crate) fn xtask(arguments: &str) -> Self {
        let mut command = Command::new(program_path("debug", "xtask"));
        command.args(arguments.split(' ')).env(IS_BUILT, "1");
        Job::new(arguments, command)
    }

    /// The same job, with its temporary files in this directory.
    pub(crate) fn with_scratch(mut self, scratch: Option<&TempDir>) -> Self {
        self.command.envs(scratch.map(|scratch| ("TMPDIR", scratch.path())));
        self
    }

    /// The same job, on the processor time that others leave.
    pub(crate) fn with_low_priority(self) -> Self {
        let mut nice = Command::new("nice");
        nice.args(["-n", "19"]).arg(self.command.get_program()).args(self.command.get_args());
        nice.envs(self.command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        if let Some(directory) = self.command.get_current_dir() {
            nice.current_dir(directory);
        }
        Job { command: nice, time_limit: 3 * self.time_limit, ..self }
    }
}

impl Runner {
    /// A runner for `total` jobs, with logs in `target/logs/NAME`.
    pub(crate) fn new(name: &str, total: usize) -> Result<Self, String> {
        let logs = program_path("logs", name);
        fs::create_dir_all(&logs).map_err(at(&logs))?;
        println!("The jobs write their output to {}", logs.display());
        print_line(["", "", "elapsed", "processor", "job"]);
        Ok(Runner { logs, total, ended: Mutex::default() })
    }

    /// Runs all jobs in order, also after one has failed. Calls `record` with the name of each, and whether it has passed.
    pub(crate) fn run(&self, jobs: Vec<Job>, at_once: usize, record: impl Fn(&str, bool) + Sync) {
        let jobs = Mutex::new(jobs.into_iter());
        let next = || jobs.lock().expect("no thread panics").next();
        thread::scope(|scope| {
            for _ in 0..at_once {
                scope.spawn(|| {
                    while let Some(mut job) = next() {
                        let has_passed = self.run_job(&mut job);
                        record(&job.name, has_passed);
                    }
                });
            }
        });
    }

    /// # Errors
    /// If jobs have failed, with their names.
    pub(crate) fn finish(self) -> Outcome {
        let ended = self.ended.into_inner().expect("no thread panics");
        let failures: Vec<String> = ended.into_iter().filter_map(Result::err).collect();
        if failures.is_empty() {
            return Ok(());
        }
        Err(format!("{} of {} jobs failed:\n{}", failures.len(), self.total, failures.join("\n")))
    }

    /// Returns whether the job has passed.
    fn run_job(&self, job: &mut Job) -> bool {
        let (log, started) = (self.logs.join(file_name(&job.name) + ".log"), Instant::now());
        let (outcome, used) =
            execute(job, &log).unwrap_or_else(|error| (Err(error.to_string()), Duration::ZERO));
        // Held while printing, so that the output of two jobs does not mix.
        let mut ended = self.ended.lock().expect("no thread panics");
        let has_passed = outcome.is_ok();
        if !has_passed {
            println!("\n{}", end_of(&log));
        }
        ended.push(outcome.map_err(|why| format!("  {} ({why})", job.name)));
        let number = format!("{}/{}", ended.len(), self.total);
        let result = if has_passed { "ok" } else { "FAILED" };
        print_line([&number, result, &minutes(started.elapsed()), &minutes(used), &job.name]);
        has_passed
    }
}

/// Prints the times of this program so far, with all that it has run.
pub(crate) fn print_times(started: Instant, title: &str) {
    let used = process::processor_time(getpid());
    print_line(["", "", &minutes(started.elapsed()), &minutes(used), title]);
}

/// The words of a job's name, joined by hyphens.
pub(crate) fn file_name(job: &str) -> String {
    let words = job.split(|character: char| !character.is_alphanumeric());
    Vec::from_iter(words.filter(|word| !word.is_empty())).join("-")
}

/// Returns the outcome and the processor time.
fn execute(job: &mut Job, log: &Path) -> io::Result<(Outcome, Duration)> {
    let log = File::create(log)?;
    let mut child =
        job.command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
    let (id, started, mut next_report) =
        (Pid::from_child(&child), Instant::now(), PROGRESS_INTERVAL);
    let without_reaping = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    let mut outcome = Ok(());
    while waitid(WaitId::Pid(id), without_reaping)?.is_none() {
        if started.elapsed() > job.time_limit {
            process::kill_with_descendants(id);
            outcome = Err(format!("killed at its time limit of {}", minutes(job.time_limit)));
        } else if started.elapsed() > next_report {
            print_line(["", "running", &minutes(next_report), "", &job.name]);
            next_report += PROGRESS_INTERVAL;
        }
        thread::sleep(POLL_INTERVAL);
    }
    let (used, status) = (process::processor_time(id), child.wait()?);
    Ok((outcome.and(if status.success() { Ok(()) } else { Err(status.to_string()) }), used))
}

fn print_line([number, result, elapsed, processor, name]: [&str; 5]) {
    println!("{number:>7}  {result:<7} {elapsed:>7} {processor:>9}  {name}");
}

/// Minutes and seconds, such as `2:05`.
fn minutes(duration: Duration) -> String {
    format!("{}:{:02}", duration.as_secs() / 60, duration.as_secs() % 60)
}

fn end_of(log: &Path) -> String {
    let bytes = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    let shown = lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n");
    format!("{shown}\n\nAll of this output is in {}", log.display())
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    fn job(name: &str, script: &str) -> Job {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Job::new(name, command)
    }

    #[test]
    fn failures_are_reported_after_all_jobs_have_run() {
        let logs = tempfile::tempdir().unwrap();
        let runner = Runner { logs: logs.path().to_owned(), total: 4, ended: Mutex::default() };
        let jobs = vec![
            job("a", "exit 1").with_low_priority(),
            Job::new("b", Command::new("/no-such-program")),
            Job { time_limit: Duration::ZERO, ..job("c", "sleep 600") },
            job("d: last", "echo out; echo error >&2"),
        ];
        runner.run(jobs, 1, |name, passed| assert_eq!(passed, name == "d: last"));
        let expected = "3 of 4 jobs failed:\n  a (exit status: 1)\n  b (No such file or directory (os error 2))\n  \
                        c (killed at its time limit of 0:00)";
        assert_eq!(runner.finish().unwrap_err(), expected);
        assert_eq!(fs::read_to_string(logs.path().join("d-last.log")).unwrap(), "out\nerror\n");
    }

    #[test]
    fn processor_time_includes_that_of_children() {
        let mut job = job("a", "(ulimit -t 1; while :; do :; done); true");
        let (_, used) = execute(&mut job, Path::new("/dev/null")).unwrap();
        assert!((500..2_000).contains(&used.as_millis()), "{used:?}");
    }

    #[test]
    fn descendants_are_killed_in_other_sessions_too() {
        let mut shell = job("a", "setsid sh -c 'echo; sleep 60; echo alive'; true").command;
        let mut child = shell.stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        process::kill_with_descendants(Pid::from_child(&child));
        assert_eq!(child.wait_with_output().unwrap().stdout, b"");
    }
}
