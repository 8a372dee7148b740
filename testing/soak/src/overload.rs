//! A key that takes all it can of one limit, and what must still work meanwhile.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use futures::{StreamExt, stream};
use reqwest::Method;
use serde_json::json;
use tokio::time::sleep;

use crate::client::{
    Client, RETRY_DELAY, Response, Session, WAIT_MAX, eventually, get_without_key, lock_path,
    repeat, require, send, unique,
};
use crate::curves::sum_of_metric;
use crate::options::Setup;
use crate::run::{HELD_MAX, Run};
use crate::servers::Limits;
use crate::{Outcome, holders, programs};

/// Requests in progress while a key fills a limit.
const CONCURRENT_REQUESTS: usize = 12;
/// How many more connections are opened than a limit allows: enough for its reserve, too.
const SURPLUS_CONNECTIONS: usize = 32;
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// For what must not end by itself.
const DAY: Duration = Duration::from_secs(24 * 3_600);
const LARGE_ROW_BYTES: usize = 25_000;

/// Reaches each limit that has a setting, one after the other.
pub(crate) async fn exceed_settings(run: &Run) {
    let limits = Limits::of(&run.options);
    phase(run, "leaked streams", leak_streams(run, limits.connections)).await;
    phase(run, "backlog under a rate limit", work_off_backlog(run)).await;
    phase(run, "leaked Redis connections", leak_redis_connections(run, limits.connections)).await;
    phase(run, "too many held locks", hold_locks(run)).await;
    phase(run, "too many waiters", queue_waiters(run, limits.waiters)).await;
    phase(run, "too many sessions", open_sessions(run, limits)).await;
}

/// Reaches each constant limit that takes no more requests than the run has names.
pub(crate) async fn exceed_constants(run: &Run) {
    let is_affordable = |requests: usize| requests <= run.options.names;
    if is_affordable(1_000) {
        phase(run, "too many consumers", create_consumers(run, 1_000)).await;
    }
    // A database does not limit tables.
    if run.setup == Setup::Cluster && is_affordable(11_000) {
        phase(run, "too large tables", write_rows(run, "row_bytes", 11_000, LARGE_ROW_BYTES)).await;
        if is_affordable(1_000_000) {
            phase(run, "too many rows", write_rows(run, "rows", 1_000_000, 1)).await;
        }
        phase(run, "too many tables", create_tables(run, 10_000)).await;
    }
    if is_affordable(2 * 200_000) {
        phase(run, "too many jobs", create_jobs(run, 200_000)).await;
    }
}

async fn phase(run: &Run, name: &'static str, overload: impl Future<Output = Outcome>) {
    run.begin_phase(name);
    let outcome = overload.await;
    run.check_in_phase("the limit is reached", outcome);
    holders::end_phase(run).await;
}

async fn leak_streams(run: &Run, max: usize) -> Outcome {
    let open = async |server| {
        let request = run.reader.at(server).request(Method::GET, "/v1/changes").timeout(DAY);
        send(request).await.is_refusal()
    };
    let streams = (max + SURPLUS_CONNECTIONS) * run.servers.len();
    occupy(streams, RECONNECT_DELAY, open, check_at_limit(run, "connections")).await
}

/// The server refuses nothing here: it closes the connection that was idle longest.
async fn leak_redis_connections(run: &Run, max: usize) -> Outcome {
    let open = async |server| {
        if let Ok(connection) = run.connect_redis(server, &run.other).await {
            connection.closed().await;
        }
        true
    };
    // Each open wait of a session makes room for another connection.
    let connections = (max + run.options.idle_programs + SURPLUS_CONNECTIONS) * run.servers.len();
    occupy(connections, RECONNECT_DELAY, open, check_service(run)).await
}

async fn work_off_backlog(run: &Run) -> Outcome {
    let work = async |server| {
        let (client, name) = (run.batch.at(server), unique("batch/item"));
        let response = client.post(&lock_path(&name, "acquire"), json!({"ttl": 5})).await;
        if let Some(lease) = response.body.get("lease") {
            client.post(&lock_path(&name, "release"), json!({"lease": lease})).await;
        }
        response.is_refusal()
    };
    let workers = SURPLUS_CONNECTIONS * run.servers.len();
    occupy(workers, RETRY_DELAY, work, check_at_limit(run, "requests_per_second")).await
}

async fn hold_locks(run: &Run) -> Outcome {
    let client = run.other.at(0);
    let session = client.open_session(session_ttl(run)).await?;
    let acquire =
        async || client.post(&lock_path(&unique("other/held"), "acquire"), session.body()).await;
    let outcome = fill(run, "held", HELD_MAX, acquire).await;
    client.end_session(&session).await;
    outcome
}

async fn queue_waiters(run: &Run, max: usize) -> Outcome {
    let (client, path) = (run.other.at(0), lock_path(&unique("other/queue"), "acquire"));
    let session = client.open_session(session_ttl(run)).await?;
    client.call(&path, session.body()).await?;
    let wait = async |_| {
        let body =
            json!({"session": session.secret, "owner": unique("waiter"), "wait": 50, "hold": 50});
        client.post(&path, body).await.is_refusal()
    };
    let outcome = occupy(max + 1, RECONNECT_DELAY, wait, check_at_limit(run, "waiters")).await;
    client.end_session(&session).await;
    outcome
}

/// Continues with a phase in which each of these sessions has an open wait.
async fn open_sessions(run: &Run, limits: Limits) -> Outcome {
    let (client, opened) = (run.other.at(0), RefCell::new(Vec::new()));
    let open = async || {
        let response =
            client.post("/v1/sessions", json!({"ttl": session_ttl(run).as_secs()})).await;
        opened.borrow_mut().extend(response.is_success().then(|| Session::of(&response.body)));
        response
    };
    fill(run, "sessions", limits.sessions, open).await?;
    let sessions = opened.take();
    require(!sessions.is_empty(), "the key gets no session")?;
    run.begin_phase("too many waits of sessions");
    let wait = async |number: usize| {
        let mut session = sessions[number % sessions.len()].clone();
        loop {
            let response = client.wait(&mut session, WAIT_MAX / 2).await;
            if !response.is_success() {
                return response.is_refusal();
            }
        }
    };
    let outcome = occupy(
        limits.session_waits + 1,
        RECONNECT_DELAY,
        wait,
        check_at_limit(run, "session_waits"),
    )
    .await;
    stream::iter(&sessions)
        .for_each_concurrent(CONCURRENT_REQUESTS, |it| client.end_session(it))
        .await;
    outcome
}

async fn create_consumers(run: &Run, max: usize) -> Outcome {
    let position = json!({"cursor": run.shop.cursor().await?});
    let create = async |client: &Client, key: &str| {
        client.create(&format!("/v1/consumers/{}", unique(key)), &position).await
    };
    fill_shared(run, "consumers", max, create).await
}

async fn create_tables(run: &Run, max: usize) -> Outcome {
    let create = async |client: &Client, key: &str| {
        send(client.request(Method::PUT, &format!("/v1/tables/{}", unique(key)))).await
    };
    fill_shared(run, "tables", max, create).await
}

async fn write_rows(run: &Run, limit: &str, max: usize, row_bytes: usize) -> Outcome {
    let value = json!("x".repeat(row_bytes));
    let create = async |client: &Client, key: &str| {
        client.create(&format!("/v1/tables/{key}/rows/{}", unique("row")), &value).await
    };
    let outcome = fill_shared(run, limit, max, create).await;
    repeat(async || send(run.operator.request(Method::DELETE, "/v1/tables/other")).await).await;
    outcome
}

async fn create_jobs(run: &Run, max: usize) -> Outcome {
    let (shop, other) = (run.shop.open_session(DAY).await?, run.other.open_session(DAY).await?);
    let create = async |client: &Client, key: &str| {
        let session = if key == "shop" { &shop } else { &other };
        client.run_job(session, &unique(&format!("{key}/job")), DAY).await
    };
    fill_shared(run, "jobs", max, create).await
}

/// Long enough for two phases.
fn session_ttl(run: &Run) -> Duration {
    WAIT_MAX + 2 * Duration::from_secs(run.options.overload_seconds)
}

/// Lets a number of tasks repeat a request after a delay, and makes the checks once one is refused. `attempt` gets the
/// number of its task, and returns whether it was refused.
async fn occupy(
    tasks: usize,
    delay: Duration,
    attempt: impl AsyncFn(usize) -> bool,
    checks: impl Future<Output = ()>,
) -> Outcome {
    let is_reached = Cell::new(false);
    let task = async |number| {
        loop {
            if attempt(number).await {
                is_reached.set(true);
            }
            sleep(delay).await;
        }
    };
    let checks = async {
        eventually(async || require(is_reached.get(), "nothing was refused")).await?;
        checks.await;
        Ok(())
    };
    tokio::select! {
        outcome = checks => outcome,
        _ = join_all((0..tasks).map(task)) => unreachable!("the tasks do not end"),
    }
}

/// Creates things until that is refused, which must happen at about `max`, and then makes the checks.
async fn fill(run: &Run, limit: &str, max: usize, create: impl AsyncFn() -> Response) -> Outcome {
    let attempts = Cell::new(0);
    let task = async |_| {
        while attempts.replace(attempts.get() + 1) < 2 * max {
            match create().await {
                response if response.status == 429 => return Ok(()),
                response if response.is_temporary() => sleep(RECONNECT_DELAY).await,
                response => drop(response.success()?),
            }
        }
        Outcome::Err("nothing was refused".into())
    };
    try_join_all((0..CONCURRENT_REQUESTS).map(task)).await?;
    check_at_limit(run, limit).await;
    Ok(())
}

/// Like [`fill`], and another key must still get one. `create` gets a client and the name of its key.
async fn fill_shared(
    run: &Run,
    limit: &str,
    max: usize,
    create: impl AsyncFn(&Client, &str) -> Response,
) -> Outcome {
    let client = run.other.at(0);
    fill(run, limit, max, async || create(&client, "other").await).await?;
    let response = repeat(async || create(&run.shop, "shop").await).await;
    run.check_in_phase("another key is served", response.success().map(drop));
    Ok(())
}

async fn check_at_limit(run: &Run, limit: &str) {
    let (report, ()) = tokio::join!(find_report(run, limit), check_service(run));
    run.check_in_phase("the limit is reported", report);
}

async fn check_service(run: &Run) {
    tokio::join!(
        programs::check_waiter(run),
        async { run.check_in_phase("`/healthz` is served", check_health(run).await) },
        async { run.check_in_phase("an operator removes a key", remove_key(run).await) },
        async { run.check_in_phase("another key is served", start_program(run).await) },
    );
    sleep(Duration::from_secs(run.options.overload_seconds)).await;
}

async fn check_health(run: &Run) -> Outcome {
    for server in &run.servers {
        get_without_key(&format!("{}/healthz", server.url)).await?;
    }
    Ok(())
}

async fn remove_key(run: &Run) -> Outcome {
    let (client, name) = (run.operator.without_pool()?.at(0), unique("leaked"));
    let (key, path) = (json!({"name": name, "roles": ["read"]}), format!("/v1/keys/{name}"));
    for request in
        [client.request(Method::POST, "/v1/keys").json(&key), client.request(Method::DELETE, &path)]
    {
        // An election on a busy machine may delay it, but no limit may refuse it.
        let response = eventually(async || {
            let response = send(request.try_clone().expect("the body is no stream")).await;
            require(response.is_refusal() || !response.is_temporary(), &response).map(|()| response)
        });
        let response = response.await?;
        // After an unknown outcome, the key may already exist or be removed.
        require(response.is_success() || [404, 412].contains(&response.status), response)?;
    }
    Ok(())
}

/// Does what a program does after its start.
async fn start_program(run: &Run) -> Outcome {
    let client = run.shop.without_pool()?.at(0);
    let mut session = client.open_session(WAIT_MAX).await?;
    client.call(&lock_path(&unique("shop/new"), "acquire"), session.body()).await?;
    repeat(async || client.wait(&mut session, RETRY_DELAY).await).await.success()?;
    client.end_session(&session).await;
    Ok(())
}

async fn find_report(run: &Run, limit: &str) -> Outcome {
    eventually(async || {
        let metrics = run.operator.at(0).get("/metrics").await.success()?;
        for metric in ["tenure_limit_hits_total", "tenure_limit_max"] {
            let series = format!("{metric}{{limit=\"{limit}\"}}");
            let value = sum_of_metric(metrics.as_str().unwrap_or_default(), &series);
            require(value > 0.0, format!("no {series}"))?;
        }
        let parts = ["\"limit_reached\"", &format!("\"limit\":\"{limit}\""), "\"max\":"];
        let log = std::fs::read_to_string(&run.servers[0].log)?;
        let is_logged = log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
        require(is_logged, "no `limit_reached` in the log")
    })
    .await
}
