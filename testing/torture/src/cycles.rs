//! Kills a single node under load, or cuts its power, and restarts it, many times.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tenure_test_databases::tenure;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use crate::cluster::disk::{Disk, Kind};
use crate::cluster::node::Node;
use crate::error::Error;
use crate::history::{Answer, Operation, Route, Row, Span};
use crate::http_client::HttpClient;

/// Clients that work when the node dies.
const CLIENTS: u32 = 8;
/// How long they work before that, in milliseconds.
const LOAD: std::ops::Range<u64> = 20..150;
/// How long a start may take.
const START_MAX: Duration = Duration::from_secs(30);
/// Rows from before earlier crashes that each client checks after a start. After the last start it checks all rows.
const OLD_ROWS: usize = 20;
/// Between two checks whether the node is ready.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Crashes between two lines of progress.
const PROGRESS_INTERVAL: u64 = 100;
/// A TTL that does not expire during the test.
const LONG_TTL: Span = Span::seconds(24 * 3600);

/// How the node crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// SIGKILL: written data survives, synced or not.
    Kill,
    /// The disk loses unsynced data, then the process is killed.
    PowerCut,
}

/// What a client knows about its lock.
#[derive(Clone, Debug, Default)]
enum LockState {
    #[default]
    Free,
    Held(u64),
    /// Requested, without a response.
    Asked(String),
    /// Released, without a response.
    Returned(u64),
}

/// One client. It outlives the node and checks the data after each start.
#[derive(Debug, Default)]
struct CheckingClient {
    number: u32,
    request_count: u32,
    lock: LockState,
    /// The last token of its lock.
    token: u64,
    /// Acknowledged rows with their revisions.
    rows: Vec<(String, u64)>,
    /// How many of them have been checked.
    seen: usize,
    grants: u64,
}

/// The description of a broken guarantee.
type Broken = String;

/// Crashes and restarts a node `count` times, with all files in `work`. Returns whether all acknowledged data was there
/// each time.
///
/// # Errors
/// If the test itself fails.
pub fn run(
    crash: Crash,
    count: u64,
    seed: u64,
    program: &Path,
    work: &Path,
) -> Result<bool, Error> {
    let runtime = Runtime::new().map_err(|error| Error::new("a runtime", error))?;
    let kind = if crash == Crash::Kill { Kind::Folder } else { Kind::Cuttable };
    let mut node = Node::new(Disk::make(kind, work.join("node-1"))?)?;
    node.use_disk();
    let http = Arc::new(HttpClient::new(vec![(1, format!("http://{}", node.server.address))]));
    let client = |number| CheckingClient { number, ..CheckingClient::default() };
    let mut clients: Vec<CheckingClient> = (0..CLIENTS).map(client).collect();
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut starts = Vec::new();
    for cycle in 0..=count {
        match start(&mut node, program, &http, &runtime)? {
            Ok(took) => starts.push(took),
            Err(output) => {
                println!("after {cycle} crashes, seed {seed}, the node does not start:\n{output}");
                return Ok(false);
            }
        }
        let check = |client: CheckingClient| client.check(http.clone(), rng.fork(), cycle == count);
        let seen = runtime.block_on(for_all(clients, &runtime, check).join_all());
        let (lives, broken): (Vec<CheckingClient>, Vec<Option<Broken>>) = seen.into_iter().unzip();
        clients = lives;
        let broken: Vec<Broken> = broken.into_iter().flatten().collect();
        if !broken.is_empty() {
            println!("after {cycle} crashes, seed {seed}:\n  {}", broken.join("\n  "));
            return Ok(false);
        }
        if cycle % PROGRESS_INTERVAL == 0 || cycle == count {
            print_progress(cycle, &clients, &mut starts);
        }
        if cycle < count {
            let work = |client: CheckingClient| client.work(http.clone());
            let working = for_all(clients, &runtime, work);
            std::thread::sleep(Duration::from_millis(rng.u64(LOAD)));
            crash_node(&mut node, crash)?;
            clients = runtime.block_on(working.join_all());
        }
        // The calls are checked while they are made, so the history is not needed.
        http.recorder.take();
    }
    Ok(true)
}

fn print_progress(crashes: u64, clients: &[CheckingClient], starts: &mut [Duration]) {
    starts.sort_unstable();
    let grants: u64 = clients.iter().map(|client| client.grants).sum();
    let rows: usize = clients.iter().map(|client| client.rows.len()).sum();
    let (median, longest) = (starts[starts.len() / 2], starts[starts.len() - 1]);
    println!(
        "{crashes} crashes: {grants} grants and {rows} rows acknowledged, nothing lost; ready after {} ms, at most {} ms",
        median.as_millis(),
        longest.as_millis()
    );
}

/// Returns how long the node took to become ready, or the end of its output if it failed.
fn start(
    node: &mut Node,
    program: &Path,
    http: &HttpClient,
    runtime: &Runtime,
) -> Result<Result<Duration, Broken>, Error> {
    let begun = Instant::now();
    node.start(tenure::command(program))?;
    while !runtime.block_on(http.is_ready(1)) {
        if begun.elapsed() > START_MAX || node.server.exit_status().is_some() {
            return Ok(Err(node.server.log_tail()));
        }
        std::thread::sleep(READY_POLL_INTERVAL);
    }
    Ok(Ok(begun.elapsed()))
}

fn crash_node(node: &mut Node, crash: Crash) -> Result<(), Error> {
    if crash == Crash::Kill {
        node.server.kill();
        return Ok(());
    }
    node.disk.power_off()?;
    node.server.kill();
    node.disk.power_on()
}

/// Runs something for all clients at once.
fn for_all<F>(
    clients: Vec<CheckingClient>,
    runtime: &Runtime,
    mut act: impl FnMut(CheckingClient) -> F,
) -> JoinSet<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    let mut acting = JoinSet::new();
    for client in clients {
        acting.spawn_on(act(client), runtime.handle());
    }
    acting
}

impl CheckingClient {
    async fn call(&self, http: &HttpClient, operation: Operation) -> Answer {
        http.call(self.number, 1, operation).await
    }

    fn lock_name(&self) -> String {
        format!("of-{}", self.number)
    }

    /// Works until the node is gone.
    async fn work(mut self, http: Arc<HttpClient>) -> Self {
        loop {
            self.request_count += 1;
            let (lock, request) =
                (self.lock_name(), format!("{}-{}", self.number, self.request_count));
            self.lock = LockState::Asked(request.clone());
            let acquire = Operation::Acquire {
                lock: lock.clone(),
                request,
                session: None,
                wait: Span(0),
                permits: 1,
                weight: 1,
                route: Route::Lock,
                ttl: LONG_TTL,
            };
            let Answer::Granted { token, .. } = self.call(&http, acquire).await else {
                return self;
            };
            (self.lock, self.token) = (LockState::Held(token), token);
            self.grants += 1;
            let request = format!("{}-{}-row", self.number, self.request_count);
            let value = Row { count: token, by: request.clone() };
            let write = Operation::Write {
                key: request.clone(),
                request: request.clone(),
                expects: None,
                value,
            };
            let Answer::Written { revision } = self.call(&http, write).await else { return self };
            self.rows.push((request, revision));
            self.lock = LockState::Returned(token);
            let Answer::Done { .. } = self.call(&http, Operation::Release { lock, token }).await
            else {
                return self;
            };
            self.lock = LockState::Free;
        }
    }

    /// Checks that everything that was acknowledged is there.
    async fn check(
        mut self,
        http: Arc<HttpClient>,
        mut rng: fastrand::Rng,
        at_all: bool,
    ) -> (Self, Option<Broken>) {
        let broken = match self.check_lock(&http).await {
            None => self.check_rows(&http, &mut rng, at_all).await,
            broken => broken,
        };
        (self, broken)
    }

    async fn check_lock(&mut self, http: &HttpClient) -> Option<Broken> {
        let lock = self.lock_name();
        let release = |token| Operation::Release { lock: lock.clone(), token };
        match std::mem::take(&mut self.lock) {
            LockState::Free => {}
            LockState::Held(token) => {
                let renewed = self.call(http, Operation::Renew { lock: lock.clone(), token }).await;
                if !matches!(renewed, Answer::Prolonged { .. }) {
                    return Some(format!("{lock} was held with token {token}: {renewed:?}"));
                }
                self.call(http, release(token)).await;
            }
            LockState::Asked(request) => {
                self.call(http, Operation::Cancel { lock: lock.clone(), request, session: None })
                    .await;
            }
            // Whatever the response is, the lock is free afterwards.
            LockState::Returned(token) => drop(self.call(http, release(token)).await),
        }
        self.request_count += 1;
        let request = format!("{}-{}", self.number, self.request_count);
        let acquire = Operation::Acquire {
            lock: lock.clone(),
            request,
            session: None,
            wait: Span(0),
            permits: 1,
            weight: 1,
            route: Route::Lock,
            ttl: LONG_TTL,
        };
        match self.call(http, acquire).await {
            Answer::Granted { token, .. } if token > self.token => {
                self.token = token;
                self.call(http, release(token)).await;
                None
            }
            answer => Some(format!("{lock} was free, its last token {}: {answer:?}", self.token)),
        }
    }

    async fn check_rows(
        &mut self,
        http: &HttpClient,
        rng: &mut fastrand::Rng,
        at_all: bool,
    ) -> Option<Broken> {
        let old = (0..OLD_ROWS.min(self.seen)).map(|_| rng.usize(..self.seen));
        let mut places: Vec<usize> = old.chain(self.seen..self.rows.len()).collect();
        if at_all {
            places = (0..self.rows.len()).collect();
        }
        self.seen = self.rows.len();
        for place in places {
            let (key, revision) = &self.rows[place];
            let found = self.call(http, Operation::Read { key: key.clone() }).await;
            let is_ours = matches!(&found, Answer::Found { revision: r, value } if r == revision && value.by == *key);
            if !is_ours {
                return Some(format!("row {key} was written with revision {revision}: {found:?}"));
            }
        }
        None
    }
}
