//! Runs the measurement with a real server in this process.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::time::Duration;

use tempfile::TempDir;
use tenure_bench::{BenchError, Options, Report};
use tenure_server::{Config, Overrides, Service};
use tokio::runtime::Runtime;

const KEY: &str = "a-key-for-tests-only";
/// A stall can cover a whole period, so that no cycle is counted. Then the next period is used.
const PERIODS: [Duration; 3] =
    [Duration::from_millis(50), Duration::from_millis(500), Duration::from_secs(5)];

/// The smallest possible measurement, of a server without a disk.
fn measured(key: &str, period: Duration) -> Result<Report, BenchError> {
    let runtime = Runtime::new().unwrap();
    let folder = TempDir::new().unwrap();
    let service = runtime.block_on(Service::start(config(&folder))).unwrap();
    let url = format!("http://{}", service.addresses()[0]);
    runtime.spawn(async move { service.run().await });
    let options = Options {
        api_key: Some(key.to_owned()),
        clients: vec![1, 4],
        period,
        rounds: 1,
        held_locks: 100,
        waiters: 20,
        server_pid: Some(std::process::id()),
        disk: Some(folder.path().to_owned()),
        ..Options::new(url)
    };
    tenure_bench::run(&options)
}

fn config(folder: &TempDir) -> Config {
    // An empty file, so that the configuration of the machine is not read.
    let file = folder.path().join("tenure.toml");
    std::fs::write(&file, "").unwrap();
    let overrides = Overrides {
        config: Some(file),
        listen: Some(vec!["127.0.0.1:0".to_owned()]),
        data: Some(folder.path().join("data")),
        durability: Some("memory".to_owned()),
        api_key: Some(tenure_server::ApiKey::Given(KEY.to_owned())),
        ..Overrides::default()
    };
    Config::load(&overrides).unwrap()
}

#[test]
fn all_figures_of_a_real_server_are_measured() {
    let has_counted = |report: &Report| {
        let rates = [report.hand_over.per_second, report.beside.per_second];
        report.cycles.iter().map(|run| run.per_second).chain(rates).all(|rate| rate > 0.0)
    };
    let mut reports = PERIODS.into_iter().map(|period| measured(KEY, period).unwrap());
    let report = reports.find(has_counted).expect("each run counts cycles");
    assert_eq!(report.cycles.iter().map(|run| run.clients).collect::<Vec<_>>(), [1, 4]);
    assert!(report.cycles.iter().all(|run| run.latency.p50_us > 0.0));
    assert!(report.hand_over.latency.p50_us > 0.0);
    assert!(report.one_client_ratio().is_some());
    assert_eq!(report.beside.streams, 200);
    assert_eq!(report.held.unwrap().locks, 100);
    assert_eq!(report.waiting.unwrap().waiters, 20);
    let shown = report.to_string();
    assert!(shown.contains("cycles/s") && shown.contains("20 waiters"), "{shown}");
}

#[test]
fn rejected_key_is_reported_with_the_servers_error() {
    let refused = measured("a-key-that-is-wrong", PERIODS[0]).unwrap_err();
    assert!(refused.to_string().contains("401"), "{refused}");
}

#[test]
fn only_plain_http_urls_are_accepted() {
    let options = Options::new("https://127.0.0.1:1");
    assert!(matches!(tenure_bench::run(&options), Err(BenchError::Url { .. })));
}
