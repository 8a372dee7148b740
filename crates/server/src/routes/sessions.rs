//! Sessions: the liveness of clients, their waiters, and the notices of losses.

use std::collections::HashMap;
use std::sync::Arc;

use axum::response::Response;
use http::{HeaderValue, header};
use tenure_api::{
    AcquireRequest, AcquireResults, BadReason, CompareRequest, Comparison, EndSessionRequest,
    KeepAliveRequest, KeptAlive, LostEvent, OpenSessionRequest, Problem, RawSessionAcquireRequest,
    ReleaseResults, SessionAcquireRequest, SessionEnded, SessionEventsQuery, SessionOpened,
    SessionReleaseRequest, SessionUpdates, SessionView, SessionWaitRequest, Sessions,
    SessionsQuery,
};
use tenure_core::{Change, LockName, Refusal, Role, SessionHandle, SessionId};
use tenure_service::{Backend, Cursor, SessionEvent, SlowEntries};

use super::call::Call;
use super::changes::start_cursor;
use crate::body;
use crate::error::Error;
use crate::identity::{Identity, NotIdentified};
use crate::stream::{self, EventSource, Events};

/// Opens a session.
#[utoipa::path(
    post, path = "/v1/sessions", tag = "sessions", request_body = OpenSessionRequest,
    responses((status = 201, body = SessionOpened), (status = "default", body = Problem))
)]
pub(super) async fn open(mut call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Lock)?;
    let mut request: OpenSessionRequest = call.read().await?;
    request.request_id = call.request_id(request.request_id)?;
    let opened = call.service().open_session(&caller, request).await?;
    call.app.opened_sessions.add(&caller, &opened);
    let mut response = call.created(&opened);
    if let Ok(location) = HeaderValue::from_str(&format!("/v1/sessions/{}", opened.id)) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    Ok(response)
}

/// Keeps a session alive.
#[utoipa::path(
    post, path = "/v1/sessions/{id}/keepalive", tag = "sessions",
    params(("id" = String, Path, description = "The session")), request_body = KeepAliveRequest,
    responses((status = 200, body = KeptAlive), (status = "default", body = Problem))
)]
pub(super) async fn keep_alive(mut call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Lock)?;
    let id = session_id(&call)?;
    let request: KeepAliveRequest = call.read().await?;
    let session = own_session(&call, id, request.session)?;
    call.ok(&call.service().keep_alive(&caller, session).await?)
}

/// Compares the open requests of a session's client with those that are stored, and so finds lost writes.
#[utoipa::path(
    post, path = "/v1/sessions/{id}/compare", tag = "sessions",
    params(("id" = String, Path, description = "The session")), request_body = CompareRequest,
    responses((status = 200, body = Comparison), (status = "default", body = Problem))
)]
pub(super) async fn compare(mut call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Lock)?;
    let id = session_id(&call)?;
    let mut request: CompareRequest = call.read().await?;
    request.session = Some(own_session(&call, id, request.session)?);
    call.ok(&call.service().compare(&caller, request).await?)
}

/// Acquires locks for several callers of a session. Requests that must wait join their queues, in order.
#[utoipa::path(
    post, path = "/v1/sessions/{id}/acquire", tag = "sessions",
    params(("id" = String, Path, description = "The session"),
        ("Tenure-Independent" = Option<bool>, Header,
            description = "A slow lock does not delay the other results, and each lock counts in the key's rate")),
    request_body = SessionAcquireRequest,
    responses((status = 200, body = AcquireResults), (status = "default", body = Problem))
)]
pub(super) async fn acquire_in_session(mut call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Lock)?;
    let id = session_id(&call)?;
    let request: RawSessionAcquireRequest = call.read().await?;
    let session = own_session(&call, id, request.session)?;
    let requests = request.requests.into_iter().map(|entry| body::json(entry.get().as_bytes()));
    let is_independent = call.has_independent_entries()?;
    let mut rate = (is_independent && call.app.keys.has_rate(&caller.name))
        .then(|| RateOfEntries { call: &call, caller: &caller, charged: HashMap::new() });
    let requests = requests.map(|request| match &mut rate {
        Some(rate) => rate.admit(request?),
        None => request,
    });
    let slow = if is_independent { SlowEntries::Report } else { SlowEntries::Await };
    call.ok(&call.service().acquire_each(&caller, session, requests, slow).await?)
}

/// Counts the entries for each lock as one request against the rate of a key.
struct RateOfEntries<'a> {
    call: &'a Call,
    caller: &'a Identity,
    /// By the first lock. Its entries are admitted or refused together, which keeps their order.
    charged: HashMap<Option<LockName>, Result<(), Error>>,
}

impl RateOfEntries<'_> {
    fn admit(&mut self, request: AcquireRequest) -> Result<AcquireRequest, Error> {
        let listed = request.locks.iter().flatten().map(|lock| &lock.name);
        let name = request.name.iter().chain(listed).next().cloned();
        // The request itself was charged for its first lock.
        let is_first = self.charged.is_empty();
        let verdict = self.charged.entry(name).or_insert_with(|| {
            if !is_first {
                self.call.app.keys.charge(&self.caller.name, 1).map_err(NotIdentified::from)?;
            }
            Ok(())
        });
        verdict.clone().map(|()| request)
    }
}

/// Releases grants and cancels requests for several callers of a session.
#[utoipa::path(
    post, path = "/v1/sessions/{id}/release", tag = "sessions",
    params(("id" = String, Path, description = "The session")), request_body = SessionReleaseRequest,
    responses((status = 200, body = ReleaseResults), (status = "default", body = Problem))
)]
pub(super) async fn release_in_session(mut call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Lock)?;
    let id = session_id(&call)?;
    let request: SessionReleaseRequest = call.read().await?;
    let session = own_session(&call, id, request.session)?;
    let requests = request.requests.into_iter().map(|entry| body::json(entry.get().as_bytes()));
    call.ok(&call.service().release_each(&caller, session, requests, request.superseded).await?)
}

/// Waits until requests of a session are granted or have ended, or its grants are lost or recalled.
#[utoipa::path(
    post, path = "/v1/sessions/{id}/wait", tag = "sessions",
    params(("id" = String, Path, description = "The session")), request_body = SessionWaitRequest,
    responses((status = 200, body = SessionUpdates), (status = "default", body = Problem))
)]
pub(super) async fn wait_in_session(mut call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Lock)?;
    let id = session_id(&call)?;
    let mut request: SessionWaitRequest = call.read().await?;
    request.session = Some(own_session(&call, id, request.session)?);
    call.ok(&call.service().wait_in_session(&caller, request).await?)
}

/// Ends a session: its own client, or an operator with a reason.
#[utoipa::path(
    post, path = "/v1/sessions/{id}/end", tag = "sessions", params(("id" = String, Path, description = "The session")),
    request_body = EndSessionRequest, responses((status = 200, body = SessionEnded), (status = "default", body = Problem))
)]
pub(super) async fn end(mut call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Lock)?;
    let id = session_id(&call)?;
    let mut request: EndSessionRequest = call.read().await?;
    request.session = call.session(request.session)?;
    if request.session.is_some() && request.reason.is_none() {
        own_session(&call, id, request.session)?;
    }
    if request.reason.is_some() && caller.may(Role::Operator) {
        call.log_action(&caller)?;
    }
    call.ok(&call.service().end_session(&caller, id, request).await?)
}

/// A page of sessions by id. A key with prefixes sees its own and those that hold or wait for locks that it covers.
#[utoipa::path(
    get, path = "/v1/sessions", tag = "sessions", params(SessionsQuery),
    responses((status = 200, body = Sessions), (status = "default", body = Problem))
)]
pub(super) async fn list(call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Read)?;
    let query: SessionsQuery = call.query()?;
    call.ok(&call.service().sessions(&caller, query).await?)
}

/// One session.
#[utoipa::path(
    get, path = "/v1/sessions/{id}", tag = "sessions", params(("id" = String, Path, description = "The session")),
    responses((status = 200, body = SessionView), (status = "default", body = Problem))
)]
pub(super) async fn one(call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Read)?;
    let id = session_id(&call)?;
    call.no_query()?;
    call.ok(&call.service().session(&caller, id).await?)
}

/// A stream that notifies a session's client of lost and recalled grants.
#[utoipa::path(
    get, path = "/v1/sessions/{id}/events", tag = "sessions",
    params(("id" = String, Path, description = "The session"),
        ("Tenure-Session" = String, Header, description = "Its handle"), SessionEventsQuery),
    responses((status = 200, description = "A stream of `lost`, `recalled` and `ended`", body = LostEvent,
            content_type = "text/event-stream"),
        (status = "default", body = Problem))
)]
pub(super) async fn events(call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Lock)?;
    let id = session_id(&call)?;
    let query: SessionEventsQuery = call.query()?;
    let session = own_session(&call, id, None)?;
    let after = start_cursor(&call, query.after.as_deref()).await?;
    // The subscription begins before the session is read, so that its end cannot fall between the two.
    let from = after.unwrap_or_else(|| call.app.backend.cursor());
    let changes = call.app.backend.session_changes(id.into(), from.clone());
    let known = call.app.backend.verify_session(&session).await?;
    known.map_err(|end| Error::refusal(Refusal::SessionEnded(end), &caller))?;
    let backend = call.app.backend.clone();
    stream::response(call.app, caller, changes, from, SessionEvents { backend, id })
}

/// The events of one session.
struct SessionEvents {
    backend: Arc<dyn Backend>,
    id: SessionId,
}

impl EventSource for SessionEvents {
    const HAS_ALL_CHANGES: bool = false;

    async fn add(&mut self, at: &Cursor, change: &Change, events: &mut Events) -> bool {
        match self.backend.session_event(self.id, change).await {
            None => {}
            Some(SessionEvent::Lost(lost)) => events.push("lost", at, &lost),
            Some(SessionEvent::Recalled(recalled)) => events.push("recalled", at, &recalled),
            Some(SessionEvent::Ended(ended)) => {
                events.push("ended", at, &ended);
                return false;
            }
        }
        true
    }
}

fn session_id(call: &Call) -> Result<SessionId, Error> {
    call.name(0, "id")?.parse().map_err(|_| {
        let detail = "the session ID in the URL must be `s-` followed by letters or digits, without the secret";
        Error::field("id", BadReason::Syntax, detail)
    })
}

/// The handle of the session in the path.
fn own_session(
    call: &Call,
    id: SessionId,
    field: Option<SessionHandle>,
) -> Result<SessionHandle, Error> {
    let session = call.session(field)?.ok_or_else(|| Error::missing("session"))?;
    if session.id == id {
        return Ok(session);
    }
    let detail = "the session secret belongs to another session than the ID in the URL";
    Err(Error::field("session", BadReason::Range, detail))
}
