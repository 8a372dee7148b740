//! Runs many histories, some of them at the same time, and summarizes them.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tempfile::TempDir;
use tenure_test_databases::scratch;

use crate::error::Error;
use crate::fault::Fault;
use crate::linearizability::build_checker;
use crate::options::Options;
use crate::report;
use crate::trial::Outcome;

/// Prefix of the temporary directories.
const DIRECTORIES: &str = "tenure-torture";
/// After this many void histories in place of one that counts, it has failed.
const VOID_MAX: u32 = 5;
/// New namespaces for everything. When the first process in them ends, the kernel kills all others.
const NAMESPACES: [&str; 6] =
    ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// A history that has yet to run.
#[derive(Clone, Copy, Debug)]
struct Job {
    fault: Fault,
    seed: u64,
    voids: u32,
}

/// What all workers share.
#[derive(Debug)]
struct Series<'o> {
    options: &'o Options,
    program: PathBuf,
    checker: PathBuf,
    work: PathBuf,
    jobs: Mutex<VecDeque<Job>>,
    next_seed: Mutex<u64>,
    outcomes: Mutex<Vec<Outcome>>,
    /// Histories that could not run.
    failed: AtomicUsize,
    /// The standard inputs of the running histories. A history ends when its input is closed.
    inputs: Mutex<Option<BTreeMap<u64, ChildStdin>>>,
}

/// Crashes a single node many times, in a process of its own. Returns whether it lost nothing.
///
/// # Errors
/// If the test itself fails.
pub fn run_cycles(options: &Options, program: &Path) -> Result<bool, Error> {
    let directory = directory()?;
    let mut command = apart(options)?;
    command.arg("--within").arg(directory.path()).arg("--program").arg(program);
    command.args(["--seed", &options.seed.to_string()]);
    let counts = [("--kills", options.kills), ("--power-cuts", options.power_cuts)];
    for (flag, count) in counts {
        command.args(count.map(|count| format!("{flag}={count}")));
    }
    let failed = |error| Error::new("the crash test", error);
    let mut child = command.stdin(Stdio::piped()).spawn().map_err(failed)?;
    // The process continues for as long as its standard input is open.
    let _input = child.stdin.take();
    match child.wait().map_err(failed)?.code() {
        Some(0) => Ok(true),
        Some(1) => Ok(false),
        code => Err(Error::new("the crash test", format!("ended with {code:?}"))),
    }
}

fn directory() -> Result<TempDir, Error> {
    scratch(&std::env::temp_dir(), DIRECTORIES).map_err(|error| Error::new("a directory", error))
}

/// This program, in its own namespaces unless `--loopback` is given.
fn apart(options: &Options) -> Result<Command, Error> {
    let ourselves =
        std::env::current_exe().map_err(|error| Error::new("the path of this program", error))?;
    if options.loopback {
        let mut command = Command::new(ourselves);
        command.arg("--loopback");
        return Ok(command);
    }
    let mut command = Command::new("unshare");
    command.args(NAMESPACES).arg(ourselves);
    Ok(command)
}

/// Runs all requested histories. Returns whether all guarantees held, or with an injected bug, whether it was found.
///
/// # Errors
/// If the test itself fails.
pub fn run(options: &Options, program: PathBuf) -> Result<bool, Error> {
    let jobs = jobs(options)?;
    let directory = directory()?;
    let next_seed = Mutex::new(options.seed + jobs.len() as u64);
    let series = Series {
        options,
        program,
        checker: build_checker(directory.path())?,
        work: directory.path().to_owned(),
        jobs: Mutex::new(jobs),
        next_seed,
        outcomes: Mutex::default(),
        failed: AtomicUsize::new(0),
        inputs: Mutex::new(Some(BTreeMap::new())),
    };
    println!("{}", report::heading());
    let done = std::thread::scope(|scope| {
        let workers: Vec<_> =
            (0..options.side_by_side.max(1)).map(|_| scope.spawn(|| series.work())).collect();
        let interrupted = std::thread::spawn(await_interrupt);
        while !workers.iter().all(std::thread::ScopedJoinHandle::is_finished) {
            if interrupted.is_finished() {
                // Every history notices that its input is closed, and ends with all processes that it started.
                *series.inputs.lock() = None;
                series.jobs.lock().clear();
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        workers.into_iter().try_for_each(|worker| worker.join().expect("a worker does not panic"))
    });
    let (outcomes, failed) = (series.outcomes.into_inner(), series.failed.into_inner());
    println!("\n{}", report::summary(&outcomes));
    done?;
    if let Some(bug) = &options.injected_bug {
        let is_found = outcomes.iter().any(|outcome| !outcome.is_linearizable);
        println!("Porcupine has {} {bug}.", if is_found { "found" } else { "NOT found" });
        return Ok(is_found);
    }
    if failed > 0 {
        let why = format!("{failed} histories could not run");
        return Err(Error::new("the series", why));
    }
    Ok(outcomes.iter().all(|outcome| outcome.violations.is_empty()))
}

fn jobs(options: &Options) -> Result<VecDeque<Job>, Error> {
    let fits = |fault: &Fault| {
        fault.applies_to(options.database)
            && !(options.unreplicated && fault.is_of_member())
            && (fault.has_holders() || !options.only_holders)
            && (*fault == Fault::DbSlow || !options.busy_lock)
    };
    if let Some(fault) = options.fault.iter().find(|fault| !fits(fault)) {
        return Err(Error::new(fault.name(), "it does not go with these options; see --help"));
    }
    let all = Fault::all().iter().copied().filter(fits);
    let possible = all.filter(|fault| !options.loopback || fault.works_on_loopback()).collect();
    let faults = if options.fault.is_empty() { possible } else { options.fault.clone() };
    let seeds = options.seed..options.seed + options.histories;
    let jobs = seeds.zip(faults.iter().cycle());
    Ok(jobs.map(|(seed, fault)| Job { fault: *fault, seed, voids: 0 }).collect())
}

/// The number of nodes of a history, unless an option names it.
fn default_nodes(options: &Options, seed: u64) -> u64 {
    match options.database {
        // Not by the remainder of the seed, with which each of an even number of faults would always get the same number.
        Some(_) => fastrand::Rng::with_seed(seed).u64(2..=3),
        None if seed.is_multiple_of(3) => 5,
        None => 3,
    }
}

impl Series<'_> {
    fn work(&self) -> Result<(), Error> {
        loop {
            let Some(job) = self.jobs.lock().pop_front() else { return Ok(()) };
            let work = self.work.join(job.seed.to_string());
            let done = self.history(job, &work);
            if self.inputs.lock().is_none() {
                return Err(Error::new("the series", "interrupted"));
            }
            match done {
                Ok(outcome) => self.tell(job, &outcome, &work)?,
                Err(error) => {
                    println!("{:>8}  {:<18} FAILED: {error}", job.seed, job.fault.name());
                    self.failed.fetch_add(1, Ordering::Relaxed);
                }
            }
            let removed = std::fs::remove_dir_all(&work);
            removed.map_err(|error| Error::new(work.display().to_string(), error))?;
        }
    }

    /// Runs one history in a process of its own.
    fn history(&self, job: Job, work: &Path) -> Result<Outcome, Error> {
        let shown = format!("seed {}, {}", job.seed, job.fault.name());
        let failed = |why: &dyn ToString| Error::new(&shown, why.to_string());
        std::fs::create_dir_all(work).map_err(|error| failed(&error))?;
        let mut child = self.command(job, work)?.spawn().map_err(|error| failed(&error))?;
        let input = child.stdin.take().expect("it was asked for");
        if let Some(inputs) = &mut *self.inputs.lock() {
            inputs.insert(job.seed, input);
        }
        let output = output(child).map_err(|error| failed(&error))?;
        if let Some(inputs) = &mut *self.inputs.lock() {
            inputs.remove(&job.seed);
        }
        serde_json::from_str(&output).map_err(|_| {
            // The output of the nodes may show why.
            let kept = self.keep(job, work).unwrap_or_default();
            failed(&format!("it ended without an outcome; {}", kept.display()))
        })
    }

    fn command(&self, job: Job, work: &Path) -> Result<Command, Error> {
        let mut command = apart(self.options)?;
        let nodes = self.options.nodes.unwrap_or_else(|| default_nodes(self.options, job.seed));
        command.arg("--within").arg(work).arg("--program").arg(&self.program);
        command.args(["--fault", &job.fault.name(), "--seed", &job.seed.to_string()]);
        command.args(["--nodes", &nodes.max(job.fault.nodes_min()).to_string()]);
        command.args(["--seconds", &self.options.seconds.to_string()]);
        command.args(self.options.database.map(|it| format!("--database={}", it.name())));
        command.args(self.options.holders.map(|holders| format!("--holders={holders}")));
        command.args(self.options.unreplicated.then_some("--unreplicated"));
        command.args(self.options.only_holders.then_some("--only-holders"));
        command.arg(format!("--new-lock-millis={}", self.options.new_lock_millis));
        command.args(self.options.busy_lock.then_some("--busy-lock"));
        command.arg(format!("--sync-millis={}", self.options.sync_millis));
        command.args(self.options.round_trip_millis.map(|it| format!("--round-trip-millis={it}")));
        command.arg("--checker").arg(&self.checker);
        command.args(self.options.injected_bug.iter().map(|bug| format!("--injected-bug={bug}")));
        if let Some(old) = &self.options.old_program {
            command.arg("--old-program").arg(old);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        Ok(command)
    }

    /// Prints the result of a history, and repeats it if it is void.
    fn tell(&self, job: Job, outcome: &Outcome, work: &Path) -> Result<(), Error> {
        let is_wrong = !outcome.violations.is_empty();
        let verdict = match &outcome.void {
            _ if is_wrong => format!("BROKEN: {} violations", outcome.violations.len()),
            Some(why) => format!("void: {why}"),
            None => "passed".to_owned(),
        };
        let mut line = format!("{}  {verdict}", report::line(outcome));
        if is_wrong || self.options.keep_all {
            line += &format!(", in {}", self.keep(job, work)?.display());
        }
        for violation in outcome.violations.iter().take(VIOLATIONS_SHOWN) {
            line += &format!("\n  {violation}");
        }
        println!("{line}");
        self.outcomes.lock().push(outcome.clone());
        if self.options.injected_bug.is_some() && !outcome.is_linearizable {
            self.jobs.lock().clear();
        }
        if outcome.void.is_none() || is_wrong {
            return Ok(());
        }
        let voids = job.voids + 1;
        if voids > VOID_MAX {
            println!("{:>8}  {:<18} FAILED: {voids} void histories", job.seed, job.fault.name());
            self.failed.fetch_add(1, Ordering::Relaxed);
            return Ok(());
        }
        let mut next = self.next_seed.lock();
        self.jobs.lock().push_back(Job { seed: *next, voids, ..job });
        *next += 1;
        Ok(())
    }

    /// Copies the history, its pictures and the output of the nodes to the directory of saved histories.
    fn keep(&self, job: Job, work: &Path) -> Result<PathBuf, Error> {
        let kept = self.options.keep.join(format!("{}-{}", job.seed, job.fault.name()));
        let failed = |error: std::io::Error| Error::new(kept.display().to_string(), error);
        if kept.exists() {
            // Pictures of an earlier history would remain.
            std::fs::remove_dir_all(&kept).map_err(failed)?;
        }
        std::fs::create_dir_all(&kept).map_err(failed)?;
        for entry in std::fs::read_dir(work).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            let is_text = path
                .extension()
                .is_some_and(|extension| ["log", "json", "html"].iter().any(|it| extension == *it));
            if let Some(name) = path.file_name().filter(|_| is_text) {
                std::fs::copy(&path, kept.join(name)).map_err(failed)?;
            }
        }
        Ok(kept)
    }
}

/// Violations that are shown for each history. Further ones usually have the same cause.
const VIOLATIONS_SHOWN: usize = 3;

fn output(child: Child) -> Result<String, std::io::Error> {
    let done = child.wait_with_output()?;
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
}

fn await_interrupt() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime on this thread");
    // If there is no signal handler, the series cannot be interrupted.
    let _ = runtime.block_on(tokio::signal::ctrl_c());
}
