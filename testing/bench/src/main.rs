//! The program of all comparisons. Run by `cargo xtask bench`, which starts the databases and explains the options.

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use tenure_versus::versus::{self, Match};
use tenure_versus::{clients, costs, cycles, idle, page, used_names};

const USAGE: &str = "usage: tenure-versus PROGRAM [URL...] [--write | BENCHMARK] [--quick]";
/// Servers that are compared write below this folder; it is on the disk of the working tree.
const DISK: &str = "target/bench";

#[derive(Default)]
struct Arguments {
    /// The option that selects what is done.
    mode: Option<String>,
    urls: Vec<String>,
    is_quick: bool,
}

fn main() -> ExitCode {
    let done = match &std::env::args().collect::<Vec<_>>()[1..] {
        [program, mode, rest @ ..] if mode == "--costs" => {
            let default = [format!("--program={program}")];
            costs::run(&costs::Options::parse_from(default.iter().chain(rest)))
        }
        [program, rest @ ..] if rest.iter().any(|word| word == "--cycles") => {
            let options =
                cycles::CycleOptions::parse_from(rest.iter().filter(|it| *it != "--cycles"));
            keep_data_on_disk().and_then(|()| Ok(cycles::run(program.as_ref(), &options)?))
        }
        [program, rest @ ..] if rest.iter().any(|word| word == "--clients") => {
            let options =
                clients::ClientOptions::parse_from(rest.iter().filter(|it| *it != "--clients"));
            keep_data_on_disk().and_then(|()| Ok(clients::run(program.as_ref(), &options)?))
        }
        [mode] if mode == clients::rust_program::FLAG => {
            clients::rust_program::run().map_err(|error| error as Box<dyn Error>)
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
    let mut arguments = Arguments::default();
    for word in words {
        match word.as_str() {
            "--quick" => arguments.is_quick = true,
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
        rounds,
        period: Duration::from_secs(seconds),
        held_locks: if arguments.is_quick { 2_000 } else { 100_000 },
    };
    keep_data_on_disk()?;
    match arguments.mode.as_deref() {
        mode @ (None | Some("--write")) => page::run(&plan, &arguments.urls, |section| {
            println!("{section}\n");
            if mode.is_some() { page::fill(section) } else { Ok(()) }
        })?,
        Some("--counts") => println!("{}", versus::system_calls::run(&plan)?),
        Some("--idle") => {
            let holders = if arguments.is_quick { 200 } else { 5_000 };
            println!("{}", idle::run(&plan, &arguments.urls, holders)?);
        }
        Some("--names") => println!("{}", used_names::run(&plan, &arguments.urls)?),
        Some(other) => return Err(format!("{other}: {USAGE}").into()),
    }
    Ok(())
}

/// Moves the temporary directories of this process to [`DISK`], because those of the system may be in memory.
fn keep_data_on_disk() -> Result<(), Box<dyn Error>> {
    std::fs::create_dir_all(DISK)?;
    tempfile::env::override_temp_dir(&std::path::absolute(DISK)?).expect("it is called once");
    Ok(())
}
