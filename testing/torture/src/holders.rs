//! Programs that use the Rust library with its default settings. Most hold one lock all the time, and one for each node keeps
//! taking new locks there. The history has only the results.

use std::sync::Arc;
use std::time::Duration;

use tenure::{Grant, Tenure};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::error::Error;
use crate::history::Event;
use crate::http_client::{API_KEY, HttpClient};
use crate::trial::Plan;

/// The holders start one after the other within the interval of their keep-alives, so that those arrive evenly.
const START_TIME: Duration = Duration::from_secs(5);
/// After this time, the request for a new lock is given up.
const NEW_LOCK_TIME_MAX: Duration = Duration::from_secs(30);
/// Before a holder that got no lock tries again.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The running programs.
pub(crate) struct Holders {
    is_over: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

/// One program.
#[derive(Clone)]
struct Program {
    tenure: Tenure,
    http: Arc<HttpClient>,
    is_over: watch::Receiver<bool>,
}

impl Holders {
    /// Starts the programs, and waits until each holder has its lock.
    pub(crate) async fn start(http: &Arc<HttpClient>, plan: &Plan) -> Result<Self, Error> {
        let mut holders = Holders { is_over: watch::Sender::new(false), tasks: JoinSet::new() };
        let mut nodes = Vec::new();
        for (node, url) in http.urls() {
            if !plan.only_holders {
                let program = holders.connect(http, &url).await?;
                holders.tasks.spawn(program.take_new_locks(node, plan.new_lock_interval));
            }
            nodes.push((node, url));
        }
        let mut turns = tokio::time::interval(START_TIME / plan.holders.max(1));
        for number in 0..plan.holders {
            turns.tick().await;
            nodes.rotate_left(1);
            let only_node = plan.fault.hits_one_machine().then_some(nodes[0].0);
            let known = nodes.iter().filter(|(node, _)| only_node.is_none_or(|only| only == *node));
            let urls = Vec::from_iter(known.map(|(_, url)| url.as_str()));
            let program = holders.connect(http, &urls.join(",")).await?;
            let grant = program.tenure.lock(format!("held-{number}")).acquire().await;
            let grant = grant.map_err(|error| Error::new("a holder's first lock", error))?;
            holders.tasks.spawn(program.hold(grant, only_node));
        }
        Ok(holders)
    }

    /// Lets the holders release their locks.
    pub(crate) async fn finish(self) {
        self.is_over.send_replace(true);
        self.tasks.join_all().await;
    }

    async fn connect(&self, http: &Arc<HttpClient>, url: &str) -> Result<Program, Error> {
        let tenure = Tenure::at(url).api_key(API_KEY).connect().await;
        let tenure = tenure.map_err(|error| Error::new("connecting the library", error))?;
        Ok(Program { tenure, http: http.clone(), is_over: self.is_over.subscribe() })
    }
}

impl Program {
    /// A holder that is stopped takes its lock again, so that later faults meet it, too.
    async fn hold(self, mut grant: Grant, only_node: Option<u64>) {
        let lock = grant.name().clone();
        let record = |why: String| {
            self.http.recorder.event(Event::HolderStopped {
                lock: lock.to_string(),
                only_node,
                why,
            });
        };
        while let Some(stop) = self.unless_over(grant.stopped()).await {
            record(stop.to_string());
            drop(grant);
            let Some(next) = self.unless_over(self.acquire_again(lock.as_str())).await else {
                return;
            };
            grant = next;
        }
        if let Err(error) = grant.release().await {
            record(error.to_string());
        }
    }

    async fn acquire_again(&self, lock: &str) -> Grant {
        loop {
            match self.tenure.lock(lock).acquire().await {
                Ok(grant) => return grant,
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Does not wait for one lock before it requests the next.
    async fn take_new_locks(self, node: u64, interval: Duration) {
        let mut requests = JoinSet::new();
        while self.unless_over(sleep(interval)).await.is_some() {
            let lock = format!("new-{node}-{}", requests.len());
            requests.spawn(self.clone().take_new_lock(node, lock));
        }
        requests.join_all().await;
    }

    async fn take_new_lock(self, node: u64, lock: String) {
        let recorder = &self.http.recorder;
        let asked = recorder.now();
        let error = match timeout(NEW_LOCK_TIME_MAX, self.tenure.lock(lock).acquire()).await {
            Ok(result) => result.err().map(|error| error.to_string()),
            Err(elapsed) => Some(elapsed.to_string()),
        };
        recorder.event(Event::NewLock { node, asked, error });
    }

    /// `None`: the history has ended first.
    async fn unless_over<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        let mut is_over = self.is_over.clone();
        tokio::select! {
            biased;
            result = future => Some(result),
            _ = is_over.wait_for(|is_over| *is_over) => None,
        }
    }
}
