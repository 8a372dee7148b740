//! `tenure-cluster PROGRAM [--quick] [--write] [--leader-kills N]`: compares three nodes with three members of etcd.
//! Run by `cargo xtask bench --cluster`.

use std::process::ExitCode;
use std::time::Duration;

use tenure_bench::cluster::{self, Plan};
use tenure_bench::page;

const USAGE: &str = "usage: tenure-cluster PROGRAM [--quick] [--write] [--leader-kills N]";
/// The directory for the data of all servers, on the disk of the working tree.
const DISK: &str = "target/bench";

fn main() -> ExitCode {
    match measure() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("tenure-cluster: {error}");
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
        rounds: 5,
        period: Duration::from_secs(3),
        clients: vec![1, 16, 64],
        leader_kills: 100,
    };
    let mut is_written = false;
    while let Some(word) = words.next() {
        match word.as_str() {
            "--quick" => {
                (plan.rounds, plan.period, plan.leader_kills) = (1, Duration::from_secs(1), 3);
            }
            "--write" => is_written = true,
            "--leader-kills" => plan.leader_kills = words.next().ok_or(USAGE)?.parse()?,
            other => return Err(format!("{other}: {USAGE}").into()),
        }
    }
    std::fs::create_dir_all(&plan.disk)?;
    let findings = cluster::run(&plan)?;
    println!("{findings}");
    if is_written {
        page::fill(&findings.section())?;
    }
    Ok(())
}
