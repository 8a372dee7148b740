//! Builds and runs `tenure-soak`, which lets shared servers grow old.

use std::path::Path;
use std::process::Command;

use crate::step::{cargo, program_path, run_command};
use crate::{Outcome, rust_tests, servers};

const DATABASES: [&str; 4] = ["postgres", "mysql", "redis", "etcd"];
const SERVER: [&str; 4] = ["--package", "tenure-cli", "--features", "tenure-server/short-timers"];

/// Passes all arguments to `tenure-soak`, also `--help`.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    let has_option = |option: &str| arguments.iter().any(|argument| argument.starts_with(option));
    if !has_option("--help") {
        servers::install_named(&DATABASES)?;
    }
    if has_option("--short") {
        rust_tests::build_program(root)?;
    } else {
        let mut build =
            cargo(root, &["build", "--locked", "--release", "--package", "tenure-soak"]);
        if !has_option("--program") && !has_option("--help") {
            build.args(SERVER);
        }
        run_command(build)?;
    }
    let profile = if has_option("--short") { "debug" } else { "release" };
    let mut soak = Command::new(program_path(profile, "tenure-soak"));
    soak.args(arguments).current_dir(root);
    run_command(soak)
}

/// Upgrades three nodes, and two servers over PostgreSQL, to the debug build, which must exist.
pub(crate) fn upgrade_from(root: &Path, old: &Path) -> Outcome {
    let mut soak = Command::new(program_path("debug", "tenure-soak"));
    soak.args(["--short", "--setup=cluster,postgres", "--output=target/soak/upgrade"]);
    soak.arg("--upgrade-from").arg(old).current_dir(root);
    run_command(soak)
}
