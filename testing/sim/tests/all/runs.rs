//! Chooses the seeds of a test, runs them on all cores, and judges their reports.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tenure_sim::{Plan, Report, run};

/// Lines of the trace that a failure shows.
const SHOWN: usize = 60;
const AVERAGED_RUNS_MIN: usize = 10;

/// Requires that no seed finds a violation. The first one that does shows the end of its trace, and how to replay it.
///
/// Returns the reports of the fixed seeds only, so that no assertion about their counts depends on the commit.
#[track_caller]
pub(crate) fn all_hold(all_seeds: u64, plan: &Plan) -> Vec<Report> {
    let (fixed, varying) = seeds(all_seeds);
    let mut reports = run_all(&[&fixed[..], &varying].concat(), plan);
    let failed: Vec<_> =
        reports.iter().filter_map(|it| Some((it.seed, it.violation.as_ref()?))).collect();
    if let Some((seed, violation)) = failed.first() {
        let trace = run(*seed, plan, true).trace;
        println!("{}", trace[trace.len().saturating_sub(SHOWN)..].join("\n"));
        panic!(
            "{} of {} seeds found a violation; seed {seed}: {violation}\nreplay it: cargo run -p tenure-sim -- --seed {seed} {}",
            failed.len(),
            reports.len(),
            plan.options(),
        );
    }
    reports.truncate(fixed.len());
    reports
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
    if percent() < 100 || first_varying_seed().is_some() {
        let absent: Vec<_> = must_happen.iter().filter(|what| times(what) == 0).collect();
        assert!(absent.len() <= must_happen.len() / 2, "{absent:?} did not happen");
    } else {
        let rare: Vec<_> = must_happen.iter().filter(|what| times(what) <= 20).collect();
        assert!(rare.is_empty(), "{rare:?} happened too rarely");
    }
}

/// Requires that each of these events happened once in four runs on average. Too few runs for an average must have half
/// of them.
#[track_caller]
pub(crate) fn all_are_frequent(reports: &[Report], events: &[&str]) {
    if reports.len() < AVERAGED_RUNS_MIN {
        return all_happen(reports, events);
    }
    let is_rare = |what: &&&str| 4 * count(reports, what) < reports.len() as u64;
    let rare: Vec<_> = events.iter().filter(is_rare).collect();
    assert!(rare.is_empty(), "{rare:?} happened too rarely in {} runs", reports.len());
}

/// Requires that none of these events happened.
#[track_caller]
pub(crate) fn none_happens(reports: &[Report], events: &[&str]) {
    let has_one = |report: &&Report| events.iter().any(|what| report.counts.contains_key(what));
    let first = reports.iter().find(has_one);
    assert!(first.is_none(), "{:?}", first.map(|report| (report.seed, &report.counts)));
}

/// Requires that no client got an error.
#[track_caller]
pub(crate) fn all_are_answered(reports: &[Report]) {
    let errors = [
        "answered unavailable",
        "answered unknown",
        "sessions lost",
        "grants lost",
        "calls failed",
    ];
    none_happens(reports, &errors);
}

/// How often an event happened in all runs.
pub(crate) fn count(reports: &[Report], what: &str) -> u64 {
    reports.iter().filter_map(|report| report.counts.get(what)).sum()
}

/// Requires that two runs of each seed take the same steps.
#[track_caller]
pub(crate) fn all_repeat(all_seeds: u64, plan: &Plan) {
    let (fixed, varying) = seeds(all_seeds);
    let seeds = [fixed, varying].concat();
    for (one, two) in run_all(&seeds, plan).iter().zip(&run_all(&seeds, plan)) {
        assert_eq!(one.fingerprint, two.fingerprint, "seed {} {}", one.seed, plan.options());
        assert_eq!(one.counts, two.counts, "seed {} {}", one.seed, plan.options());
    }
}

/// Whether one of the first seeds finds the bug of this plan, as a violation that contains `text`.
pub(crate) fn is_found(seeds_max: u64, plan: &Plan, text: &str) -> bool {
    let finds =
        |report: &Report| report.violation.as_ref().is_some_and(|it| it.what.contains(text));
    let reports = run_until(&Vec::from_iter(0..seeds_max), plan, finds);
    let Some(Report { seed, violation: Some(violation), .. }) = reports.into_iter().find(finds)
    else {
        return false;
    };
    let Plan { database_bug, cluster_bug, library_bug, .. } = plan;
    let bugs = [database_bug.map(name), cluster_bug.map(name), library_bug.map(name)];
    let bug: String = bugs.into_iter().flatten().collect();
    println!("{bug} {}: first {seed}: {violation}", plan.options());
    true
}

fn name(bug: impl std::fmt::Debug) -> String {
    format!("{bug:?}")
}

fn run_all(seeds: &[u64], plan: &Plan) -> Vec<Report> {
    run_until(seeds, plan, |_| false)
}

/// Begins no further seed once a report is `enough`. Returns the reports in the order of the seeds.
fn run_until(seeds: &[u64], plan: &Plan, enough: impl Fn(&Report) -> bool + Sync) -> Vec<Report> {
    let (next, reports) = (AtomicUsize::new(0), Mutex::new(BTreeMap::new()));
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let place = next.fetch_add(1, Ordering::Relaxed);
                    let Some(seed) = seeds.get(place) else { return };
                    let report = run(*seed, plan, false);
                    if enough(&report) {
                        next.store(seeds.len(), Ordering::Relaxed);
                    }
                    reports.lock().insert(place, report);
                }
            });
        }
    });
    reports.into_inner().into_values().collect()
}

/// The fixed seeds of a test and the varying ones. Together they are `TENURE_SIM_SEEDS`, or else a share of `all`.
fn seeds(all: u64) -> (Vec<u64>, Vec<u64>) {
    let count = number_in("TENURE_SIM_SEEDS").unwrap_or_else(|| (all * percent()).div_ceil(100));
    let varying = first_varying_seed().map_or(0..0, |first| first..first + count / 2);
    ((0..count - (varying.end - varying.start)).collect(), varying.collect())
}

/// If it is set, half of the seeds begin there. `cargo xtask ci` derives it from the commit.
fn first_varying_seed() -> Option<u64> {
    number_in("TENURE_SIM_FIRST_SEED")
}

/// The share of its seeds that a test runs. `cargo xtask test` and `ci` lower it.
fn percent() -> u64 {
    number_in("TENURE_SIM_PERCENT").unwrap_or(100)
}

fn number_in(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is `{text}`, not a number")))
}
