//! Formats the figures as Markdown.

use std::time::Duration;

use super::turns::{Compared, Measured};
use crate::markdown::{grouped, table};

pub(super) fn one_node(loads: &[Compared]) -> String {
    let rows = loads.iter().flat_map(|load| rows(&[load.delays.sync], load, loads));
    table(&[&["sync delay"][..], &heading("× Redis")].concat(), 3, rows)
}

pub(super) fn three_nodes(loads: &[Compared]) -> String {
    let rows = loads.iter().flat_map(|it| rows(&[it.delays.sync, it.delays.round_trip], it, loads));
    let ratio = format!("× {}", loads[0].servers[0].server);
    table(&[&["sync delay", "round trip"][..], &heading(&ratio)].concat(), 4, rows)
}

/// Only the columns of the manual.
pub(super) fn summary(loads: &[Compared]) -> String {
    let row = |load: &Compared, measured: &Measured| {
        let clients = match load.delays.round_trip {
            Duration::ZERO => load.clients.to_string(),
            delay => format!("{}, nodes {} apart", load.clients, delay_cell(delay)),
        };
        let (rate, p99) = (grouped(measured.per_second), format!("{:.1}", measured.p99_us / 1e3));
        vec![clients, measured.server.clone(), rate, p99, grouped(measured.cpu_us)]
    };
    let rows = loads.iter().flat_map(|load| load.servers.iter().map(move |it| row(load, it)));
    table(&["clients", "server", "cycles/s", "p99 cycle, ms", "server's CPU, µs"], 2, rows)
}

fn delay_cell(delay: Duration) -> String {
    if delay.is_zero() {
        "–".to_owned()
    } else {
        format!("{} ms", delay.as_micros() as f64 / 1e3)
    }
}

fn heading(ratio: &str) -> Vec<&str> {
    let times = ["mean ms", "× 1 client", "p99 ms", "longest ms"];
    [&["clients", "server", "cycles/s", ratio, "CPU µs", ratio][..], &times].concat()
}

fn rows(delays: &[Duration], load: &Compared, all: &[Compared]) -> Vec<Vec<String>> {
    let connection = load.connection.map_or(String::new(), |way| format!(", {way}"));
    let row = |(index, measured): (usize, &Measured)| {
        let peer = load.servers.first().filter(|_| index > 0);
        let alone = with_one_client(load, &measured.server, all).filter(|_| load.clients > 1);
        let mean_ms = load.clients as f64 * 1e3 / measured.per_second;
        let cells = [
            format!("{}{connection}", load.clients),
            measured.server.clone(),
            grouped(measured.per_second),
            ratio(measured.per_second, peer.map(|peer| peer.per_second)),
            grouped(measured.cpu_us),
            ratio(measured.cpu_us, peer.map(|peer| peer.cpu_us)),
            format!("{mean_ms:.2}"),
            ratio(mean_ms, alone.map(|alone| 1e3 / alone.per_second)),
            format!("{:.1}", measured.p99_us / 1e3),
            grouped(measured.longest_us / 1e3),
        ];
        delays.iter().copied().map(delay_cell).chain(cells).collect()
    };
    load.servers.iter().enumerate().map(row).collect()
}

fn with_one_client<'a>(load: &Compared, server: &str, all: &'a [Compared]) -> Option<&'a Measured> {
    let wanted = (1, load.delays, load.connection);
    let alone = all.iter().find(|it| (it.clients, it.delays, it.connection) == wanted)?;
    alone.servers.iter().find(|measured| measured.server == server)
}

fn ratio(own: f64, other: Option<f64>) -> String {
    other.map_or(String::new(), |other| format!("{:.2}", own / other))
}

#[cfg(test)]
mod tests {
    use tenure_bench::Latency;
    use tenure_bench::cycles::Cycles;

    use super::*;
    use crate::delays::Delays;

    fn round(per_second: f64, cpu_seconds: f64, max_us: f64) -> Cycles {
        let latency = Latency { p99_us: 2e3, max_us, ..Latency::default() };
        Cycles { clients: 1, per_second, latency, cpu_seconds_per_10000: Some(cpu_seconds) }
    }

    fn load(clients: usize, own: &[Cycles]) -> Compared {
        let servers =
            vec![Measured::of("Redis", &[round(2e3, 0.3, 5e3)]), Measured::of("Tenure", own)];
        Compared { delays: Delays::default(), clients, connection: None, servers }
    }

    #[test]
    fn row_has_medians_but_the_longest_cycle_of_all_rounds() {
        let own = [round(1e3, 0.6, 3e3), round(10.0, 0.9, 137e3), round(3e3, 0.5, 4e3)];
        let rows = rows(&[], &load(1, &own), &[]);
        assert_eq!(rows[0].join("|"), "1|Redis|2,000||30||0.50||2.0|5");
        assert_eq!(rows[1].join("|"), "1|Tenure|1,000|0.50|60|2.00|1.00||2.0|137");
    }

    #[test]
    fn cycle_is_compared_with_one_client_under_the_same_conditions() {
        let load = |clients, per_second| load(clients, &[round(per_second, 1.0, 1.0)]);
        let delays = Delays { sync: Duration::from_millis(1), ..Delays::default() };
        let all = [
            Compared { delays, ..load(1, 10.0) },
            Compared { connection: Some("follower"), ..load(1, 50.0) },
            load(1, 100.0),
        ];
        assert_eq!(rows(&[], &load(16, 800.0), &all)[1][6..8], ["20.00", "2.00"]);
    }
}
