//! The comparison of a client's open requests with those that are stored, which finds lost writes.

use serde::{Deserialize, Serialize};
use tenure_core::{LockName, SessionHandle};
use utoipa::ToSchema;

use crate::session::HeldGrant;
use crate::wire;

/// `POST /v1/sessions/{id}/compare`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CompareRequest {
    /// The session's handle; it may be in the header `Tenure-Session` instead.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionHandle>,
    /// The client's open requests, with up to 1,024 locks in all. **Include each one whose number is in the range or in
    /// `differences`**, because the server cancels the others.
    #[serde(default)]
    pub requests: Vec<OpenRequest>,
    /// The start of the range of request numbers to compare.
    #[serde(default)]
    pub from: u64,
    /// The end of that range, exclusive; at most the number of the session's next request.
    #[serde(default)]
    pub below: u64,
    /// The `differences` of the last response.
    #[serde(default)]
    pub differences: Vec<Difference>,
}

/// A request whose stored state differs from what its client has sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Difference {
    /// The number in its ID.
    pub number: u64,
    /// What the client has said about it. Only the server reads this.
    pub state: String,
}

impl Difference {
    /// The difference of a request that its client has described like this.
    pub fn new(number: u64, state: String) -> Self {
        Difference { number, state }
    }
}

/// A request that may hold locks or wait for them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct OpenRequest {
    /// The number in its ID, `seq-<number>`.
    pub number: u64,
    /// Its locks, if the client relies on its grant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holds: Vec<HeldGrant>,
    /// Ignored. The Rust library of release 0.7.0 sends it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    upgrading: bool,
    /// Its locks, if the client knows that it is in the queue.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub waits: Vec<LockName>,
}

impl OpenRequest {
    /// A request of which only the number is stated.
    pub fn new(number: u64) -> Self {
        OpenRequest { number, ..OpenRequest::default() }
    }

    /// How much it counts towards the size of a comparison: the number of its locks, and at least 1.
    pub fn size(&self) -> usize {
        (self.holds.len() + self.waits.len()).max(1)
    }
}

/// The result of a comparison. Requests are named by their numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Comparison {
    /// New differences. Send them unchanged with the next comparison: the server acts only on those that it finds
    /// twice.
    pub differences: Vec<Difference>,
    /// The requests whose grants are gone. Their work must stop.
    pub lost: Vec<u64>,
    /// The requests whose grants were released, perhaps by another program. Send no `holds` for them any more.
    pub released: Vec<u64>,
    /// The requests that are not in the queue. Send them again.
    pub repeat: Vec<u64>,
}
