//! Formats the figures as Markdown.

use std::fmt;

use super::Findings;
use super::delay::Delay;
use super::fan_out::FanOut;
use super::writer::VALUE_BYTES;
use crate::markdown::{database_name, grouped, list, optional, table};

const WRITES_PER_CYCLE: f64 = 2.0;

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n\nDetails:\n\n{}", self.summary(), self.details())
    }
}

impl Findings {
    fn summary(&self) -> String {
        let paragraphs = [
            format!("Conditional writes of a row of {VALUE_BYTES} bytes:"),
            self.writes_table(),
            "One client locks and releases a row with a row lock:".to_owned(),
            self.locks_table(),
            self.changes(),
            self.setting.clone(),
        ];
        paragraphs.join("\n\n")
    }

    fn writes_table(&self) -> String {
        let rows = self.writes.iter().map(|row| {
            let [library, own] =
                [row.library, row.own_client].map(|run| grouped(run.per_second * WRITES_PER_CYCLE));
            vec![database_name(&row.database), row.library.clients.to_string(), library, own]
        });
        let heading =
            ["database", "clients", "`Table::swap`, writes/s", "the database's client, writes/s"];
        table(&heading, 1, rows)
    }

    fn locks_table(&self) -> String {
        let rows = self.locks.iter().map(|row| {
            let rates = [row.known, row.read, row.bare].map(|run| grouped(run.per_second));
            [database_name(&row.database)].into_iter().chain(rates).collect()
        });
        let heading = [
            "database",
            "row lock, cycles/s",
            "with a read first, cycles/s",
            "two `UPDATE`s, cycles/s",
        ];
        table(&heading, 1, rows)
    }

    fn changes(&self) -> String {
        let FanOut { subscribers, per_second, .. } = self.fan_out;
        let [subscribers, per_second] = [subscribers as f64, per_second].map(grouped);
        let delivered = self.delay.delivered;
        list([
            format!(
                "{subscribers} subscribers of `GET /v1/changes` together receive {per_second} changes/s."
            ),
            format!(
                "With `--durability memory`, one subscriber has a change {:.0} µs after the write was sent (p99 {:.0} µs).",
                delivered.p50_us, delivered.p99_us
            ),
        ])
    }

    fn details(&self) -> String {
        let Delay { answered, round_trip_us, .. } = self.delay;
        let cpu = optional(self.fan_out.cpu_seconds_per_100000);
        list([
            format!("server CPU s per 100,000 delivered changes: {cpu}"),
            format!("response to the write: p50 {:.0} µs", answered.p50_us),
            format!("HTTP round trip alone: {round_trip_us:.0} µs"),
        ])
    }
}
