//! Counts the server's allocations for a cycle. It is a test, so that the counting allocator is in no program.
//! `cargo xtask bench --counts` shows its figures.

use std::alloc::System;
use std::process::Command;

use alloc_tracker::{Allocator, Session};
use tempfile::TempDir;
use tenure_bench::contender::Contender;
use tenure_bench::process::Process;
use tenure_bench::tenure::Tenure;
use tenure_bench::{BenchError, Options, on_own_thread};
use tenure_server::{ApiKey, Config, Overrides, Service};
use tokio::runtime::Builder;

use crate::batch;
use crate::cluster::members::until_serving;
use crate::peers::redis::Redis;
use crate::servers::KEY;

/// Allocations for a cycle of a single client. The margin is for openraft, whose number of rounds for an entry depends
/// on timing. Lower them when the path gets cheaper.
const REDIS_PORT_MAX: f64 = 155.0;
const HTTP_MAX: f64 = 148.0;
/// These clients share the allocations of a log entry. How many do depends on timing, so their count has no limit.
const MANY_CLIENTS: usize = 64;
/// The round with the fewest allocations counts, because the server's timers add some to a slow one.
const ROUNDS: usize = 8;
const CYCLES_PER_ROUND: usize = 64;
/// A variable that is set in a process that runs no other test.
const IS_ALONE: &str = "ALLOCATIONS_ARE_COUNTED";

#[global_allocator]
static ALLOCATOR: Allocator<System> = Allocator::system();

#[test]
fn allocations_for_a_cycle_are_bounded() {
    if std::env::var_os(IS_ALONE).is_none() {
        return run_alone();
    }
    let folder = TempDir::new().unwrap();
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let (service, port) = runtime.block_on(start(&folder));
    let url = format!("http://{}", service.addresses()[0]);
    let http = Tenure::find(&Options { api_key: Some(KEY.to_owned()), ..Options::new(url) });
    runtime.spawn(async move { service.run().await });
    let checked = on_own_thread(async || {
        until_serving(std::slice::from_ref(&port)).await?;
        Ok([report("Redis port", &port).await?, report("HTTP", &http?).await?])
    });
    let [port, http] = checked.unwrap();
    assert!((1.0..=REDIS_PORT_MAX).contains(&port), "the Redis port may have {REDIS_PORT_MAX}");
    assert!((1.0..=HTTP_MAX).contains(&http), "HTTP may have {HTTP_MAX}");
}

/// Repeats the current test in a new process, because the allocations of other tests would count.
fn run_alone() {
    let mut test = Command::new(std::env::current_exe().unwrap());
    test.args(["allocations::", "--nocapture"]).env(IS_ALONE, "1");
    let output = test.output().unwrap();
    let report = String::from_utf8_lossy(&output.stderr);
    print!("{report}");
    assert!(output.status.success() && report.contains("allocations for a cycle"));
}

async fn start(folder: &TempDir) -> (Service, Redis) {
    let address = tenure_test_databases::free_address();
    let overrides = Overrides {
        config: Some("".into()),
        listen: Some(vec!["127.0.0.1:0".to_owned()]),
        redis_listen: Some(vec![address.to_string()]),
        data: Some(folder.path().join("data")),
        api_key: Some(ApiKey::Given(KEY.to_owned())),
        ..Overrides::default()
    };
    let port = Redis { address, password: Some(KEY), process: Process(std::process::id()) };
    (Service::start(Config::load(&overrides).unwrap()).await.unwrap(), port)
}

/// Prints the counts, and returns that of a single client.
async fn report(name: &str, server: &impl Contender) -> Result<f64, BenchError> {
    let (single, many) = (count(server, 1).await?, count(server, MANY_CLIENTS).await?);
    eprintln!(
        "{name}: {single:.1} allocations for a cycle with one client, {many:.1} with {MANY_CLIENTS}"
    );
    Ok(single)
}

/// The server's allocations are those of the process without those of this thread, which runs the clients.
async fn count(server: &impl Contender, clients: usize) -> Result<f64, BenchError> {
    let mut clients = batch::connect(server, clients).await?;
    let mut fewest = u64::MAX;
    for _ in 0..ROUNDS {
        let sessions = [(); 2].map(|()| Session::new().no_stdout().no_file());
        let [process, thread] = sessions.each_ref().map(|session| session.operation("cycles"));
        {
            let _process = process.measure_process().iterations(1);
            let _thread = thread.measure_thread().iterations(1);
            batch::run(&mut clients, CYCLES_PER_ROUND).await?;
        }
        let [process, thread] = sessions.map(|session| {
            session
                .to_report()
                .operations()
                .map(|(_, it)| it.total_allocations_count())
                .sum::<u64>()
        });
        fewest = fewest.min(process - thread);
    }
    Ok(fewest as f64 / CYCLES_PER_ROUND as f64)
}
