//! Builds and runs `tenure-torture`, which injects faults into real nodes.

use std::path::Path;
use std::process::Command;

use crate::step::{cargo, program_path, run_command, shell};
use crate::tools::{self, GO, MICROMAMBA, SHELLCHECK, Tool};
use crate::{Outcome, rust_tests};

/// What gives each node a network of its own.
pub(crate) const NETWORK_TOOLS: &[Tool] =
    &[Tool::Program("ip", "iproute2"), Tool::Program("nft", "nftables")];
/// What injects the faults of clocks and disks.
const CLOCK_AND_DISK_TOOLS: &[Tool] = &[
    Tool::Program("faketime", "faketime"),
    Tool::Program("mkfs.ext4", "e2fsprogs"),
    Tool::Program("strace", "strace"),
    Tool::Program("xfs_io", "xfsprogs"),
];

/// Bugs of `crates/log/src/injected_bug.rs` that Porcupine must find in real nodes, and the fault that shows each.
const INJECTED_BUGS: [(&str, &str); 5] = [
    ("RunsClockFast", "kill-one"),
    // Pauses seldom show the two bugs of reads.
    ("ReadsStaleState", "kill-one"),
    ("ReadsWithoutMajority", "cut-leader"),
    ("ReportsUnknownAsFailed", "pause-others"),
    ("MixesSessions", "pause"),
];

/// Passes all arguments to `tenure-torture`, also `--help`.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    tools::provide(&[GO])?;
    let build = ["build", "--locked", "--release", "--package", "tenure-torture"];
    let with_server = ["--package", "tenure-cli", "--bin", "tenure", "--bin", "tenure-torture"];
    let has_option = |option: &str| arguments.iter().any(|argument| argument.starts_with(option));
    let needs_no_server = has_option("--program") || has_option("--help");
    let server: &[&str] = if needs_no_server { &[] } else { &with_server };
    run_command(cargo(root, &[build.as_slice(), server].concat()))?;
    if !has_option("--loopback") && !has_option("--help") {
        tools::provide(&[NETWORK_TOOLS, CLOCK_AND_DISK_TOOLS].concat())?;
    }
    let mut torture = Command::new(program_path("release", "tenure-torture"));
    torture.args(arguments).current_dir(root);
    run_command(torture)
}

/// Checks the Go program that checks histories. With `--all`, also runs it on real nodes with and without bugs.
pub(crate) fn check_linearizability(root: &Path, arguments: &[&str]) -> Outcome {
    if !matches!(arguments, [] | ["--all"]) {
        return Err("usage: cargo xtask linearizability [--all]".to_owned());
    }
    tools::provide(&[GO, MICROMAMBA, SHELLCHECK])?;
    let check = "shellcheck check ../../clients/go/staticcheck && ./check";
    run_command(shell(&root.join("testing/linearizability"), check))?;
    if arguments.is_empty() {
        return Ok(());
    }
    tools::provide(NETWORK_TOOLS)?;
    rust_tests::build_program(root)?;
    run_command(short_run(root, "--fault=pause --fault=cut-leader --histories=2 --seconds=20"))?;
    INJECTED_BUGS.iter().try_for_each(|(bug, fault)| {
        let options = format!("--injected-bug={bug} --fault={fault} --seconds=15 --histories=20");
        let mut torture = short_run(root, &options);
        torture.arg("--keep").arg(program_path("torture", bug));
        run_command(torture)
    })
}

/// Kills nodes that change between the debug program and `old` at each restart, and then upgrades them under load.
pub(crate) fn with_old_program(root: &Path, old: &Path) -> Outcome {
    tools::provide(&[&[GO], NETWORK_TOOLS].concat())?;
    rust_tests::build_program(root)?;
    let mut torture =
        short_run(root, "--fault=kill-leader --fault=kill-all --histories=2 --seconds=20");
    torture.arg("--old-program").arg(old);
    run_command(torture)
}

/// Three nodes of the debug build. A user namespace replaces the rights of root.
fn short_run(root: &Path, options: &str) -> Command {
    // Debian has `nft` outside of a user's search path.
    let mut path = std::env::var_os("PATH").unwrap_or_default();
    path.push(":/usr/sbin");
    let mut torture = Command::new("unshare");
    torture.arg("--map-root-user").arg(program_path("debug", "tenure-torture")).env("PATH", path);
    torture.arg("--nodes=3").args(options.split(' ')).current_dir(root);
    torture
}
