//! Reads for operators: the timeline, incidents, wait chains, and the search for locks.

use axum::response::Response;
use tenure_api::{
    Folders, FoldersQuery, Incidents, IncidentsQuery, Problem, Timeline, TimelineQuery, WaitChain,
};
use tenure_core::Role;

use super::call::Call;
use crate::error::Error;

/// Who held and who waited for locks in a range of time.
#[utoipa::path(
    get, path = "/v1/timeline", tag = "locks", params(TimelineQuery),
    responses((status = 200, body = Timeline), (status = "default", body = Problem))
)]
pub(super) async fn timeline(call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Read)?;
    call.ok(&call.service().timeline(&caller, call.query()?).await?)
}

/// Past breaks, losses, failed runs, requests that gave up and long waits, newest first.
#[utoipa::path(
    get, path = "/v1/incidents", tag = "locks", params(IncidentsQuery),
    responses((status = 200, body = Incidents), (status = "default", body = Problem))
)]
pub(super) async fn incidents(call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Read)?;
    call.ok(&call.service().incidents(&caller, call.query()?).await?)
}

/// What the holders of a lock wait for, up to the holders that wait for nothing.
#[utoipa::path(
    get, path = "/v1/wait_chains/{name}", tag = "locks", params(("name" = String, Path, description = "The lock")),
    responses((status = 200, body = WaitChain), (status = "default", body = Problem))
)]
pub(super) async fn wait_chain(call: Call) -> Result<Response, Error> {
    let (caller, name) = call.lock(Role::Read)?;
    call.no_query()?;
    call.ok(&call.service().wait_chain(&caller, &name).await?)
}

/// A search of the locks that the key covers, with names folded into folders.
#[utoipa::path(
    get, path = "/v1/folders", tag = "locks", params(FoldersQuery),
    responses((status = 200, body = Folders), (status = "default", body = Problem))
)]
pub(super) async fn folders(call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Read)?;
    call.ok(&call.service().folders(&caller, call.query()?).await?)
}
