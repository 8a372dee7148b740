//! The program of all comparisons. Run by `cargo xtask bench`, which starts the databases and explains the options.

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use tenure_versus::versus::{self, Match};
use tenure_versus::{cluster, costs, cycles, databases, idle, idle_programs, page, scale, tables};

const USAGE: &str =
    "usage: tenure-versus PROGRAM [URL...] [--write | BENCHMARK] [--quick] [--leader-kills N]";
/// All servers write below this folder; it is on the disk of the working tree.
const DISK: &str = "target/bench";

#[derive(Default)]
struct Arguments {
    /// The option that selects what is done.
    mode: Option<String>,
    urls: Vec<String>,
    is_quick: bool,
    leader_kills: Option<usize>,
}

fn main() -> ExitCode {
    let done = match &std::env::args().collect::<Vec<_>>()[1..] {
        [first, url] if first == idle_programs::ARGUMENT => {
            idle_programs::run(url).map_err(Box::from)
        }
        [program, mode, rest @ ..] if mode == "--costs" => {
            let default = [format!("--program={program}")];
            costs::run(&costs::Options::parse_from(default.iter().chain(rest)), DISK.as_ref())
        }
        [program, rest @ ..] if rest.iter().any(|word| word == "--cycles") => {
            let options =
                cycles::CycleOptions::parse_from(rest.iter().filter(|it| *it != "--cycles"));
            cycles::run(program.as_ref(), DISK.as_ref(), &options).map_err(Box::from)
        }
        [program, rest @ ..] if !program.starts_with('-') => {
            parse(rest).and_then(|arguments| measure(program, arguments))
        }
        _ => Err(USAGE.into()),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("tenure-versus: {error}");
            ExitCode::FAILURE
        }
    }
}

fn parse(words: &[String]) -> Result<Arguments, Box<dyn Error>> {
    let (mut arguments, mut words) = (Arguments::default(), words.iter());
    while let Some(word) = words.next() {
        match word.as_str() {
            "--quick" => arguments.is_quick = true,
            "--leader-kills" => arguments.leader_kills = Some(words.next().ok_or(USAGE)?.parse()?),
            url if !url.starts_with('-') => arguments.urls.push(word.clone()),
            _ if arguments.mode.is_none() => arguments.mode = Some(word.clone()),
            _ => return Err(format!("{word}: {USAGE}").into()),
        }
    }
    Ok(arguments)
}

fn measure(program: &str, arguments: Arguments) -> Result<(), Box<dyn Error>> {
    let (rounds, seconds) = if arguments.is_quick { (1, 1) } else { (5, 3) };
    let plan = Match {
        program: program.into(),
        disk: DISK.into(),
        rounds,
        period: Duration::from_secs(seconds),
        clients: vec![1, 16, 64, 256],
        held_locks: if arguments.is_quick { 2_000 } else { 100_000 },
    };
    std::fs::create_dir_all(&plan.disk)?;
    match arguments.mode.as_deref() {
        mode @ (None | Some("--write")) => page::run(&plan, &arguments.urls, |section| {
            println!("{section}\n");
            if mode.is_some() { page::fill(section) } else { Ok(()) }
        })?,
        Some(benchmark) => println!("{}", run_other(benchmark, &plan, &arguments)?),
    }
    Ok(())
}

/// Runs a benchmark that only prints.
fn run_other(
    benchmark: &str,
    plan: &Match,
    arguments: &Arguments,
) -> Result<String, Box<dyn Error>> {
    let Match { program, disk, rounds, period, .. } = plan.clone();
    let (urls, is_quick) = (arguments.urls.clone(), arguments.is_quick);
    Ok(match benchmark {
        "--clients" => versus::clients::run(plan)?,
        "--cluster" => {
            let leader_kills = arguments.leader_kills.unwrap_or(if is_quick { 3 } else { 100 });
            let clients = vec![1, 16, 64];
            let plan = cluster::Plan { program, disk, rounds, period, clients, leader_kills };
            cluster::run(&plan)?.to_string()
        }
        "--counts" => versus::system_calls::run(plan)?,
        "--databases" => databases::run(&databases::Plan { urls, rounds, period })?.to_string(),
        "--http" => versus::run(plan)?.to_string(),
        "--idle" => idle::run(plan, &urls, if is_quick { 200 } else { 5_000 })?,
        "--library" => versus::one_connection::run(plan)?,
        "--scale" => scale::run(&program, &urls, is_quick)?,
        "--tables" => {
            let plan = tables::Plan { program, disk, urls, rounds, period, subscribers: 1_000 };
            tables::run(&plan)?.to_string()
        }
        other => return Err(format!("{other}: {USAGE}").into()),
    })
}
