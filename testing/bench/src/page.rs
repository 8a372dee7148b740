//! Measures the manual's figures of the server in one run, and writes them into its pages.

use std::fmt;

use tempfile::env::temp_dir;
use tenure_bench::hand_over::{self, HandOver};
use tenure_bench::spread::micros;
use tenure_bench::tenure::Tenure;
use tenure_bench::{BenchError, Held, Options, floor, held, on_own_thread};

use crate::cluster::fail_over;
use crate::delays::network::Network;
use crate::markdown::{grouped, milliseconds};
use crate::versus::Match;
use crate::{cycles, databases, servers, setting, used_names};

/// How a user starts this benchmark.
const COMMAND: &str = "cargo xtask bench";
pub(crate) const PERFORMANCE: &str = "docs/reference/performance.md";
pub(crate) const CHART: &str = "docs/performance.svg";
pub(crate) const README: &str = "README.md";
/// Runs of hand-overs and on databases are shorter by this factor, so that the whole run takes only minutes.
const SHORTER: u32 = 6;
const LEADER_KILLS_PER_ROUND: usize = 2;

/// A page, and the name in the two marks between which figures stand.
type Place = (&'static str, &'static str);

pub(crate) const HEADLINE: Place = (README, "figures");
pub(crate) const POSTGRES_HEADLINE: Place = (PERFORMANCE, "postgres-figures");
pub(crate) const DEFAULT_REDIS: Place = (PERFORMANCE, "default-redis");
pub(crate) const CLIENTS: Place = (PERFORMANCE, "clients");
const SETTING: Place = (PERFORMANCE, "setting");
const ONE_NODE: Place = (PERFORMANCE, "one-node");
const THREE_NODES: Place = (PERFORMANCE, "three-nodes");
const MEMORY: Place = (PERFORMANCE, "memory");
const DATABASES: Place = (PERFORMANCE, "databases");
pub(crate) const COSTS: Place = ("docs/reference/databases.md", "costs");

/// Figures for one place of a page. Prints as Markdown.
#[derive(Debug, Clone)]
pub struct Section {
    pub(crate) place: Place,
    pub(crate) text: String,
}

impl fmt::Display for Section {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Measures everything, also on the databases at `urls`, and passes each section to `report` as soon as it is complete.
/// Blocks until it is done.
///
/// # Errors
/// If a server does not start or rejects a request, or `report` fails.
pub fn run(
    plan: &Match,
    urls: &[String],
    report: impl Fn(&Section) -> Result<(), BenchError>,
) -> Result<(), BenchError> {
    let report = |place, text| report(&Section { place, text });
    let setting = setting::describe(COMMAND, &plan.program, &setting::DATABASES, plan.rounds);
    let (memory, hand_over) = on_own_thread(async || memory_and_hand_over(plan).await)?;
    let fail_over = on_own_thread(async || kill_leaders(plan).await)?;
    let sync = floor::fdatasync(&temp_dir()).map_err(BenchError::io("measuring fdatasync"))?;
    let tables = cycles::manual::measure(plan)?;
    report(SETTING, format!("{setting} A disk sync takes {:.0} µs.", micros(sync)))?;
    report(ONE_NODE, format!("{}\n\n{hand_over}", tables.one_node))?;
    report(THREE_NODES, format!("{}\n\n{fail_over}", tables.three_nodes))?;
    report(MEMORY, format!("{memory}\n{}", used_names::run(plan, &[])?))?;
    let period = plan.period / SHORTER;
    report(DATABASES, on_own_thread(async || databases::rates(urls, plan.rounds, period).await)?)
}

/// Puts a section between its marks, in the page below the current directory.
///
/// # Errors
/// When the page cannot be read or written, or lacks the marks.
pub fn fill(section: &Section) -> Result<(), BenchError> {
    let (path, name) = section.place;
    let page = std::fs::read_to_string(path).map_err(BenchError::io(path))?;
    let missing = || std::io::Error::other(format!("it lacks the marks of {name}"));
    let filled = filled(&page, name, &section.text).ok_or_else(missing);
    filled.and_then(|page| std::fs::write(path, page)).map_err(BenchError::io(path))
}

/// A sentence about each.
async fn memory_and_hand_over(plan: &Match) -> Result<(String, String), BenchError> {
    eprintln!("memory and hand-overs");
    let (_server, options) = servers::start(&plan.program)?;
    let tenure = Tenure::find(&options)?;
    let held = held(&tenure, &Options { held_locks: plan.held_locks, ..options }).await?;
    let Held { locks, bytes_per_lock } =
        held.ok_or_else(|| BenchError::answer("holding locks", "nothing"))?;
    let locks = grouped(locks as f64);
    let memory =
        format!("With {locks} held locks, a server grows by {bytes_per_lock:.0} bytes for each.");
    let (_etcd_server, etcd) = servers::start_etcd(1, &mut Network::default()).await?;
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..plan.rounds {
        ours.push(hand_over::run(&tenure, plan.period / SHORTER).await?);
        theirs.push(hand_over::run(&etcd[0], plan.period / SHORTER).await?);
    }
    Ok((memory, next_holder(HandOver::median(&ours), HandOver::median(&theirs))))
}

/// The sentence about the hand-overs of Tenure and of etcd.
fn next_holder(own: HandOver, etcd: HandOver) -> String {
    let [own_time, etcd_time] = [own, etcd].map(|HandOver { latency, .. }| {
        format!("{} ms (p99 {} ms)", milliseconds(latency.p50_us), milliseconds(latency.p99_us))
    });
    let waiters = own.waiters;
    format!(
        "The next of {waiters} waiters gets a released lock after {own_time}, with etcd after {etcd_time}."
    )
}

async fn kill_leaders(plan: &Match) -> Result<fail_over::FailOver, BenchError> {
    eprintln!("failovers");
    fail_over::run(&plan.program, plan.rounds * LEADER_KILLS_PER_ROUND).await
}

fn filled(page: &str, name: &str, text: &str) -> Option<String> {
    let (begin, end) = (format!("<!-- {name}: begin -->\n"), format!("<!-- {name}: end -->\n"));
    let (before, rest) = page.split_once(&begin)?;
    let (_, after) = rest.split_once(&end)?;
    // Without the empty line, the mark would be read as a row of a table.
    Some(format!("{before}{begin}{text}\n\n{end}{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "a\n<!-- one: begin -->\nold\n<!-- one: end -->\nb\n";

    #[test]
    fn only_what_stands_between_the_marks_is_replaced() {
        let filled = filled(PAGE, "one", "new").unwrap();
        assert_eq!(filled, "a\n<!-- one: begin -->\nnew\n\n<!-- one: end -->\nb\n");
    }

    #[test]
    fn a_page_without_the_marks_stays_as_it_is() {
        assert_eq!(filled(PAGE, "two", "new"), None);
    }

    #[test]
    fn the_manual_has_the_marks_of_each_section() {
        for (path, name) in [
            HEADLINE,
            POSTGRES_HEADLINE,
            DEFAULT_REDIS,
            CLIENTS,
            SETTING,
            ONE_NODE,
            THREE_NODES,
            MEMORY,
            DATABASES,
            COSTS,
        ] {
            let page =
                std::fs::read_to_string(format!("{}/../../{path}", env!("CARGO_MANIFEST_DIR")));
            assert!(filled(&page.unwrap(), name, "").is_some(), "{path} lacks the marks of {name}");
        }
    }
}
