//! Formats the figures as Markdown.

use std::fmt;

use tenure_bench::HandOver;
use tenure_bench::cycles::Cycles;

use super::{Findings, Memory};
use crate::markdown::{grouped, list, milliseconds, optional, table};

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n\nDetails:\n\n{}", self.summary(), self.details_table())?;
        let Some(Memory { alone, together }) = self.memory else { return Ok(()) };
        let [alone, together] = [alone, together].map(|held| held.bytes_per_lock);
        write!(
            f,
            "\n\nA held lock takes {together:.0} bytes at each node, and {alone:.0} at a single node."
        )
    }
}

impl Findings {
    fn summary(&self) -> String {
        let next_holder = self.tenure.hand_over.zip(self.etcd.hand_over).map(next_holder);
        let paragraphs = [
            self.cycles_table(),
            list(self.fail_over.map(|it| it.to_string()).into_iter().chain(next_holder)),
            format!("{} A disk sync takes {:.0} µs.", self.setting, self.fdatasync_us),
        ];
        paragraphs.join("\n\n")
    }

    fn cycles_table(&self) -> String {
        let heading = [
            "clients",
            "Tenure, cycles/s",
            "median ms",
            "p99 ms",
            "etcd, cycles/s",
            "median ms",
            "p99 ms",
        ];
        self.table_by_clients(&heading, |Cycles { per_second, latency, .. }| {
            vec![grouped(*per_second), milliseconds(latency.p50_us), milliseconds(latency.p99_us)]
        })
    }

    fn details_table(&self) -> String {
        let heading = ["clients", "Tenure, CPU s of all nodes per 10,000 cycles", "etcd"];
        self.table_by_clients(&heading, |run| vec![optional(run.cpu_seconds_per_10000)])
    }

    fn table_by_clients(&self, heading: &[&str], cells: fn(&Cycles) -> Vec<String>) -> String {
        let runs = self.tenure.cycles.iter().zip(&self.etcd.cycles);
        let rows = runs
            .map(|(own, etcd)| [vec![own.clients.to_string()], cells(own), cells(etcd)].concat());
        table(heading, 0, rows)
    }
}

/// The sentence about the hand-overs of Tenure and of etcd.
pub(crate) fn next_holder((own, etcd): (HandOver, HandOver)) -> String {
    let [own_time, etcd_time] = [own, etcd].map(|HandOver { latency, .. }| {
        format!("{} ms (p99 {} ms)", milliseconds(latency.p50_us), milliseconds(latency.p99_us))
    });
    let waiters = own.waiters;
    format!(
        "The next of {waiters} waiters gets a released lock after {own_time}, with etcd after {etcd_time}."
    )
}
