//! `tenure-versus PROGRAM [BENCHMARK] [--quick] [--write]`: our server beside etcd and Redis. Run by `cargo xtask bench`.

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use tenure_bench::versus::{self, Match};
use tenure_bench::{idle_programs, page};

/// All servers write below this folder; it is on the disk of the working tree.
const DISK: &str = "target/bench";

fn main() -> ExitCode {
    let done = match &std::env::args().collect::<Vec<_>>()[1..] {
        [first, url] if first == idle_programs::ARGUMENT => {
            idle_programs::run(url).map_err(Box::from)
        }
        _ => measure(),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("tenure-versus: {error}");
            ExitCode::FAILURE
        }
    }
}

fn measure() -> Result<(), Box<dyn Error>> {
    let mut words = std::env::args().skip(1);
    let program = words
        .next()
        .map(PathBuf::from)
        .ok_or("usage: tenure-versus PROGRAM [BENCHMARK] [--quick] [--write]")?;
    let mut plan = Match {
        program,
        disk: DISK.into(),
        rounds: 5,
        period: Duration::from_secs(3),
        clients: vec![1, 16, 64, 256],
    };
    let (mut is_written, mut one_section) = (false, None::<fn(&Match) -> _>);
    for word in words {
        match word.as_str() {
            "--clients" => one_section = Some(versus::clients::run),
            "--library" => one_section = Some(versus::one_connection::run),
            "--redis-port" => one_section = Some(versus::redis_port::run),
            "--quick" => (plan.rounds, plan.period) = (1, Duration::from_secs(1)),
            "--write" => is_written = true,
            other => {
                return Err(format!(
                    "{other}: not --clients, --library, --redis-port, --quick or --write"
                )
                .into());
            }
        }
    }
    std::fs::create_dir_all(&plan.disk)?;
    let sections = if let Some(run) = one_section {
        let section = run(&plan)?;
        println!("{section}");
        vec![section]
    } else {
        let comparison = versus::run(&plan)?;
        print!("{comparison}");
        comparison.sections()
    };
    if is_written {
        sections.iter().try_for_each(page::fill)?;
    }
    Ok(())
}
