//! Releases of several callers in one request.

use serde::{Deserialize, Serialize};
use tenure_core::SessionHandle;
use utoipa::ToSchema;

use crate::lock::{ReleaseRequest, Released};
use crate::problem::Problem;
use crate::wire;

/// `POST /v1/sessions/{id}/release`. Its entries are read one by one, so that an invalid one does not fail the others.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SessionReleaseRequest {
    /// The session's handle; it may be in the header `Tenure-Session` instead.
    #[serde(default, with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionHandle>,
    /// 1 to 256 requests, each with `lease` or `request_id`, and without `session` and `leases`.
    #[schema(value_type = Vec<ReleaseRequest>, min_items = 1, max_items = 256)]
    pub requests: Vec<Box<serde_json::value::RawValue>>,
    /// The cancelled requests have waited for members of a pool, and the client has got another member. Then they do not count as
    /// given up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub superseded: bool,
}

impl SessionReleaseRequest {
    /// The releases and cancellations of this session.
    pub fn new(session: SessionHandle, requests: &[ReleaseRequest]) -> Self {
        let encode = |it| serde_json::value::to_raw_value(it).expect("a request has only text");
        SessionReleaseRequest {
            session: Some(session),
            requests: requests.iter().map(encode).collect(),
            superseded: false,
        }
    }
}

/// The response to the releases of a session.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ReleaseResults {
    /// One for each request, in their order.
    pub results: Vec<ReleaseResult>,
}

impl<E: Into<Problem>> FromIterator<Result<Released, E>> for ReleaseResults {
    fn from_iter<I: IntoIterator<Item = Result<Released, E>>>(results: I) -> Self {
        let results = results.into_iter().map(|result| match result {
            Ok(released) => ReleaseResult::Release(released),
            Err(error) => ReleaseResult::Error(Box::new(error.into())),
        });
        ReleaseResults { results: results.collect() }
    }
}

/// The result of one release or cancellation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ReleaseResult {
    /// It was executed.
    Release(Released),
    /// It was refused, or has failed.
    Error(Box<Problem>),
}
