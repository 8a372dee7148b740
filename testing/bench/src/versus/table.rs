//! Formats the comparison as Markdown.

use std::fmt;

use tenure_bench::cycles::Cycles;
use tenure_bench::{Floor, HandOver, Waiting};

use super::Comparison;
use crate::idle_programs::PROGRAMS;
use crate::markdown::{grouped, list, milliseconds, optional, table};

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\n", self.summary())?;
        writeln!(f, "Details:\n\n{}\n\n{}", self.details_table(), list(self.tenure.details()))
    }
}

impl Comparison {
    fn summary(&self) -> String {
        let paragraphs = [
            self.cycles_table(),
            "The time of one cycle:".to_owned(),
            self.latency_table(),
            list(self.loads()),
            format!("{} {}", self.setting, machine(self.tenure.floor)),
        ];
        paragraphs.join("\n\n")
    }

    fn cycles_table(&self) -> String {
        let heading = ["clients", "Tenure, cycles/s", "etcd, cycles/s", "Redis, cycles/s"];
        self.table_by_clients(&heading, |run| vec![grouped(run.per_second)])
    }

    fn latency_table(&self) -> String {
        let heading = [
            "clients",
            "Tenure, median ms",
            "p99 ms",
            "etcd, median ms",
            "p99 ms",
            "Redis, median ms",
            "p99 ms",
        ];
        self.table_by_clients(&heading, |run| {
            [run.latency.p50_us, run.latency.p99_us].map(milliseconds).into()
        })
    }

    fn table_by_clients(&self, heading: &[&str], cells: fn(&Cycles) -> Vec<String>) -> String {
        let rows = self.runs().map(|runs| {
            [runs[0].clients.to_string()]
                .into_iter()
                .chain(runs.into_iter().flat_map(cells))
                .collect()
        });
        table(heading, 0, rows)
    }

    /// One sentence for each of the other loads.
    fn loads(&self) -> Vec<String> {
        let crowd = self.tenure.waiting.map(|Waiting { waiters, release }| {
            let [p50, p99] = [release.p50_us, release.p99_us].map(milliseconds);
            let waiters = grouped(waiters as f64);
            format!("While {waiters} clients wait for one lock, a release of another takes {p50} ms (p99 {p99} ms).")
        });
        let idle = format!(
            "{} connected programs that each hold a lock use {:.0} % of one processor of the server.",
            grouped(PROGRAMS.into()),
            self.idle_share * 100.0
        );
        [Some(self.next_holder()), crowd, Some(idle)].into_iter().flatten().collect()
    }

    fn next_holder(&self) -> String {
        let HandOver { waiters, latency, .. } = self.tenure.hand_over;
        let [p50, p99] = [latency.p50_us, latency.p99_us].map(milliseconds);
        let share = self.etcd.hand_over.map(|etcd| latency.p50_us / etcd.latency.p50_us * 100.0);
        let etcd = share.map_or(String::new(), |share| format!(", in {share:.0} % of etcd's time"));
        format!(
            "The next of {waiters} waiters gets a released lock after {p50} ms (p99 {p99} ms){etcd}."
        )
    }

    fn details_table(&self) -> String {
        let servers =
            self.runs().flat_map(|runs| ["Tenure", "etcd", "Redis"].into_iter().zip(runs));
        let rows = servers.map(|(name, run)| {
            let (p999, cpu) =
                (milliseconds(run.latency.p999_us), optional(run.cpu_seconds_per_10000));
            vec![name.to_owned(), run.clients.to_string(), p999, cpu]
        });
        table(&["server", "clients", "p99.9 ms", "server CPU s per 10,000 cycles"], 1, rows)
    }

    /// The runs of Tenure, etcd and Redis for each number of clients.
    fn runs(&self) -> impl Iterator<Item = [&Cycles; 3]> {
        let own = self.tenure.cycles.iter();
        own.zip(&self.etcd.cycles)
            .zip(&self.redis.cycles)
            .map(|((own, etcd), redis)| [own, etcd, redis])
    }
}

fn machine(floor: Floor) -> String {
    let sync = floor.fdatasync_us.map_or(String::new(), |us| format!(", a disk sync {us:.0} µs"));
    format!("An HTTP round trip takes {:.0} µs{sync}.", floor.round_trip_us)
}
