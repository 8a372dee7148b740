//! Programs that bring new work, and stay within the limits.

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures::{StreamExt, TryStreamExt, stream};
use reqwest::Method;
use serde_json::json;
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::Outcome;
use crate::client::{RETRY_DELAY, TTL, eventually, lock_path, require, unique};
use crate::run::{ORDERS, Run, increment};

const CONCURRENT_ORDERS: usize = 16;
/// Between two steps of a program.
const STEP_INTERVAL: Duration = Duration::from_millis(500);
/// How long a subscriber stays connected.
const SUBSCRIPTION_TIME: Duration = Duration::from_secs(1);

/// Starts the programs that run throughout.
pub(crate) fn start(run: &Rc<Run>) {
    for _ in 0..2 {
        spawn_local(work(run.clone(), Duration::ZERO, take_turn));
    }
    spawn_local(work(run.clone(), STEP_INTERVAL, run_job));
    spawn_local(work(run.clone(), STEP_INTERVAL, cycle_redis_key));
    spawn_local(work(run.clone(), run.options.timer(), abandon_lock));
    spawn_local(work(run.clone(), RETRY_DELAY, async |run| subscribe(run, "").await));
    let mut cursors = VecDeque::new();
    spawn_local(work(run.clone(), RETRY_DELAY, async move |run| {
        resume_late(run, &mut cursors).await
    }));
}

/// Acquires and releases new names.
pub(crate) async fn process_orders(run: &Run, names: usize) {
    let order = async |_| {
        eventually(async || run.shop.cycle(&unique(ORDERS)).await).await?;
        increment(&run.progress.names);
        Ok(())
    };
    let orders = stream::iter(0..names).map(Ok).try_for_each_concurrent(CONCURRENT_ORDERS, order);
    run.check("programs: all orders get their locks", orders.await);
}

pub(crate) async fn check_waiter(run: &Run) {
    run.check_in_phase("the waiter is served", await_rise(&run.progress.turns).await);
}

/// Checks that the other programs still work.
pub(crate) async fn check_others(run: &Run) {
    let check = async |name, counter| run.check(name, await_rise(counter).await);
    tokio::join!(
        check("programs: jobs run", &run.progress.job_runs),
        check("programs: subscribers get changes", &run.progress.changes),
        check("programs: Redis clients get locks", &run.progress.redis_cycles),
    );
}

async fn await_rise(counter: &Cell<usize>) -> Outcome {
    let before = counter.get();
    eventually(async || require(counter.get() > before, "no progress")).await
}

async fn work(run: Rc<Run>, interval: Duration, mut step: impl AsyncFnMut(&Run) -> Outcome) {
    loop {
        // A step may fail during a restart. The checks require progress.
        sleep(if step(&run).await.is_ok() { interval } else { STEP_INTERVAL }).await;
    }
}

/// Two programs do this, so that one always waits.
async fn take_turn(run: &Run) -> Outcome {
    let (lease, token) = run.shop.acquire_with_token("shop/turn").await?;
    let last = run.progress.token.replace(token);
    run.check("programs: tokens rise", require(token > last, format!("{token} after {last}")));
    increment(&run.progress.turns);
    sleep(2 * RETRY_DELAY).await;
    run.shop.call(&lock_path("shop/turn", "release"), lease).await.map(drop)
}

async fn run_job(run: &Run) -> Outcome {
    let session = run.shop.open_session(TTL).await?;
    let start = run.shop.run_job(&session, "shop/report", Duration::from_secs(1)).await;
    if start.body["started"] == true {
        increment(&run.progress.job_runs);
    }
    run.shop.end_session(&session).await;
    Ok(())
}

async fn cycle_redis_key(run: &Run) -> Outcome {
    let mut connection = run.connect_redis(run.progress.redis_cycles.get(), &run.shop).await?;
    let name = unique("shop/redis");
    connection.send(&["SET", &name, "worker", "NX", "EX", "5"]).await?;
    require(connection.send(&["DELIFEQ", &name, "worker"]).await? == ":1", "not released")?;
    increment(&run.progress.redis_cycles);
    Ok(())
}

/// Causes an incident, as a program that crashes does.
async fn abandon_lock(run: &Run) -> Outcome {
    let path = lock_path(&unique("shop/abandoned"), "acquire");
    run.shop.call(&path, json!({"ttl": 1})).await.map(drop)
}

/// Resumes from a change that the server has dropped. Over a database, that takes a watch of its own.
async fn resume_late(run: &Run, cursors: &mut VecDeque<(Instant, String)>) -> Outcome {
    cursors.push_back((Instant::now(), run.shop.cursor().await?));
    let old = cursors.partition_point(|(at, _)| at.elapsed() > run.options.timer());
    match cursors.drain(..old).next_back() {
        Some((_, cursor)) => subscribe(run, &format!("&after={cursor}")).await,
        None => {
            sleep(run.options.timer() / 2).await;
            Ok(())
        }
    }
}

async fn subscribe(run: &Run, parameters: &str) -> Outcome {
    let request =
        run.shop.request(Method::GET, &format!("/v1/changes?prefix=shop/turn{parameters}"));
    let mut stream = request.timeout(SUBSCRIPTION_TIME).send().await?.error_for_status()?;
    while let Ok(Some(chunk)) = stream.chunk().await {
        if String::from_utf8_lossy(&chunk).contains("event: change") {
            increment(&run.progress.changes);
        }
    }
    Ok(())
}
