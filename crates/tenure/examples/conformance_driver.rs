//! The driver of this library for the conformance suite. `docs/design/clients.md` defines its lines.
//!
//!     cargo xtask conformance

use std::collections::HashMap;
use std::error::Error as StdError;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure::{AcquireError, ConnectError, Error, Grant, LossReason, ReleaseError, State, Tenure};
use tokio::sync::{OnceCell, mpsc};
use tokio::task::JoinHandle;

struct Driver {
    url: String,
    ttl: Duration,
    /// Connected by the first `acquire`, which reports a failure.
    tenure: OnceCell<Tenure>,
    grants: Mutex<HashMap<String, Grant>>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn StdError>> {
    let driver = Arc::new(Driver {
        url: std::env::var("TENURE_URL")?,
        ttl: Duration::from_secs_f64(std::env::var("TENURE_TTL")?.parse()?),
        tenure: OnceCell::new(),
        grants: Mutex::default(),
    });
    let mut tasks: HashMap<String, JoinHandle<()>> = HashMap::new();
    let mut lines = read_lines();
    while let Some(line) = lines.recv().await {
        match *line.split_whitespace().collect::<Vec<_>>() {
            ["acquire", id, name, wait] => {
                let seconds = (wait != "forever").then(|| wait.parse()).transpose()?;
                let wait = seconds.map(Duration::from_secs_f64);
                let hold = driver.clone().hold(id.to_owned(), name.to_owned(), wait);
                tasks.insert(id.to_owned(), tokio::spawn(hold));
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
                match grant.release().await {
                    Ok(()) => println!("released {id}"),
                    Err(ReleaseError::Lost(_)) => println!("error {id} lost"),
                    Err(_) => println!("error {id} unknown"),
                }
            }
            ["close", id] => {
                driver.tenure.get().ok_or("not connected")?.clone().close().await?;
                println!("closed {id}");
            }
            _ => return Err(format!("unknown command: {line}").into()),
        }
    }
    Ok(())
}

impl Driver {
    async fn hold(self: Arc<Self>, id: String, name: String, wait: Option<Duration>) {
        let connect = || Tenure::at(&self.url).session_ttl(self.ttl).connect();
        let mut request = match self.tenure.get_or_try_init(connect).await {
            Ok(tenure) => tenure.lock(name.as_str()),
            Err(ConnectError::Refused(error)) => return report(&id, &error),
            Err(error) => return println!("error {id} {error}"),
        };
        if let Some(wait) = wait {
            request = request.wait(wait);
        }
        match request.acquire().await {
            Ok(grant) => {
                println!("granted {id} {}", grant.token());
                let lost = grant.lost();
                self.grants.lock().insert(id.clone(), grant);
                match lost.await.reason {
                    LossReason::Broken(_) => println!("lost {id} broken"),
                    LossReason::Unreachable => println!("lost {id} unreachable"),
                    other => println!("lost {id} {other:?}"),
                }
            }
            Err(AcquireError::TimedOut(_)) => println!("held {id}"),
            Err(AcquireError::Other(error)) => report(&id, &error),
            Err(error) => println!("error {id} {error}"),
        }
    }
}

fn report(id: &str, error: &Error) {
    match error {
        Error::Refused(refusal) => println!("error {id} {}", refusal.code),
        _ => println!("error {id} {error}"),
    }
}

fn read_lines() -> mpsc::UnboundedReceiver<String> {
    let (sender, receiver) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        std::io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    receiver
}
