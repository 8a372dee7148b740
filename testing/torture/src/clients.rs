//! The clients: lock holders, sessions, writers of rows, an observer and readers of the feed.
//!
//! Each call goes to a random node. Clients repeat calls without a response under the same request id, and cancel
//! requests that they no longer need.

mod busy_lock;
mod locks;
mod observer;
mod reader;
mod rows;
mod session_wait;
mod sessions;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::history::{Answer, Operation, Route, Span};
use crate::http_client::{HttpClient, RESPONSE_TIME_MAX};
use busy_lock::EAGER_CLIENTS;

/// Locks that all clients compete for.
const LOCKS: u64 = 8;
/// So many of them are semaphores, with so many permits.
const SEMAPHORES: u64 = 2;
const PERMITS: u32 = 3;
const LOCK_CLIENTS: u32 = 10;
/// The route of each client that takes locks in sessions.
const SESSION_CLIENTS: [Route; 4] = [Route::Lock, Route::Session, Route::Session, Route::Session];
const ROW_CLIENTS: u32 = 2;
const FEED_CLIENTS: u32 = 2;
/// After this time, every second client that calls all nodes abandons a call. Otherwise all would soon wait for a paused node.
const SHORT_PATIENCE: Duration = Duration::from_millis(400);
/// How long a client repeats a call before this counts as a failure of the cluster.
const RETRY_TIME_MAX: Duration = Duration::from_secs(60);
/// The longest delay between two attempts, in milliseconds.
const RETRY_DELAY_MS_MAX: u64 = 200;

/// What the clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Load {
    Locks,
    LocksAndRows,
    BusyLock,
}

/// One client.
#[derive(Debug)]
struct Client {
    number: u32,
    http: Arc<HttpClient>,
    rng: fastrand::Rng,
    request_count: u32,
    shared: Arc<SharedState>,
    /// The only node that it calls, if it does not call all.
    only_node: Option<u64>,
}

/// State that all clients share.
#[derive(Debug, Default)]
struct SharedState {
    /// The history ends, so clients begin nothing new.
    over: AtomicBool,
}

/// All running clients of a history.
#[derive(Debug)]
pub(crate) struct Clients {
    shared: Arc<SharedState>,
    http: Arc<HttpClient>,
    writing: Vec<JoinHandle<()>>,
    reading: Vec<JoinHandle<()>>,
}

impl Clients {
    /// Starts all clients. The readers of the feed begin after `cursor`.
    pub(crate) fn start(
        runtime: &Handle,
        http: &Arc<HttpClient>,
        seed: u64,
        cursor: &str,
        load: Load,
    ) -> Self {
        let shared = Arc::new(SharedState::default());
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut number = 0;
        let mut next = || {
            number += 1;
            Client::new(number, http, &shared, rng.fork())
        };
        let mut writing = Vec::new();
        if load == Load::BusyLock {
            writing.extend((0..EAGER_CLIENTS).map(|_| runtime.spawn(next().keep_lock_busy())));
            writing.push(runtime.spawn(next().hold_busy_lock()));
        } else {
            writing.extend((0..LOCK_CLIENTS).map(|_| runtime.spawn(next().take_locks())));
            writing.extend(SESSION_CLIENTS.map(|it| runtime.spawn(next().live_in_sessions(it))));
            writing.push(runtime.spawn(next().observe()));
        }
        if load == Load::LocksAndRows {
            writing.extend((0..ROW_CLIENTS).map(|_| runtime.spawn(next().write_rows())));
            writing.push(runtime.spawn(next().create_rows()));
        }
        let read = |_| runtime.spawn(next().read_changes(cursor.to_owned()));
        let reading = (0..FEED_CLIENTS).map(read).collect();
        Clients { shared, http: http.clone(), writing, reading }
    }

    /// Waits until all clients have finished. Then each lock is requested once more at each node, and the readers read to
    /// the end of the feed.
    pub(crate) async fn finish(self) {
        self.shared.over.store(true, Ordering::Relaxed);
        for client in self.writing {
            client.await.expect("a client does not panic");
        }
        let client = |number| Client::new(number, &self.http, &self.shared, fastrand::Rng::new());
        let last = |(lock, number)| tokio::spawn(client(number).take_at_each_node(lock));
        let lasts = Vec::from_iter((0..LOCKS).zip(100..).map(last));
        for last in lasts {
            last.await.expect("a client does not panic");
        }
        client(99).write_the_last_row().await;
        for reader in self.reading {
            reader.await.expect("a reader does not panic");
        }
    }
}

impl Client {
    fn new(
        number: u32,
        http: &Arc<HttpClient>,
        shared: &Arc<SharedState>,
        rng: fastrand::Rng,
    ) -> Self {
        let http = http.clone();
        Client { number, http, rng, request_count: 0, shared: shared.clone(), only_node: None }
    }

    fn is_over(&self) -> bool {
        self.shared.over.load(Ordering::Relaxed)
    }

    /// Returns a request id that no other client uses.
    fn new_request(&mut self) -> String {
        self.request_count += 1;
        format!("{}-{}", self.number, self.request_count)
    }

    fn any_node(&mut self) -> u64 {
        let nodes = self.http.nodes();
        self.only_node.unwrap_or_else(|| nodes[self.rng.usize(..nodes.len())])
    }

    async fn call_any_node(&mut self, operation: Operation) -> Answer {
        let node = self.any_node();
        self.http.call_within(self.patience(), self.number, node, operation).await
    }

    fn patience(&self) -> Duration {
        let is_patient =
            self.number.is_multiple_of(2) || self.only_node.is_some() || self.is_over();
        if is_patient { RESPONSE_TIME_MAX } else { SHORT_PATIENCE }
    }

    /// The same client, for calls that run beside its others. They must need no request id.
    fn fork(&mut self) -> Client {
        Client::new(self.number, &self.http, &self.shared, self.rng.fork())
    }

    /// Repeats a call at random nodes until its outcome is known. The call must be safe to repeat.
    async fn retry(&mut self, operation: Operation) -> Answer {
        let begun = Instant::now();
        loop {
            let answer = self.call_any_node(operation.clone()).await;
            let open = matches!(
                answer,
                Answer::Unavailable { .. }
                    | Answer::Unknown { .. }
                    | Answer::Unsent
                    | Answer::Waiting
            );
            if !open || begun.elapsed() > RETRY_TIME_MAX {
                return answer;
            }
            self.pause().await;
        }
    }

    async fn pause(&mut self) {
        self.rest(10, RETRY_DELAY_MS_MAX).await;
    }

    /// Waits for a random number of milliseconds in this range.
    async fn rest(&mut self, least: u64, most: u64) {
        sleep(Duration::from_millis(self.rng.u64(least..=most))).await;
    }

    fn any_lock(&mut self) -> u64 {
        self.rng.u64(..LOCKS)
    }

    /// A new request for the lock with this number.
    fn new_acquire(
        &mut self,
        number: u64,
        session: Option<String>,
        wait: Span,
        ttl: Span,
    ) -> Operation {
        let (permits, weight) = self.any_permits_and_weight(number);
        let (lock, request) = (lock(number), self.new_request());
        Operation::Acquire {
            lock,
            request,
            session,
            wait,
            ttl,
            permits,
            weight,
            route: Route::Lock,
        }
    }

    fn any_permits_and_weight(&mut self, lock: u64) -> (u32, u32) {
        if lock < SEMAPHORES { (PERMITS, self.rng.u32(1..PERMITS)) } else { (1, 1) }
    }

    fn any_span(&mut self, least: u64, most: u64) -> Span {
        Span::millis(self.rng.u64(least..=most))
    }
}

fn lock(number: u64) -> String {
    format!("{}-{number}", if number < SEMAPHORES { "semaphore" } else { "lock" })
}
