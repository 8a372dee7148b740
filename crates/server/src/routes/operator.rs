//! What operators do to the locks of others.

use axum::response::Response;
use tenure_api::{
    BreakAnswer, BreakRequest, Problem, RecallAnswer, RecallRequest, ResizeAnswer, ResizeRequest,
};
use tenure_core::Role;

use super::call::Call;
use crate::error::Error;

/// Requests that holders release a lock soon. Ends no grant.
#[utoipa::path(
    post, path = "/v1/locks/{name}/recall", tag = "operator", params(("name" = String, Path, description = "The lock")),
    request_body = RecallRequest, responses((status = 200, body = RecallAnswer), (status = "default", body = Problem))
)]
pub(super) async fn recall(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = call.lock(Role::Operator)?;
    let request: RecallRequest = call.read().await?;
    call.ok(&call.service().recall(&caller, name, request).await?)
}

/// Ends a grant by force.
#[utoipa::path(
    post, path = "/v1/locks/{name}/break", tag = "operator", params(("name" = String, Path, description = "The lock")),
    request_body = BreakRequest, responses((status = 200, body = BreakAnswer), (status = "default", body = Problem))
)]
pub(super) async fn break_grant(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = call.lock(Role::Operator)?;
    let request: BreakRequest = call.read().await?;
    call.ok(&call.service().break_grant(&caller, name, request).await?)
}

/// Changes the size of a busy semaphore until it is idle.
#[utoipa::path(
    post, path = "/v1/locks/{name}/resize", tag = "operator", params(("name" = String, Path, description = "The lock")),
    request_body = ResizeRequest, responses((status = 200, body = ResizeAnswer), (status = "default", body = Problem))
)]
pub(super) async fn resize(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = call.lock(Role::Operator)?;
    let request: ResizeRequest = call.read().await?;
    call.ok(&call.service().resize(&caller, name, request).await?)
}
