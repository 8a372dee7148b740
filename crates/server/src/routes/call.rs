//! A request on its way to its handler.

use std::ops::Range;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use http::request::Parts;
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_api::BadReason;
use tenure_core::{LockName, RequestId, Role, SessionHandle, Token};
use tenure_service::Service;

use super::reply::{self, Format};
use crate::app::App;
use crate::body;
use crate::doubledutch::query::redact;
use crate::error::{self, Error};
use crate::identity::{Identity, NotIdentified, Peer};
use crate::logging;
use crate::request_kind::RequestKind;

const IDEMPOTENCY_KEY: &str = "idempotency-key";
const TENURE_INDEPENDENT: &str = "tenure-independent";
const TENURE_SESSION: &str = "tenure-session";
const TENURE_TOKEN: &str = "tenure-token";

/// Where the names of a route are in a path, still encoded. A route has at most two.
pub(super) type Names = [Range<usize>; 2];

/// A request whose route is known.
pub(super) struct Call {
    pub(super) app: App,
    pub(super) service_of_key: Option<Box<Service>>,
    pub(super) peer: Peer,
    pub(super) parts: Parts,
    pub(super) kind: RequestKind,
    /// The names in the path.
    pub(super) names: Names,
    /// In a mutex so that a call can be shared between threads, which a body cannot; it is never locked.
    pub(super) body: Mutex<Body>,
    pub(super) format: Format,
}

impl Call {
    pub(super) fn service(&self) -> &Service {
        self.service_of_key.as_deref().unwrap_or(&self.app.service)
    }

    /// The key of the request, unless that is above its rate.
    pub(super) fn identify(&self) -> Result<Arc<Identity>, NotIdentified> {
        let identity = self.app.keys.identify(&self.parts.headers, &self.peer)?;
        if self.kind.is_charged() {
            self.app.keys.charge(&identity.name, 1)?;
        }
        Ok(identity)
    }

    /// The key of the request, if it has this role. An operator's request for a change is logged.
    pub(super) fn caller(&self, role: Role) -> Result<Arc<Identity>, Error> {
        let identity = self.identify()?;
        identity.require(role)?;
        if role == Role::Operator && !self.parts.method.is_safe() {
            self.log_action(&identity)?;
        }
        Ok(identity)
    }

    /// Logs an operator's request before it is executed, because this server may never observe its effect. Rejects a
    /// request that the log has no room for.
    pub(super) fn log_action(&self, operator: &Identity) -> Result<(), Error> {
        if !logging::has_room_for_action() {
            let (limit, max) = ("log_backlog", logging::ACTION_BACKLOG_MAX as u64);
            self.app.metrics.limit_hit(limit, max);
            let mut error = error::overloaded(limit, max);
            let detail = "the action was not executed, because it cannot be logged: nothing reads the server's \
                standard error";
            error.detail = Some(detail.to_owned());
            return Err(error);
        }
        tracing::warn!(
            event = "operator_request",
            method = self.parts.method.as_str(),
            path = redact(&self.parts.uri),
            by = operator.name.as_str(),
            address = self.peer.address.map(tracing::field::display),
        );
        Ok(())
    }

    /// The key of the request and the lock in its path, if the key covers it.
    pub(super) fn lock(&self, role: Role) -> Result<(Arc<Identity>, LockName), Error> {
        let caller = self.caller(role)?;
        let name = LockName::new(self.name(0, "name")?);
        let name = name.map_err(|why| Error::text("name", &why))?;
        caller.must_cover(&name)?;
        Ok((caller, name))
    }

    /// A name in the path, decoded. An error calls it `field`.
    pub(super) fn name(&self, index: usize, field: &str) -> Result<String, Error> {
        let encoded = &self.parts.uri.path()[self.names[index].clone()];
        let decoded = body::decoded(encoded);
        decoded.map_err(|why| Error::field(field, BadReason::Encoding, why))
    }

    /// The body.
    pub(super) async fn read<T: DeserializeOwned>(&mut self) -> Result<T, Error> {
        body::no_query(self.parts.uri.query())?;
        body::read(&self.parts.headers, std::mem::take(self.body.get_mut())).await
    }

    /// The query string.
    pub(super) fn query<T: DeserializeOwned>(&self) -> Result<T, Error> {
        body::query(self.parts.uri.query())
    }

    /// An error if there is a query string.
    pub(super) fn no_query(&self) -> Result<(), Error> {
        body::no_query(self.parts.uri.query())
    }

    /// The session that the request acts for: in a field of its body or in a header, which must not contradict each other.
    pub(super) fn session(
        &self,
        field: Option<SessionHandle>,
    ) -> Result<Option<SessionHandle>, Error> {
        let Some(text) = header(&self.parts.headers, TENURE_SESSION)? else { return Ok(field) };
        let handle: SessionHandle = text.parse().map_err(|_| {
            Error::field(
                TENURE_SESSION,
                BadReason::Syntax,
                "the `tenure-session` header must be a session ID with its secret, `s-….secret`",
            )
        })?;
        match field {
            Some(field) if field != handle => Err(Error::exclusive("session", TENURE_SESSION)),
            _ => Ok(Some(handle)),
        }
    }

    /// The token that the client knows its grant by.
    pub(super) fn token(&self) -> Result<Option<Token>, Error> {
        let invalid = |_| {
            Error::field(
                TENURE_TOKEN,
                BadReason::Syntax,
                "the `tenure-token` header must be a fencing token, which is a whole number",
            )
        };
        let text = header(&self.parts.headers, TENURE_TOKEN)?;
        text.map(|text| text.parse().map(Token::new).map_err(invalid)).transpose()
    }

    /// Whether the entries for each lock count as a request of their own.
    pub(super) fn has_independent_entries(&self) -> Result<bool, Error> {
        let invalid = |_| {
            Error::field(
                TENURE_INDEPENDENT,
                BadReason::Syntax,
                "the `tenure-independent` header must be `true` or `false`",
            )
        };
        let text = header(&self.parts.headers, TENURE_INDEPENDENT)?;
        text.map_or(Ok(false), |text| text.parse().map_err(invalid))
    }

    /// The request's id: in a field of its body or in the header `Idempotency-Key`, quoted or bare.
    pub(super) fn request_id(&self, field: Option<RequestId>) -> Result<Option<RequestId>, Error> {
        let Some(text) = header(&self.parts.headers, IDEMPOTENCY_KEY)? else { return Ok(field) };
        let bare = match text.strip_prefix('"') {
            Some(quoted) => quoted.strip_suffix('"').filter(|bare| !bare.contains(['"', '\\'])),
            None => Some(text),
        };
        let bare = bare.ok_or_else(|| {
            Error::field(
                IDEMPOTENCY_KEY,
                BadReason::Syntax,
                "the `idempotency-key` header has an unmatched \
                quotation mark, or a backslash within quotes",
            )
        })?;
        let id = RequestId::new(bare).map_err(|why| Error::text(IDEMPOTENCY_KEY, &why))?;
        match field {
            Some(field) if field != id => Err(Error::exclusive("request_id", IDEMPOTENCY_KEY)),
            _ => Ok(Some(id)),
        }
    }

    /// A response with status 200.
    pub(super) fn ok<T: Serialize>(&self, body: &T) -> Result<Response, Error> {
        Ok(reply::success(StatusCode::OK, self.format, body))
    }

    /// A response with status 201, for something new.
    pub(super) fn created<T: Serialize>(&self, body: &T) -> Response {
        reply::success(StatusCode::CREATED, self.format, body)
    }
}

/// The one value of a header field.
pub(super) fn header<'a>(
    headers: &'a HeaderMap,
    name: &'static str,
) -> Result<Option<&'a str>, Error> {
    let mut values = headers.get_all(name).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(Error::field(
            name,
            BadReason::Duplicate,
            format!("the `{name}` header must be sent only once"),
        ));
    }
    let text = std::str::from_utf8(value.as_bytes());
    text.map(Some).map_err(|_| {
        Error::field(name, BadReason::Encoding, format!("the `{name}` header must be UTF-8"))
    })
}
