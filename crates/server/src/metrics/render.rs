//! The text of `/metrics`: the counters, and values that are read at each scrape.

mod database;
mod jobs;
mod log;

use std::fmt;
use std::time::{Duration, Instant};

use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Metric, Registry};
use tenure_core::{KeyName, KeyRecord, Stats, Usage};
use tenure_service::{BackendStatus, JobStatus};

use super::Metrics;
use crate::app::App;

/// The media type of the text.
pub(super) const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// API keys with series of their own; of more keys, those that expire first.
const KEY_SERIES_MAX: usize = 1_000;

/// The values that are read at each scrape.
struct ScrapedState {
    stats: Option<Stats>,
    jobs: Option<Vec<JobStatus>>,
    usages: Vec<(KeyName, Usage)>,
    /// The keys made at run time.
    made: Vec<KeyRecord>,
    status: BackendStatus,
    uptime: Duration,
    draining: bool,
    tls_expires_in: Option<i64>,
}

impl Metrics {
    /// All metrics in the text format of OpenMetrics.
    pub(super) async fn text(&self, app: &App) -> Result<String, fmt::Error> {
        let now = now(app).await;
        let mut text = String::new();
        encode_registry(&mut text, &self.0.meters.registry)?;
        encode_registry(&mut text, &registry(&now, app, self.0.feed_lag.longest(Instant::now())))?;
        encode_eof(&mut text)?;
        Ok(text)
    }
}

/// Asks no other node and no database, so that a scrape has its response at once also when they fail.
async fn now(app: &App) -> ScrapedState {
    let mut made = app.keys.run_time();
    made.sort_by_key(|key| key.expires_in.unwrap_or(Duration::MAX));
    made.truncate(KEY_SERIES_MAX);
    let fixed = app.keys.fixed().into_iter().map(|key| key.name);
    let names: Vec<KeyName> = fixed.chain(made.iter().map(|key| key.name.clone())).collect();
    let (stats, usages) = app.backend.local_counts(&names).await.ok().unzip();
    ScrapedState {
        stats,
        jobs: app.service.ranked_job_statuses().await.ok(),
        usages: names.into_iter().zip(usages.unwrap_or_default()).collect(),
        made,
        status: app.backend.status(),
        uptime: app.started.elapsed(),
        draining: app.drain.is_draining(),
        tls_expires_in: app.tls_expires_in(),
    }
}

fn registry(now: &ScrapedState, app: &App, feed_lag: Duration) -> Registry {
    let mut r = Registry::with_prefix("tenure");
    service(&mut r, now);
    let help = "How long the slowest reader of changes has had something to read";
    gauge(&mut r, "feed_lag_seconds", help, feed_lag.as_secs_f64());
    let help = "Log lines that were dropped, or could not be written to standard error";
    r.register("log_lines_lost", help, ConstCounter::new(crate::logging::lost_lines()));
    if let Some(stats) = &now.stats {
        machine(&mut r, stats);
    }
    if let Some(statuses) = &now.jobs {
        jobs::register(&mut r, statuses, &app.keys.prefixes());
    }
    keys(&mut r, now);
    if let Some(backend) = app.backend.downcast_ref() {
        log::register(&mut r, backend);
    }
    if let Some(backend) = app.backend.downcast_ref() {
        database::register(&mut r, backend);
    }
    r
}

fn gauge(r: &mut Registry, name: &str, help: &str, value: f64) {
    r.register(name, help, ConstGauge::new(value));
}

fn labelled<'a>(
    r: &mut Registry,
    name: &str,
    help: &str,
    label: &'static str,
    values: impl IntoIterator<Item = (&'a str, f64)>,
) {
    type Gauges = Family<Vec<(&'static str, String)>, Gauge<f64, std::sync::atomic::AtomicU64>>;
    let family = Gauges::default();
    for (value, number) in values {
        family.get_or_create(&vec![(label, value.to_owned())]).set(number);
    }
    registered(r, name, help, family);
}

fn registered(r: &mut Registry, name: &str, help: &str, metric: impl Metric) {
    r.register(name, help, metric);
}

fn service(r: &mut Registry, now: &ScrapedState) {
    let version = env!("CARGO_PKG_VERSION");
    let commit = crate::build_info::commit();
    let build = Info::new(vec![
        ("version", version),
        ("commit", commit),
        ("backend", now.status.backend()),
    ]);
    // Not `build_info`: the encoder adds `_info`.
    registered(r, "build", "What this is", build);
    let ready = now.status.ready && !now.draining;
    gauge(r, "ready", "1 if requests are served", f64::from(u8::from(ready)));
    gauge(r, "uptime_seconds", "Time since the start", now.uptime.as_secs_f64());
    if let Some(left) = now.tls_expires_in {
        gauge(r, "tls_expiry_seconds", "Time until the certificate runs out", left as f64);
    }
}

fn machine(r: &mut Registry, stats: &Stats) {
    let locks = [("held", stats.held), ("waited", stats.waited), ("idle", stats.idle)];
    let locks = locks.map(|(state, count)| (state, count as f64));
    labelled(r, "locks", "Locks by state", "state", locks);
    gauge(r, "waiters", "Requests in queues", stats.waiters as f64);
    gauge(r, "sessions", "Sessions open", stats.sessions as f64);
    gauge(r, "rows", "Rows in tables", stats.rows as f64);
    let (wait, hold) = (stats.oldest_wait.as_secs_f64(), stats.oldest_hold.as_secs_f64());
    gauge(
        r,
        "oldest_waiter_seconds",
        "Longest current wait, not counting candidates of elections",
        wait,
    );
    gauge(r, "oldest_holder_seconds", "Longest hold going on", hold);
}

fn keys(r: &mut Registry, now: &ScrapedState) {
    let held = now.usages.iter().map(|(name, usage)| (name.as_str(), f64::from(usage.held)));
    labelled(r, "key_held", "Locks held with a key", "key", held);
    let sessions = now.usages.iter().map(|(name, it)| (name.as_str(), f64::from(it.sessions)));
    labelled(r, "key_sessions", "Sessions open with a key", "key", sessions);
    let waiters = now.usages.iter().map(|(name, it)| (name.as_str(), f64::from(it.waiting)));
    labelled(r, "key_waiters", "Requests of a key in queues", "key", waiters);
    let expiring =
        now.made.iter().filter_map(|key| Some((key.name.as_str(), key.expires_in?.as_secs_f64())));
    labelled(r, "key_expiry_seconds", "Time until a key runs out", "key", expiring);
}
