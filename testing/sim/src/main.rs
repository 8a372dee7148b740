//! Replays one seed, or runs many: `cargo run -p tenure-sim -- --seed 42`.

use std::process::ExitCode;

use tenure_sim::client::{LIBRARY_BUGS, WorkloadKind};
use tenure_sim::engine::{
    CLUSTER_BUGS, LOCK_BUGS, NESTING_BUGS, RECOVERY_BUGS, REDIS_KEY_BUGS, RESOURCE_BUGS, TABLE_BUGS,
};
use tenure_sim::store::DRIVER_BUGS;
use tenure_sim::{FaultLevel, Plan, run};

/// Lines of the trace that a replay shows without `--all-lines`.
const SHOWN: usize = 120;

/// The command line.
struct Arguments {
    first: u64,
    seeds: u64,
    plan: Plan,
    lines: usize,
}

const USAGE: &str = "tenure-sim [--seed N] [--seeds COUNT] [--stale] [--lost-writes] [--restores] [--old-primary] [--unsynced] [--crowded] [--clocks-apart N] [--calm | --minority | --one-fault] [--single] [--nested | --jobs | --redis-keys | --tables | --resources] [--roster] [--cluster NODES] [--growing] [--lost-disks] [--injected-bug NAME] [--all-lines]

  --seed N              replays one seed and shows the end of its trace
  --seeds COUNT         runs this many seeds, beginning with --seed or 0
  --stale               the database may return stale reads
  --lost-writes         the database goes back in time or loses records; with --calm, clients must notice in time
  --restores            the database goes back in time, and the servers restore it; with --one-fault, all of them stay up
  --old-primary         with --restores --one-fault: the old primary goes on serving some servers
  --unsynced            the database shows commits before they are durable, and loses them in crashes
  --crowded             many clients share few connections to the database, and form batches
  --clocks-apart N      largest error of a clock's rate, in millionths; the rules allow for 5000
  --calm                no faults
  --minority            only a minority of the servers fails, and clients must be served all the time
  --one-fault           one passing fault at a time on any link, and clients must be served all the time
  --single              no client requests several locks at once
  --nested              clients take locks under other locks, in any order
  --jobs                clients start scheduled jobs
  --redis-keys          clients set, change and delete Redis keys
  --tables              clients write rows and follow their changes, instead of taking locks
  --resources           clients work on resources
  --roster              the servers enroll as nodes of the Redis port
  --cluster NODES       the servers are nodes of one cluster, without a database
  --growing             the cluster begins as one node
  --lost-disks          nodes of the cluster lose their disks, and are added again under the same id
  --injected-bug NAME   the engine, the library or the simulated driver has this bug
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
    let mut arguments = Arguments { first: 0, seeds: 1, plan: Plan::default(), lines: SHOWN };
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
            "--restores" => arguments.plan.restores = true,
            "--old-primary" => arguments.plan.old_primary = true,
            "--unsynced" => arguments.plan.unsynced_commits = true,
            "--crowded" => arguments.plan.crowded = true,
            "--lost-disks" => arguments.plan.lost_disks = true,
            "--calm" => arguments.plan.faults = FaultLevel::None,
            "--minority" => arguments.plan.faults = FaultLevel::Minority,
            "--one-fault" => arguments.plan.faults = FaultLevel::OneFault,
            "--single" => arguments.plan.many = false,
            "--nested" => arguments.plan.workload = WorkloadKind::NestedLocks,
            "--jobs" => arguments.plan.workload = WorkloadKind::Jobs,
            "--redis-keys" => arguments.plan.workload = WorkloadKind::RedisKeys,
            "--tables" => arguments.plan.workload = WorkloadKind::Rows,
            "--resources" => arguments.plan.workload = WorkloadKind::Resources,
            "--roster" => arguments.plan.roster = true,
            "--growing" => arguments.plan.grows = true,
            "--cluster" => arguments.plan.nodes = Some(usize::try_from(number()?).unwrap_or(3)),
            "--all-lines" => arguments.lines = usize::MAX,
            "--injected-bug" => select_bug(&mut arguments.plan, &words.next().unwrap_or_default())?,
            _ => return Err(format!("{word}: no such option")),
        }
    }
    if (arguments.plan.lost_disks || arguments.plan.grows) && arguments.plan.nodes < Some(3) {
        return Err("--lost-disks and --growing need a cluster of at least three nodes".to_owned());
    }
    if arguments.plan.old_primary
        && !(arguments.plan.restores && arguments.plan.faults == FaultLevel::OneFault)
    {
        return Err("--old-primary needs --restores and --one-fault".to_owned());
    }
    if arguments.plan.unsynced_commits && (arguments.plan.lost_writes || arguments.plan.restores) {
        return Err("--unsynced excludes --lost-writes and --restores".to_owned());
    }
    Ok(arguments)
}

fn select_bug(plan: &mut Plan, name: &str) -> Result<(), String> {
    let mut known = [
        &LOCK_BUGS[..],
        &NESTING_BUGS,
        &RECOVERY_BUGS,
        &REDIS_KEY_BUGS,
        &TABLE_BUGS,
        &RESOURCE_BUGS,
    ]
    .concat();
    known.sort();
    known.dedup();
    plan.database_bug = named(&known, name);
    plan.cluster_bug = named(&CLUSTER_BUGS, name);
    plan.library_bug = named(&LIBRARY_BUGS, name);
    plan.driver_bug = named(&DRIVER_BUGS, name);
    if let (None, None, None, None) =
        (plan.database_bug, plan.cluster_bug, plan.library_bug, plan.driver_bug)
    {
        return Err(format!(
            "`{name}` is not a bug of the database engine, {known:?}, of a cluster, {CLUSTER_BUGS:?}, of the library, \
             {LIBRARY_BUGS:?}, or of the driver, {DRIVER_BUGS:?}"
        ));
    }
    Ok(())
}

fn named<B: Copy + std::fmt::Debug>(bugs: &[B], name: &str) -> Option<B> {
    bugs.iter().find(|bug| format!("{bug:?}") == name).copied()
}

fn replay(arguments: &Arguments) -> ExitCode {
    let report = run(arguments.first, &arguments.plan, true);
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
        if let Some(violation) = run(seed, &arguments.plan, false).violation {
            println!("seed {seed}: {violation}");
            found += 1;
        }
    }
    println!("{found} of {} seeds found a violation", arguments.seeds);
    if found == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
