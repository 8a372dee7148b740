//! Tables and rows. The condition of a write is in the headers, as HTTP has it.

use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use tenure_api::{
    BadReason, IdsRequest, IdsTaken, Problem, PutRowQuery, RowKeys, RowWritten, Rows, RowsQuery,
    TableDropped, TableMade, TableSeen, Tables, TablesQuery,
};
use tenure_core::{Condition, Put, Revision, Role, RowKey, RowName, TableName, Topic};

use super::call::{self, Call};
use super::reply::{self, JSON};
use crate::body;
use crate::error::{self, Error};
use crate::identity::Identity;

const IF_MATCH: &str = "if-match";
const IF_NONE_MATCH: &str = "if-none-match";
const TENURE_BOUND: &str = "tenure-bound";
const TENURE_SESSION: &str = "tenure-session";
const TENURE_TOPIC: &str = "tenure-topic";

/// A page of the tables that the key covers as a whole.
#[utoipa::path(
    get, path = "/v1/tables", tag = "tables", params(TablesQuery),
    responses((status = 200, body = Tables), (status = "default", body = Problem))
)]
pub(super) async fn list(call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Read)?;
    let query: TablesQuery = call.query()?;
    call.ok(&call.service().tables(&caller, query).await?)
}

/// One table.
#[utoipa::path(
    get, path = "/v1/tables/{table}", tag = "tables", params(("table" = String, Path, description = "The table")),
    responses((status = 200, body = TableSeen), (status = "default", body = Problem))
)]
pub(super) async fn one(call: Call) -> Result<Response, Error> {
    let (_, table) = whole_table(&call, Role::Read)?;
    call.no_query()?;
    call.ok(&call.service().table(&table).await?)
}

/// Creates a table. The first row of a table creates it as well.
#[utoipa::path(
    put, path = "/v1/tables/{table}", tag = "tables", params(("table" = String, Path, description = "The table")),
    responses((status = 200, body = TableMade), (status = 201, body = TableMade), (status = "default", body = Problem))
)]
pub(super) async fn make(call: Call) -> Result<Response, Error> {
    let (caller, table) = whole_table(&call, Role::Write)?;
    call.no_query()?;
    reject_condition(&call.parts.headers)?;
    let is_new = call.service().create_table(&caller, table.clone()).await?;
    let made = TableMade::builder().table(table).build();
    if is_new { Ok(call.created(&made)) } else { call.ok(&made) }
}

/// Deletes a table and its rows.
#[utoipa::path(
    delete, path = "/v1/tables/{table}", tag = "tables", params(("table" = String, Path, description = "The table")),
    responses((status = 200, body = TableDropped), (status = "default", body = Problem))
)]
pub(super) async fn drop_table(call: Call) -> Result<Response, Error> {
    let (caller, table) = whole_table(&call, Role::Write)?;
    call.no_query()?;
    reject_condition(&call.parts.headers)?;
    call.ok(&call.service().drop_table(&caller, table).await?)
}

/// Takes ids of a table that no other client gets.
#[utoipa::path(
    post, path = "/v1/tables/{table}/ids", tag = "tables", params(("table" = String, Path, description = "The table")),
    request_body = IdsRequest, responses((status = 200, body = IdsTaken), (status = "default", body = Problem))
)]
pub(super) async fn ids(mut call: Call) -> Result<Response, Error> {
    let (caller, table) = whole_table(&call, Role::Write)?;
    let mut request: IdsRequest = call.read().await?;
    request.request_id = call.request_id(request.request_id)?;
    call.ok(&call.service().take_ids(&caller, table, request).await?)
}

/// A page of the rows that the key covers.
#[utoipa::path(
    get, path = "/v1/tables/{table}/rows", tag = "tables",
    params(("table" = String, Path, description = "The table"), RowsQuery),
    responses((status = 200, body = Rows), (status = "default", body = Problem))
)]
pub(super) async fn rows(call: Call) -> Result<Response, Error> {
    let (caller, table) = (call.caller(Role::Read)?, table_name(&call)?);
    let query: RowsQuery = call.query()?;
    call.ok(&call.service().rows(&caller, &table, query).await?)
}

/// A page of the keys of rows that the API key covers.
#[utoipa::path(
    get, path = "/v1/tables/{table}/keys", tag = "tables",
    params(("table" = String, Path, description = "The table"), RowsQuery),
    responses((status = 200, body = RowKeys), (status = "default", body = Problem))
)]
pub(super) async fn keys(call: Call) -> Result<Response, Error> {
    let (caller, table) = (call.caller(Role::Read)?, table_name(&call)?);
    let query: RowsQuery = call.query()?;
    call.ok(&call.service().row_keys(&caller, &table, query).await?)
}

/// One row: its value is the body, everything else is in the headers.
#[utoipa::path(
    get, path = "/v1/tables/{table}/rows/{key}", tag = "tables",
    params(("table" = String, Path, description = "The table"), ("key" = String, Path, description = "The row"),
        ("If-None-Match" = Option<String>, Header, description = "A revision in quotes: 304 if the row still has it")),
    responses(
        (status = 200, body = serde_json::Value, headers(
            ("Tenure-Topic" = String, description = "What the row is about, if it has a topic"),
            ("Tenure-Bound" = String, description = "The session it ends with, if there is one"))),
        (status = 304), (status = "default", body = Problem))
)]
pub(super) async fn get(call: Call) -> Result<Response, Error> {
    let (_, name) = row(&call, Role::Read)?;
    call.no_query()?;
    let known = call::header(&call.parts.headers, IF_NONE_MATCH)?;
    let found = call.service().row(&name).await?;
    let is_known = known.is_some_and(|tags| matches_tag(found.revision, tags));
    let body = if is_known { String::new() } else { found.value.as_str().to_owned() };
    let mut response = reply::typed(JSON, Body::from(body));
    if is_known {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    }
    let headers = response.headers_mut();
    headers.insert(header::ETAG, tag(found.revision));
    // A topic is UTF-8 without control characters, which a header may contain.
    let topic =
        found.topic.and_then(|topic| HeaderValue::from_bytes(topic.as_str().as_bytes()).ok());
    topic.and_then(|topic| headers.insert(TENURE_TOPIC, topic));
    let bound = found.session.and_then(|id| HeaderValue::from_str(&id.to_string()).ok());
    bound.and_then(|id| headers.insert(TENURE_BOUND, id));
    Ok(response)
}

/// Writes a row, if what is there meets the condition in the headers.
#[utoipa::path(
    put, path = "/v1/tables/{table}/rows/{key}", tag = "tables",
    params(("table" = String, Path, description = "The table"), ("key" = String, Path, description = "The row"),
        PutRowQuery,
        ("If-None-Match" = Option<String>, Header, description = "`*`: create the row"),
        ("If-Match" = Option<String>, Header, description = "`*`: replace the row; a revision in quotes: if it still has that"),
        ("Tenure-Topic" = Option<String>, Header, description = "What the row is about"),
        ("Tenure-Session" = Option<String>, Header, description = "With `bound=true`: the session it ends with")),
    request_body = serde_json::Value,
    responses((status = 200, body = RowWritten), (status = 201, body = RowWritten), (status = "default", body = Problem))
)]
pub(super) async fn put(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = row(&call, Role::Write)?;
    let condition = condition(&call.parts.headers)?;
    let query: PutRowQuery = call.query()?;
    let topic = topic(&call.parts.headers, query.topic)?;
    let session = match query.bound {
        Some(true) => Some(call.session(None)?.ok_or_else(|| Error::missing(TENURE_SESSION))?),
        Some(false) => {
            let detail = "`bound` cannot be false: to detach a row from its session, delete it and create it again";
            return Err(Error::field("bound", BadReason::Range, detail));
        }
        None => None,
    };
    let value = body::value(&call.parts.headers, std::mem::take(call.body.get_mut())).await?;
    let (put, id) = (Put::Value { value, topic, session }, call.request_id(None)?);
    let written = call.service().write_row(&caller, name, condition, put, id).await?;
    written_with_tag(&call, written)
}

/// Deletes a row, if it meets the condition in the header.
#[utoipa::path(
    delete, path = "/v1/tables/{table}/rows/{key}", tag = "tables",
    params(("table" = String, Path, description = "The table"), ("key" = String, Path, description = "The row"),
        ("If-Match" = String, Header, description = "`*`, or a revision in quotes")),
    responses((status = 200, body = RowWritten), (status = "default", body = Problem))
)]
pub(super) async fn delete(call: Call) -> Result<Response, Error> {
    let (caller, name) = row(&call, Role::Write)?;
    call.no_query()?;
    let condition = condition(&call.parts.headers)?;
    if condition == Condition::Absent {
        let detail = "only an existing row can be deleted: send `If-Match`";
        return Err(Error::field(IF_NONE_MATCH, BadReason::Range, detail));
    }
    let id = call.request_id(None)?;
    let deleted = call.service().write_row(&caller, name, condition, Put::Nothing, id).await?;
    call.ok(&RowWritten::builder().revision(deleted.revision.0).build())
}

/// The response to a write, with the row's new revision in its `ETag`.
pub(super) fn written_with_tag(
    call: &Call,
    written: tenure_core::RowWritten,
) -> Result<Response, Error> {
    let body = RowWritten::builder().revision(written.revision.0).build();
    let mut response = if written.created { call.created(&body) } else { call.ok(&body)? };
    response.headers_mut().insert(header::ETAG, tag(written.revision));
    Ok(response)
}

/// The table in the path.
pub(super) fn table_name(call: &Call) -> Result<TableName, Error> {
    TableName::new(call.name(0, "table")?).map_err(|why| Error::text("table", &why))
}

/// The table in the path, if the key covers all of it.
fn whole_table(call: &Call, role: Role) -> Result<(Arc<Identity>, TableName), Error> {
    let caller = call.caller(role)?;
    let table = table_name(call)?;
    caller.must_cover(format!("{table}/"))?;
    Ok((caller, table))
}

/// The row in the path, if the key covers it.
fn row(call: &Call, role: Role) -> Result<(Arc<Identity>, RowName), Error> {
    let caller = call.caller(role)?;
    let key = RowKey::new(call.name(1, "key")?).map_err(|why| Error::text("key", &why))?;
    let name = RowName::new(table_name(call)?, key).map_err(|why| Error::text("key", &why))?;
    caller.must_cover(name.to_string())?;
    Ok((caller, name))
}

/// An error for a condition on a whole table. Such a request is for a row whose key contains `/../`, which a proxy
/// resolved: it must not delete the table.
fn reject_condition(headers: &HeaderMap) -> Result<(), Error> {
    match [IF_MATCH, IF_NONE_MATCH].into_iter().find(|name| headers.contains_key(*name)) {
        None => Ok(()),
        Some(name) => {
            let detail = "a request to delete a table must have no condition; to delete a row, percent-encode the \
                slashes in its key";
            Err(Error::field(name, BadReason::Unknown, detail))
        }
    }
}

/// The condition of a write.
pub(super) fn condition(headers: &HeaderMap) -> Result<Condition, Error> {
    match (call::header(headers, IF_MATCH)?, call::header(headers, IF_NONE_MATCH)?) {
        (None, None) => Err(error::condition_required()),
        (Some(_), Some(_)) => Err(Error::exclusive(IF_MATCH, IF_NONE_MATCH)),
        (None, Some("*")) => Ok(Condition::Absent),
        (None, Some(_)) => {
            let detail = "`if-none-match` must be `*` in a write, which then creates; to require a revision, send \
                `If-Match`";
            Err(Error::field(IF_NONE_MATCH, BadReason::Range, detail))
        }
        (Some("*"), None) => Ok(Condition::Present),
        (Some(tag), None) => revision(IF_MATCH, tag).map(Condition::At),
    }
}

/// The revision of an `ETag`: one number in quotation marks.
fn revision(field: &str, tag: &str) -> Result<Revision, Error> {
    let digits = tag.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let number = digits.filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()));
    number.and_then(|digits| digits.parse().ok()).map(Revision).ok_or_else(|| {
        let detail = match tag.starts_with("W/") {
            true => "the ETag in the condition is weak, because a proxy has compressed the response: remove `W/`",
            false => "the condition must be one revision in quotation marks, such as \"17\"",
        };
        Error::field(field, BadReason::Syntax, detail)
    })
}

/// Whether one of the tags in `If-None-Match` is of this revision. Caches send several, and proxies make them weak
/// (RFC 9110, 13.1.2).
fn matches_tag(revision: Revision, tags: &str) -> bool {
    let own = tag(revision);
    let mut tags = tags.split(',').map(str::trim);
    tags.any(|tag| tag == "*" || own == tag.strip_prefix("W/").unwrap_or(tag))
}

/// The `ETag` of a revision.
pub(super) fn tag(revision: Revision) -> HeaderValue {
    HeaderValue::from_str(&format!("\"{}\"", revision.0)).expect("quotes and digits are a header")
}

/// The topic in the header or the query, which must not contradict each other.
fn topic(headers: &HeaderMap, query: Option<Topic>) -> Result<Option<Topic>, Error> {
    let Some(text) = call::header(headers, TENURE_TOPIC)? else { return Ok(query) };
    let topic = Topic::new(text).map_err(|why| Error::text(TENURE_TOPIC, &why))?;
    match query {
        Some(query) if query != topic => Err(Error::exclusive("topic", TENURE_TOPIC)),
        _ => Ok(Some(topic)),
    }
}
