//! The driver of this library for the conformance suite. `docs/design/clients.md` defines its lines.
//!
//!     cargo xtask conformance

use std::collections::HashMap;
use std::error::Error as StdError;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure::{
    AcquireError, CLOSE_LIMIT_DEFAULT, ConnectError, Error, Grant, Lease, LossReason, Permits,
    ReleaseError, RunError, SessionEnd, State, Stop, Tenure, Turn,
};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

type Fallible<T> = Result<T, Box<dyn StdError>>;

struct Driver {
    url: String,
    ttl: Duration,
    /// Connected by the first `acquire`, which reports a failure. The mutex keeps the order of the callers.
    tenure: tokio::sync::Mutex<Option<Tenure>>,
    grants: Mutex<HashMap<String, Grant>>,
}

/// The arguments of the command `acquire`.
#[derive(Default)]
struct Acquire {
    name: String,
    wait: Option<Duration>,
    permits: Option<Permits>,
    under: Option<Lease>,
    at_most: Option<Duration>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Fallible<()> {
    let driver = Arc::new(Driver {
        url: std::env::var("TENURE_URL")?,
        ttl: seconds(&std::env::var("TENURE_TTL")?)?,
        tenure: Default::default(),
        grants: Mutex::default(),
    });
    let mut tasks: HashMap<String, JoinHandle<()>> = HashMap::new();
    let mut runs = HashMap::new();
    let mut lines = read_lines();
    while let Some(line) = lines.recv().await {
        match *line.split_whitespace().collect::<Vec<_>>() {
            ["acquire", id, name, wait, ref options @ ..] => {
                let hold =
                    driver.clone().hold(id.to_owned(), driver.parse_acquire(name, wait, options)?);
                tasks.insert(id.to_owned(), tokio::spawn(hold));
            }
            ["once", id, name, every] => {
                let (sender, result) = oneshot::channel();
                runs.insert(id.to_owned(), sender);
                tokio::spawn(driver.clone().once(
                    id.to_owned(),
                    name.to_owned(),
                    seconds(every)?,
                    result,
                ));
            }
            ["finish", id, outcome] => {
                let _was_stopped =
                    runs.remove(id).ok_or("no such run")?.send(outcome == "finished");
            }
            ["cancel", id] => {
                tasks[id].abort();
                println!("cancelled {id}");
            }
            ["check", id] => match driver.grants.lock()[id].state() {
                State::Lost(_) => println!("invalid {id}"),
                _ => println!("valid {id}"),
            },
            ["release", id] => {
                let grant = driver.grants.lock().remove(id).ok_or("no such grant")?;
                let id = id.to_owned();
                tokio::spawn(async move { release(&id, grant).await });
            }
            ["forget", id] => {
                driver.grants.lock().remove(id);
                println!("released {id}");
            }
            ["close", id, ref limit @ ..] => {
                let limit =
                    limit.first().map_or(Ok(CLOSE_LIMIT_DEFAULT), |limit| seconds(limit))?;
                tokio::spawn(driver.clone().close(id.to_owned(), limit));
            }
            ["disturb", id, span] => {
                // Real time: this blocks the program's only executor.
                std::thread::sleep(seconds(span)?);
                println!("disturbed {id}");
            }
            _ => return Err(format!("unknown command: {line}").into()),
        }
    }
    Ok(())
}

impl Driver {
    fn parse_acquire(&self, name: &str, wait: &str, options: &[&str]) -> Fallible<Acquire> {
        let wait = (wait != "forever").then(|| seconds(wait)).transpose()?;
        let mut acquire = Acquire { name: name.to_owned(), wait, ..Acquire::default() };
        for option in options {
            match option.split_once('=') {
                Some(("permits", count)) => acquire.permits = Permits::new(count.parse()?),
                Some(("under", outer)) => acquire.under = Some(self.grants.lock()[outer].lease()),
                Some(("at_most", span)) => acquire.at_most = Some(seconds(span)?),
                _ if *option == "plain" => {}
                _ => return Err(format!("unknown option: {option}").into()),
            }
        }
        Ok(acquire)
    }

    async fn hold(self: Arc<Self>, id: String, acquire: Acquire) {
        // Connecting is a call of its own in this library, which a caller bounds by dropping it.
        let limit = acquire.wait.filter(|wait| !wait.is_zero()).unwrap_or(Duration::MAX);
        let tenure = match tokio::time::timeout(limit, self.connect()).await {
            Ok(Ok(tenure)) => tenure,
            Ok(Err(ConnectError::Refused(error))) => return report_error(&id, &error),
            Ok(Err(error)) => return println!("error {id} {error}"),
            Err(_) => return println!("error {id} unavailable"),
        };
        match acquire.send(&tenure).await {
            Ok(grant) => {
                println!("granted {id} {}", grant.token());
                let stopped = grant.stopped();
                self.grants.lock().insert(id.clone(), grant);
                report_stop(&id, &stopped.await);
            }
            Err(AcquireError::TimedOut(_)) => println!("held {id}"),
            Err(AcquireError::Other(error)) => report_error(&id, &error),
            Err(error) => println!("error {id} {error}"),
        }
    }

    async fn once(
        self: Arc<Self>,
        id: String,
        name: String,
        every: Duration,
        succeeds: oneshot::Receiver<bool>,
    ) {
        let Ok(tenure) = self.connect().await else { return println!("error {id} unavailable") };
        let running = format!("running {id}");
        let work = async move |_: &Grant| {
            println!("{running}");
            if succeeds.await == Ok(true) { Ok(()) } else { Err(()) }
        };
        match tenure.once(name, every).try_run(work).await {
            Ok(Turn::Skipped(_)) => println!("skipped {id}"),
            Err(RunError::NotAcquired(AcquireError::Other(error))) => report_error(&id, &error),
            _ => println!("ended {id}"),
        }
    }

    async fn connect(&self) -> Result<Tenure, ConnectError> {
        match &mut *self.tenure.lock().await {
            Some(tenure) => Ok(tenure.clone()),
            none => {
                let tenure = Tenure::at(&self.url).session_ttl(self.ttl).connect().await?;
                Ok(none.insert(tenure).clone())
            }
        }
    }

    async fn close(self: Arc<Self>, id: String, limit: Duration) {
        if let Ok(tenure) = self.connect().await
            && let Err(error) = tenure.close_within(limit).await
        {
            eprintln!("{error}");
        }
        println!("closed {id}");
    }
}

impl Acquire {
    async fn send(self, tenure: &Tenure) -> Result<Grant, AcquireError> {
        let mut request = match self.permits {
            Some(permits) => tenure.semaphore(self.name, permits),
            None => tenure.lock(self.name),
        };
        if let Some(wait) = self.wait {
            request = request.wait(wait);
        }
        if let Some(outer) = self.under {
            request = request.under(outer);
        }
        if let Some(span) = self.at_most {
            request = request.at_most(span);
        }
        request.acquire().await
    }
}

async fn release(id: &str, grant: Grant) {
    match grant.release().await {
        Ok(()) => println!("released {id}"),
        Err(ReleaseError::Lost(_)) => println!("error {id} lost"),
        Err(_) => println!("error {id} unknown"),
    }
}

fn report_stop(id: &str, stop: &Stop) {
    let reason = match stop {
        Stop::Lost { loss, .. } => match loss.reason {
            LossReason::Broken(_) => "broken",
            LossReason::Unreachable => "unreachable",
            LossReason::AtMost => "at_most",
            LossReason::Unknown => "unknown",
            _ => "ended",
        },
        Stop::Recalled(_) => "recalled",
        Stop::Closed => "closed",
        _ => "outer",
    };
    println!("stop {id} {reason}");
    if matches!(stop, Stop::Lost { .. }) {
        println!("lost {id} {reason} {stop}");
    }
}

fn report_error(id: &str, error: &Error) {
    match error {
        Error::Refused(refusal) => println!("error {id} {}", refusal.code),
        Error::NotSupported { .. } => println!("error {id} not_supported {error}"),
        Error::SessionEnded(SessionEnd::Closed) => println!("error {id} closed"),
        Error::SessionEnded(_) => println!("error {id} session_ended"),
        _ => println!("error {id} unavailable {error}"),
    }
}

fn seconds(text: &str) -> Fallible<Duration> {
    Ok(Duration::from_secs_f64(text.parse()?))
}

fn read_lines() -> mpsc::UnboundedReceiver<String> {
    let (sender, receiver) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        std::io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    receiver
}
