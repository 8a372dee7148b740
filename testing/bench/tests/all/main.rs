//! Runs the measurement of locks on databases, as far as it needs no server.

use std::time::Duration;

use tenure_bench::{BenchError, on_own_thread};
use tenure_versus::databases::rates;

fn measure(url: &str) -> Result<String, BenchError> {
    on_own_thread(async || rates(&[url.to_owned()], 1, Duration::from_millis(50)).await)
}

#[test]
fn hand_overs_are_measured_in_memory() {
    let shown = measure("memory:").unwrap();
    assert!(shown.contains("| memory | Tenure | no |"), "{shown}");
}

#[test]
fn unreachable_database_is_reported() {
    let error = measure("etcd://127.0.0.1:1?timeout=1").unwrap_err().to_string();
    assert!(error.contains("127.0.0.1:1"), "{error}");
}
