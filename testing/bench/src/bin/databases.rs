//! `tenure-databases URL… [--quick] [--write]`: compares our locks on these databases with the databases' own locks.
//! Run by `cargo xtask bench --databases`, which starts the databases.

use std::process::ExitCode;
use std::time::Duration;

use tenure_bench::databases::{self, Plan};
use tenure_bench::page;

const USAGE: &str = "usage: tenure-databases URL... [--quick] [--write]";

fn main() -> ExitCode {
    match measure() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("tenure-databases: {error}");
            ExitCode::FAILURE
        }
    }
}

fn measure() -> Result<(), Box<dyn std::error::Error>> {
    let mut plan = Plan {
        urls: Vec::new(),
        rounds: 5,
        period: Duration::from_secs(2),
        sessions: 1_000,
        locks_each: 100,
        ttl: Duration::from_secs(20),
    };
    let mut is_written = false;
    for word in std::env::args().skip(1) {
        match word.as_str() {
            "--quick" => {
                (plan.rounds, plan.period) = (1, Duration::from_millis(500));
                (plan.sessions, plan.locks_each, plan.ttl) = (20, 10, Duration::from_secs(2));
            }
            "--write" => is_written = true,
            flag if flag.starts_with('-') => return Err(format!("{flag}: {USAGE}").into()),
            _ => plan.urls.push(word),
        }
    }
    if plan.urls.is_empty() {
        return Err(USAGE.into());
    }
    let findings = databases::run(&plan)?;
    println!("{findings}");
    if is_written {
        page::fill(&findings.section())?;
    }
    Ok(())
}
