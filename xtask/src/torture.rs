//! Builds and runs `tenure-torture`, which injects faults into real nodes.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;
use tenure_test_databases::Database;

use crate::step::{cargo, program_path, run_command, shell};
use crate::tools::{self, GO, LIBSECCOMP, MICROMAMBA, SHELLCHECK, Tool};
use crate::{Outcome, newest, rust_tests, turn};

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

/// What the short check over databases needs.
pub(crate) const DATABASE_TOOLS: &[Tool] = &[
    GO,
    LIBSECCOMP,
    Tool::Database("etcd"),
    Tool::Database("mysql"),
    Tool::Database("postgres"),
    Tool::Database("redis"),
    Tool::Database("zookeeper"),
];
/// The databases of the full check, the number of histories over each, and how many run at once. Two ensembles of ZooKeeper
/// would overload two processors.
const DATABASES: [(&str, usize, usize); 6] = [
    ("postgres", 30, 2),
    ("mariadb", 30, 2),
    ("mysql", 10, 2),
    ("etcd", 11, 2),
    ("zookeeper", 11, 1),
    ("redis", 11, 2),
];
/// The longest syncs that the reference allows for three servers.
const SYNC_MILLIS: u32 = 200;
const REDIS_SYNC_MILLIS: u32 = 30;
/// Slow and full databases, with the holders as the only load.
const HARD_CASES: [&str; 6] = [
    "--database=postgres --fault=db-slow --nodes=2 --holders=200 --sync-millis=500",
    "--database=postgres --fault=db-full --nodes=1 --holders=10",
    "--database=mariadb --fault=db-slow --nodes=1 --holders=10 --sync-millis=700",
    "--database=mariadb-binlog --fault=db-slow --nodes=1 --holders=200 --sync-millis=300",
    "--database=etcd --unreplicated --fault=db-slow --nodes=1 --holders=10 --sync-millis=1000",
    "--database=redis --unreplicated --fault=db-slow --nodes=1 --holders=10 --sync-millis=1000",
];
/// The databases over which one server keeps a lock busy, and the milliseconds of their syncs. With faster syncs, the other server
/// also gets its turn by chance.
const BUSY_DATABASES: [(&str, u32); 3] = [("postgres", 20), ("mariadb-binlog", 50), ("mysql", 5)];
/// New locks come at a fixed rate, and each server observes all of them. With more, the debug build on a slow machine has too little
/// processor time for the other clients, and the history is void.
const DEBUG_LOAD: &str = "--nodes=2 --seconds=15 --holders=20 --new-lock-millis=500";
/// A member of a replicated database fails.
const LOST_MEMBERS: [&str; 3] = [
    "--database=etcd --fault=db-kill-leader --fault=db-freeze-leader --histories=2",
    "--database=zookeeper --fault=db-freeze-follower",
    "--database=redis --fault=db-freeze-leader",
];
/// The databases that lose writes with their default settings.
const LOSSY_DATABASES: [&str; 4] = ["postgres", "mariadb", "redis --unreplicated", "redis"];
/// More than a check over one database uses, so that no two turns share a seed.
const SEEDS_PER_TURN: usize = 100;

/// Passes all arguments to `tenure-torture`, also `--help`.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    tools::provide(&[GO, LIBSECCOMP])?;
    let build = ["build", "--locked", "--release", "--package", "tenure-torture"];
    let with_server = ["--package", "tenure-cli", "--bin", "tenure", "--bin", "tenure-torture"];
    let has_option = |option: &str| arguments.iter().any(|argument| argument.starts_with(option));
    let needs_no_server = has_option("--program") || has_option("--help");
    let server: &[&str] = if needs_no_server { &[] } else { &with_server };
    run_command(cargo(root, &[build.as_slice(), server].concat()))?;
    let mut torture = Command::new(program_path("release", "tenure-torture"));
    torture.args(arguments).current_dir(root);
    let words = arguments.iter().flat_map(|argument| argument.split('='));
    let database = words.skip_while(|word| *word != "--database").nth(1);
    if database.is_none() && !has_option("--loopback") && !has_option("--help") {
        tools::provide(&[NETWORK_TOOLS, CLOCK_AND_DISK_TOOLS].concat())?;
    }
    let _installation = database.map(|name| install_database(name, &mut torture)).transpose()?;
    run_command(torture)
}

/// Injects some faults into each of five databases, under the debug build. With `--all`, all faults into each database.
pub(crate) fn check_databases(root: &Path, arguments: &[&str]) -> Outcome {
    let seed = format!("--seed={}", turn::current(root)? * SEEDS_PER_TURN);
    match arguments {
        [] => {
            tools::provide(DATABASE_TOOLS)?;
            rust_tests::build_program(root)?;
            ["postgres", "mariadb"].into_iter().try_for_each(|database| {
                let faults =
                    "--fault=db-hang --fault=db-restart --fault=db-silence --fault=db-mixed";
                // One at a time: two histories of the debug build can fall below the rate of grants that a history needs to count.
                let size = format!("--histories=4 {DEBUG_LOAD}");
                let options = format!("--database={database} {seed} {faults} {size}");
                run_command(debug_run(root, &options))
            })?;
            let faults = "--database=postgres --fault=db-slow --fault=db-full --sync-millis=300";
            // One at a time: after a stall, the holders and servers of one history take a processor and a half.
            let size = "--histories=2 --seconds=30 --nodes=2 --holders=200";
            run_command(debug_run(root, &format!("{faults} {size} {seed} --only-holders")))?;
            LOSSY_DATABASES.iter().try_for_each(|database| {
                run_command(debug_run(
                    root,
                    &format!("--database={database} --fault=db-lose {DEBUG_LOAD} {seed}"),
                ))
            })?;
            let size = "--side-by-side=2 --seconds=15 --holders=20 --only-holders";
            LOST_MEMBERS
                .iter()
                .try_for_each(|case| run_command(debug_run(root, &format!("{case} {size} {seed}"))))
        }
        ["--all"] => {
            let random = DATABASES.map(|(database, histories, at_once)| {
                let size = format!("--histories={histories} --side-by-side={at_once}");
                let sync_millis = if database == "redis" { REDIS_SYNC_MILLIS } else { SYNC_MILLIS };
                format!("--database={database} {size} --sync-millis={sync_millis}")
            });
            let hard = HARD_CASES.map(|case| format!("{case} --only-holders"));
            let busy = BUSY_DATABASES.map(|(database, sync_millis)| {
                let load = "--busy-lock --fault=db-slow --nodes=2 --holders=1";
                format!("--database={database} {load} --sync-millis={sync_millis}")
            });
            let lossy = LOSSY_DATABASES.map(|database| {
                let faults = "--fault=db-lose --fault=db-lose --fault=db-lose-with-server";
                format!("--database={database} {faults} --histories=30 --side-by-side=2")
            });
            random.into_iter().chain(hard).chain(busy).chain(lossy).try_for_each(|options| {
                run(root, &Vec::from_iter(options.split(' ').chain([&seed, "--seconds=30"])))
            })
        }
        _ => Err("usage: cargo xtask database-faults [--all]".to_owned()),
    }
}

/// Returns the directory of a temporary installation. `tenure-torture` itself rejects an unknown name.
fn install_database(name: &str, torture: &mut Command) -> Result<Option<TempDir>, String> {
    let debian = match name {
        "mysql" => {
            tools::provide(&[MICROMAMBA])?;
            let (installation, path) = newest::install_first_on_path(name)?;
            torture.env("PATH", path);
            return Ok(Some(installation));
        }
        "mariadb" | "mariadb-binlog" => "mysql",
        _ => name,
    };
    let known = Database::named(debian).map(|database| Tool::Database(database.name));
    tools::provide(known.as_slice()).map(|()| None)
}

/// Checks the Go program that checks histories, and runs it on one history of real nodes. With `--all` on more, and with bugs.
pub(crate) fn check_linearizability(root: &Path, arguments: &[&str]) -> Outcome {
    if !matches!(arguments, [] | ["--all"]) {
        return Err("usage: cargo xtask linearizability [--all]".to_owned());
    }
    tools::provide(&[GO, MICROMAMBA, SHELLCHECK])?;
    let check = "shellcheck check ../../clients/go/staticcheck && ./check";
    run_command(shell(&root.join("testing/linearizability"), check))?;
    rust_tests::build_program(root)?;
    run_command(debug_run(root, "--loopback --nodes=3 --fault=kill-leader --seconds=16"))?;
    if arguments.is_empty() {
        return Ok(());
    }
    tools::provide(NETWORK_TOOLS)?;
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

/// A run of the debug build that needs no namespaces.
fn debug_run(root: &Path, options: &str) -> Command {
    let mut torture = Command::new(program_path("debug", "tenure-torture"));
    torture.args(options.split(' ')).current_dir(root);
    torture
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
