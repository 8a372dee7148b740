//! `tenure-torture`: see `--help`.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use tenure_torture::cycles::{self, Crash};
use tenure_torture::options::Options;
use tenure_torture::trial::{self, Plan};
use tenure_torture::{Error, enable_loopback, series};

/// Exit status if a guarantee was broken.
const BROKEN: u8 = 1;
/// Exit status if the test itself failed, so that nothing is known about the guarantees.
const FAILED: u8 = 2;

fn main() -> ExitCode {
    let mut options = Options::parse();
    options.loopback |= options.database.is_some();
    match run(&options) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(BROKEN),
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(FAILED)
        }
    }
}

fn run(options: &Options) -> Result<bool, Error> {
    let program = program(options)?;
    match &options.within {
        Some(work) => one(options, program, work),
        None if crashes(options).is_some() => series::run_cycles(options, &program),
        None => series::run(options, program),
    }
}

/// How to crash a single node and how often, if that was requested.
fn crashes(options: &Options) -> Option<(Crash, u64)> {
    let kills = options.kills.map(|count| (Crash::Kill, count));
    kills.or(options.power_cuts.map(|count| (Crash::PowerCut, count)))
}

/// The given program, or the one next to this one.
fn program(options: &Options) -> Result<PathBuf, Error> {
    let beside = || std::env::current_exe().map(|ourselves| ourselves.with_file_name("tenure"));
    let program = options.program.clone().map_or_else(beside, Ok);
    let found = program.and_then(|program| program.canonicalize());
    found.map_err(|error| Error::new("the program `tenure`", error))
}

fn default_holders(seed: u64) -> u32 {
    // From 100 sessions on, a server writes keep-alives in rounds.
    const COUNTS: [u32; 5] = [200, 10, 40, 120, 20];
    COUNTS[(seed % COUNTS.len() as u64) as usize]
}

/// Runs one history in this process. It ends early when its standard input is closed.
fn one(options: &Options, program: PathBuf, work: &Path) -> Result<bool, Error> {
    std::thread::spawn(|| {
        // The parent process sends nothing. This read ends when the parent closes the pipe or dies.
        let _ = std::io::stdin().read(&mut [0]);
        std::process::exit(FAILED.into());
    });
    if !options.loopback {
        enable_loopback()?;
    }
    if let Some((crash, count)) = crashes(options) {
        return cycles::run(crash, count, options.seed, &program, work);
    }
    let old_program = options.old_program.as_deref().map(Path::canonicalize).transpose();
    let plan = Plan {
        seed: options.seed,
        fault: *options.fault.first().ok_or(Error::new("--within", "no --fault"))?,
        nodes: options.nodes.unwrap_or(3),
        database: options.database,
        holders: options.holders.unwrap_or_else(|| default_holders(options.seed)),
        unreplicated: options.unreplicated,
        new_lock_interval: Duration::from_millis(options.new_lock_millis),
        only_holders: options.only_holders,
        has_busy_lock: options.busy_lock,
        sync_delay: Duration::from_millis(options.sync_millis),
        round_trip: options.round_trip_millis.map(Duration::from_millis),
        seconds: options.seconds,
        program,
        old_program: old_program.map_err(|error| Error::new("--old-program", error))?,
        injected_bug: options.injected_bug.clone(),
        checker: options.checker.clone().ok_or(Error::new("--within", "no --checker"))?,
        work: work.to_owned(),
        apart: !options.loopback,
    };
    let outcome = trial::run(&plan)?;
    println!("{}", serde_json::to_string(&outcome).expect("an outcome is JSON"));
    Ok(true)
}
