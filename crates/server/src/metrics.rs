//! The server's metrics. Handles are created once, so that counting costs only an addition.

mod change_stats;
mod connection_stats;
mod feed_lag;
mod labels;
mod limit_log;
mod meters;
mod prometheus_text;
mod rates;
mod render;
pub(crate) mod scrape;
mod store_timer;

use std::sync::Arc;
use std::time::Instant;

use tenure_core::{Change, Claim, Granted, KeyName, ReachedLimit, Refusal, Revision};
use tenure_service::LostWrite;
use tenure_store::Store;

use change_stats::HandOvers;
pub(crate) use connection_stats::ConnectionStats;
use feed_lag::{FeedLag, ReaderId};
use labels::{Mode, Outcome};
use limit_log::LimitLog;
use meters::Meters;
use rates::Rates;
use store_timer::StoreTimer;

/// All metrics of a server; cheap to clone.
#[derive(Clone)]
pub struct Metrics(Arc<MetricsInner>);

struct MetricsInner {
    meters: Meters,
    hand_overs: HandOvers,
    rates: Rates,
    feed_lag: FeedLag,
    limit_log: LimitLog,
}

/// The labels of a response for `tenure_http_requests_total`. Handlers put them into its extensions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ResponseLabels {
    /// The route's template, such as `/v1/locks/{name}/acquire`; never the path itself.
    pub(crate) route: &'static str,
    /// The error's code; empty for a success.
    pub(crate) code: &'static str,
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl Metrics {
    /// Creates all metrics with zero.
    pub fn new() -> Self {
        Metrics(Arc::new(MetricsInner {
            meters: Meters::new(),
            hand_overs: HandOvers::default(),
            rates: Rates::new(Instant::now()),
            feed_lag: FeedLag::default(),
            limit_log: LimitLog::default(),
        }))
    }

    /// Counts a grant whose response is about to be sent.
    pub fn granted(&self, granted: &Granted) {
        let Some(first) = granted.locks.first() else { return };
        let mode = Mode::of(&first.claim);
        self.0.meters.acquires[mode as usize][Outcome::Granted as usize].inc();
        if !granted.was_standby {
            self.0.meters.wait[mode as usize].observe(granted.waited.as_secs_f64());
        }
        if !granted.waited.is_zero()
            && let Some(took) = self.0.hand_overs.answered(first.token)
        {
            self.0.meters.handover.observe(took.as_secs_f64());
        }
    }

    /// Counts an acquire that was not granted.
    pub fn not_granted(&self, claim: &Claim, refusal: &Refusal) {
        let Some(outcome) = Outcome::of(refusal) else { return };
        self.0.meters.acquires[Mode::of(claim) as usize][outcome as usize].inc();
        if outcome == Outcome::Deadlock {
            self.0.meters.deadlocks.inc();
        }
        if let Refusal::Limit(denied) = refusal {
            self.limit_hit(denied.limit, denied.max);
        }
    }

    /// Counts an acquire whose client disconnected or cancelled it.
    pub fn cancelled(&self, claim: &Claim) {
        self.0.meters.acquires[Mode::of(claim) as usize][Outcome::Cancelled as usize].inc();
    }

    /// Counts a renewal or keep-alive.
    pub fn renewed(&self, lost: bool) {
        self.0.meters.renewals[usize::from(lost)].inc();
    }

    /// Counts a release of a lost grant: its holder may have worked without the lock.
    pub fn release_lost(&self) {
        self.0.meters.releases_lost.inc();
    }

    /// Counts and logs a write that the storage has lost.
    pub(crate) fn write_lost(&self, lost: LostWrite<'_>) {
        self.0.meters.lost_writes.get_or_create(&[("kind", lost.kind.as_str())]).inc();
        lost.log();
    }

    /// Counts a repeated request that got the stored response.
    pub fn replayed(&self) {
        self.0.meters.replays.inc();
    }

    /// Counts and logs a request above a limit; `name` is one of the fixed names, and `max` the setting.
    pub fn limit_hit(&self, name: &'static str, max: u64) {
        self.limit_reached(ReachedLimit { name, max, times: 1 }, None);
    }

    /// Counts and logs that a limit has refused work, of this key if that is known.
    pub(crate) fn limit_reached(&self, reached: ReachedLimit, key: Option<&KeyName>) {
        let ReachedLimit { name: limit, max, times } = reached;
        let (meters, label) = (&self.0.meters, [("limit", limit)]);
        meters.limit_hits.get_or_create(&label).inc_by(times);
        meters.limit_max.get_or_create(&label).set(i64::try_from(max).unwrap_or(i64::MAX));
        if let Some(times) = self.0.limit_log.add(limit, times, Instant::now()) {
            tracing::warn!(
                event = "limit_reached",
                limit,
                max,
                times,
                key = key.map(KeyName::as_str)
            );
        }
    }

    /// Counts a wrong or missing API key; `reason` is one of the fixed labels.
    pub fn auth_failure(&self, reason: &'static str) {
        self.0.meters.auth_failures.get_or_create(&[("reason", reason)]).inc();
    }

    /// Counts a request to one of DoubleDutch's routes.
    pub fn doubledutch(&self, route: &'static str) {
        self.0.meters.doubledutch.get_or_create(&[("route", route)]).inc();
    }

    /// Counts a command that the Redis port has rejected; `reason` is one of the fixed labels.
    #[cfg(feature = "redis-port")]
    pub(crate) fn redis_rejection(&self, reason: &'static str) {
        self.0.meters.redis_rejections.get_or_create(&[("reason", reason)]).inc();
    }

    /// Wraps a store to measure its requests.
    pub(crate) fn timed(&self, store: Arc<dyn Store>) -> Arc<dyn Store> {
        tenure_store::intercept(store, Arc::new(StoreTimer::new(&self.0.meters.store_seconds)))
    }

    /// Counts a delayed response until the guard is dropped.
    pub fn delay_response(&self) -> DelayedResponse {
        self.0.meters.delayed_responses.inc();
        DelayedResponse(self.clone())
    }

    /// The number of delayed responses.
    pub fn delayed_responses(&self) -> usize {
        usize::try_from(self.0.meters.delayed_responses.get()).unwrap_or(0)
    }

    /// Counts a reader of changes until the guard is dropped. Its lag is measured only if it gets all changes.
    pub fn subscriber(&self, has_all_changes: bool) -> Subscriber {
        self.0.meters.subscribers.inc();
        let reader = has_all_changes.then(|| self.0.feed_lag.add_reader());
        Subscriber { metrics: self.clone(), reader }
    }

    /// Counts a message that was published.
    pub(crate) fn published(&self) {
        self.0.meters.messages_published.inc();
    }

    /// Counts a listener to messages until the guard is dropped.
    pub(crate) fn listener(&self) -> ListenerCount {
        self.0.meters.listeners.inc();
        ListenerCount(self.clone())
    }

    /// Counts a ZeroMQ subscriber until the guard is dropped.
    pub(crate) fn zmq_subscriber(&self) -> ZmqSubscriberCount {
        self.0.meters.zmq_subscribers.inc();
        ZmqSubscriberCount(self.clone())
    }

    /// Counts a reader that missed changes and has to read the state again.
    pub fn feed_resync(&self) {
        self.0.meters.feed_resyncs.inc();
    }

    /// Counts a reader that was disconnected because it was too slow.
    pub fn feed_slow(&self) {
        self.0.meters.feed_slow.inc();
    }

    /// Events per second, over the last seconds.
    pub fn rates(&self) -> tenure_api::Rates {
        self.0.rates.per_second(Instant::now())
    }

    /// Counts a connection until the guard is dropped.
    pub(crate) fn connection(&self) -> Connection {
        self.0.meters.connections.inc();
        Connection(self.clone())
    }

    /// The number of open connections.
    pub fn connections(&self) -> usize {
        usize::try_from(self.0.meters.connections.get()).unwrap_or(0)
    }

    /// Records the changes of a batch. The log calls this, so it must not block.
    pub(crate) fn changed(&self, changes: &[Change]) {
        let now = Instant::now();
        self.0.rates.changed(changes, now);
        if let Some(last) = changes.last() {
            self.0.feed_lag.committed(last.revision(), now);
        }
        change_stats::record(&self.0.meters, &self.0.hand_overs, changes, now);
    }
}

/// Counts a delayed response until it is dropped.
pub struct DelayedResponse(Metrics);

impl Drop for DelayedResponse {
    fn drop(&mut self) {
        self.0.0.meters.delayed_responses.dec();
    }
}

/// Counts a reader of changes until it is dropped.
pub struct Subscriber {
    metrics: Metrics,
    reader: Option<ReaderId>,
}

impl Subscriber {
    /// Records that the reader has received all changes up to this one.
    pub(crate) fn reached(&self, revision: Revision) {
        if let Some(id) = self.reader {
            self.metrics.0.feed_lag.reached(id, revision);
        }
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.metrics.0.meters.subscribers.dec();
        if let Some(id) = self.reader {
            self.metrics.0.feed_lag.remove_reader(id);
        }
    }
}

/// Counts a listener to messages until it is dropped.
pub(crate) struct ListenerCount(Metrics);

impl ListenerCount {
    /// Counts a message that was delivered to the listener.
    pub(crate) fn delivered(&self) {
        self.0.0.meters.messages_delivered.inc();
    }
}

impl Drop for ListenerCount {
    fn drop(&mut self) {
        self.0.0.meters.listeners.dec();
    }
}

/// Counts a ZeroMQ subscriber until it is dropped.
pub(crate) struct ZmqSubscriberCount(Metrics);

impl Drop for ZmqSubscriberCount {
    fn drop(&mut self) {
        self.0.0.meters.zmq_subscribers.dec();
    }
}

/// Counts a connection until it is dropped.
pub(crate) struct Connection(Metrics);

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.0.meters.connections.dec();
    }
}
