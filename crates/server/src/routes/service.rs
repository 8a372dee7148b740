//! The server itself: what it is, its counts, its health and its shutdown.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::response::Response;
use http::{HeaderValue, header};
use tenure_api::{DrainAnswer, DrainRequest, Info, InfoKey, Problem, RoleName, Stats, Welcome};
use tenure_core::{Role, Unready, limits};
use tenure_service::{HOLD_MAX, duration_within};

use super::call::Call;
use super::{dashboard, reply};
use crate::body::BODY_BYTES_MAX;
use crate::config::Settings;
use crate::error::Error;
use crate::openapi;

/// Longest drain.
const DRAIN_MAX: Duration = Duration::from_secs(3600);
/// What this server can do beyond the first version.
const FEATURES: &[&str] = &[
    "locks",
    "semaphores",
    "many",
    "sessions",
    "deadlocks",
    "changes",
    "tables",
    "resources",
    "messages",
    "keys",
    "text",
];

/// What this server is, and where its interface is described. A browser gets the dashboard.
#[utoipa::path(
    get, path = "/", tag = "service", security(()),
    responses((status = 200, body = Welcome), (status = "default", body = Problem))
)]
pub(super) async fn welcome(call: Call) -> Result<Response, Error> {
    let welcome = Welcome::builder()
        .name("Tenure".to_owned())
        .version(env!("CARGO_PKG_VERSION").to_owned())
        .api("/v1".to_owned())
        .openapi("/openapi.json".to_owned())
        .docs("docs/reference/http-api.md".to_owned())
        .build();
    let mut response = dashboard::page(&call).map_or_else(|| call.ok(&welcome), Ok)?;
    response.headers_mut().insert(header::VARY, HeaderValue::from_static("accept"));
    Ok(response)
}

/// The key of this request, and what this server can do.
#[utoipa::path(get, path = "/v1", tag = "service", responses((status = 200, body = Info), (status = "default", body = Problem)))]
pub(super) async fn info(call: Call) -> Result<Response, Error> {
    let caller = call.identify()?;
    call.no_query()?;
    let status = call.app.backend.status();
    let settings = &call.app.settings;
    call.ok(&Info::builder()
        .key(
            InfoKey::builder()
                .name(caller.name.clone())
                .roles(caller.roles.iter().copied().map(RoleName::from).collect())
                .prefixes(caller.prefixes.to_vec())
                .build(),
        )
        .name(settings.name.clone())
        .version(env!("CARGO_PKG_VERSION").to_owned())
        .node(status.node)
        .backend(status.backend().to_owned())
        .store(status.store.map(str::to_owned))
        .durability(status.durability.as_str().to_owned())
        .features(FEATURES.iter().map(|feature| (*feature).to_owned()).collect())
        .capabilities(status.capabilities())
        .limits(bounds(settings, status.queue_max()))
        .warnings(status.warnings)
        .changes_since(Some(call.app.backend.changes_since().into()))
        .build())
}

fn bounds(settings: &Settings, queue_max: usize) -> BTreeMap<String, u64> {
    let bounds = [
        ("name_bytes", limits::NAME_BYTES_MAX as u64),
        ("note_bytes", limits::NOTE_BYTES_MAX as u64),
        ("owner_bytes", limits::OWNER_BYTES_MAX as u64),
        ("request_id_bytes", limits::REQUEST_ID_BYTES_MAX as u64),
        ("body_bytes", BODY_BYTES_MAX as u64),
        ("ttl", limits::TTL_MAX.as_secs()),
        ("wait", limits::WAIT_MAX.as_secs()),
        ("hold", HOLD_MAX.as_secs()),
        ("lock_delay", limits::LOCK_DELAY_MAX.as_secs()),
        ("permits", u64::from(limits::PERMITS_MAX)),
        ("locks_in_request", limits::LOCKS_IN_REQUEST_MAX as u64),
        ("queue", queue_max as u64),
        ("page", limits::PAGE_MAX as u64),
        ("value_bytes", limits::VALUE_BYTES_MAX as u64),
        ("previous_bytes", limits::PREVIOUS_BYTES_MAX as u64),
        ("consumers", limits::CONSUMERS_MAX as u64),
        ("message_bytes", limits::MESSAGE_BYTES_MAX as u64),
        ("waiters", settings.waiters_max as u64),
        ("sessions", settings.sessions_max as u64),
    ];
    bounds.into_iter().map(|(name, max)| (name.to_owned(), max)).collect()
}

/// Counts over everything, for keys without prefixes, and the longest queues.
#[utoipa::path(get, path = "/v1/stats", tag = "service", responses((status = 200, body = Stats), (status = "default", body = Problem)))]
pub(super) async fn stats(call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Read)?;
    caller.must_cover_all()?;
    call.no_query()?;
    call.ok(&call.service().stats(call.app.metrics.rates()).await?)
}

/// Begins the shutdown: waiters get an error and come back, holders may renew for a while, then the server stops.
#[utoipa::path(
    post, path = "/v1/drain", tag = "service", request_body = DrainRequest,
    responses((status = 200, body = DrainAnswer), (status = "default", body = Problem))
)]
pub(super) async fn drain(mut call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Operator)?;
    caller.must_cover_all()?;
    let request: DrainRequest = call.read().await?;
    let within = duration_within("within", request.within, Duration::ZERO, DRAIN_MAX)?;
    // A server that cannot read its data can be stopped as well.
    let holders_left = call.app.backend.stats().await.ok().map(|stats| stats.grants);
    let waiters_moved = call.app.metrics.delayed_responses();
    let within = within.unwrap_or(call.app.settings.drain);
    call.app.drain.begin(within);
    tracing::warn!(event = "drain_begun", within = within.as_secs_f64(), by = %caller.name);
    // Before the response: a lock that is released after it must not keep the server for its next holder.
    call.app.drain.first_grants(&*call.app.backend).await;
    call.ok(&DrainAnswer::builder().waiters_moved(waiters_moved).holders_left(holders_left).build())
}

/// Whether the process works.
#[utoipa::path(
    get, path = "/healthz", tag = "service", security(()),
    responses((status = 200, body = str), (status = "default", body = Problem))
)]
pub(super) async fn health(_: Call) -> Result<Response, Error> {
    Ok(reply::text("ok\n".to_owned()))
}

/// Whether this node can serve requests.
#[utoipa::path(
    get, path = "/readyz", tag = "service", security(()),
    responses((status = 200, body = str), (status = 503, body = Problem), (status = "default", body = Problem))
)]
pub(super) async fn ready(call: Call) -> Result<Response, Error> {
    call.service().refuse_while_draining()?;
    let status = call.app.backend.status();
    if !status.ready {
        let mut error = Error::unavailable(status.reason.unwrap_or(Unready::Starting));
        if status.cause.is_some() {
            error.detail = status.cause;
        }
        return Err(error);
    }
    Ok(reply::text("ok\n".to_owned()))
}

/// This document.
#[utoipa::path(
    get, path = "/openapi.json", tag = "service",
    responses((status = 200, body = serde_json::Value), (status = "default", body = Problem))
)]
pub(super) async fn open_api(call: Call) -> Result<Response, Error> {
    call.identify()?;
    call.no_query()?;
    let body = axum::body::Body::from(openapi::json());
    Ok(reply::typed(reply::JSON, body))
}
