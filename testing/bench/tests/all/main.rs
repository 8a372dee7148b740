//! Runs the measurement of locks on databases, as far as it needs no server.

use std::time::Duration;

use tenure_versus::databases::{Plan, run};

fn plan(url: &str) -> Plan {
    let period = Duration::from_millis(50);
    Plan { urls: vec![url.to_owned()], rounds: 1, period }
}

#[test]
fn hand_overs_are_measured_in_memory() {
    let shown = run(&plan("memory:")).unwrap().to_string();
    assert!(shown.contains("| memory | Tenure | no |"), "{shown}");
}

#[test]
fn unreachable_database_is_reported() {
    let error = run(&plan("etcd://127.0.0.1:1?timeout=1")).unwrap_err().to_string();
    assert!(error.contains("127.0.0.1:1"), "{error}");
}
