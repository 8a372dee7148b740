//! Runs the measurements with a server in this process, and with a database that is a file.

use std::path::PathBuf;
use std::time::Duration;

use tempfile::TempDir;
use tenure_bench::Options;
use tenure_server::{ApiKey, Config, Overrides, Service};
use tokio::runtime::Runtime;

use super::*;

const KEY: &str = "a-key-for-tests-only";
/// A stall can cover a whole period, so that nothing is counted. Then the next period is used.
const PERIODS: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(5)];

/// A server without a disk.
fn config(folder: &TempDir) -> Config {
    // An empty file, so that the configuration of the machine is not read.
    let file = folder.path().join("tenure.toml");
    std::fs::write(&file, "").unwrap();
    let overrides = Overrides {
        config: Some(file),
        listen: Some(vec!["127.0.0.1:0".to_owned()]),
        data: Some(folder.path().join("data")),
        durability: Some("memory".to_owned()),
        api_key: Some(ApiKey::Given(KEY.to_owned())),
        ..Overrides::default()
    };
    Config::load(&overrides).unwrap()
}

#[test]
fn every_subscriber_receives_the_written_rows() {
    let (runtime, folder) = (Runtime::new().unwrap(), TempDir::new().unwrap());
    let service = runtime.block_on(Service::start(config(&folder))).unwrap();
    let url = format!("http://{}", service.addresses()[0]);
    runtime.spawn(async move { service.run().await });
    let options = Options { api_key: Some(KEY.to_owned()), ..Options::new(url) };
    let is_counted = |period: Duration| {
        let measured = on_own_thread(async || {
            let tenure = Tenure::find(&options)?;
            let fan_out = fan_out::run(&tenure, 20, period).await?;
            Ok((fan_out, delay::run(&tenure.server, period).await?))
        });
        let (fan_out, delay) = measured.unwrap();
        assert_eq!(fan_out.subscribers, 20);
        fan_out.per_second > 0.0 && delay.delivered.p50_us > 0.0 && delay.answered.p50_us > 0.0
    };
    assert!(PERIODS.into_iter().any(is_counted));
}

#[test]
fn row_is_locked_by_plain_statements_and_by_our_crate() {
    let folder = TempDir::new().unwrap();
    let plan = Plan {
        program: PathBuf::new(),
        disk: folder.path().to_owned(),
        urls: Vec::new(),
        rounds: 1,
        period: PERIODS[0],
        subscribers: 0,
    };
    let measured = on_own_thread(async || {
        let grounds = resources::grounds(&plan).await?;
        row_locks::round(&grounds, plan.period).await
    });
    let measured = measured.unwrap();
    let databases: Vec<_> = measured.iter().map(|run| run.database.as_str()).collect();
    assert_eq!(databases, ["sqlite"]);
}
