//! Programs that must keep their locks. One that loses its lock takes another, so that later phases are checked, too.

use std::process::Stdio;
use std::rc::Rc;
use std::time::{Duration, Instant};

use reqwest::Method;
use serde_json::{Value, json};
use tenure_test_databases::tenure::OwnedProcess;
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::Outcome;
use crate::client::{
    Client, RESPONSE_TIME_MAX, RETRY_DELAY, Session, TTL, eventually, lock_path, require, send,
    unique,
};
use crate::run::{LOCKS_KEPT, RENEWALS_ACCEPTED, Run, increment};
use crate::servers::program;

/// More often than necessary, so that a short phase has renewals.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(400);
/// As in the client libraries.
const SESSION_WAIT_HOLD: Duration = Duration::from_secs(5);

/// The result of one attempt.
enum Renewal {
    Done,
    Failed(String),
    Lost(String),
}

/// Counts a holder as healthy until it is dropped.
struct Healthy<'a>(&'a Run);

/// Starts the holders and the idle programs, and waits until all have their locks.
pub(crate) async fn start(run: &Rc<Run>) -> Outcome {
    spawn(run, "a Redis client".into(), hold_redis_key);
    for (key, client) in [("shop", &run.shop), ("batch", &run.batch)] {
        let (client, script) = (client.clone(), client.without_pool()?);
        let command = async move |run: &Run| hold_with_command(run, &client, key).await;
        spawn(run, format!("`tenure lock` of {key}"), command);
        let lease = async move |run: &Run| hold_lease(run, &script, key).await;
        spawn(run, format!("a script of {key}"), lease);
    }
    for _ in 0..run.options.idle_programs / 2 {
        spawn(run, "an idle holder".into(), hold_in_session);
        spawn(run, "an idle program".into(), stay_idle);
        // Keep-alives of independent programs do not arrive together.
        sleep(RETRY_DELAY / 2).await;
    }
    await_healthy(run).await
}

/// Waits until each holder has a lock and no failed renewal, so that a loss counts for the phase that has caused it.
pub(crate) async fn end_phase(run: &Run) {
    run.check_in_phase(LOCKS_KEPT, await_healthy(run).await);
}

async fn await_healthy(run: &Run) -> Outcome {
    let unhealthy = &run.progress.unhealthy_holders;
    eventually(async || require(unhealthy.get() == 0, "some holders get no lock")).await
}

/// `holder` returns why it has lost its lock, or an error if it got none.
fn spawn(run: &Rc<Run>, who: String, holder: impl AsyncFn(&Run) -> Outcome<String> + 'static) {
    let run = run.clone();
    increment(&run.progress.unhealthy_holders);
    spawn_local(async move {
        loop {
            if let Ok(loss) = holder(&run).await {
                run.check_in_phase(LOCKS_KEPT, Err(format!("{who}: {loss}").into()));
            }
            sleep(RENEWAL_INTERVAL).await;
        }
    });
}

async fn hold_with_command(run: &Run, client: &Client, key: &str) -> Outcome<String> {
    let name = unique(&format!("{key}/held"));
    let mut command = program(run.options.first_program(), &client.key);
    command.env("TENURE_URL", client.urls.join(",")).args(["lock", "-q", &name, "--", "cat"]);
    let mut process = OwnedProcess(command.stdin(Stdio::piped()).stderr(Stdio::null()).spawn()?);
    eventually(async || {
        let lock = run.operator.get(&format!("/v1/locks/{name}")).await.success()?;
        require(lock["holders"][0].is_object(), "the lock stays free")
    })
    .await?;
    let _healthy = Healthy::new(run);
    loop {
        if let Some(status) = process.0.try_wait()? {
            return Ok(status.to_string());
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn hold_lease(run: &Run, client: &Client, key: &str) -> Outcome<String> {
    let name = unique(&format!("{key}/held"));
    let (lease, path) = (client.acquire(&name).await?, lock_path(&name, "renew"));
    Ok(keep(run, RENEWAL_INTERVAL, async || renew(run, client, &path, &lease).await).await)
}

async fn hold_in_session(run: &Run) -> Outcome<String> {
    let session = run.shop.open_session(TTL).await?;
    let body = json!({"session": session.secret, "request_id": unique("request")});
    run.shop.call(&lock_path(&unique("shop/held"), "acquire"), body).await?;
    Ok(keep_session(run, session).await)
}

/// Keeps a wait open without a lock.
async fn stay_idle(run: &Run) -> Outcome<String> {
    Ok(keep_session(run, run.shop.open_session(TTL).await?).await)
}

async fn keep_session(run: &Run, mut session: Session) -> String {
    let (path, body) = (session.path("keepalive"), session.body());
    // Each wait returns to its server after a restart, so that the connections of two rounds can be compared.
    let server = session.secret.bytes().map(usize::from).sum();
    let (renewing, waiting) = (run.shop.clone(), run.shop.at(server));
    let waits = async {
        loop {
            if !waiting.wait(&mut session, SESSION_WAIT_HOLD).await.is_success() {
                sleep(RENEWAL_INTERVAL).await;
            }
        }
    };
    tokio::select! {
        loss = keep(run, TTL / 3, async || renew(run, &renewing, &path, &body).await) => loss,
        never = waits => never,
    }
}

async fn hold_redis_key(run: &Run) -> Outcome<String> {
    let (name, ttl, mut server) = (unique("shop/held"), TTL.as_secs().to_string(), 0);
    let mut first = run.connect_redis(server, &run.shop).await?;
    first.send(&["SET", &name, "holder", "NX", "EX", &ttl]).await?;
    let mut open = Some(first);
    let mut extend = async || -> Outcome<String> {
        server += 1;
        let mut connection = match open.take() {
            Some(connection) => connection,
            None => run.connect_redis(server, &run.shop).await?,
        };
        let reply = connection.send(&["EXPIRE", &name, &ttl]).await?;
        open = Some(connection);
        Ok(reply)
    };
    let renew = async || match extend().await {
        Ok(reply) if reply == ":1" => Renewal::Done,
        Ok(_) => Renewal::Lost("the key has expired".to_owned()),
        Err(error) => Renewal::Failed(error.to_string()),
    };
    Ok(keep(run, RENEWAL_INTERVAL, renew).await)
}

/// Renews until the lock is lost, and returns why.
async fn keep(run: &Run, interval: Duration, mut renew: impl AsyncFnMut() -> Renewal) -> String {
    let mut healthy = None;
    let (mut renewed_at, mut due_at) = (Instant::now(), Instant::now());
    loop {
        let sent_at = Instant::now();
        let renewal = renew().await;
        run.progress.longest_renewal.update(|longest| longest.max(due_at.elapsed()));
        match renewal {
            Renewal::Done => {
                healthy.get_or_insert_with(|| Healthy::new(run));
                sleep(interval.saturating_sub(sent_at.elapsed())).await;
                (renewed_at, due_at) = (sent_at, Instant::now());
            }
            Renewal::Failed(_) if renewed_at.elapsed() < TTL => {
                healthy = None;
                sleep(RENEWAL_INTERVAL).await;
            }
            Renewal::Failed(why) => return format!("not renewed for its TTL ({why})"),
            Renewal::Lost(why) => return why,
        }
    }
}

async fn renew(run: &Run, client: &Client, path: &str, body: &Value) -> Renewal {
    let request = client.request(Method::POST, path).json(body).timeout(RESPONSE_TIME_MAX);
    let response = send(request).await;
    run.check_in_phase(RENEWALS_ACCEPTED, require(!response.is_refusal(), &response));
    match response.body["lost"].get(0) {
        Some(lost) => Renewal::Lost(lost["reason"].to_string()),
        None if response.is_success() => Renewal::Done,
        None if response.is_temporary() => Renewal::Failed(response.to_string()),
        None => Renewal::Lost(response.to_string()),
    }
}

impl<'a> Healthy<'a> {
    fn new(run: &'a Run) -> Self {
        run.progress.unhealthy_holders.update(|count| count - 1);
        Healthy(run)
    }
}

impl Drop for Healthy<'_> {
    fn drop(&mut self) {
        increment(&self.0.progress.unhealthy_holders);
    }
}
