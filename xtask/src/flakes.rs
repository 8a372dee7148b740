//! `cargo xtask flakes [RUNS] [ARGUMENT...]`: repeats the Rust tests on busy processors, to find those that fail by chance.
//!
//! The simulation is left out: its seeds decide everything, whatever else the machine does.

use std::num::NonZero;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use crate::jobs::Runner;
use crate::rust_tests::{self, processors};
use crate::{Outcome, scratch, tools};

const RUNS_DEFAULT: usize = 10;
/// Test programs that run at once, for each processor. Each of them waits for much of its time.
const PROGRAMS_PER_PROCESSOR: usize = 2;

/// Runs each test program this often, beside one busy loop for each processor. Continues after a failure.
/// Arguments after the number go to the programs, such as the name of a test.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    let runs = arguments.first().and_then(|runs| runs.parse().ok()).map(NonZero::get);
    let (runs, filters) = runs.map_or((RUNS_DEFAULT, arguments), |runs| (runs, &arguments[1..]));
    tools::provide(rust_tests::TOOLS)?;
    let mut programs = rust_tests::build(root)?;
    programs.retain(|program| !program.is_simulation());
    let scratch = scratch::create_in_memory()?;
    let mut jobs = Vec::new();
    for run in 1..=runs {
        for program in &programs {
            let mut job = program.job().with_scratch(scratch.as_ref());
            job.name = format!("run {run}: {}", job.name);
            job.command.arg("--quiet").args(filters);
            jobs.push(job);
        }
    }
    let runner = Runner::new("flakes", jobs.len())?;
    let at_once = processors() * PROGRAMS_PER_PROCESSOR;
    beside_busy_loops(processors(), || runner.run(jobs, at_once, |_, _| ()));
    runner.finish()?;
    println!("All {runs} runs passed beside {} busy loops.", processors());
    Ok(())
}

fn beside_busy_loops(loops: usize, work: impl FnOnce()) {
    static IS_DONE: AtomicBool = AtomicBool::new(false);
    for _ in 0..loops {
        thread::spawn(|| {
            while !IS_DONE.load(Ordering::Relaxed) {
                std::hint::spin_loop()
            }
        });
    }
    work();
    IS_DONE.store(true, Ordering::Relaxed);
}
