//! `tenure-tables PROGRAM URL… [--quick] [--write]`: compares tables and row locks on these databases with plain
//! statements, and measures the changes feed of a server that it starts. Run by `cargo xtask bench --tables`, which
//! starts the databases.

use std::process::ExitCode;
use std::time::Duration;

use tenure_bench::page;
use tenure_bench::tables::{self, Plan};

const USAGE: &str = "usage: tenure-tables PROGRAM URL... [--quick] [--write]";
/// The directory for the data of our server and SQLite, on the disk of the working tree.
const DISK: &str = "target/bench";

fn main() -> ExitCode {
    match measure() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("tenure-tables: {error}");
            ExitCode::FAILURE
        }
    }
}

fn measure() -> Result<(), Box<dyn std::error::Error>> {
    let mut words = std::env::args().skip(1);
    let program = words.next().filter(|word| !word.starts_with('-')).ok_or(USAGE)?;
    let mut plan = Plan {
        program: program.into(),
        disk: DISK.into(),
        urls: Vec::new(),
        rounds: 5,
        period: Duration::from_secs(2),
        subscribers: 1_000,
    };
    let mut is_written = false;
    for word in words {
        match word.as_str() {
            "--quick" => (plan.rounds, plan.period) = (1, Duration::from_millis(500)),
            "--write" => is_written = true,
            flag if flag.starts_with('-') => return Err(format!("{flag}: {USAGE}").into()),
            _ => plan.urls.push(word),
        }
    }
    std::fs::create_dir_all(&plan.disk)?;
    let findings = tables::run(&plan)?;
    println!("{findings}");
    if is_written {
        page::fill(&findings.section())?;
    }
    Ok(())
}
