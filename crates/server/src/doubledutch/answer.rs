//! DoubleDutch's responses. Only this file knows their field names and status codes.

use std::time::Duration;

use axum::Json;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use serde::Serialize;
use tenure_api::Code;
use tenure_core::Lease;
use tenure_service::Error;

use crate::request_kind::RequestKind;

/// A response without the server's name.
#[derive(Debug)]
pub(super) struct Answer {
    status: StatusCode,
    body: Body,
    retry_after: Option<Duration>,
    allow: Option<&'static str>,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Body {
    Lock { lockname: String, sessiontoken: String, lockacquired: bool },
    Release { lockname: String, lockreleased: bool },
    Locks { status: &'static str, locks: Vec<Held> },
    Status { status: String },
    Error { error: String },
}

/// A lock in `/status`.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Held {
    pub(super) lockname: String,
    /// Empty if it is hidden.
    pub(super) sessiontoken: String,
    /// Seconds.
    pub(super) remaining: f64,
}

#[derive(Serialize)]
struct Signed<'a> {
    servername: &'a str,
    #[serde(flatten)]
    body: &'a Body,
}

impl Answer {
    pub(super) fn acquired(lockname: &str, token: &Lease) -> Self {
        let (lockname, sessiontoken) = (lockname.to_owned(), token.as_str().to_owned());
        Answer::new(StatusCode::OK, Body::Lock { lockname, sessiontoken, lockacquired: true })
    }

    /// The status is 200 here, too.
    pub(super) fn not_acquired(lockname: &str) -> Self {
        let (lockname, sessiontoken) = (lockname.to_owned(), String::new());
        Answer::new(StatusCode::OK, Body::Lock { lockname, sessiontoken, lockacquired: false })
    }

    pub(super) fn released(lockname: &str, lockreleased: bool) -> Self {
        let status = if lockreleased { StatusCode::OK } else { StatusCode::BAD_REQUEST };
        Answer::new(status, Body::Release { lockname: lockname.to_owned(), lockreleased })
    }

    pub(super) fn status(locks: Vec<Held>) -> Self {
        Answer::new(StatusCode::OK, Body::Locks { status: "ok", locks })
    }

    fn new(status: StatusCode, body: Body) -> Self {
        Answer { status, body, retry_after: None, allow: None }
    }

    /// The response with the server's name in its body and in its `Server` header.
    pub(super) fn signed(&self, servername: &str) -> Response {
        let mut response =
            (self.status, Json(Signed { servername, body: &self.body })).into_response();
        let headers = response.headers_mut();
        set_server_header(servername, headers);
        // A GET of these routes changes locks and returns secrets.
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if let Some(after) = self.retry_after {
            headers.insert(header::RETRY_AFTER, after.as_secs().max(1).into());
        }
        if let Some(methods) = self.allow {
            headers.insert(header::ALLOW, HeaderValue::from_static(methods));
        }
        response
    }
}

/// Puts the server's name into the `Server` header, as DoubleDutch did in every response, also for unknown routes. A
/// name that a header cannot contain is only in the bodies.
pub(crate) fn set_server_header(servername: &str, headers: &mut HeaderMap) {
    if let Ok(name) = HeaderValue::from_bytes(servername.as_bytes()) {
        headers.insert(header::SERVER, name);
    }
}

/// A route. `/status` has its errors in `status`, the others in `error`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Endpoint {
    GetLock,
    ReleaseLock,
    Status,
}

impl Endpoint {
    /// The route with this path.
    pub(crate) fn at(path: &str) -> Option<Self> {
        [Endpoint::GetLock, Endpoint::ReleaseLock, Endpoint::Status]
            .into_iter()
            .find(|route| route.path() == path)
    }

    pub(crate) fn kind(self) -> RequestKind {
        match self {
            Endpoint::GetLock => RequestKind::New,
            Endpoint::ReleaseLock => RequestKind::Essential,
            Endpoint::Status => RequestKind::Inspection,
        }
    }

    fn error(self, status: StatusCode, text: impl Into<String>) -> Answer {
        let text = text.into();
        let body = match self {
            Endpoint::Status => Body::Status { status: text },
            Endpoint::GetLock | Endpoint::ReleaseLock => Body::Error { error: text },
        };
        Answer::new(status, body)
    }

    /// A parameter is missing.
    pub(super) fn incomplete(self) -> Answer {
        let text = match self {
            Endpoint::GetLock => "no lockname supplied",
            Endpoint::ReleaseLock => "invalid params",
            Endpoint::Status => "no api key",
        };
        self.error(StatusCode::BAD_REQUEST, text)
    }

    /// The request has no API key. Each route has another response for that.
    pub(super) fn no_key(self) -> Answer {
        match self {
            Endpoint::GetLock => self.error(StatusCode::UNAUTHORIZED, "no api key supplied"),
            Endpoint::ReleaseLock | Endpoint::Status => self.incomplete(),
        }
    }

    /// The API key is not known, or may not do this.
    pub(super) fn wrong_key(self) -> Answer {
        let text = match self {
            Endpoint::GetLock => "invalid api key",
            Endpoint::ReleaseLock | Endpoint::Status => "invalid key",
        };
        self.error(StatusCode::UNAUTHORIZED, text)
    }

    /// The key is valid, but may not do this.
    pub(super) fn forbidden(self, why: impl ToString) -> Answer {
        self.error(StatusCode::FORBIDDEN, why.to_string())
    }

    /// A parameter is wrong.
    pub(super) fn bad(self, why: impl ToString) -> Answer {
        self.error(StatusCode::BAD_REQUEST, why.to_string())
    }

    /// The lock is of another kind, taken through `/v1`.
    pub(super) fn mismatch(self) -> Answer {
        self.error(StatusCode::CONFLICT, "lockname is in use as a semaphore")
    }

    /// A limit is reached.
    pub(super) fn limited(self, why: impl ToString, retry_after: Duration) -> Answer {
        let mut answer = self.error(StatusCode::TOO_MANY_REQUESTS, why.to_string());
        answer.retry_after = Some(retry_after);
        answer
    }

    /// The service could not carry out the request.
    pub(super) fn failed(self, error: &Error) -> Answer {
        match error.code {
            Code::Unavailable => {
                let reason = error.reason.as_deref().unwrap_or_default();
                let text = format!("unavailable: {reason}");
                let mut answer = self.error(StatusCode::SERVICE_UNAVAILABLE, text);
                answer.retry_after = Some(Duration::from_secs(1));
                answer
            }
            Code::Unknown => {
                self.error(StatusCode::GATEWAY_TIMEOUT, "unknown: it may have happened")
            }
            Code::Unauthenticated => self.wrong_key(),
            _ => self.bug(),
        }
    }

    /// The rules refused the request for a reason that these routes do not have.
    pub(super) fn bug(self) -> Answer {
        self.error(StatusCode::INTERNAL_SERVER_ERROR, "bug")
    }

    /// The method is not one of this route's.
    pub(super) fn wrong_method(self) -> Answer {
        let mut answer = self.error(StatusCode::METHOD_NOT_ALLOWED, "method not allowed");
        answer.allow = Some(self.methods());
        answer
    }

    /// Its methods. A HEAD of `/getlock` would acquire the lock and lose its token, so it is not allowed.
    pub(super) const fn methods(self) -> &'static str {
        match self {
            Endpoint::GetLock => "GET",
            Endpoint::ReleaseLock => "DELETE",
            Endpoint::Status => "GET, HEAD",
        }
    }

    /// Its path.
    pub(crate) const fn path(self) -> &'static str {
        match self {
            Endpoint::GetLock => "/getlock",
            Endpoint::ReleaseLock => "/releaselock",
            Endpoint::Status => "/status",
        }
    }

    /// Its name in metrics.
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Endpoint::GetLock => "getlock",
            Endpoint::ReleaseLock => "releaselock",
            Endpoint::Status => "status",
        }
    }
}
