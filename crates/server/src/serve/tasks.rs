//! The background tasks of a server.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tenure_database::Database;
use tenure_service::IncidentRecorder;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Interval, MissedTickBehavior, interval};

use super::audit_log::{self, AuditEvent};
use super::job_monitor;
use crate::app::App;
use crate::listen::ConnectionTracker;
use crate::tls::Tls;

/// How often API keys are read again, which other nodes may have changed.
const KEYS_INTERVAL: Duration = Duration::from_secs(1);
/// How often the limits that the backend has reached are reported.
const LIMITS_INTERVAL: Duration = Duration::from_secs(1);
/// How often the database is checked for a history that fills it.
const COMPACTION_INTERVAL: Duration = Duration::from_secs(10);
/// How often certificate files are checked for changes.
const CERTIFICATES_INTERVAL: Duration = Duration::from_secs(2);

/// What the observer of the backend passes to background tasks.
pub(super) struct ObservedChanges {
    pub(super) audit_events: mpsc::Receiver<AuditEvent>,
    pub(super) incidents: Arc<IncidentRecorder>,
}

/// Starts all background tasks. They end when the set is dropped. Each is boxed, so that tokio's code for a task is
/// compiled only once.
pub(super) fn spawn(
    app: &App,
    connections: &Arc<ConnectionTracker>,
    tls: Option<Arc<Tls>>,
    ObservedChanges { audit_events, incidents }: ObservedChanges,
) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    tasks.spawn(sweep(app.clone(), connections.clone()).boxed());
    tasks.spawn(refresh_keys(app.clone()).boxed());
    tasks.spawn(report_limits(app.clone()).boxed());
    tasks.spawn(compact_history(app.clone()).boxed());
    tasks.spawn(job_monitor::run(app.clone()).boxed());
    tasks.spawn(job_monitor::adopt_earlier_jobs(app.clone()).boxed());
    tasks.spawn(job_monitor::forget_abandoned_jobs(app.clone()).boxed());
    tasks.spawn(audit_log::log_events(audit_events).boxed());
    let service = app.service.clone();
    tasks.spawn(async move { incidents.run(&service).await }.boxed());
    if let Some(tls) = tls {
        tasks.spawn(watch_certificates(tls).boxed());
    }
    tasks
}

/// Keeps track of the sessions that clients open here, for a server that ends them before it stops.
pub(super) fn track_sessions(app: &App, tasks: &mut JoinSet<()>) {
    app.opened_sessions.track();
    let app = app.clone();
    tasks.spawn(async move { app.opened_sessions.remove_ended(&*app.backend).await }.boxed());
}

async fn sweep(app: App, connections: Arc<ConnectionTracker>) {
    let mut ticks = every(connections.sweep_interval());
    loop {
        ticks.tick().await;
        if app.service.outage().is_some() {
            connections.retire_used();
        }
        if app.drain.is_draining() && app.backend.status().is_shared() {
            connections.sweep_while_draining();
        } else {
            connections.sweep();
        }
    }
}

async fn refresh_keys(app: App) {
    let mut ticks = every(KEYS_INTERVAL);
    loop {
        ticks.tick().await;
        app.refresh_keys().await;
    }
}

async fn report_limits(app: App) {
    let mut ticks = every(LIMITS_INTERVAL);
    loop {
        ticks.tick().await;
        for reached in app.backend.take_reached_limits() {
            app.metrics.limit_reached(reached, None);
        }
    }
}

async fn compact_history(app: App) {
    let Some(database) = app.backend.downcast_ref::<Database>() else { return };
    let mut ticks = every(COMPACTION_INTERVAL);
    loop {
        ticks.tick().await;
        database.compact_history().await;
    }
}

fn every(period: Duration) -> Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

async fn watch_certificates(tls: Arc<Tls>) {
    let mut ticks = every(CERTIFICATES_INTERVAL);
    loop {
        ticks.tick().await;
        if tls.has_changed() {
            reload_certificates(&tls);
        }
    }
}

/// Reloads the certificates. While certificate and key are replaced one after the other, they do not match: that
/// reload fails, and the next one succeeds when the second file has changed, too.
pub(super) fn reload_certificates(tls: &Tls) {
    match tls.reload() {
        Ok(()) => {
            tracing::info!(event = "certificates_reloaded", expires_in = tls.expires_in());
            log_warnings(tls);
        }
        Err(error) => {
            tracing::warn!(
                event = "reload_refused",
                what = "certificates",
                error = %error,
                "cannot reload, so the previous settings stay in use: correct the error, and send SIGHUP"
            );
        }
    }
}

/// Logs why clients may reject the certificate.
pub(super) fn log_warnings(tls: &Tls) {
    for warning in tls.warnings() {
        tracing::warn!(event = "certificate_warning", warning);
    }
}
