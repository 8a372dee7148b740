//! Formats the figures as Markdown.

use std::fmt;

use super::fail_over::FailOver;
use super::{Findings, Memory};
use crate::HandOver;
use crate::cycles::Cycles;
use crate::markdown::{grouped, list, milliseconds, optional, table};
use crate::page::Section;

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n\nDetails:\n\n{}", self.section(), self.details_table())?;
        let Some(Memory { alone, together }) = self.memory else { return Ok(()) };
        let [alone, together] = [alone, together].map(|held| held.bytes_per_lock);
        write!(
            f,
            "\n\nA held lock takes {together:.0} bytes at each node, and {alone:.0} at a single node."
        )
    }
}

impl Findings {
    /// The figures for the page.
    #[must_use]
    pub fn section(&self) -> Section {
        let next_holder = self.tenure.hand_over.zip(self.etcd.hand_over).map(next_holder);
        let paragraphs = vec![
            self.cycles_table(),
            list(self.fail_over.map(fail_over).into_iter().chain(next_holder)),
            format!("{} A disk sync takes {:.0} µs.", self.setting, self.fdatasync_us),
        ];
        Section { name: "cluster", paragraphs }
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

    /// For work on the server; not on the page.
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

fn fail_over(FailOver { kills, latency }: FailOver) -> String {
    let [p50, max] = [latency.p50_us, latency.max_us].map(|us| us / 1e6);
    format!(
        "After `kill -9` of the leader, a client gets its next lock in {p50:.2} s (at most {max:.2} s in {kills} kills)."
    )
}

fn next_holder((own, etcd): (HandOver, HandOver)) -> String {
    let [own_time, etcd_time] = [own, etcd].map(|HandOver { latency, .. }| {
        format!("{} ms (p99 {} ms)", milliseconds(latency.p50_us), milliseconds(latency.p99_us))
    });
    let waiters = own.waiters;
    format!(
        "The next of {waiters} waiters gets a released lock after {own_time}, with etcd after {etcd_time}."
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::COMMAND;
    use crate::page::tests::{HAND_OVER, LATENCY, assert_only_figures_change, cycles};
    use crate::setting;
    use crate::versus::Figures;

    #[test]
    fn a_new_run_changes_only_the_figures_of_the_page() {
        let figures =
            Figures { cycles: [1, 16, 64].map(cycles).to_vec(), hand_over: Some(HAND_OVER) };
        let findings = Findings {
            setting: setting::describe(COMMAND, &[], 5),
            fdatasync_us: 1.0,
            tenure: figures.clone(),
            etcd: figures,
            memory: None,
            fail_over: Some(FailOver { kills: 100, latency: LATENCY }),
        };
        assert_only_figures_change(&findings.section());
    }
}
