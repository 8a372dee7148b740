//! Uses the Rust libraries in a program with the features of `Cargo.toml`. `TENURE_BIN` names the server's program.
//!
//! Each check has a process of its own, because the default provider of rustls can be set only once in a process.

mod drivers;
mod library;
mod proxy;

use std::env;
use std::process::{Command, ExitCode};
use std::time::Duration;

use tokio::runtime::Runtime;

type Check = fn();

const CHECKS: [(&str, Check); 7] = [
    ("the library works over TLS with a client certificate", || run(library::use_server())),
    ("the library works in memory", || run(library::use_memory())),
    ("resources are stored with sorted keys", || run(library::store_resource())),
    ("a number out of range is rejected", || run(library::store_huge_number())),
    ("the guard's proxy leaves the encoding alone", || run(proxy::forward_compressed_body())),
    ("the driver for PostgreSQL begins TLS", || run(drivers::connect_to_postgres())),
    ("the driver for Redis begins TLS", || run(drivers::connect_to_redis())),
];
const CHECK_TIME_MAX: Duration = Duration::from_secs(120);

/// Runs the check that the argument names, or else all.
fn main() -> ExitCode {
    let Some(wanted) = env::args().nth(1) else { return run_all() };
    let (_, check) = CHECKS.iter().find(|(name, _)| *name == wanted).expect("the name of a check");
    check();
    ExitCode::SUCCESS
}

fn run_all() -> ExitCode {
    let mut code = ExitCode::SUCCESS;
    for (name, _) in CHECKS {
        let status = Command::new(env::current_exe().unwrap()).arg(name).status().unwrap();
        if status.success() {
            println!("ok: {name}");
        } else {
            println!("FAILED: {name}");
            code = ExitCode::FAILURE;
        }
    }
    code
}

fn run(check: impl Future<Output = ()>) {
    let limited = async { tokio::time::timeout(CHECK_TIME_MAX, check).await };
    Runtime::new().unwrap().block_on(limited).expect("the check ends in time");
}
