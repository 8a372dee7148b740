//! `tenure-versus PROGRAM [--library] [--quick] [--write]`: our server beside etcd and Redis. Run by `cargo xtask bench`.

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
        .ok_or("usage: tenure-versus PROGRAM [--library] [--quick] [--write]")?;
    let mut plan = Match {
        program,
        disk: DISK.into(),
        rounds: 5,
        period: Duration::from_secs(3),
        clients: vec![1, 16, 64, 256],
    };
    let (mut is_written, mut is_library) = (false, false);
    for word in words {
        match word.as_str() {
            "--library" => is_library = true,
            "--quick" => (plan.rounds, plan.period) = (1, Duration::from_secs(1)),
            "--write" => is_written = true,
            other => return Err(format!("{other}: not --library, --quick or --write").into()),
        }
    }
    std::fs::create_dir_all(&plan.disk)?;
    let sections = if is_library {
        let section = versus::one_connection::run(&plan)?;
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
