//! What all tasks of one set-up share.

use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::Outcome;
use crate::checks::Checks;
use crate::client::{Client, eventually, get_without_key};
use crate::curves::Curves;
use crate::options::{Options, Setup};
use crate::redis_client::RedisClient;
use crate::servers::{OPERATOR_KEY, Server};
use crate::storage::Storage;

/// The prefix of the names that are used once.
pub(crate) const ORDERS: &str = "shop/order";
/// The quota `held` of the key `other`.
pub(crate) const HELD_MAX: usize = 48;
/// The rate limit of the key `batch`.
const REQUESTS_PER_SECOND_MAX: usize = 10;

/// Checks of each phase.
pub(crate) const LOCKS_KEPT: &str = "holders keep their locks";
pub(crate) const RENEWALS_ACCEPTED: &str = "no limit refuses a renewal";

pub(crate) struct Run {
    pub(crate) options: Options,
    pub(crate) setup: Setup,
    pub(crate) servers: Vec<Server>,
    pub(crate) operator: Client,
    /// The key of all programs that behave.
    pub(crate) shop: Client,
    /// A key with a rate limit, holders and a backlog.
    pub(crate) batch: Client,
    /// The key that exceeds the other limits.
    pub(crate) other: Client,
    /// A key that may only read.
    pub(crate) reader: Client,
    pub(crate) progress: Progress,
    pub(crate) checks: RefCell<Checks>,
    pub(crate) curves: RefCell<Curves>,
    storage: Arc<Storage>,
    began: Instant,
}

/// What the programs have done so far.
#[derive(Default)]
pub(crate) struct Progress {
    pub(crate) names: Cell<usize>,
    /// Those without a lock, or whose last renewal has failed.
    pub(crate) unhealthy_holders: Cell<usize>,
    pub(crate) turns: Cell<usize>,
    /// That of the last turn.
    pub(crate) token: Cell<u64>,
    pub(crate) job_runs: Cell<usize>,
    pub(crate) changes: Cell<usize>,
    pub(crate) redis_cycles: Cell<usize>,
    /// Since the last sample.
    pub(crate) longest_renewal: Cell<Duration>,
}

impl Run {
    /// Starts storage and servers, and creates the keys.
    pub(crate) async fn start(options: &Options, setup: Setup) -> Outcome<Self> {
        let storage = Arc::new(Storage::start(setup, options)?);
        let servers = Server::start_all(options, setup, &storage)?;
        let operator =
            Client::new(servers.iter().map(|it| it.url.clone()).collect(), OPERATOR_KEY)?;
        await_ready(&servers).await?;
        let rate = REQUESTS_PER_SECOND_MAX;
        let shop = json!({"name": "shop", "roles": ["write"], "prefixes": ["shop"]});
        let batch = json!({"name": "batch", "roles": ["lock"], "prefixes": ["batch"], "requests_per_second": rate});
        let other =
            json!({"name": "other", "roles": ["write"], "prefixes": ["other"], "held": HELD_MAX});
        let reader = json!({"name": "reader", "roles": ["read"], "prefixes": ["reader"]});
        let (progress, checks, curves) = Default::default();
        Ok(Run {
            options: options.clone(),
            setup,
            servers,
            shop: operator.create_key(shop).await?,
            batch: operator.create_key(batch).await?,
            other: operator.create_key(other).await?,
            reader: operator.create_key(reader).await?,
            operator,
            progress,
            checks,
            curves,
            storage,
            began: Instant::now(),
        })
    }

    pub(crate) fn seconds(&self) -> f64 {
        self.began.elapsed().as_secs_f64()
    }

    pub(crate) fn print(&self, text: impl Display) {
        println!("{:<8} {:>5.0} s  {text}", self.setup, self.seconds());
    }

    pub(crate) fn begin_phase(&self, name: &'static str) {
        self.print(name);
        self.curves.borrow_mut().phases.push((self.seconds(), name));
        self.check_in_phase(LOCKS_KEPT, Ok(()));
        self.check_in_phase(RENEWALS_ACCEPTED, Ok(()));
    }

    pub(crate) fn check(&self, name: &str, outcome: Outcome) {
        let failure = outcome.err().map(|error| error.to_string());
        if self.checks.borrow_mut().record(name, failure.clone()) {
            self.print(format!("FAILED  {name}: {}", failure.unwrap_or_default()));
        }
    }

    pub(crate) fn check_in_phase(&self, name: &str, outcome: Outcome) {
        let phase = self.curves.borrow().phases.last().expect("a run begins with a phase").1;
        self.check(&format!("{phase}: {name}"), outcome);
    }

    /// Queries the storage on another thread, so that holders can renew meanwhile.
    pub(crate) async fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Storage) -> Outcome<T> + Send + 'static,
    ) -> Outcome<T> {
        let storage = self.storage.clone();
        tokio::task::spawn_blocking(move || query(&storage)).await?
    }

    /// Connects to the Redis port of a server. Any number selects one.
    pub(crate) async fn connect_redis(
        &self,
        server: usize,
        client: &Client,
    ) -> Outcome<RedisClient> {
        RedisClient::connect(self.servers[server % self.servers.len()].redis, &client.key).await
    }
}

pub(crate) async fn await_ready(servers: &[Server]) -> Outcome {
    for server in servers {
        let ready =
            eventually(async || get_without_key(&format!("{}/readyz", server.url)).await).await;
        ready.map_err(|error| format!("not ready ({error}), see {}", server.log.display()))?;
    }
    Ok(())
}

pub(crate) fn increment(counter: &Cell<usize>) {
    counter.update(|count| count + 1);
}
