//! The tables and the chart of the comparison of libraries.

use std::time::Duration;

use clap::ValueEnum;

use super::load::{Figures, Load};
use super::program::Language;
use super::setup::{ETCD, REDIS, Setup, TABLE, TENURE};
use crate::chart::{BarGroup, bars};
use crate::markdown::{grouped, table};

const HEADING: [&str; 6] =
    ["language", "load", "cycles/s", "ratio", "p99 wait, ms", "client's CPU, µs"];

/// A library in a [`headline`], and the heading of its column.
type Column = (&'static str, &'static str);

const BUILT_IN_PEERS: &[Column] = &[(ETCD, "etcd's `Mutex`"), (REDIS, "redsync on Redis")];
const POSTGRES_PEERS: &[Column] = &[(TABLE, "plain lock table")];
const DEFAULT_REDIS_PEERS: &[Column] = &[(REDIS, "redsync on a Redis without syncs")];

/// The medians of the libraries that took turns under one load.
pub(super) struct Comparison {
    pub(super) setup: Setup,
    pub(super) sync_delay: Duration,
    pub(super) language: Language,
    pub(super) load: Load,
    pub(super) own: Figures,
    pub(super) peers: Vec<(&'static str, Figures)>,
}

/// A table for each setup and peer.
pub(super) fn all(comparisons: &[Comparison]) -> String {
    let heading = [HEADING.as_slice(), &["server's CPU, µs"]].concat();
    let peers =
        [(REDIS, REDIS), (ETCD, ETCD), (TABLE, "the plain table"), (TENURE, "the other build")];
    let mut tables = Vec::new();
    for of_setup in comparisons.chunk_by(|a, b| a.title() == b.title()) {
        for (peer, name) in peers {
            let rows: Vec<_> = of_setup.iter().filter_map(|it| it.row_with_server(peer)).collect();
            if !rows.is_empty() {
                let setup = of_setup[0].title();
                tables
                    .push(format!("**{setup}**, Tenure / {name}:\n\n{}", table(&heading, 2, rows)));
            }
        }
    }
    tables.join("\n\n")
}

/// The table from Go that has the rows of `setup`.
pub(super) fn headline(comparisons: &[Comparison], setup: Setup) -> String {
    let peers = headline_peers(setup);
    let row = |it: &Comparison| -> Option<Vec<String>> {
        let cell = |it: Figures| format!("{} ({} ms)", grouped(it.cycles_per_second), wait(it));
        let mut cells = vec![it.title(), it.headline_load()?.to_owned(), cell(it.own)];
        cells.extend(peers.iter().map(|peer| it.peer(peer.0).map_or("–".to_owned(), cell)));
        Some(cells)
    };
    let mut heading = vec!["locks a second (p99 wait)", "load", TENURE];
    heading.extend(peers.iter().map(|peer| peer.1));
    let shown = comparisons.iter().filter(|it| headline_peers(it.setup) == peers);
    table(&heading, 2, shown.filter_map(row))
}

/// The rates of each [`headline`] as SVG. They are read from their pages, because a run may measure only one table.
pub(super) fn chart(pages: &str) -> String {
    bars("Cycles a second from Go", &Vec::from_iter(pages.lines().filter_map(parse_rates)))
}

/// The table of the manual: each language on one node, beside Redis.
pub(super) fn languages(comparisons: &[Comparison]) -> String {
    let is_shown = |it: &&Comparison| {
        it.setup == Setup::OneNode && matches!(it.load, Load::Free | Load::Contended)
    };
    table(&HEADING, 2, comparisons.iter().filter(is_shown).filter_map(|it| it.row(REDIS)))
}

impl Comparison {
    /// It names the disk if the setup is measured with several.
    fn title(&self) -> String {
        let name = self.setup.name();
        match self.sync_delay {
            _ if self.setup.sync_delays() == [self.sync_delay] => name.to_owned(),
            Duration::ZERO => format!("{name}, real disk"),
            delay => format!("{name}, syncs {} ms longer", delay.as_secs_f64() * 1e3),
        }
    }

    fn headline_load(&self) -> Option<&'static str> {
        match (self.language, self.setup, self.load) {
            (Language::Go, Setup::OneNode | Setup::Postgres | Setup::DefaultRedis, Load::Alone) => {
                Some("1 worker, free locks")
            }
            (Language::Go, Setup::Postgres, Load::Few) => Some("16 workers, free locks"),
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

    fn row_with_server(&self, library: &str) -> Option<Vec<String>> {
        let cell = |it: Figures| it.server_cpu_us.map_or("–".to_owned(), grouped);
        let mut row = self.row(library)?;
        row.push(format!("{} / {}", cell(self.own), cell(self.peer(library)?)));
        Some(row)
    }
}

fn headline_peers(setup: Setup) -> &'static [Column] {
    match setup {
        Setup::Postgres => POSTGRES_PEERS,
        Setup::DefaultRedis => DEFAULT_REDIS_PEERS,
        Setup::OneNode | Setup::ThreeNodes | Setup::Mariadb => BUILT_IN_PEERS,
    }
}

/// `None` unless the line is a row of a [`headline`].
fn parse_rates(line: &str) -> Option<BarGroup> {
    let mut cells = line.strip_prefix("| ")?.split(" | ");
    let name = cells.next()?;
    // The scale of a Redis without syncs would leave the other bars too short.
    let mut setups = Setup::value_variants().iter().filter(|it| **it != Setup::DefaultRedis);
    let setup = *setups.find(|it| name.split(',').next() == Some(it.name()))?;
    let heading = format!("{name}, {}", cells.next()?);
    let libraries = [TENURE].into_iter().chain(headline_peers(setup).iter().map(|peer| peer.0));
    let rates = libraries.zip(cells).filter_map(|(library, cell)| {
        Some((library, cell.split_once(' ')?.0.replace(',', "").parse::<f64>().ok()?))
    });
    Some((heading, rates.collect()))
}

fn wait(Figures { wait_p99_ms, .. }: Figures) -> String {
    if wait_p99_ms < 10.0 { format!("{wait_p99_ms:.1}") } else { grouped(wait_p99_ms) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn comparison(setup: Setup, peer: &'static str) -> Comparison {
        let own =
            Figures { cycles_per_second: 2e3, wait_p99_ms: 1.0, cpu_us: 1.0, server_cpu_us: None };
        let peers = vec![(peer, Figures { cycles_per_second: 500.0, ..own })];
        Comparison {
            setup,
            sync_delay: setup.sync_delays()[0],
            language: Language::Go,
            load: Load::Free,
            own,
            peers,
        }
    }

    #[test]
    fn chart_has_the_rates_of_each_headline() {
        let all = [comparison(Setup::ThreeNodes, ETCD), comparison(Setup::Postgres, TABLE)];
        for it in &all {
            let groups = Vec::from_iter(headline(&all, it.setup).lines().filter_map(parse_rates));
            let heading = format!("{}, 64 workers, free locks", it.title());
            assert_eq!(groups, [(heading, vec![(TENURE, 2e3), (it.peers[0].0, 500.0)])]);
        }
    }
}
