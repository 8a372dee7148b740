//! Locks: acquired, renewed, released, converted, handed over, and shown.

use axum::response::Response;
use tenure_api::{
    AcquireRequest, BadReason, CheckAnswer, CheckRequest, ConvertRequest, FindRequest, Grant,
    HandOverRequest, LockView, Locks, LocksQuery, Problem, ReleaseRequest, ReleaseWithDelayRequest,
    Released, RenewRequest, Renewed,
};
use tenure_core::Role;

use super::call::Call;
use crate::error::Error;
use crate::identity::Identity;

/// Acquires the lock of the path.
#[utoipa::path(
    post, path = "/v1/locks/{name}/acquire", tag = "locks", params(("name" = String, Path, description = "The lock")),
    request_body = AcquireRequest,
    responses((status = 200, body = Grant), (status = "default", description = "Not acquired", body = Problem))
)]
pub(super) async fn acquire(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = call.lock(Role::Lock)?;
    let mut request: AcquireRequest = call.read().await?;
    let given = [("name", request.name.is_some()), ("locks", request.locks.is_some())];
    reject_beside_path(&given)?;
    request.name = Some(name);
    acquired(&call, &caller, request).await
}

/// Acquires one lock or several, all or nothing.
#[utoipa::path(
    post, path = "/v1/acquire", tag = "locks", request_body = AcquireRequest,
    responses((status = 200, body = Grant), (status = "default", description = "Not acquired", body = Problem))
)]
pub(super) async fn acquire_many(mut call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Lock)?;
    let request: AcquireRequest = call.read().await?;
    acquired(&call, &caller, request).await
}

async fn acquired(
    call: &Call,
    caller: &Identity,
    mut request: AcquireRequest,
) -> Result<Response, Error> {
    request.session = call.session(request.session)?;
    request.request_id = call.request_id(request.request_id)?;
    call.ok(&call.service().acquire(caller, request).await?)
}

/// Renews a grant.
#[utoipa::path(
    post, path = "/v1/locks/{name}/renew", tag = "locks", params(("name" = String, Path, description = "The lock")),
    request_body = RenewRequest, responses((status = 200, body = Renewed), (status = "default", body = Problem))
)]
pub(super) async fn renew_lock(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = call.lock(Role::Lock)?;
    let request: RenewRequest = call.read().await?;
    reject_beside_path(&[
        ("name", request.name.is_some()),
        ("leases", !request.leases.is_empty()),
        ("session", request.session.is_some()),
    ])?;
    call.ok(&call.service().renew_lock(&caller, name, request).await?)
}

/// Renews a grant, many grants, or all grants of a session.
#[utoipa::path(
    post, path = "/v1/renew", tag = "locks", request_body = RenewRequest,
    responses((status = 200, description = "Renewed; for many leases: results", body = Renewed),
        (status = "default", body = Problem))
)]
pub(super) async fn renew_many(mut call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Lock)?;
    let mut request: RenewRequest = call.read().await?;
    if !request.leases.is_empty() {
        return call.ok(&call.service().renew_many(&caller, request).await?);
    }
    if request.lease.is_none() {
        request.session = call.session(request.session)?;
    }
    call.ok(&call.service().renew(&caller, request).await?)
}

/// Releases a grant, or cancels a request.
#[utoipa::path(
    post, path = "/v1/locks/{name}/release", tag = "locks", params(("name" = String, Path, description = "The lock")),
    request_body = ReleaseRequest, responses((status = 200, body = Released), (status = "default", body = Problem))
)]
pub(super) async fn release_lock(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = call.lock(Role::Lock)?;
    let mut request: ReleaseRequest = call.read().await?;
    reject_beside_path(&[
        ("name", request.name.is_some()),
        ("leases", !request.leases.is_empty()),
        // A request that was made in a session is cancelled in it.
        ("session", request.session.is_some() && request.lease.is_some()),
        ("names", !request.names.is_empty()),
    ])?;
    request.request_id = call.request_id(request.request_id)?;
    if request.lease.is_none() {
        request.session = call.session(request.session)?;
    }
    call.ok(&call.service().release_lock(&caller, name, request).await?)
}

/// Releases a grant, some of its locks, many grants, or all grants of a session; or cancels a request.
#[utoipa::path(
    post, path = "/v1/release", tag = "locks", request_body = ReleaseRequest,
    responses((status = 200, description = "Released; for many leases: results", body = Released),
        (status = "default", body = Problem))
)]
pub(super) async fn release_many(mut call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Lock)?;
    let mut request: ReleaseRequest = call.read().await?;
    request.request_id = call.request_id(request.request_id)?;
    if !request.leases.is_empty() {
        return call.ok(&call.service().release_many(&caller, request).await?);
    }
    if request.lease.is_none() {
        request.session = call.session(request.session)?;
    }
    call.ok(&call.service().release(&caller, request).await?)
}

/// Changes the mode of a held lock.
#[utoipa::path(
    post, path = "/v1/locks/{name}/convert", tag = "locks",
    params(
        ("name" = String, Path, description = "The lock"),
        ("Tenure-Token" = Option<u64>, Header, description = "A downgrade changes only a grant with this token"),
    ),
    request_body = ConvertRequest, responses((status = 200, body = Grant), (status = "default", body = Problem))
)]
pub(super) async fn convert(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = call.lock(Role::Lock)?;
    let request: ConvertRequest = call.read().await?;
    call.ok(&call.service().convert(&caller, name, request, call.token()?).await?)
}

/// Whether a token belongs to a live grant.
#[utoipa::path(
    post, path = "/v1/locks/{name}/check", tag = "locks", params(("name" = String, Path, description = "The lock")),
    request_body = CheckRequest, responses((status = 200, body = CheckAnswer), (status = "default", body = Problem))
)]
pub(super) async fn check(mut call: Call) -> Result<Response, Error> {
    let (_, name) = call.lock(Role::Read)?;
    let request: CheckRequest = call.read().await?;
    call.ok(&call.service().check(&name, request).await?)
}

/// The grant of a request, with its lease.
#[utoipa::path(
    post, path = "/v1/locks/{name}/find", tag = "locks", params(("name" = String, Path, description = "The lock")),
    request_body = FindRequest, responses((status = 200, body = Grant), (status = "default", body = Problem))
)]
pub(super) async fn find(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = call.lock(Role::Lock)?;
    let request: FindRequest = call.read().await?;
    call.ok(&call.service().find(&caller, name, request).await?)
}

/// Releases a grant, and keeps its lock unavailable for some time.
#[utoipa::path(
    post, path = "/v1/locks/{name}/release_with_delay", tag = "locks", params(("name" = String, Path, description = "The lock")),
    request_body = ReleaseWithDelayRequest, responses((status = 200, body = Released), (status = "default", body = Problem))
)]
pub(super) async fn release_with_delay(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = call.lock(Role::Lock)?;
    let request: ReleaseWithDelayRequest = call.read().await?;
    call.ok(&call.service().release_with_delay(&caller, name, request).await?)
}

/// Takes a grant over from a process that passed its lease on: a new lease and a higher token, never free in between.
#[utoipa::path(
    post, path = "/v1/locks/{name}/hand_over", tag = "locks", params(("name" = String, Path, description = "The lock")),
    request_body = HandOverRequest, responses((status = 200, body = Grant), (status = "default", body = Problem))
)]
pub(super) async fn hand_over(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = call.lock(Role::Lock)?;
    let mut request: HandOverRequest = call.read().await?;
    request.session = call.session(request.session)?;
    request.request_id = call.request_id(request.request_id)?;
    call.ok(&call.service().hand_over(&caller, name, request).await?)
}

/// One lock; an unused lock is free.
#[utoipa::path(
    get, path = "/v1/locks/{name}", tag = "locks", params(("name" = String, Path, description = "The lock")),
    responses((status = 200, body = LockView), (status = "default", body = Problem))
)]
pub(super) async fn one(call: Call) -> Result<Response, Error> {
    let (_, name) = call.lock(Role::Read)?;
    call.no_query()?;
    call.ok(&call.service().lock(&name).await?)
}

/// A page of the locks that the key covers.
#[utoipa::path(
    get, path = "/v1/locks", tag = "locks", params(LocksQuery),
    responses((status = 200, body = Locks), (status = "default", body = Problem))
)]
pub(super) async fn list(call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Read)?;
    let query: LocksQuery = call.query()?;
    call.ok(&call.service().locks(&caller, query).await?)
}

/// An error for the first field that is given although the path names the lock.
fn reject_beside_path(fields: &[(&str, bool)]) -> Result<(), Error> {
    let Some((field, _)) = fields.iter().find(|(_, is_given)| *is_given) else { return Ok(()) };
    let detail = format!("`{field}` must be left out, because the lock's name is in the URL");
    Err(Error::field(field, BadReason::Unknown, detail))
}
