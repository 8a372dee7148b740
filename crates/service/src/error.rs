//! Errors as clients see them. The only place that knows status codes and titles.

mod refusal;
mod resource;

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use tenure_api::{BadReason, Code, Problem, Seconds};
use tenure_core::{BadText, Queued, RequestId, SubmitError, Token, Unready};

pub(crate) use refusal::code_of;

use crate::identity::{Forbidden, Identity, Limited, Needs, NotIdentified, role_name};

/// When a client should retry while the service is not available.
const RETRY_UNAVAILABLE: Duration = Duration::from_secs(1);
/// Longest part of a request that an error repeats, in bytes.
const REPEATED_BYTES_MAX: usize = 256;

/// Why a request was not carried out: a [`Problem`] with a stable code.
#[derive(Clone, Debug, PartialEq)]
pub struct Error(Box<Problem>);

impl Deref for Error {
    type Target = Problem;

    fn deref(&self) -> &Problem {
        &self.0
    }
}

impl DerefMut for Error {
    fn deref_mut(&mut self) -> &mut Problem {
        &mut self.0
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        *error.0
    }
}

impl Error {
    /// An error with nothing but its code.
    pub fn new(code: Code) -> Self {
        let (status, title) = status_and_title(code);
        Error(Box::new(Problem::new(code, status, title)))
    }

    /// An error with a detail for people.
    pub fn with_detail(code: Code, detail: impl Into<String>) -> Self {
        let mut error = Self::new(code);
        error.detail = Some(detail.into());
        error
    }

    /// A field, parameter or header is wrong.
    pub fn field(field: &str, reason: BadReason, detail: impl Into<String>) -> Self {
        let mut error = Self::with_detail(Code::BadRequest, cut(detail.into()));
        error.field = Some(cut(field.to_owned()));
        error.reason = Some(reason.as_str().to_owned());
        error
    }

    /// A string does not follow its rules.
    pub fn text(field: &str, why: &BadText) -> Self {
        let reason = match why {
            BadText::TooShort { .. } | BadText::TooLong { .. } | BadText::TooDeep { .. } => {
                BadReason::Range
            }
            BadText::Forbidden(_) | BadText::Dots => BadReason::Syntax,
        };
        Self::field(field, reason, format!("`{field}` {why}"))
    }

    /// A required field is missing.
    pub fn missing(field: &str) -> Self {
        Self::field(field, BadReason::Missing, format!("`{field}` is missing"))
    }

    /// Two fields exclude each other, and both are there.
    pub fn exclusive(field: &str, other: &str) -> Self {
        let detail = format!("`{field}` and `{other}` exclude each other: give only one");
        Self::field(field, BadReason::Duplicate, detail)
    }

    /// There is no such route, session, row or key.
    pub fn not_found(what: &str) -> Self {
        Self::with_detail(Code::NotFound, format!("there is no such {what}"))
    }

    /// The backend cannot do this, and has not done any part of it.
    pub fn not_supported(capability: &str) -> Self {
        let mut error = Self::with_detail(
            Code::NotSupported,
            format!("this server was not set up for `{capability}` requests"),
        );
        error.backend = Some("log".to_owned());
        error.capability = Some(capability.to_owned());
        error
    }

    /// The request was not executed, and may succeed when it is sent again.
    pub fn unavailable(reason: Unready) -> Self {
        let detail = match reason {
            Unready::Starting => {
                "the server starts: it reads its data or waits for other nodes; its log says which"
            }
            Unready::NoQuorum => {
                "this node cannot reach a majority or its leader, or its disk does not respond; `tenure health` says which"
            }
            Unready::StorageFull => {
                "no space is left on the disk of the server, or in the database: an operator must free some"
            }
            Unready::Overloaded => {
                "the server is overloaded: more requests are waiting than can be queued"
            }
            Unready::StoreDown => "the database does not respond",
            Unready::StoreRefused => {
                "the database rejects this request: a permission or a table may be missing (see `write_refused` and \
                 `read_refused` in the log messages)"
            }
            Unready::Recovering => {
                "the database may have lost writes, or is a new Redis that does not sync: new grants pause for up to 40 s, so \
                 that no lock gets two holders"
            }
            Unready::Stopping => "the server stops or restarts: retry, here or at another server",
        };
        let mut error = Self::with_detail(Code::Unavailable, detail);
        error.reason = Some(reason.as_str().to_owned());
        error.retry_after = Some(Seconds(RETRY_UNAVAILABLE));
        error
    }

    /// The server is shutting down. A waiter keeps its place: `waiter` is the id to come back with.
    pub fn draining(waiter: Option<RequestId>) -> Self {
        let mut error = Self::unavailable(Unready::Stopping);
        if waiter.is_some() {
            let detail = "the server stops or restarts, and the place in the queue is kept: send the request again";
            error.detail = Some(detail.to_owned());
        }
        error.request_id = waiter;
        error
    }

    /// The request is still queued: the client sends it again with the same id.
    pub fn waiting(place: &Queued) -> Self {
        let detail = "the request is queued; send it again with the same id to keep waiting";
        let mut error = Self::with_detail(Code::Waiting, detail);
        error.request_id = Some(place.request.clone());
        error.position = Some(place.position);
        error.queue_length = Some(place.queue_length);
        error.waited = Some(Seconds(place.waited));
        error.wait_left = Some(Seconds(place.wait_left));
        error.retry_after = Some(Seconds::ZERO);
        error
    }

    /// A newer connection sent the same request and gets the response, or the result is not known here.
    pub fn superseded(request: Option<RequestId>) -> Self {
        let detail = "the result is not available on this connection: send the request again with the same id, \
            unless you already have";
        let mut error = Self::with_detail(Code::Waiting, detail);
        error.request_id = request;
        error.retry_after = Some(Seconds::ZERO);
        error
    }

    /// A bug of ours. The client gets only a name by which the log message with `what` is found.
    pub fn bug(what: &str) -> Self {
        let incident = incident();
        tracing::error!(event = "bug", incident, what);
        let mut error = Self::new(Code::Bug);
        error.incident = Some(incident);
        error
    }

    /// The key's prefixes do not cover the name, or not all names where that is needed.
    pub fn outside_prefixes(identity: &Identity) -> Self {
        let mut error = Self::from(Forbidden { needs: Needs::Prefix });
        // More would be cut off.
        let shown = identity.prefixes.iter().take(REPEATED_BYTES_MAX);
        let own: Vec<&str> = shown.map(|prefix| prefix.as_str()).collect();
        if own.contains(&"") {
            error.detail = Some("this needs a key without prefixes, even an empty one".to_owned());
        } else if !own.is_empty() {
            error.detail =
                Some(cut(format!("this key covers only names that begin with {}", own.join(", "))));
        }
        error
    }

    /// Adds how long the request stood in the queue. Clients see by it that a place was lost with its session, not only
    /// the session.
    #[must_use]
    pub fn with_waited(mut self, waited: Option<Duration>) -> Self {
        self.waited = self.waited.or(waited.map(Seconds));
        self
    }

    /// Adds the request's id, by which the client may send it again.
    #[must_use]
    pub fn with_request_id(mut self, id: Option<RequestId>) -> Self {
        if self.request_id.is_none() {
            self.request_id = id;
        }
        self
    }

    /// Marks an error of an acquire as "not acquired", unless the outcome is unknown.
    #[must_use]
    pub fn of_acquire(mut self) -> Self {
        if !matches!(self.code, Code::Unknown | Code::Bug) {
            self.acquired = Some(false);
        }
        self
    }

    /// Adds to the error of a break that `token` is not a holder's.
    #[must_use]
    pub(crate) fn of_break(mut self, token: Option<Token>) -> Self {
        if let (Some(token), Code::Held, Some(detail)) = (token, self.code, &mut self.detail) {
            *detail = format!("no current holder has token {token}: {detail}");
        }
        self
    }

    /// Leaves out the locks that are in the way: the request was for one lock only.
    #[must_use]
    pub(crate) fn of_one_lock(mut self) -> Self {
        self.blocked_by = None;
        self
    }
}

impl Identity {
    /// An error if the key's prefixes do not cover `name`.
    pub fn must_cover(&self, name: impl AsRef<str>) -> Result<(), Error> {
        self.may_touch(name).map_err(|_| Error::outside_prefixes(self))
    }

    /// An error if the key has prefixes: the request concerns all names.
    pub fn must_cover_all(&self) -> Result<(), Error> {
        self.may_touch_all().map_err(|_| Error::outside_prefixes(self))
    }
}

impl From<SubmitError> for Error {
    fn from(error: SubmitError) -> Self {
        match error {
            SubmitError::Unavailable(reason) => Error::unavailable(reason),
            SubmitError::Unknown => {
                let detail = "the request may have been executed: send it again with the same id";
                Error::with_detail(Code::Unknown, detail)
            }
        }
    }
}

impl From<Forbidden> for Error {
    fn from(forbidden: Forbidden) -> Self {
        let detail = match forbidden.needs {
            Needs::AdminListener => {
                "this request must be sent to the server's admin_listen address".to_owned()
            }
            Needs::Role(_) | Needs::Prefix => forbidden.to_string(),
        };
        let mut error = Error::with_detail(Code::Forbidden, detail);
        error.needs = Some(match forbidden.needs {
            Needs::Role(role) => role_name(role).to_owned(),
            other => other.to_string(),
        });
        error
    }
}

impl From<NotIdentified> for Error {
    fn from(why: NotIdentified) -> Self {
        match why {
            NotIdentified::Unauthenticated(why) => {
                Error::with_detail(Code::Unauthenticated, why.to_string())
            }
            NotIdentified::Limited(limited) => limited.into(),
        }
    }
}

impl From<Limited> for Error {
    fn from(limited: Limited) -> Self {
        let mut error = Error::with_detail(Code::Limit, limited.to_string());
        error.limit = Some(limited.limit.to_owned());
        error.max = Some(limited.max);
        error.retry_after = Some(Seconds(limited.retry_after));
        error
    }
}

fn status_and_title(code: Code) -> (u16, &'static str) {
    match code {
        Code::BadRequest => (400, "The request is wrong"),
        Code::Unauthenticated => (401, "Unauthorized"),
        Code::Forbidden => (403, "The key may not do that"),
        Code::NotFound => (404, "Not found"),
        Code::MethodNotAllowed => (405, "Method not allowed"),
        Code::UnsupportedMediaType => (415, "The body is neither JSON nor a form"),
        Code::TooLarge => (413, "The request is too large"),
        Code::Held => (409, "The lock is held"),
        Code::TimedOut => (409, "The wait passed"),
        Code::Waiting => (409, "The request is still queued"),
        Code::Deadlock => (409, "Deadlock detected"),
        Code::AlreadyHeld => (409, "The owner already holds the lock"),
        Code::CapacityMismatch => (409, "The lock has another kind or size"),
        Code::RequestFinished => (409, "The request is over"),
        Code::Owned => (409, "The resource is owned"),
        Code::WrongState => (409, "The resource's status does not allow it"),
        Code::Lost => (410, "The grant is lost"),
        Code::SessionEnded => (410, "The session is over"),
        Code::Exists => (412, "It exists"),
        Code::Absent => (412, "It does not exist"),
        Code::Conflict => (412, "It has another revision"),
        Code::Stale => (412, "The token is stale"),
        Code::RequestIdReused => (422, "The request id was used for another request"),
        Code::ConditionRequired => (428, "A condition is required"),
        Code::Limit => (429, "A limit is reached"),
        Code::NotSupported => (501, "The backend cannot do that"),
        Code::Unavailable => (503, "Not executed, safe to retry"),
        Code::Unknown => (504, "Outcome unknown"),
        Code::Bug | Code::Other => (500, "A bug of the server"),
    }
}

/// At most [`REPEATED_BYTES_MAX`] bytes of a string that may come from the client.
fn cut(mut text: String) -> String {
    if text.len() > REPEATED_BYTES_MAX {
        let end = (0..=REPEATED_BYTES_MAX).rfind(|at| text.is_char_boundary(*at)).unwrap_or(0);
        text.truncate(end);
        text.push('…');
    }
    text
}

/// A short random name for a bug's log message.
fn incident() -> String {
    let mut random = [0; 8];
    // Without random bits the name is only less unique; the bug is reported all the same.
    let _ = getrandom::fill(&mut random);
    format!("{:016x}", u64::from_le_bytes(random))
}

#[cfg(test)]
mod tests;
