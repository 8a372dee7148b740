//! The command line of `--cycles`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use clap::builder::RangedU64ValueParser;

use super::three_nodes::Target;
use crate::delays::Delays;

pub(super) const COMMAND: &str = "cargo xtask bench --cycles";
/// With longer delays, the servers' default timeouts would elect no stable leader.
const DELAY_MAX: Duration = Duration::from_millis(200);
const PERIOD_MAX: Duration = Duration::from_secs(600);
const SYNC_DELAY: Duration = Duration::from_millis(1);

/// Compares one node with Redis, and three nodes with etcd. A LIST has commas between its values.
#[derive(Debug, Parser)]
#[command(bin_name = COMMAND, no_binary_name = true)]
pub struct CycleOptions {
    /// Numbers of nodes
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = ["1", "3"], default_value = "1,3")]
    nodes: Vec<String>,
    /// Time added to each sync [default: 0,1ms for one node, 1ms for three]
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = parse_delay)]
    sync_delay: Option<Vec<Duration>>,
    /// Time added to a round trip between nodes
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = parse_delay, default_value = "0,2ms,20ms")]
    round_trip: Vec<Duration>,
    /// Numbers of clients [default: 1,16,64, and 256 for one node]
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = count_parser())]
    clients: Option<Vec<usize>>,
    /// Which of three nodes the clients use
    #[arg(long, value_name = "LIST", value_delimiter = ',', default_value = "leader,follower")]
    at: Vec<Target>,
    /// Instead, scripts on two keys at the Redis ports of three nodes, and of three servers over PostgreSQL
    #[arg(long, conflicts_with_all = ["nodes", "at"])]
    pub(super) two_keys: bool,
    /// Length of a turn, after half a second of warm-up
    #[arg(long = "seconds", value_name = "SECONDS", value_parser = parse_period, default_value = "1")]
    pub(super) period: Duration,
    /// Turns of each server; the median counts
    #[arg(long, value_parser = count_parser(), default_value = "3")]
    rounds: usize,
    /// Only one round
    #[arg(long, conflicts_with = "rounds")]
    quick: bool,
    /// Another build of Tenure that takes turns with the others; may be repeated
    #[arg(long, value_name = "PATH")]
    pub(super) beside: Vec<PathBuf>,
}

impl CycleOptions {
    pub(super) fn has_nodes(&self, count: &str) -> bool {
        self.nodes.iter().any(|nodes| nodes == count)
    }

    pub(super) fn rounds(&self) -> usize {
        if self.quick { 1 } else { self.rounds }
    }

    pub(super) fn one_node_delays(&self) -> Vec<Delays> {
        let syncs = self.sync_delay.as_deref().unwrap_or(&[Duration::ZERO, SYNC_DELAY]);
        syncs.iter().map(|&sync| Delays { sync, round_trip: Duration::ZERO }).collect()
    }

    pub(super) fn one_node_clients(&self) -> &[usize] {
        self.clients.as_deref().unwrap_or(&[1, 16, 64, 256])
    }

    pub(super) fn three_nodes_delays(&self) -> Vec<Delays> {
        let pairs = combine(self.sync_delay.as_deref().unwrap_or(&[SYNC_DELAY]), &self.round_trip);
        pairs.into_iter().map(|(sync, round_trip)| Delays { sync, round_trip }).collect()
    }

    pub(super) fn three_nodes_clients(&self) -> Vec<(Target, usize)> {
        combine(&self.at, self.clients.as_deref().unwrap_or(&[1, 16, 64]))
    }
}

fn combine<A: Copy, B: Copy>(outer: &[A], inner: &[B]) -> Vec<(A, B)> {
    outer.iter().flat_map(|&first| inner.iter().map(move |&second| (first, second))).collect()
}

fn count_parser() -> RangedU64ValueParser<usize> {
    (1..=10_000).into()
}

pub(crate) fn parse_delay(text: &str) -> Result<Duration, String> {
    let number = if text == "0" { Some(text) } else { text.strip_suffix("ms") };
    let delay = number.and_then(parse_seconds).map(|seconds| seconds / 1_000);
    let expected = || format!("expected 0, or milliseconds such as 0.5ms, at most {DELAY_MAX:?}");
    delay.filter(|delay| *delay <= DELAY_MAX).ok_or_else(expected)
}

fn parse_period(text: &str) -> Result<Duration, String> {
    let period = parse_seconds(text).filter(|period| !period.is_zero() && *period <= PERIOD_MAX);
    period.ok_or_else(|| format!("expected a number above 0, at most {}", PERIOD_MAX.as_secs()))
}

fn parse_seconds(text: &str) -> Option<Duration> {
    Duration::try_from_secs_f64(text.parse().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<CycleOptions, clap::Error> {
        CycleOptions::try_parse_from(line.split_whitespace())
    }

    fn micros(delays: &[Delays]) -> Vec<[u128; 2]> {
        delays.iter().map(|it| [it.sync.as_micros(), it.round_trip.as_micros()]).collect()
    }

    #[test]
    fn by_default_only_one_node_also_has_the_fast_disk() {
        let options = parse("").unwrap();
        assert_eq!(micros(&options.one_node_delays()), [[0, 0], [1000, 0]]);
        assert_eq!(micros(&options.three_nodes_delays()), [[1000, 0], [1000, 2000], [1000, 20000]]);
    }

    #[test]
    fn lists_replace_the_defaults_and_are_combined() {
        let line = "--nodes 3 --sync-delay 0,0.5ms --round-trip 4ms --at all --clients 2,8";
        let options = parse(line).unwrap();
        assert!(options.has_nodes("3") && !options.has_nodes("1"));
        assert_eq!(micros(&options.three_nodes_delays()), [[0, 4000], [500, 4000]]);
        assert_eq!(options.three_nodes_clients(), [(Target::All, 2), (Target::All, 8)]);
    }

    #[test]
    fn invalid_values_are_rejected() {
        let delays = ["--sync-delay=1", "--sync-delay=-1ms", "--round-trip=201ms"];
        let numbers = ["--clients=0", "--rounds=0", "--seconds=0", "--seconds=nan", "--nodes=2"];
        for line in delays.into_iter().chain(numbers) {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
