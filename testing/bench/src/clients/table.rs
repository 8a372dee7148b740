//! The tables of the comparison of libraries.

use super::load::{Figures, Load};
use super::program::Language;
use super::setup::{ETCD, REDIS, Setup, TENURE};
use crate::markdown::{grouped, table};

/// The medians of the libraries that took turns under one load.
pub(super) struct Comparison {
    pub(super) setup: Setup,
    pub(super) language: Language,
    pub(super) load: Load,
    pub(super) own: Figures,
    pub(super) peers: Vec<(&'static str, Figures)>,
}

/// A table for each setup and peer.
pub(super) fn all(comparisons: &[Comparison]) -> String {
    let heading = ["language", "load", "cycles/s", "ratio", "p99 wait, ms", "client's CPU, µs"];
    let mut tables = Vec::new();
    for of_setup in comparisons.chunk_by(|a, b| a.setup == b.setup) {
        for (peer, name) in [(REDIS, REDIS), (ETCD, ETCD), (TENURE, "the other checkout")] {
            let rows: Vec<_> = of_setup.iter().filter_map(|it| it.row(peer)).collect();
            if !rows.is_empty() {
                let (setup, table) = (of_setup[0].setup.name(), table(&heading, 2, rows));
                tables.push(format!("**{setup}**, Tenure / {name}:\n\n{table}"));
            }
        }
    }
    tables.join("\n\n")
}

/// The table of the README.
pub(super) fn headline(comparisons: &[Comparison]) -> String {
    let row = |it: &Comparison| {
        let load = match (it.language, it.setup, it.load) {
            (Language::Go, Setup::OneNode, Load::Alone) => "1 worker, free locks",
            (Language::Go, _, Load::Free) => "64 workers, free locks",
            (Language::Go, _, Load::Contended) => "64 workers on 16 locks",
            _ => return None,
        };
        let cell = |it: Figures| format!("{} ({} ms)", grouped(it.cycles_per_second), wait(it));
        let cells =
            [Some(it.own), it.peer(ETCD), it.peer(REDIS)].map(|it| it.map_or("–".into(), cell));
        Some([it.setup.name().to_owned(), load.to_owned()].into_iter().chain(cells).collect())
    };
    let heading =
        ["locks a second (p99 wait)", "load", "Tenure", "etcd's `Mutex`", "redsync on Redis"];
    table(&heading, 2, comparisons.iter().filter_map(row))
}

impl Comparison {
    fn peer(&self, library: &str) -> Option<Figures> {
        self.peers.iter().find(|(name, _)| *name == library).map(|(_, figures)| *figures)
    }

    fn row(&self, library: &str) -> Option<Vec<String>> {
        let peer = self.peer(library)?;
        let both = |cell: fn(Figures) -> String| format!("{} / {}", cell(self.own), cell(peer));
        Some(vec![
            format!("{:?}", self.language),
            self.load.name().to_owned(),
            both(|it| grouped(it.cycles_per_second)),
            format!("{:.2}", self.own.cycles_per_second / peer.cycles_per_second),
            both(wait),
            both(|it| grouped(it.cpu_us)),
        ])
    }
}

fn wait(Figures { wait_p99_ms, .. }: Figures) -> String {
    if wait_p99_ms < 10.0 { format!("{wait_p99_ms:.1}") } else { grouped(wait_p99_ms) }
}
