//! The program of `cargo xtask soak`.

use std::process::ExitCode;

use clap::Parser;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tenure_soak::options::Options;
use tenure_soak::{Outcome, page, scenario};

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("tenure-soak: {error}");
            ExitCode::from(2)
        }
    }
}

/// Returns whether all checks have passed.
fn run(options: &Options) -> Outcome<bool> {
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    let (path, mut reports) = (options.output.join("index.html"), Vec::new());
    for &setup in &options.setups {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let report =
            tokio::task::LocalSet::new().block_on(&runtime, scenario::run(options, setup))?;
        println!("\n{}", report.checks);
        reports.push(report);
        std::fs::write(&path, page::render(&reports))?;
    }
    for report in &reports {
        println!("{}: {}", report.setup, report.checks.summary());
        report.checks.failures().for_each(|failure| println!("  {failure}"));
    }
    println!("Curves: {}", path.display());
    Ok(reports.iter().all(|report| report.checks.failures().next().is_none()))
}
