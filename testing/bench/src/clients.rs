//! Compares each client library with a Redis lock library of its language, and that of Go also with etcd's and with a
//! plain lock table in PostgreSQL.

mod load;
mod program;
pub mod rust_program;
mod setup;
mod table;

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use clap::{Parser, ValueEnum};
use tenure_bench::BenchError;

use crate::cycles::options::parse_delay;
use crate::delays::disk::with_sync_delay;
use crate::page::{self, Section};
use crate::setting;
use load::{Figures, Load};
use program::{Language, Program};
use setup::{Endpoint, Setup};
use table::Comparison;

const COMMAND: &str = "cargo xtask bench --clients";
const TURN_SECONDS: f64 = 1.5;

/// Compares the client libraries with those of Redis and etcd, and with a plain lock table. A LIST has commas between its values.
#[derive(Debug, Parser)]
#[command(bin_name = COMMAND, no_binary_name = true)]
pub struct ClientOptions {
    /// Where Tenure stores its locks [default: all but mariadb]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    setups: Option<Vec<Setup>>,
    /// Client libraries [default: all on one node, otherwise Go]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    languages: Option<Vec<Language>>,
    /// What their workers do [default: all]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    loads: Option<Vec<Load>>,
    /// Time added to each sync [default: 1ms, and also none for postgres and default-redis]
    #[arg(long, value_name = "TIME", value_parser = parse_delay, conflicts_with = "write")]
    sync_delay: Option<Duration>,
    /// Time added to a round trip to PostgreSQL
    #[arg(long, value_name = "TIME", value_parser = parse_delay, default_value = "0", conflicts_with = "write")]
    round_trip: Duration,
    /// Only one round in place of three
    #[arg(long)]
    quick: bool,
    /// Rounds of each load. To see a difference of 5 %, use 15 or more
    #[arg(long, value_name = "COUNT", default_value = "3", conflicts_with = "quick")]
    rounds: NonZeroUsize,
    /// Another checkout, whose libraries take the place of Redis, etcd and the plain table
    #[arg(long, value_name = "DIRECTORY")]
    beside: Option<PathBuf>,
    /// Another build of the server that takes turns with the others
    #[arg(long, value_name = "PATH", conflicts_with = "beside")]
    beside_server: Option<PathBuf>,
    /// Replace the figures of the measured setups in the manual and the README
    #[arg(long, conflicts_with_all = ["languages", "loads", "quick", "beside", "beside_server"])]
    write: bool,
}

/// Starts the servers, measures in turns, and prints Markdown tables. Blocks until it is done.
///
/// # Errors
/// If a server does not start, a program fails, the kernel cannot delay syncs, or `--write` would fill only a part of a table.
pub fn run(server: &Path, options: &ClientOptions) -> Result<(), BenchError> {
    let setups = options.setups.as_deref().unwrap_or(&Setup::USUAL);
    if options.write && setups.contains(&Setup::OneNode) != setups.contains(&Setup::ThreeNodes) {
        let error =
            io::Error::other("one-node and three-nodes share a table, so give both or neither");
        return Err(BenchError::io("--write")(error));
    }
    let peers = [setting::ETCD, setting::POSTGRES, setting::REDIS];
    let setting = setting::describe(COMMAND, server, &peers, options.rounds());
    let mut all = Vec::new();
    for &setup in setups {
        let delays = options.sync_delay.as_ref().map_or(setup.sync_delays(), std::slice::from_ref);
        for &delay in delays {
            for &language in options.languages.as_deref().unwrap_or(setup.languages()) {
                let compare = async || options.compare(server, setup, delay, language).await;
                all.extend(with_sync_delay(delay, compare)?);
            }
        }
    }
    println!("{}\n\n{setting}", table::all(&all));
    if !options.write {
        return Ok(());
    }
    if setups.contains(&Setup::OneNode) {
        let text = format!("{}\n\n{setting}", table::languages(&all));
        page::fill(&Section { place: page::CLIENTS, text })?;
        let text = table::headline(&all, Setup::OneNode);
        page::fill(&Section { place: page::HEADLINE, text })?;
    }
    for (setup, name, peer, place) in [
        (Setup::Postgres, "postgres", setting::POSTGRES, page::POSTGRES_HEADLINE),
        (Setup::DefaultRedis, "default-redis", setting::REDIS, page::DEFAULT_REDIS),
    ] {
        if setups.contains(&setup) {
            let command = format!("{COMMAND} --setups {name}");
            let setting = setting::describe(&command, server, &[peer], options.rounds());
            let text = format!("{}\n\n{setting}", table::headline(&all, setup));
            page::fill(&Section { place, text })?;
        }
    }
    let read = |path| fs::read_to_string(path).map_err(BenchError::io(path));
    let pages = read(page::README)? + &read(page::PERFORMANCE)?;
    fs::write(page::CHART, table::chart(&pages)).map_err(BenchError::io(page::CHART))
}

impl ClientOptions {
    fn rounds(&self) -> usize {
        if self.quick { 1 } else { self.rounds.get() }
    }

    /// Each language has new servers, so that none meets the names that another has left.
    async fn compare(
        &self,
        server: &Path,
        setup: Setup,
        sync_delay: Duration,
        language: Language,
    ) -> Result<Vec<Comparison>, BenchError> {
        let servers =
            setup.start(server, self.beside_server.as_deref(), language, self.round_trip).await?;
        let start = |checkout: &Path, at: &Endpoint| Program::start(checkout, language, at.clone());
        let mut programs = vec![start(".".as_ref(), &servers.own)?];
        if let Some(checkout) = &self.beside {
            programs.push(start(checkout, &servers.own)?);
        } else {
            for peer in &servers.peers {
                programs.push(start(".".as_ref(), peer)?);
            }
        }
        let mut comparisons = Vec::new();
        for &load in self.loads.as_deref().unwrap_or(Load::value_variants()) {
            eprintln!("{}: {language:?}, {}", setup.name(), load.name());
            let figures = self.take_turns(&mut programs, load)?;
            let peers =
                programs.iter().map(Program::library).zip(figures.clone()).skip(1).collect();
            comparisons.push(Comparison {
                setup,
                sync_delay,
                language,
                load,
                own: figures[0],
                peers,
            });
        }
        Ok(comparisons)
    }

    fn take_turns(&self, programs: &mut [Program], load: Load) -> Result<Vec<Figures>, BenchError> {
        let mut turns = vec![Vec::new(); programs.len()];
        // The first round opens the connections, and does not count.
        for _ in 0..=self.rounds() {
            for (program, turns) in programs.iter_mut().zip(&mut turns) {
                turns.push(program.run(load, TURN_SECONDS)?);
            }
        }
        Ok(turns.iter().map(|turns| Figures::median(&turns[1..])).collect())
    }
}
