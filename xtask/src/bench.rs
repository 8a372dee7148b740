//! Builds and runs the benchmarks of the server, of a cluster, of locks on databases, and of tables.

use std::path::Path;
use std::process::Command;

use tenure_test_databases::{Database, Running};

use crate::step::{cargo, program_path, run_command};
use crate::{Outcome, clients, servers, tools};

/// The figures are those of the program that users install.
const PROFILE: &str = "release";
/// Options for the other benchmarks. Without one of them, the server is measured.
const CLIENTS: &str = "--clients";
const CLUSTER: &str = "--cluster";
const DATABASES: &str = "--databases";
const SCALE: &str = "--scale";
const TABLES: &str = "--tables";
/// Databases of the benchmark `--databases`. It has no native client for the others, and they have no locks of their own.
const LOCK_DATABASES: [&str; 5] = ["etcd", "postgres", "redis", "zookeeper", "mysql"];
/// Databases of the benchmarks `--scale` and `--tables`. They also measure SQLite, which needs no server.
const TABLE_DATABASES: [&str; 4] = ["etcd", "postgres", "redis", "mysql"];

/// Installs missing databases, builds the release, and runs a benchmark, which gets the remaining arguments.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    match arguments {
        [CLIENTS, ..] => {
            tools::provide(clients::TOOLS)?;
            run_with_peers(root, "tenure-versus", &["redis"], arguments)
        }
        [CLUSTER, rest @ ..] => run_with_peers(root, "tenure-cluster", &["etcd"], rest),
        [DATABASES, rest @ ..] => measure_databases(root, rest),
        [SCALE, rest @ ..] => measure_servers(root, "tenure-scale", rest),
        [TABLES, rest @ ..] => measure_servers(root, "tenure-tables", rest),
        _ => run_with_peers(root, "tenure-versus", &["etcd", "redis"], arguments),
    }
}

/// Runs a benchmark that starts Tenure and the servers for comparison itself.
fn run_with_peers(root: &Path, program: &str, peers: &[&str], arguments: &[&str]) -> Outcome {
    servers::install_named(peers)?;
    let mut benchmark = build(root, program)?;
    benchmark.arg(program_path(PROFILE, "tenure")).args(arguments).current_dir(root);
    run_command(benchmark)
}

fn measure_databases(root: &Path, arguments: &[&str]) -> Outcome {
    servers::install_named(&LOCK_DATABASES)?;
    let benchmark = build(root, "tenure-databases")?;
    run_with_databases(&LOCK_DATABASES, root, benchmark, arguments)
}

fn measure_servers(root: &Path, program: &str, arguments: &[&str]) -> Outcome {
    servers::install_named(&TABLE_DATABASES)?;
    let mut benchmark = build(root, program)?;
    benchmark.arg(program_path(PROFILE, "tenure"));
    run_with_databases(&TABLE_DATABASES, root, benchmark, arguments)
}

/// Builds `tenure` and a benchmark, and returns the command for the benchmark. All have the same features, so that the
/// dependencies are compiled once.
fn build(root: &Path, benchmark: &str) -> Result<Command, String> {
    let mut build = cargo(root, &["build", "--locked", "--profile", PROFILE]);
    build.args(["-p", "tenure-cli", "-p", "tenure-bench", "--features", "tenure-bench/databases"]);
    build.args(["--bin", "tenure", "--bin", benchmark]);
    run_command(build)?;
    Ok(Command::new(program_path(PROFILE, benchmark)))
}

/// Starts these databases, runs a benchmark with their URLs, and stops them.
fn run_with_databases(
    names: &[&str],
    root: &Path,
    mut benchmark: Command,
    arguments: &[&str],
) -> Outcome {
    let running = names.iter().map(|name| start(name)).collect::<Result<Vec<_>, _>>()?;
    let urls = running.iter().map(|server| &server.url);
    benchmark.args(urls).args(arguments).current_dir(root);
    run_command(benchmark)
}

fn start(name: &str) -> Result<Running, String> {
    let database = Database::named(name).ok_or(format!("unknown database `{name}`"))?;
    database.start().map_err(|error| error.to_string())
}
