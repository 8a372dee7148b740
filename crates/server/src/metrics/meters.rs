//! The metrics that are updated as events happen.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Metric, Registry};
use tenure_service::LostWriteKind;

use super::labels::{Http, Mode, Outcome};

/// One label with a fixed set of values.
pub(super) type Label = [(&'static str, &'static str); 1];
pub(super) type SecondsFamily<L> = Family<L, Histogram, fn() -> Histogram>;

/// Bounds of every histogram of seconds: 100 µs to 60 s.
const SECONDS: [f64; 18] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0, 30.0, 60.0,
];

fn seconds() -> Histogram {
    Histogram::new(SECONDS)
}

/// Handles of all metrics, and the registry with their names.
pub(super) struct Meters {
    pub(super) registry: Registry,
    pub(super) acquires: [[Counter; Outcome::ALL.len()]; Mode::ALL.len()],
    pub(super) wait: [Histogram; Mode::ALL.len()],
    pub(super) hold: [Histogram; Mode::ALL.len()],
    pub(super) handover: Histogram,
    pub(super) ended: Family<Label, Counter>,
    pub(super) job_runs: Family<Label, Counter>,
    pub(super) recalls: Counter,
    /// Renewed, lost.
    pub(super) renewals: [Counter; 2],
    pub(super) releases_lost: Counter,
    pub(super) lost_writes: Family<Label, Counter>,
    pub(super) replays: Counter,
    pub(super) deadlocks: Counter,
    pub(super) changes: Counter,
    pub(super) subscribers: Gauge,
    pub(super) listeners: Gauge,
    pub(super) zmq_subscribers: Gauge,
    pub(super) messages_published: Counter,
    pub(super) messages_delivered: Counter,
    pub(super) feed_resyncs: Counter,
    pub(super) feed_slow: Counter,
    pub(super) http_requests: Family<Http, Counter>,
    pub(super) http_seconds: SecondsFamily<Label>,
    pub(super) delayed_responses: Gauge,
    pub(super) connections: Gauge,
    pub(super) auth_failures: Family<Label, Counter>,
    pub(super) limit_hits: Family<Label, Counter>,
    pub(super) limit_max: Family<Label, Gauge>,
    pub(super) doubledutch: Family<Label, Counter>,
    #[cfg(feature = "redis-port")]
    pub(super) redis_rejections: Family<Label, Counter>,
    /// Requests to the database; empty without one.
    pub(super) store_seconds: SecondsFamily<Label>,
}

/// The labels of the ends of grants.
const GRANT_ENDS: [&str; 5] = ["released", "expired", "session_ended", "broken", "handed_over"];
/// The labels of limits.
const LIMITS: &[&str] = &[
    "auth_failures",
    "connections",
    "connections_per_address",
    "consumers",
    "depth",
    "essential_requests",
    "held",
    "incidents",
    "jobs",
    "queue",
    "queued_bytes",
    "queued_commands",
    "request_ids",
    "requests_per_connection",
    "requests_per_second",
    "row_bytes",
    "rows",
    "session_waits",
    "sessions",
    "tables",
    "tokens",
    "waiters",
    "waiting",
    "zmq_subscribers",
];

/// Registers a metric and returns it.
fn named<M: Metric + Clone>(registry: &mut Registry, name: &str, help: &str, metric: M) -> M {
    registry.register(name, help, metric.clone());
    metric
}

fn counter(r: &mut Registry, name: &str, help: &str) -> Counter {
    named(r, name, help, Counter::default())
}

fn counters<L>(r: &mut Registry, name: &str, help: &str) -> Family<L, Counter>
where
    Family<L, Counter>: Metric + Clone + Default,
{
    named(r, name, help, Family::default())
}

/// Creates the counters with 0. Otherwise Prometheus' `rate` would miss their first increment.
fn at_zero(
    family: Family<Label, Counter>,
    label: &'static str,
    words: &[&'static str],
) -> Family<Label, Counter> {
    for word in words {
        drop(family.get_or_create(&[(label, *word)]));
    }
    family
}

fn gauge(r: &mut Registry, name: &str, help: &str) -> Gauge {
    named(r, name, help, Gauge::default())
}

impl Meters {
    pub(super) fn new() -> Self {
        let mut registry = Registry::with_prefix("tenure");
        let r = &mut registry;
        let by_route = SecondsFamily::<Label>::new_with_constructor(seconds as fn() -> Histogram);
        let by_request = SecondsFamily::<Label>::new_with_constructor(seconds as fn() -> Histogram);
        let until_answered = "Release committed to next grant answered";
        let until_head = "Time to the start of the response";
        let ended = counters(r, "grants_ended", "Grants that ended, by reason");
        let [subscribers, listeners, zmq_subscribers] = subscribers(r);
        let limit_hits = counters(r, "limit_hits", "Requests refused by a limit");
        Meters {
            acquires: acquires(r),
            wait: by_mode(r, "acquire_wait_seconds", "Time from an acquire to its grant"),
            hold: by_mode(r, "hold_seconds", "Time from a grant to its end"),
            handover: named(r, "handover_seconds", until_answered, seconds()),
            ended: at_zero(ended, "reason", &GRANT_ENDS),
            job_runs: job_runs(r),
            recalls: counter(r, "recalls", "Times a lock was recalled"),
            renewals: renewals(r),
            releases_lost: counter(r, "releases_lost", "Releases of lost grants"),
            lost_writes: lost_writes(r),
            replays: counter(
                r,
                "request_replays",
                "Repeated requests that got the stored response",
            ),
            deadlocks: counter(r, "deadlocks", "Requests refused because of a cycle"),
            changes: changes(r),
            subscribers,
            listeners,
            zmq_subscribers,
            messages_published: counter(r, "messages_published", "Messages published"),
            messages_delivered: counter(r, "messages_delivered", "Messages delivered to listeners"),
            feed_resyncs: counter(r, "feed_resyncs", "Readers that missed changes"),
            feed_slow: counter(r, "feed_slow", "Readers cut off as too slow"),
            http_requests: counters(r, "http_requests", "Requests answered"),
            http_seconds: named(r, "http_request_seconds", until_head, by_route),
            delayed_responses: gauge(r, "http_held_answers", "Delayed responses"),
            connections: gauge(r, "http_connections", "Connections open now"),
            auth_failures: counters(r, "auth_failures", "Requests without a valid API key"),
            limit_hits: at_zero(limit_hits, "limit", LIMITS),
            limit_max: named(r, "limit_max", "Setting of a reached limit", Family::default()),
            doubledutch: counters(r, "doubledutch_requests", "Requests to DoubleDutch's routes"),
            #[cfg(feature = "redis-port")]
            redis_rejections: counters(
                r,
                "redis_rejections",
                "Commands that the Redis port rejected",
            ),
            store_seconds: named(r, "store_seconds", "Time the database took", by_request),
            registry,
        }
    }
}

fn acquires(r: &mut Registry) -> [[Counter; Outcome::ALL.len()]; Mode::ALL.len()] {
    type Labels = [(&'static str, &'static str); 2];
    let family: Family<Labels, Counter> =
        named(r, "acquires", "Acquires answered, by outcome", Family::default());
    Mode::ALL.map(|mode| {
        Outcome::ALL.map(|outcome| {
            family.get_or_create_owned(&[("mode", mode.as_str()), ("outcome", outcome.as_str())])
        })
    })
}

fn by_mode(r: &mut Registry, name: &str, help: &str) -> [Histogram; Mode::ALL.len()] {
    let family = SecondsFamily::<Label>::new_with_constructor(seconds as fn() -> Histogram);
    let family = named(r, name, help, family);
    Mode::ALL.map(|mode| family.get_or_create_owned(&[("mode", mode.as_str())]))
}

fn job_runs(r: &mut Registry) -> Family<Label, Counter> {
    at_zero(
        counters(r, "job_runs", "Runs of jobs that ended, by outcome"),
        "outcome",
        &["finished", "failed", "stopped"],
    )
}

fn lost_writes(r: &mut Registry) -> Family<Label, Counter> {
    let family = counters(r, "lost_writes", "Acknowledged writes that the storage no longer had");
    at_zero(family, "kind", &LostWriteKind::ALL.map(LostWriteKind::as_str))
}

fn renewals(r: &mut Registry) -> [Counter; 2] {
    let family: Family<Label, Counter> =
        named(r, "renewals", "Renewals and keep-alives", Family::default());
    ["renewed", "lost"].map(|outcome| family.get_or_create_owned(&[("outcome", outcome)]))
}

fn changes(r: &mut Registry) -> Counter {
    let family: Family<Label, Counter> =
        named(r, "changes", "Changes reported to readers", Family::default());
    family.get_or_create_owned(&[("kind", "lock")])
}

fn subscribers(r: &mut Registry) -> [Gauge; 3] {
    let family: Family<Label, Gauge> =
        named(r, "subscribers", "Readers of streams connected now", Family::default());
    ["changes", "messages", "zmq"].map(|kind| family.get_or_create_owned(&[("kind", kind)]))
}
