//! Formats the figures as Markdown.

use std::fmt;

use super::Findings;
use super::kept::Kept;
use super::relay::{Relay, Way};
use crate::hand_over::WAITERS;
use crate::markdown::{database_name, grouped, list, milliseconds, table};
use crate::page::Section;

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n\nDetails:\n\n{}", self.section(), self.details())
    }
}

impl Findings {
    /// The figures for the page.
    #[must_use]
    pub fn section(&self) -> Section {
        let paragraphs = vec![
            "One client of the Rust library, beside two conditional writes with the database's own client:"
                .to_owned(),
            self.overhead_table(),
            format!("{WAITERS} clients that want the same lock, and release it at once:"),
            self.relay_table(),
            self.kept.to_string(),
            self.setting.clone(),
        ];
        Section { name: "databases", paragraphs }
    }

    fn overhead_table(&self) -> String {
        let rows = self.overheads.iter().map(|row| {
            let [library, own] = [row.library, row.own_client].map(|run| grouped(run.per_second));
            vec![database_name(&row.database), library, own, grouped(row.record_bytes as f64)]
        });
        table(
            &["database", "Tenure, cycles/s", "two writes, cycles/s", "bytes in a write"],
            1,
            rows,
        )
    }

    fn relay_table(&self) -> String {
        let rows = self.relays.iter().map(|Relay { database, way, lasts, hand_over, .. }| {
            let lock = match way {
                Way::Engine => "Tenure",
                Way::Own(name) => name,
            };
            vec![
                database_name(database),
                lock.to_owned(),
                if *lasts { "yes" } else { "no" }.to_owned(),
                grouped(hand_over.per_second),
                milliseconds(hand_over.latency.p99_us),
            ]
        });
        table(&["database", "lock", "on disk", "grants/s", "release to grant, p99 ms"], 3, rows)
    }

    /// For work on the drivers and the engine; not on the page.
    fn details(&self) -> String {
        let layers = self.overheads.iter().map(|row| {
            let [driver, engine] = [row.driver, row.engine].map(|run| grouped(run.per_second));
            format!(
                "{}: {driver} cycles/s through the driver, {engine} through the engine",
                row.database
            )
        });
        let writes = self.relays.iter().filter_map(|relay| {
            Some(format!("{}: {:.2} writes for each hand-over", relay.database, relay.writes?))
        });
        list(layers.chain(writes))
    }
}

impl fmt::Display for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Kept { sessions, locks_each, session_writes, other_writes, bytes_per_write } = self;
        let (sessions, writes) = (grouped(*sessions as f64), grouped(*session_writes as f64));
        write!(
            f,
            "In each TTL, {sessions} sessions with {locks_each} locks each need {writes} writes of \
             {bytes_per_write:.0} bytes to stay alive, and {other_writes} for their locks."
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::databases::COMMAND;
    use crate::databases::overhead::Overhead;
    use crate::databases::relay::{ADVISORY_LOCK, ETCD_LOCK, GET_LOCK, POLLED_ROW, RECIPE};
    use crate::page::tests::{HAND_OVER, assert_only_figures_change, cycles};
    use crate::setting;

    fn overhead(database: &str) -> Overhead {
        let [own_client, driver, engine, library] = [cycles(1); 4];
        let database = database.to_owned();
        Overhead { database, record_bytes: 1_000, own_client, driver, engine, library }
    }

    fn relay((database, way, lasts): (&str, Way, bool)) -> Relay {
        Relay { database: database.to_owned(), way, lasts, hand_over: HAND_OVER, writes: None }
    }

    #[test]
    fn a_new_run_changes_only_the_figures_of_the_page() {
        let relays = [
            ("etcd", Way::Engine, true),
            ("etcd", ETCD_LOCK, true),
            ("postgres", Way::Engine, true),
            ("postgres", POLLED_ROW, true),
            ("postgres", ADVISORY_LOCK, false),
            ("redis", Way::Engine, true),
            ("zookeeper", Way::Engine, true),
            ("zookeeper", RECIPE, true),
            ("mysql", Way::Engine, true),
            ("mysql", GET_LOCK, false),
        ];
        let findings = Findings {
            setting: setting::describe(COMMAND, &[], 5),
            overheads: ["etcd", "postgres", "redis"].map(overhead).into(),
            relays: relays.map(relay).into(),
            kept: Kept {
                sessions: 1,
                locks_each: 1,
                session_writes: 3,
                other_writes: 0,
                bytes_per_write: 1.0,
            },
        };
        assert_only_figures_change(&findings.section());
    }
}
