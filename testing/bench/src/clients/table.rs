//! The tables and the chart of the comparison of libraries.

use super::load::{Figures, Load};
use super::program::Language;
use super::setup::{ETCD, REDIS, Setup, TENURE};
use crate::chart::bars;
use crate::markdown::{grouped, table};

const HEADING: [&str; 6] =
    ["language", "load", "cycles/s", "ratio", "p99 wait, ms", "client's CPU, µs"];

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
    let mut tables = Vec::new();
    for of_setup in comparisons.chunk_by(|a, b| a.setup == b.setup) {
        for (peer, name) in [(REDIS, REDIS), (ETCD, ETCD), (TENURE, "the other checkout")] {
            let rows: Vec<_> = of_setup.iter().filter_map(|it| it.row(peer)).collect();
            if !rows.is_empty() {
                let (setup, table) = (of_setup[0].setup.name(), table(&HEADING, 2, rows));
                tables.push(format!("**{setup}**, Tenure / {name}:\n\n{table}"));
            }
        }
    }
    tables.join("\n\n")
}

/// The table of the README.
pub(super) fn headline(comparisons: &[Comparison]) -> String {
    let row = |it: &Comparison| {
        let load = it.headline_load()?;
        let cell = |it: Figures| format!("{} ({} ms)", grouped(it.cycles_per_second), wait(it));
        let cells =
            [Some(it.own), it.peer(ETCD), it.peer(REDIS)].map(|it| it.map_or("–".into(), cell));
        Some([it.setup.name().to_owned(), load.to_owned()].into_iter().chain(cells).collect())
    };
    let heading =
        ["locks a second (p99 wait)", "load", "Tenure", "etcd's `Mutex`", "redsync on Redis"];
    table(&heading, 2, comparisons.iter().filter_map(row))
}

/// The rates of the [`headline`] as SVG.
pub(super) fn chart(comparisons: &[Comparison]) -> String {
    let group = |it: &Comparison| {
        let all = [("Tenure", Some(it.own)), (ETCD, it.peer(ETCD)), (REDIS, it.peer(REDIS))];
        let rates =
            all.iter().filter_map(|&(name, figures)| Some((name, figures?.cycles_per_second)));
        Some((format!("{}, {}", it.setup.name(), it.headline_load()?), rates.collect()))
    };
    bars("Cycles a second from Go", &Vec::from_iter(comparisons.iter().filter_map(group)))
}

/// The table of the manual: each language on one node, beside Redis.
pub(super) fn languages(comparisons: &[Comparison]) -> String {
    let is_shown = |it: &&Comparison| {
        it.setup == Setup::OneNode && matches!(it.load, Load::Free | Load::Contended)
    };
    table(&HEADING, 2, comparisons.iter().filter(is_shown).filter_map(|it| it.row(REDIS)))
}

impl Comparison {
    fn headline_load(&self) -> Option<&'static str> {
        match (self.language, self.setup, self.load) {
            (Language::Go, Setup::OneNode, Load::Alone) => Some("1 worker, free locks"),
            (Language::Go, _, Load::Free) => Some("64 workers, free locks"),
            (Language::Go, _, Load::Contended) => Some("64 workers on 16 locks"),
            _ => None,
        }
    }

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
