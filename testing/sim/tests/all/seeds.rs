//! Runs locks on the database engine with many seeds.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tenure_sim::engine::{Databases, EngineFactory};
use tenure_sim::{FaultLevel, Plan, Report, run};

/// Lines of the trace that a failure shows.
const SHOWN: usize = 60;

/// The number of seeds to run: `TENURE_SIM_SEEDS`, or else a share of `all`.
pub(crate) fn seeds(all: u64) -> u64 {
    number_in("TENURE_SIM_SEEDS").unwrap_or_else(|| (all * percent()).div_ceil(100))
}

/// The share of its seeds that a test runs. `cargo xtask test` and `ci` lower it.
fn percent() -> u64 {
    number_in("TENURE_SIM_PERCENT").unwrap_or(100)
}

fn number_in(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is `{text}`, not a number")))
}

/// Runs seeds on all cores, over a database.
pub(crate) fn run_all(seeds: u64, plan: &Plan) -> Vec<Report> {
    run_all_by(0..seeds, plan, || Arc::new(Databases::default()))
}

/// Runs seeds on all cores, each with engines of its own factory.
pub(crate) fn run_all_by(
    seeds: Range<u64>,
    plan: &Plan,
    factory: impl Fn() -> Arc<dyn EngineFactory> + Sync,
) -> Vec<Report> {
    let (next, reports) = (AtomicU64::new(seeds.start), Mutex::new(Vec::new()));
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let report = run(seed, factory(), plan, false);
                    reports.lock().push(report);
                }
            });
        }
    });
    let mut reports = reports.into_inner();
    reports.sort_by_key(|report| report.seed);
    reports
}

/// Requires that no seed found a violation. The first one that did shows the end of its trace, and how to replay it.
#[track_caller]
pub(crate) fn all_hold(reports: &[Report], plan: &Plan, options: &str) {
    all_hold_by(reports, plan, options, || Arc::new(Databases::default()));
}

/// The same with other engines.
#[track_caller]
pub(crate) fn all_hold_by(
    reports: &[Report],
    plan: &Plan,
    options: &str,
    factory: impl Fn() -> Arc<dyn EngineFactory>,
) {
    let failed: Vec<&Report> = reports.iter().filter(|r| r.violation.is_some()).collect();
    let Some(first) = failed.first() else { return };
    let replayed = run(first.seed, factory(), plan, true);
    let hidden = replayed.trace.len().saturating_sub(SHOWN);
    for line in &replayed.trace[hidden..] {
        println!("{line}");
    }
    let violation = first.violation.as_ref().map(ToString::to_string);
    panic!(
        "{} of {} seeds found a violation; seed {}: {}\nreplay it: cargo run -p tenure-sim -- {options}--seed {}",
        failed.len(),
        reports.len(),
        first.seed,
        violation.unwrap_or_default(),
        first.seed,
    );
}

/// Requires that each of these events happened: a run in which nothing happens proves nothing. A share of the seeds
/// can miss the rare ones, and must have half of them.
#[track_caller]
pub(crate) fn all_happen(reports: &[Report], must_happen: &[&str]) {
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for (what, times) in reports.iter().flat_map(|report| &report.counts) {
        *counts.entry(what).or_default() += times;
    }
    println!("{counts:?}");
    let times = |what: &str| counts.get(what).copied().unwrap_or(0);
    if percent() < 100 {
        let absent: Vec<_> = must_happen.iter().filter(|what| times(what) == 0).collect();
        assert!(absent.len() <= must_happen.len() / 2, "{absent:?} did not happen");
    } else {
        let rare: Vec<_> = must_happen.iter().filter(|what| times(what) <= 20).collect();
        assert!(rare.is_empty(), "{rare:?} happened too rarely");
    }
}

/// Whether a client got an error.
pub(crate) fn unanswered(report: &Report) -> bool {
    let strange = [
        "answered unavailable",
        "answered unknown",
        "sessions lost",
        "grants lost",
        "calls failed",
    ];
    strange.iter().any(|what| report.counts.contains_key(what))
}

#[test]
fn locks_survive_faults() {
    let plan = Plan::default();
    let reports = run_all(seeds(1_500), &plan);
    all_hold(&reports, &plan, "");
    all_happen(
        &reports,
        &[
            "answers lost",
            "cancels",
            "client crashes",
            "conflicts",
            "connections through the load balancer",
            "grants",
            "grants lost",
            "grants broken",
            "grants ended with sessions",
            "grants forgotten",
            "grants shortened",
            "grants expired",
            "hand-overs",
            "late writes",
            "left the queue",
            "outages",
            "pauses",
            "server crashes",
            "sessions lost",
            "answered unavailable",
            "answered unknown",
            "silences",
            "upgrades",
            "waits",
            "watches cut off",
        ],
    );
}

#[test]
fn locks_survive_stale_reads() {
    let plan = Plan { stale_reads: true, ..Plan::default() };
    all_hold(&run_all(seeds(300), &plan), &plan, "--stale ");
}

#[test]
fn tokens_rise_although_the_database_loses_writes() {
    let plan = Plan { lost_writes: true, ..Plan::default() };
    all_hold(&run_all(seeds(100), &plan), &plan, "--lost-writes ");
}

#[test]
fn locks_without_faults_cause_no_errors() {
    let plan = Plan { faults: FaultLevel::None, ..Plan::default() };
    let reports = run_all(seeds(150), &plan);
    all_hold(&reports, &plan, "--calm ");
    let first = reports.iter().find(|report| unanswered(report));
    assert!(first.is_none(), "{:?}", first.map(|report| (report.seed, &report.counts)));
}

#[test]
fn seed_determines_the_run() {
    let plan = Plan::default();
    let (once, again) = (run_all(seeds(25), &plan), run_all(seeds(25), &plan));
    for (one, two) in once.iter().zip(&again) {
        assert_eq!(one.fingerprint, two.fingerprint, "seed {}", one.seed);
        assert_eq!(one.counts, two.counts, "seed {}", one.seed);
    }
}

#[test]
fn clocks_beyond_the_safety_margin_are_found() {
    let plan = Plan { clocks_apart: 100_000, ..Plan::default() };
    let reports = run_all(seeds(300), &plan);
    let found = reports.iter().filter(|report| report.violation.is_some()).count();
    println!("clocks that differ by a fifth: {found} of {} seeds", reports.len());
    assert!(found > 0);
}
