//! `cargo xtask flakes [RUNS] [ARGUMENT...]`: repeats the Rust tests on busy processors, to find those that fail by chance.
//!
//! The simulation is left out: its seeds decide everything, whatever else the machine does.

use std::num::NonZero;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, available_parallelism};
use std::time::Instant;

use crate::suite::{self, TestProgram};
use crate::{Outcome, ci, scratch};

const RUNS_DEFAULT: usize = 10;
/// Test programs that run at once, for each processor. Each of them waits for much of its time.
const PROGRAMS_PER_PROCESSOR: usize = 2;

/// Runs each test program this often, beside one busy loop for each processor. Continues after a failure.
/// Arguments after the number go to the programs, such as the name of a test.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    let runs = arguments.first().and_then(|runs| runs.parse().ok()).map(NonZero::get);
    let (runs, filters) = runs.map_or((RUNS_DEFAULT, arguments), |runs| (runs, &arguments[1..]));
    ci::install_databases()?;
    let mut programs = suite::build(root)?;
    programs.retain(|program| !program.is_simulation());
    let queue: Vec<_> =
        (1..=runs).flat_map(|run| programs.iter().map(move |it| (run, it))).collect();
    let scratch = scratch::create_in_memory()?;
    let processors = available_parallelism().map_or(1, NonZero::get);
    let failures = beside_busy_loops(processors, || {
        let directory = scratch.as_ref().map(|scratch| scratch.path());
        let run = |program: &TestProgram| failure_of(program.command(directory).args(filters));
        count_failures(&queue, processors * PROGRAMS_PER_PROCESSOR, run)
    });
    let count = programs.len();
    let summary = format!("{runs} runs of {count} programs beside {processors} busy loops");
    if failures > 0 {
        return Err(format!("{summary}: {failures} failed"));
    }
    println!("{summary}: all passed");
    Ok(())
}

fn beside_busy_loops<T>(loops: usize, work: impl FnOnce() -> T) -> T {
    static IS_DONE: AtomicBool = AtomicBool::new(false);
    for _ in 0..loops {
        thread::spawn(|| {
            while !IS_DONE.load(Ordering::Relaxed) {
                std::hint::spin_loop()
            }
        });
    }
    let done = work();
    IS_DONE.store(true, Ordering::Relaxed);
    done
}

fn count_failures(
    queue: &[(usize, &TestProgram)],
    at_once: usize,
    failure_of: impl Fn(&TestProgram) -> Option<String> + Sync,
) -> usize {
    let (next, failures) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let work = || {
        while let Some((run, program)) = queue.get(next.fetch_add(1, Ordering::Relaxed)) {
            let began = Instant::now();
            let failure = failure_of(program);
            let result = if failure.is_some() { "FAILED" } else { "ok" };
            let (name, seconds) = (program.name(), began.elapsed().as_secs());
            println!("run {run:>2}  {name:<50} {seconds:>4} s  {result}");
            if let Some(output) = failure {
                failures.fetch_add(1, Ordering::Relaxed);
                println!("{output}");
            }
        }
    };
    thread::scope(|scope| (0..at_once).for_each(|_| drop(scope.spawn(work))));
    failures.into_inner()
}

/// Runs a program, and returns its output if it fails.
fn failure_of(program: &mut Command) -> Option<String> {
    match program.arg("--quiet").output() {
        Ok(output) if output.status.success() => None,
        Ok(output) => Some(suite::text_of(&output)),
        Err(error) => Some(error.to_string()),
    }
}
