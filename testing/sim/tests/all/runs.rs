//! Chooses the seeds of a test, runs them, and judges their reports.
//!
//! A plan runs all its seeds, from 0. With `TENURE_SIM_SECONDS`, it runs as many as fit into that processor time, from
//! `TENURE_SIM_FIRST_SEED`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tenure_sim::{Plan, Report, run};

/// Lines of the trace that a failure shows.
const SHOWN: usize = 60;
/// How often a required event must happen in all seeds of a plan.
const EVENTS_MIN: u64 = 21;

/// Runs of one plan that have found no violation.
pub(crate) struct Runs {
    plan: Plan,
    all_seeds: u64,
    reports: Vec<Report>,
}

/// Requires that no seed finds a violation. The first one that does shows the end of its trace, and how to replay it.
pub(crate) fn all_hold(all_seeds: u64, plan: &Plan) -> Runs {
    let mut runs = Runs { plan: plan.clone(), all_seeds, reports: Vec::new() };
    if let Some(time) = time_for_a_plan() {
        let end = processor_time() + time;
        while runs.reports.is_empty() || processor_time() < end {
            runs.add_one();
        }
    } else {
        runs.reports = run_until(0..all_seeds, plan, |report| report.violation.is_some());
        runs.reports.iter().for_each(|report| assert_holds(report, plan));
    }
    println!("{} seeds: {}", runs.reports.len(), plan.options());
    runs
}

impl Runs {
    /// Requires that each of these events happened once in four runs on average: a run in which nothing happens proves
    /// nothing. A plan that runs by time continues until each has happened once.
    #[track_caller]
    pub(crate) fn often_have(mut self, events: &[&str]) -> Self {
        let times = time_for_a_plan().map_or(self.all_seeds.div_ceil(4), |_| 1);
        for event in events {
            while count(&self.reports, event) < times {
                let seeds = self.reports.len() as u64;
                assert!(seeds < self.all_seeds, "`{event}` happened too rarely in {seeds} seeds");
                self.add_one();
            }
        }
        self
    }

    /// Requires rarer events, which only a run of all seeds can judge.
    #[track_caller]
    pub(crate) fn have(self, events: &[&str]) -> Self {
        if time_for_a_plan().is_none() {
            let rare =
                Vec::from_iter(events.iter().filter(|it| count(&self.reports, it) < EVENTS_MIN));
            assert!(rare.is_empty(), "{rare:?} happened too rarely");
        }
        self
    }

    /// Counts the events of another plan with these.
    pub(crate) fn and(mut self, other: Runs) -> Self {
        self.reports.extend(other.reports);
        self
    }

    /// Reports that are the same at each commit, for claims that an unlucky seed could break.
    pub(crate) fn of_fixed_seeds(self) -> Vec<Report> {
        if time_for_a_plan().is_some() { vec![run(0, &self.plan, false)] } else { self.reports }
    }

    fn add_one(&mut self) {
        let report = run(first_seed() + self.reports.len() as u64, &self.plan, false);
        assert_holds(&report, &self.plan);
        self.reports.push(report);
    }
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

/// Requires that two runs of each seed take the same steps. By time, one seed is enough.
#[track_caller]
pub(crate) fn all_repeat(all_seeds: u64, plan: &Plan) {
    let seeds = time_for_a_plan().map_or(0..all_seeds, |_| first_seed()..first_seed() + 1);
    let run_all = || run_until(seeds.clone(), plan, |_| false);
    for (one, two) in run_all().iter().zip(&run_all()) {
        assert_eq!(one.fingerprint, two.fingerprint, "seed {} {}", one.seed, plan.options());
        assert_eq!(one.counts, two.counts, "seed {} {}", one.seed, plan.options());
    }
}

/// Whether one of the first seeds finds the bug of this plan, as a violation that contains `text`.
pub(crate) fn is_found(seeds_max: u64, plan: &Plan, text: &str) -> bool {
    let finds =
        |report: &Report| report.violation.as_ref().is_some_and(|it| it.what.contains(text));
    let reports = run_until(0..seeds_max, plan, finds);
    let Some(Report { seed, violation: Some(violation), .. }) = reports.into_iter().find(finds)
    else {
        return false;
    };
    let Plan { database_bug, cluster_bug, library_bug, driver_bug, .. } = plan;
    let bugs = [
        database_bug.map(name),
        cluster_bug.map(name),
        library_bug.map(name),
        driver_bug.map(name),
    ];
    let bug: String = bugs.into_iter().flatten().collect();
    println!("{bug} {}: first {seed}: {violation}", plan.options());
    true
}

fn name(bug: impl std::fmt::Debug) -> String {
    format!("{bug:?}")
}

fn assert_holds(Report { seed, violation, .. }: &Report, plan: &Plan) {
    let Some(violation) = violation else { return };
    let trace = run(*seed, plan, true).trace;
    println!("{}", trace[trace.len().saturating_sub(SHOWN)..].join("\n"));
    let options = plan.options();
    panic!("{violation}\nreplay it: cargo run -p tenure-sim -- --seed {seed} {options}");
}

/// Uses all cores, and begins no further seed once a report is `enough`. Returns the reports in the order of the seeds.
fn run_until(
    seeds: Range<u64>,
    plan: &Plan,
    enough: impl Fn(&Report) -> bool + Sync,
) -> Vec<Report> {
    let (next, reports) = (AtomicU64::new(seeds.start), Mutex::new(BTreeMap::new()));
    let take = || Some(next.fetch_add(1, Ordering::Relaxed)).filter(|seed| seeds.contains(seed));
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(seed) = take() {
                    let report = run(seed, plan, false);
                    if enough(&report) {
                        next.store(seeds.end, Ordering::Relaxed);
                    }
                    reports.lock().insert(seed, report);
                }
            });
        }
    });
    reports.into_inner().into_values().collect()
}

/// That of this thread, so that a busy machine runs no fewer seeds.
fn processor_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().expect("it is not negative")
}

fn time_for_a_plan() -> Option<Duration> {
    number_in("TENURE_SIM_SECONDS").map(Duration::from_secs_f64)
}

fn first_seed() -> u64 {
    number_in("TENURE_SIM_FIRST_SEED").unwrap_or(0)
}

fn number_in<T: FromStr>(variable: &str) -> Option<T> {
    let text = std::env::var(variable).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is `{text}`, not a number")))
}
