//! The steps of `docs/operate/upgrading.md`, and no others, while all programs go on.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::client::{TTL, eventually, lock_path, number, repeat, require, text};
use crate::options::Setup;
use crate::run::Run;
use crate::servers::{OPERATOR_KEY, Server, program};
use crate::{Outcome, holders, programs};

/// Orders between two looks at whether the upgrade has ended.
const ORDERS_PER_BATCH: usize = 200;

/// Replaces the first program of all servers. Ends at the first step that fails, as an operator would.
pub(crate) async fn check(run: &Run) -> Outcome {
    let (grants, old_token) = (list_grants(run).await?, use_rare_name(run).await?);
    require(grants.len() > run.options.idle_programs / 2, "the list lacks holders")?;
    let has_ended = Cell::new(false);
    let steps = async {
        let outcome = follow_steps(run).await;
        has_ended.set(true);
        outcome
    };
    let orders = async {
        while !has_ended.get() {
            programs::process_orders(run, ORDERS_PER_BATCH).await;
        }
    };
    tokio::join!(steps, orders).0?;

    let lost = grants.difference(&list_grants(run).await?).count();
    let are_kept = require(lost == 0, format!("{lost} of {} differ", grants.len()));
    run.check("upgrade: held locks have the same tokens", are_kept);
    let token = use_rare_name(run).await?;
    let has_risen = require(token > old_token, format!("{token} after {old_token}"));
    run.check("upgrade: the token of an unused name rises", has_risen);
    Ok(())
}

async fn follow_steps(run: &Run) -> Outcome {
    let old = read_format_version_max(run.options.first_program()).await?;
    let new = read_format_version_max(&run.options.program).await?;
    run.print(format!("from format version {old} to {new}"));
    if run.setup == Setup::Cluster {
        upgrade_cluster(run, old).await?;
    } else {
        upgrade_over_database(run, old, new).await?;
    }
    run.begin_phase("last orders");
    check_format_version(run, "is the latest", new).await;
    // Real time: a lock whose renewals have no effect is lost only after its TTL.
    sleep(TTL).await;
    check_programs(run).await;
    Ok(())
}

async fn upgrade_cluster(run: &Run, old: u64) -> Outcome {
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("backup").display().to_string();
    let backup = ["cluster", "backup", &path, "--url", &run.servers[0].url];
    execute(run.options.first_program(), &backup).await?;

    run.begin_phase("restart with the new program");
    let leader = eventually(async || number(&read_status(run, 0).await?, "leader")).await?;
    let mut nodes: Vec<(u64, &Server)> = (1..).zip(&run.servers).collect();
    nodes.sort_by_key(|(id, _)| *id == leader);
    for (_, server) in nodes {
        restart(run, server, &[format!("--format-version={old}")]).await?;
    }
    check_format_version(run, "stays", old).await;

    run.begin_phase("restart for the new format");
    for server in &run.servers {
        restart(run, server, &[]).await?;
    }
    Ok(())
}

async fn upgrade_over_database(run: &Run, old: u64, new: u64) -> Outcome {
    run.begin_phase("restart with the new program");
    for server in &run.servers {
        restart(run, server, &[]).await?;
    }
    check_format_version(run, "stays", old).await;

    run.begin_phase("restart for the new format");
    restart(run, &run.servers[0], &[format!("--format-version={new}")]).await
}

/// Drains a server, and starts the new program in its place.
async fn restart(run: &Run, server: &Server, flags: &[String]) -> Outcome {
    let (old, new) = (run.options.first_program(), &run.options.program);
    execute(old, &["drain", "--url", &server.url, "--within", "1s"]).await?;
    server.replace(program(new, OPERATOR_KEY), flags).await?;
    eventually(async || execute(new, &["health", "--url", &server.url]).await).await?;
    // Real time: each holder renews with each mix of programs.
    sleep(TTL / 3).await;
    check_programs(run).await;
    Ok(())
}

async fn check_programs(run: &Run) {
    tokio::join!(programs::check_waiter(run), programs::check_others(run), holders::end_phase(run));
}

async fn check_format_version(run: &Run, claim: &str, expected: u64) {
    for server in 0..run.servers.len() {
        let outcome = eventually(async || {
            let version = number(&read_status(run, server).await?, "format_version")?;
            require(version == expected, format!("server {} has {version}", server + 1))
        });
        run.check_in_phase(&format!("the format version {claim}"), outcome.await);
    }
}

/// The names and tokens of the holders' locks, as the servers report them.
async fn list_grants(run: &Run) -> Outcome<BTreeSet<(String, u64)>> {
    let mut grants = BTreeSet::new();
    for key in ["shop", "batch"] {
        let first = format!("/v1/locks?prefix={key}/held");
        let mut next = Some(first.clone());
        while let Some(path) = next {
            let page = repeat(async || run.operator.get(&path).await).await.success()?;
            let grant =
                |lock: &Value| Some((text(lock, "name"), lock["holders"][0]["token"].as_u64()?));
            grants.extend(page["locks"].as_array().into_iter().flatten().filter_map(grant));
            next = page["next"].as_str().map(|name| format!("{first}&after={name}"));
        }
    }
    Ok(grants)
}

/// Returns the token of a lock that is free throughout the upgrade.
async fn use_rare_name(run: &Run) -> Outcome<u64> {
    let (lease, token) = run.shop.acquire_with_token("shop/rare").await?;
    run.shop.call(&lock_path("shop/rare", "release"), lease).await?;
    Ok(token)
}

async fn read_status(run: &Run, server: usize) -> Outcome<Value> {
    run.operator.at(server).get("/v1/cluster").await.success()
}

async fn read_format_version_max(path: &Path) -> Outcome<u64> {
    let version = execute(path, &["version", "--json"]).await?;
    number(&serde_json::from_slice(&version)?, "format_version_max")
}

/// Runs a command of the operator on another thread, so that holders can renew meanwhile. Returns its output.
async fn execute(path: &Path, arguments: &[&str]) -> Outcome<Vec<u8>> {
    let mut command = program(path, OPERATOR_KEY);
    command.args(arguments);
    let output = spawn_blocking(move || command.output()).await??;
    let (words, message) = (arguments.join(" "), String::from_utf8_lossy(&output.stderr));
    require(
        output.status.success(),
        format!("`tenure {words}`: {} {}", output.status, message.trim()),
    )?;
    Ok(output.stdout)
}
