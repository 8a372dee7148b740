//! The three levels of tests: `test`, `ci` and `ci --all`. Each includes the one before it.

mod inputs;
mod parts;
mod passes;

use std::path::Path;
use std::thread;
use std::time::Instant;

use crate::jobs::{Job, Queue, Runner, print_times};
use crate::rust_tests::{self, processors};
use crate::{Outcome, conformance, scratch, tools, turn};
pub(crate) use inputs::changed_since;
use parts::{Part, Stage};
use passes::Passes;

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    /// Needs only Rust, a C compiler and the basic programs of Linux.
    Test,
    /// What every change must pass.
    #[default]
    Ci,
    /// Also what is slow, or can fail without any change.
    All,
}

/// Which jobs run.
#[derive(Default)]
struct Selection<'a> {
    level: Level,
    /// Only those with an input that has changed since this commit.
    since: Option<&'a str>,
    /// Only those that have not passed with the present inputs.
    continues: bool,
    /// Only those with one of these in their name, if there are any.
    names: Vec<&'a str>,
}

/// Runs [`Level::Test`] with a small build of its own, and only with fixed seeds. Needs no git and no root.
pub(crate) fn test(root: &Path) -> Outcome {
    let started = Instant::now();
    tools::provide(&parts::tools(Level::Test))?;
    let parts = parts::rust(Level::Test, rust_tests::build_quickly(root)?, 0)?;
    run_parts(Level::Test, parts, started, |_, _| ())
}

/// Runs a level with the build of the whole workspace. Arguments: `[--all] [--since COMMIT] [--continue] [NAME…]`.
pub(crate) fn run(root: &Path, level: Level, arguments: &[&str]) -> Outcome {
    let (started, turn) = (Instant::now(), turn::current(root)?);
    let Selection { level, since, continues, names } = Selection::parse(level, arguments)?;
    let changed = since.map(|commit| inputs::changed_since(root, commit)).transpose()?;
    let mut passes = Passes::read(root)?;
    tools::provide(&parts::tools(level))?;
    let programs = rust_tests::build(root)?;
    let mut parts = parts::with_new_seeds(level, &programs, turn);
    parts.extend(parts::rust(level, programs, turn)?);
    parts.extend(parts::others(root, level));
    let known = Vec::from_iter(parts.iter().map(|part| part.job.name.as_str())).join("\n  ");
    if let Some(name) = names.iter().find(|name| !known.contains(*name)) {
        return Err(format!("no job has `{name}` in its name:\n  {known}"));
    }
    let all = parts.len();
    parts.retain(|Part { job, sources, .. }| {
        let inputs = passes.add(&job.name, sources);
        (names.is_empty() || names.iter().any(|name| job.name.contains(name)))
            && changed.as_ref().is_none_or(|paths| paths.iter().any(|path| inputs.contains(path)))
            && !(continues && passes.has_passed(&job.name))
    });
    println!("{} of {all} jobs have to run.", parts.len());
    println!("{}={turn} chooses the seeds and scenarios.", turn::VARIABLE);
    for part in &mut parts {
        part.job.command.env(turn::VARIABLE, turn.to_string());
        part.job.command.envs(since.map(|commit| (conformance::BASE_VARIABLE, commit)));
    }
    run_parts(level, parts, started, |job, has_passed| passes.record(job, has_passed))
}

/// Installs what `ci` needs.
pub(crate) fn provide_tools() -> Outcome {
    tools::provide(&parts::tools(Level::Ci))
}

fn run_parts(
    level: Level,
    mut parts: Vec<Part>,
    started: Instant,
    record: impl Fn(&str, bool) + Sync,
) -> Outcome {
    let scratch = scratch::create_in_memory()?;
    let runner = Runner::new(if level == Level::Test { "test" } else { "ci" }, parts.len())?;
    print_times(started, "tools and build");
    let mut queue = |stage, at_once| {
        let parts = parts.extract_if(.., |part| part.stage == stage);
        let jobs = parts.map(|Part { job, .. }| {
            job.with_scratch(scratch.as_ref().filter(|_| stage == Stage::SideBySide))
        });
        Queue { jobs: jobs.collect(), at_once }
    };
    let mut background = queue(Stage::Background, 1);
    background.jobs = background.jobs.into_iter().map(Job::with_low_priority).collect();
    thread::scope(|scope| {
        scope.spawn(|| runner.run(background, &record));
        runner.run(queue(Stage::SideBySide, processors()), &record);
        runner.run(queue(Stage::Alone, 1), &record);
    });
    print_times(started, "in all");
    let (repeat, left_out) = match level {
        Level::Test => ("test", "`cargo xtask ci` adds linters, databases, clients and more."),
        Level::Ci => ("ci --continue", "`cargo xtask ci --all` adds the slow checks of a release."),
        Level::All => {
            ("ci --all --continue", "CONTRIBUTING.md lists the commands that are part of no level.")
        }
    };
    runner.finish().map_err(|failures| format!("\n{failures}\nTo repeat: cargo xtask {repeat}"))?;
    println!("\nNo job failed. {left_out}");
    Ok(())
}

impl<'a> Selection<'a> {
    fn parse(level: Level, arguments: &[&'a str]) -> Result<Self, String> {
        const USAGE: &str = "usage: cargo xtask ci [--all] [--since COMMIT] [--continue] [NAME...]";
        let (mut selection, mut arguments) =
            (Selection { level, ..Self::default() }, arguments.iter());
        while let Some(&argument) = arguments.next() {
            match argument {
                "--all" => selection.level = Level::All,
                "--since" => selection.since = Some(arguments.next().ok_or(USAGE)?),
                "--continue" => selection.continues = true,
                name if !name.starts_with('-') => selection.names.push(name),
                _ => return Err(USAGE.to_owned()),
            }
        }
        Ok(selection)
    }
}
