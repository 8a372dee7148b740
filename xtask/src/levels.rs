//! The three levels of tests: `test`, `ci` and `ci --all`.

mod selection;

use std::path::Path;
use std::thread;
use std::time::Instant;

use tenure_test_databases::NO_DATABASES;

use crate::jobs::{Job, Queue, Runner, minutes};
use crate::rust_tests::{self, TestProgram, processors};
use crate::tools::{self, Tool};
use crate::{
    Outcome, clients, compatibility, conformance, dashboard, lint, newest, openstack, packages,
    python, redis_port, scratch, torture,
};

const ALL_SEEDS: &str = "test --locked --profile simulation --package tenure-sim --tests";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Level {
    /// Needs only Rust and a C compiler.
    Test,
    /// With [`Level::Test`], what every change must pass.
    Ci,
    /// Both, and what is slow, or can fail without any change.
    All,
}

/// What is compiled for a level.
#[derive(Clone, Copy)]
pub(crate) enum Build {
    /// Only what [`Level::Test`] runs.
    Quick,
    /// The whole workspace.
    Full,
}

/// The jobs of a level.
struct Plan {
    /// One after the other.
    queues: Vec<Queue>,
    /// Jobs that only compute. They use the time in which the others wait.
    background: Vec<Job>,
}

/// Runs the tests of a level, and names what it has left out.
///
/// # Errors
/// If a tool is missing or a check fails.
pub(crate) fn run(root: &Path, level: Level, build: Build) -> Outcome {
    let started = Instant::now();
    if level != Level::Test {
        tools::provide(&level.tools())?;
        lint::check(root)?;
    }
    let programs = match build {
        Build::Quick => rust_tests::build_quickly(root)?,
        Build::Full => rust_tests::build(root)?,
    };
    let scratch = scratch::create_in_memory()?;
    let rust = RustJobs::select(level, programs, scratch.as_ref().map(|it| it.path()))?;
    let count = rust.selected;
    let outcome = Plan::new(root, level, rust).run(level);
    println!("\nLeft out:\n{}\n", level.left_out());
    outcome?;
    println!(
        "All passed, among them {count} Rust tests, in {} minutes.",
        minutes(started.elapsed())
    );
    Ok(())
}

impl Level {
    pub(crate) fn tools(self) -> Vec<Tool> {
        let ci = [
            rust_tests::TOOLS,
            python::TOOLS,
            clients::TOOLS,
            conformance::TOOLS,
            redis_port::TOOLS,
            dashboard::TOOLS,
            compatibility::TOOLS,
        ];
        let more = [
            redis_port::ALL_LIBRARIES_TOOLS,
            openstack::TOOLS,
            newest::TOOLS,
            packages::TOOLS,
            torture::NETWORK_TOOLS,
        ];
        match self {
            Level::Test => Vec::new(),
            Level::Ci => ci.concat(),
            Level::All => [ci.concat(), more.concat()].concat(),
        }
    }

    /// The share of its seeds that each test of the simulation runs in the shared build. All seeds are worth a build of
    /// their own.
    fn seeds_percent(self) -> Option<u32> {
        match self {
            Level::Test | Level::Ci => Some(2),
            Level::All => None,
        }
    }

    fn left_out(self) -> String {
        let test = "  cargo xtask test       rules, log, routes, library and `tenure lock`, without databases";
        let ci = "  cargo xtask ci         linters, unit tests, real databases and their costs, the other commands of `tenure`,\n\
                  \x20                        five clients, Redis port, dashboard, programs of the last release, a short soak test";
        let all = "  cargo xtask ci --all   packages, newest databases, OpenStack, all seeds, Python 3.10, rustdoc,\n\
                   \x20                        all Redis lock libraries, all of compatibility, tests of the test suites";
        let others = "  cargo xtask alone, bench, clusters, cross, deny, flakes, fuzz, release, soak and torture: see CONTRIBUTING.md";
        match self {
            Level::Test => [ci, all].join("\n"),
            Level::Ci => [test, all].join("\n"),
            Level::All => others.to_owned(),
        }
    }
}

impl Plan {
    fn new(root: &Path, level: Level, rust: RustJobs) -> Self {
        let RustJobs { mut simulation, others, .. } = rust;
        if level == Level::Test {
            let queue = Queue { jobs: others, at_once: processors() };
            return Plan { queues: vec![queue], background: simulation };
        }
        if let Some(percent) = level.seeds_percent() {
            simulation = crate::seeds::vary(simulation, root, percent);
        }
        let with_all = |command| match level {
            Level::All => Job::xtask(&[command, "--all"]),
            _ => Job::xtask(&[command]),
        };
        // Python takes longest.
        let mut in_pairs = vec![with_all("python")];
        in_pairs.extend(others);
        in_pairs.push(Job::xtask(&["dashboard"]));
        // Each of these needs all processors to keep its time limits. `clients` builds the drivers for `conformance`.
        let mut alone =
            Vec::from(clients::LANGUAGES.map(|language| Job::xtask(&["clients", language])));
        alone.extend(
            ["conformance", "redis-port", "linearizability", "compatibility"].map(with_all),
        );
        alone.push(Job::xtask(&["bench", "--costs", "--check"]));
        alone.push(Job::xtask(&["soak", "--short"]));
        let mut background = vec![
            Job::xtask(&["compatibility", "build"]),
            Job::cargo(root, "examples of rustdoc", "test --locked --workspace --doc"),
        ];
        if level == Level::All {
            background.extend(lint::compiling_jobs(root));
            simulation.push(Job::cargo(root, "simulation", ALL_SEEDS));
            in_pairs.extend([Job::xtask(&["openstack"]), Job::xtask(&["newest"])]);
            alone.push(Job::xtask(&["packages"]));
        }
        background.extend(simulation);
        Plan {
            queues: vec![Queue { jobs: in_pairs, at_once: 2 }, Queue { jobs: alone, at_once: 1 }],
            background,
        }
    }

    fn run(self, level: Level) -> Outcome {
        let queued: usize = self.queues.iter().map(|queue| queue.jobs.len()).sum();
        let name = format!("{level:?}").to_lowercase();
        let runner = Runner::new(&name, queued + self.background.len())?;
        let jobs = self.background.into_iter().map(Job::with_low_priority).collect();
        thread::scope(|scope| {
            scope.spawn(|| runner.run(Queue { jobs, at_once: 1 }));
            self.queues.into_iter().for_each(|queue| runner.run(queue));
        });
        runner.finish()
    }
}

/// The Rust tests of a level.
#[derive(Default)]
struct RustJobs {
    simulation: Vec<Job>,
    others: Vec<Job>,
    selected: usize,
}

impl RustJobs {
    fn select(
        level: Level,
        mut programs: Vec<TestProgram>,
        scratch: Option<&Path>,
    ) -> Result<Self, String> {
        // Long jobs first, so that none of them runs alone at the end.
        programs.sort_by_key(|program| (!program.is_integration_test(), program.package.clone()));
        let mut jobs = RustJobs::default();
        for program in programs {
            let mut tests = program.list()?;
            tests.retain(|test| selection::includes(level, &program, test));
            jobs.selected += tests.len();
            if tests.is_empty() {
                continue;
            }
            let mut job = program.job(scratch);
            job.name += &format!(" ({})", tests.len());
            job.command.arg("--exact").args(tests);
            job.command.envs((level == Level::Test).then_some((NO_DATABASES, "1")));
            if !program.is_simulation() {
                jobs.others.push(job);
            } else if let Some(percent) = level.seeds_percent() {
                jobs.simulation.push(job.with_variable("TENURE_SIM_PERCENT", &percent.to_string()));
            }
        }
        Ok(jobs)
    }
}
