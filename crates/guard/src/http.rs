//! HTTP services: a request with a stale `Tenure-Token` gets a 412 response and does not reach the service.
//!
//! ```no_run
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! use std::sync::Arc;
//! use axum::{Router, routing::put};
//! use tenure_guard::{file::Marks, http::GuardLayer};
//!
//! let marks = Arc::new(Marks::open("/var/lib/invoices/marks")?);
//! let invoices = Router::new().route("/invoices/{id}", put(async || "written"));
//! let guarded: Router = invoices.layer(GuardLayer::new(marks));
//! # drop(guarded);
//! # Ok(())
//! # }
//! ```
//!
//! `Tenure-Lock` has the full name of the lock, percent-encoded. A request that lacks one of the two headers gets
//! a 428 response, but GET, HEAD and OPTIONS may come without both.
//!
//! A 503 response means that the request did not reach the service, a 504 that it may have been executed.
//! After a 504 the service may still be working on the request when the next holder's arrives, and no proxy
//! can prevent that. So the service's own time limit should be shorter than that of the guard.
//!
//! Several processes may share marks, but each waits only for its own requests. If one is paused right after
//! it compared a token, it forwards a late request when it resumes. A single proxy has no such gap.
//!
//! [`Upstream`] forwards to a service that you cannot change, behind the same layer; `tenure guard http` runs
//! it.

mod fenced_request;
mod in_flight;
mod metrics;
mod proxy;

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderValue, Request, Response, StatusCode, header};
use axum::response::IntoResponse;
use tenure_api::{Code, Problem};
use tower::{Layer, Service, ServiceExt};

use crate::{Fenced, NotAccepted};

pub use proxy::{BadUpstream, Upstream, serve};

use fenced_request::FencedRequest;
use in_flight::{InFlight, InFlightGuard};
use metrics::Rejections;

/// How long a request waits for those of earlier holders, unless [`GuardLayer::patience`] sets another limit.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// A tower layer that puts a guard in front of a service.
#[derive(Clone)]
pub struct GuardLayer {
    marks: Arc<dyn Fenced>,
    in_flight: InFlight,
    wait_max: Duration,
    rejections: Rejections,
}

impl GuardLayer {
    /// A guard that keeps its marks in `marks`. Processes that serve the same resource share marks, in a file
    /// or a database, but each waits only for the requests in flight in its own process.
    pub fn new(marks: Arc<dyn Fenced>) -> Self {
        let (in_flight, rejections) = (InFlight::default(), Rejections::default());
        GuardLayer { marks, in_flight, wait_max: PATIENCE, rejections }
    }

    /// How long a request waits for requests with lower tokens to finish. Set it longer than the service's
    /// own time limit.
    pub fn patience(self, wait_max: Duration) -> Self {
        GuardLayer { wait_max, ..self }
    }

    /// The route `/metrics` with `tenure_fenced_rejections_total`, to be served on a separate listener.
    pub fn metrics(&self) -> axum::Router {
        self.rejections.router()
    }

    /// Compares the token, and waits for requests in flight with lower tokens. The request counts as in
    /// flight until the returned guard is dropped.
    async fn admit(&self, fenced_request: &FencedRequest) -> Result<InFlightGuard, Refused> {
        // Register before comparing tokens. A newer holder then either waits for this request, or has already
        // made its token stale.
        let in_flight = self.in_flight.register(&fenced_request.lock, fenced_request.token);
        let accepted = self.marks.accept(&fenced_request.lock, fenced_request.token).await;
        if let Err(NotAccepted::Stale { .. }) = accepted {
            self.rejections.count();
        }
        accepted?;
        tokio::time::timeout(self.wait_max, in_flight.wait_for_lower_tokens())
            .await
            .map_err(|_| Refused::Busy)?;
        Ok(in_flight)
    }
}

impl<S> Layer<S> for GuardLayer {
    type Service = Guarded<S>;

    fn layer(&self, inner: S) -> Guarded<S> {
        Guarded { guard: self.clone(), inner }
    }
}

/// A service behind a guard.
#[derive(Clone)]
pub struct Guarded<S> {
    guard: GuardLayer,
    inner: S,
}

impl<S> Service<Request<Body>> for Guarded<S>
where
    S: Service<Request<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Response: IntoResponse + Send + 'static,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        // `call` polls the clone of the service that gets the request.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let (guard, inner) = (self.guard.clone(), self.inner.clone());
        Box::pin(async move {
            let in_flight = match fenced_request::parse(&request) {
                Ok(None) => return inner.oneshot(request).await.map(IntoResponse::into_response),
                Ok(Some(fenced_request)) => guard.admit(&fenced_request).await,
                Err(refused) => Err(refused),
            };
            let in_flight = match in_flight {
                Ok(in_flight) => in_flight,
                Err(refused) => return Ok(refused.into_response()),
            };
            // Runs in its own task: if the client disconnects, the request still finishes, and the next
            // holder must wait for it.
            let work = tokio::spawn(async move {
                let response = inner.oneshot(request).await;
                drop(in_flight);
                response.map(IntoResponse::into_response)
            });
            work.await.unwrap_or_else(|failed| std::panic::resume_unwind(failed.into_panic()))
        })
    }
}

/// Why a request does not reach the service.
enum Refused {
    NotAccepted(NotAccepted),
    /// Requests with lower tokens are still in flight.
    Busy,
    /// A header is missing.
    Incomplete,
    /// The header that is invalid, and why.
    Invalid(&'static str, String),
}

impl From<NotAccepted> for Refused {
    fn from(why: NotAccepted) -> Self {
        Refused::NotAccepted(why)
    }
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response<Body> {
        let precondition = StatusCode::PRECONDITION_FAILED;
        match self {
            Refused::NotAccepted(why @ NotAccepted::Stale { .. }) => {
                problem(Code::Stale, precondition, "The token is stale", why.to_string())
            }
            // The mark may have been raised, but the request was not forwarded.
            Refused::NotAccepted(NotAccepted::Unavailable(why) | NotAccepted::Unknown(why)) => {
                unavailable(format!(
                    "the guard has not forwarded the request, because it cannot check the \
                     token: {why}"
                ))
            }
            Refused::Busy => unavailable(
                "a request of an earlier holder of the lock is still in progress; try again".into(),
            ),
            Refused::Incomplete => problem(
                Code::ConditionRequired,
                StatusCode::PRECONDITION_REQUIRED,
                "Lock and token required",
                format!(
                    "send the header `{}` with the full name of your lock, and `{}` with its \
                     fencing token",
                    fenced_request::LOCK,
                    fenced_request::TOKEN
                ),
            ),
            Refused::Invalid(field, why) => bad_request(format!("`{field}` {why}")),
        }
    }
}

/// The request was not forwarded, and a retry will not help.
fn bad_request(why: String) -> Response<Body> {
    problem(Code::BadRequest, StatusCode::BAD_REQUEST, "Bad request", why)
}

/// The request was not forwarded, and may succeed later.
fn unavailable(why: String) -> Response<Body> {
    let status = StatusCode::SERVICE_UNAVAILABLE;
    let mut response = problem(Code::Unavailable, status, "Service unavailable", why);
    response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    response
}

/// A problem response in the format of Tenure's own API.
fn problem(code: Code, status: StatusCode, title: &str, detail: String) -> Response<Body> {
    let mut problem = Problem::new(code, status.as_u16(), title);
    problem.detail = Some(detail);
    let kind = HeaderValue::from_static("application/problem+json");
    let mut response = (status, axum::Json(problem)).into_response();
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}
