//! Replays one seed, or runs many: `cargo run -p tenure-sim -- --seed 42`.

use std::process::ExitCode;
use std::sync::Arc;

use tenure_sim::client::LIBRARY_BUGS;
use tenure_sim::engine::{
    CLUSTER_BUGS, ClusterBug, Clusters, Databases, EngineFactory, InjectedBug, LOCK_BUGS,
    RESOURCE_BUGS, TABLE_BUGS,
};
use tenure_sim::{FaultLevel, Plan, Report, run};

/// Lines of the trace that a replay shows without `--all-lines`.
const SHOWN: usize = 120;

/// The command line.
struct Arguments {
    first: u64,
    seeds: u64,
    plan: Plan,
    injected_bug: Option<InjectedBug>,
    in_cluster: Option<ClusterBug>,
    lines: usize,
}

const USAGE: &str = "tenure-sim [--seed N] [--seeds COUNT] [--stale] [--lost-writes] [--clocks-apart N] [--calm | --minority] [--single] [--tables] [--resources] [--cluster NODES] [--lost-disks] [--injected-bug NAME] [--all-lines]

  --seed N              replays one seed and shows the end of its trace
  --seeds COUNT         runs this many seeds, beginning with --seed or 0
  --stale               the database may return stale reads
  --lost-writes         the database loses writes in failovers; only tokens are checked
  --clocks-apart N      largest error of a clock's rate, in millionths; the rules allow for 5000
  --calm                no faults
  --minority            only a minority of the servers fails, and clients must be served all the time
  --single              no client requests several locks at once
  --tables              clients write rows and follow their changes, instead of taking locks
  --resources           clients work on resources
  --cluster NODES       the servers are nodes of one cluster, without a database
  --lost-disks          nodes of the cluster lose their disks, and are added again under the same id
  --injected-bug NAME   the engine or the library has this bug
  --all-lines           shows the whole stored trace";

fn main() -> ExitCode {
    let arguments = match arguments(std::env::args().skip(1)) {
        Ok(arguments) => arguments,
        Err(why) => {
            eprintln!("{why}\n\n{USAGE}");
            return ExitCode::from(64);
        }
    };
    if arguments.seeds == 1 { replay(&arguments) } else { run_many(&arguments) }
}

fn arguments(mut words: impl Iterator<Item = String>) -> Result<Arguments, String> {
    let mut arguments = Arguments {
        first: 0,
        seeds: 1,
        plan: Plan::default(),
        injected_bug: None,
        in_cluster: None,
        lines: SHOWN,
    };
    while let Some(word) = words.next() {
        let mut number = || {
            let text = words.next().unwrap_or_default();
            text.parse::<u64>().map_err(|_| format!("{word}: `{text}` is not a number"))
        };
        match word.as_str() {
            "--seed" => arguments.first = number()?,
            "--seeds" => arguments.seeds = number()?,
            "--clocks-apart" => arguments.plan.clocks_apart = number()?,
            "--stale" => arguments.plan.stale_reads = true,
            "--lost-writes" => arguments.plan.lost_writes = true,
            "--lost-disks" => arguments.plan.lost_disks = true,
            "--calm" => arguments.plan.faults = FaultLevel::None,
            "--minority" => arguments.plan.faults = FaultLevel::Minority,
            "--single" => arguments.plan.many = false,
            "--tables" => arguments.plan.tables = true,
            "--resources" => (arguments.plan.tables, arguments.plan.resources) = (true, true),
            "--cluster" => arguments.plan.nodes = Some(usize::try_from(number()?).unwrap_or(3)),
            "--all-lines" => arguments.lines = usize::MAX,
            "--injected-bug" => select_bug(&mut arguments, &words.next().unwrap_or_default())?,
            _ => return Err(format!("{word}: no such option")),
        }
    }
    if arguments.plan.lost_disks && arguments.plan.nodes < Some(3) {
        return Err("--lost-disks needs a cluster of at least three nodes".to_owned());
    }
    Ok(arguments)
}

fn select_bug(arguments: &mut Arguments, name: &str) -> Result<(), String> {
    let known = [LOCK_BUGS.as_slice(), TABLE_BUGS.as_slice(), RESOURCE_BUGS.as_slice()].concat();
    arguments.injected_bug = named(&known, name);
    arguments.in_cluster = named(&CLUSTER_BUGS, name);
    arguments.plan.library_bug = named(&LIBRARY_BUGS, name);
    if let (None, None, None) =
        (arguments.injected_bug, arguments.in_cluster, arguments.plan.library_bug)
    {
        return Err(format!(
            "`{name}` is not a bug of the database engine, {known:?}, of a cluster, {CLUSTER_BUGS:?}, or of the library, \
             {LIBRARY_BUGS:?}"
        ));
    }
    Ok(())
}

fn named<B: Copy + std::fmt::Debug>(bugs: &[B], name: &str) -> Option<B> {
    bugs.iter().find(|bug| format!("{bug:?}") == name).copied()
}

fn run_seed(arguments: &Arguments, seed: u64, traced: bool) -> Report {
    let factory: Arc<dyn EngineFactory> = match arguments.plan.nodes {
        Some(nodes) => Arc::new(Clusters::new(nodes as u64, arguments.in_cluster)),
        None => Arc::new(Databases { injected_bug: arguments.injected_bug }),
    };
    run(seed, factory, &arguments.plan, traced)
}

fn replay(arguments: &Arguments) -> ExitCode {
    let report = run_seed(arguments, arguments.first, true);
    let hidden = report.trace.len().saturating_sub(arguments.lines);
    for line in &report.trace[hidden..] {
        println!("{line}");
    }
    println!(
        "{} steps, {:?} simulated, {:?}",
        report.fingerprint.0, report.simulated, report.counts
    );
    match report.violation {
        None => {
            println!("seed {}: no violation", report.seed);
            ExitCode::SUCCESS
        }
        Some(violation) => {
            println!("seed {}: {violation}", report.seed);
            ExitCode::FAILURE
        }
    }
}

fn run_many(arguments: &Arguments) -> ExitCode {
    let mut found = 0;
    for seed in arguments.first..arguments.first + arguments.seeds {
        if let Some(violation) = run_seed(arguments, seed, false).violation {
            println!("seed {seed}: {violation}");
            found += 1;
        }
    }
    println!("{found} of {} seeds found a violation", arguments.seeds);
    if found == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
