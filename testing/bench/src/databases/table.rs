//! Formats the figures as Markdown.

use std::fmt;

use tenure_bench::hand_over::WAITERS;

use super::Findings;
use super::relay::{Relay, Way};
use crate::markdown::{database_name, grouped, list, milliseconds, table};

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n\nDetails:\n\n{}", self.summary(), self.details())
    }
}

impl Findings {
    fn summary(&self) -> String {
        let paragraphs = [
            "One client of the Rust library, beside two conditional writes with the database's own client:"
                .to_owned(),
            self.overhead_table(),
            relay_table(&self.relays),
            self.setting.clone(),
        ];
        paragraphs.join("\n\n")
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

pub(super) fn relay_table(relays: &[Relay]) -> String {
    let rows = relays.iter().map(|Relay { database, way, lasts, hand_over, .. }| {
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
    let table =
        table(&["database", "lock", "on disk", "grants/s", "release to grant, p99 ms"], 3, rows);
    format!("{WAITERS} clients want the same lock, and release it at once:\n\n{table}")
}
