//! Consumers: readers of changes whose positions are stored on the server.

use std::sync::Arc;

use axum::response::Response;
use http::header;
use tenure_api::{ConsumerRequest, ConsumerSeen, Consumers, ConsumersQuery, Problem, RowWritten};
use tenure_core::{Revision, Role, RowKey};

use super::call::Call;
use super::tables;
use crate::error::Error;
use crate::identity::Identity;

/// The position up to which a consumer has processed all changes.
#[utoipa::path(
    get, path = "/v1/consumers/{name}", tag = "changes", params(("name" = String, Path, description = "The consumer")),
    responses((status = 200, body = ConsumerSeen), (status = "default", body = Problem))
)]
pub(super) async fn get(call: Call) -> Result<Response, Error> {
    let (_, name) = consumer(&call)?;
    call.no_query()?;
    let seen = call.service().consumer(name).await?;
    let mut response = call.ok(&seen)?;
    response.headers_mut().insert(header::ETAG, tables::tag(Revision(seen.revision)));
    Ok(response)
}

/// Stores a consumer's position. The condition keeps a late retry, or a program that was replaced, from moving it back.
#[utoipa::path(
    put, path = "/v1/consumers/{name}", tag = "changes",
    params(("name" = String, Path, description = "The consumer"),
        ("If-None-Match" = Option<String>, Header, description = "`*`: a new consumer"),
        ("If-Match" = Option<String>, Header, description = "A revision in quotes: if it still has that; `*`: whatever it has")),
    request_body = ConsumerRequest,
    responses((status = 200, body = RowWritten), (status = 201, body = RowWritten), (status = "default", body = Problem))
)]
pub(super) async fn put(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = consumer(&call)?;
    let condition = tables::condition(&call.parts.headers)?;
    let body: ConsumerRequest = call.read().await?;
    let id = call.request_id(None)?;
    let written = call.service().put_consumer(&caller, name, condition, body, id).await?;
    tables::written_with_tag(&call, written)
}

/// Deletes a consumer's position.
#[utoipa::path(
    delete, path = "/v1/consumers/{name}", tag = "changes",
    params(("name" = String, Path, description = "The consumer"),
        ("If-Match" = String, Header, description = "`*`, or a revision in quotes")),
    responses((status = 200, body = RowWritten), (status = "default", body = Problem))
)]
pub(super) async fn delete(call: Call) -> Result<Response, Error> {
    let (caller, name) = consumer(&call)?;
    call.no_query()?;
    let condition = tables::condition(&call.parts.headers)?;
    let id = call.request_id(None)?;
    let deleted = call.service().delete_consumer(&caller, name, condition, id).await?;
    call.ok(&RowWritten::builder().revision(deleted.revision.0).build())
}

/// A page of consumers, and how far each is behind.
#[utoipa::path(
    get, path = "/v1/consumers", tag = "changes", params(ConsumersQuery),
    responses((status = 200, body = Consumers), (status = "default", body = Problem))
)]
pub(super) async fn list(call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Read)?;
    call.ok(&call.service().consumers(&caller, call.query()?).await?)
}

/// The consumer in the path, if the key covers it. A key that may read changes may store its position.
fn consumer(call: &Call) -> Result<(Arc<Identity>, RowKey), Error> {
    let caller = call.caller(Role::Read)?;
    let name = RowKey::new(call.name(0, "name")?).map_err(|why| Error::text("name", &why))?;
    caller.must_cover(&name)?;
    Ok((caller, name))
}
