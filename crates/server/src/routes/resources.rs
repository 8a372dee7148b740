//! Resources: sessions work on them, one at a time.

use std::sync::Arc;

use axum::response::Response;
use tenure_api::{
    BeginRequest, ClaimRequest, Claimed, CommitRequest, FailRequest, Problem, RenewWorkRequest,
    ResourceKinds, ResourceView, Resources, ResourcesQuery, TablesQuery, WorkRenewed, WorkSettled,
};
use tenure_core::resource::Name;
use tenure_core::{Role, RowKey, TableName};

use super::call::Call;
use crate::error::Error;
use crate::identity::Identity;

/// Begins to work on a resource.
#[utoipa::path(
    post, path = "/v1/resources/{kind}/{id}/begin", tag = "resources",
    params(("kind" = String, Path, description = "What it is"), ("id" = String, Path, description = "Which of them")),
    request_body = BeginRequest, responses((status = 200, body = ResourceView), (status = "default", body = Problem))
)]
pub(super) async fn begin(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = resource(&call, Role::Write)?;
    let mut request: BeginRequest = call.read().await?;
    request.session = call.session(request.session)?;
    request.request_id = call.request_id(request.request_id)?;
    call.ok(&call.service().begin_work(&caller, &name, request).await?)
}

/// Ends an operation that is done.
#[utoipa::path(
    post, path = "/v1/resources/{kind}/{id}/commit", tag = "resources",
    params(("kind" = String, Path, description = "What it is"), ("id" = String, Path, description = "Which of them")),
    request_body = CommitRequest, responses((status = 200, body = WorkSettled), (status = "default", body = Problem))
)]
pub(super) async fn commit(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = resource(&call, Role::Write)?;
    let mut request: CommitRequest = call.read().await?;
    request.session = call.session(request.session)?;
    call.ok(&call.service().commit_work(&caller, &name, request).await?)
}

/// Ends an operation that failed.
#[utoipa::path(
    post, path = "/v1/resources/{kind}/{id}/fail", tag = "resources",
    params(("kind" = String, Path, description = "What it is"), ("id" = String, Path, description = "Which of them")),
    request_body = FailRequest, responses((status = 200, body = WorkSettled), (status = "default", body = Problem))
)]
pub(super) async fn fail(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = resource(&call, Role::Write)?;
    let mut request: FailRequest = call.read().await?;
    request.session = call.session(request.session)?;
    call.ok(&call.service().fail_work(&caller, &name, request).await?)
}

/// Notes the progress of an operation, and keeps its owner's session alive.
#[utoipa::path(
    post, path = "/v1/resources/{kind}/{id}/renew", tag = "resources",
    params(("kind" = String, Path, description = "What it is"), ("id" = String, Path, description = "Which of them")),
    request_body = RenewWorkRequest, responses((status = 200, body = WorkRenewed), (status = "default", body = Problem))
)]
pub(super) async fn renew(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = resource(&call, Role::Write)?;
    let mut request: RenewWorkRequest = call.read().await?;
    request.session = call.session(request.session)?;
    call.ok(&call.service().renew_work(&caller, &name, request).await?)
}

/// Takes over the operations of dead owners.
#[utoipa::path(
    post, path = "/v1/resources/{kind}/claim", tag = "resources",
    params(("kind" = String, Path, description = "What they are")),
    request_body = ClaimRequest, responses((status = 200, body = Claimed), (status = "default", body = Problem))
)]
pub(super) async fn claim(mut call: Call) -> Result<Response, Error> {
    let (caller, kind) = (call.caller(Role::Write)?, kind(&call)?);
    let mut request: ClaimRequest = call.read().await?;
    request.session = call.session(request.session)?;
    request.request_id = call.request_id(request.request_id)?;
    call.ok(&call.service().claim_works(&caller, &kind, request).await?)
}

/// One resource.
#[utoipa::path(
    get, path = "/v1/resources/{kind}/{id}", tag = "resources",
    params(("kind" = String, Path, description = "What it is"), ("id" = String, Path, description = "Which of them")),
    responses((status = 200, body = ResourceView), (status = "default", body = Problem))
)]
pub(super) async fn one(call: Call) -> Result<Response, Error> {
    let (_, name) = resource(&call, Role::Read)?;
    call.no_query()?;
    call.ok(&call.service().resource(&name).await?)
}

/// The resource with the id `claim`.
#[utoipa::path(
    get, path = "/v1/resources/{kind}/claim", tag = "resources",
    params(("kind" = String, Path, description = "What it is")),
    responses((status = 200, body = ResourceView), (status = "default", body = Problem))
)]
pub(super) async fn called_claim(call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Read)?;
    let name = covered(&call, &caller, "claim".to_owned())?;
    call.no_query()?;
    call.ok(&call.service().resource(&name).await?)
}

/// A page of the resources that the key covers.
#[utoipa::path(
    get, path = "/v1/resources/{kind}", tag = "resources",
    params(("kind" = String, Path, description = "What they are"), ResourcesQuery),
    responses((status = 200, body = Resources), (status = "default", body = Problem))
)]
pub(super) async fn list(call: Call) -> Result<Response, Error> {
    let (caller, kind) = (call.caller(Role::Read)?, kind(&call)?);
    let query: ResourcesQuery = call.query()?;
    call.ok(&call.service().resources(&caller, &kind, query).await?)
}

/// A page of the kinds that have resources.
#[utoipa::path(
    get, path = "/v1/resources", tag = "resources", params(TablesQuery),
    responses((status = 200, body = ResourceKinds), (status = "default", body = Problem))
)]
pub(super) async fn kinds(call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Read)?;
    call.ok(&call.service().resource_kinds(&caller, call.query()?).await?)
}

/// The kind in the path.
fn kind(call: &Call) -> Result<TableName, Error> {
    let kind = TableName::new(call.name(0, "kind")?).map_err(|why| Error::text("kind", &why))?;
    TableName::of_resources(&kind).map_err(|why| Error::text("kind", &why))?;
    Ok(kind)
}

/// The resource in the path, if the key covers it.
fn resource(call: &Call, role: Role) -> Result<(Arc<Identity>, Name), Error> {
    let caller = call.caller(role)?;
    let name = covered(call, &caller, call.name(1, "id")?)?;
    Ok((caller, name))
}

fn covered(call: &Call, caller: &Identity, id: String) -> Result<Name, Error> {
    let id = RowKey::new(id).map_err(|why| Error::text("id", &why))?;
    let name = Name::new(kind(call)?, id).map_err(|why| Error::text("id", &why))?;
    caller.must_cover(name.to_string())?;
    Ok(name)
}
