//! The request to release a grant, as its holder receives it.

use std::time::Duration;

use tenure_api::Seconds;
use tenure_core::{KeyName, Reason};

/// An operator's request to release a grant soon. The grant stays valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recall {
    /// How soon to release it, counted from when this program received the request.
    pub within: Duration,
    /// The operator's reason.
    pub reason: String,
    /// The name of the operator's key, if the server sent it.
    pub by: Option<String>,
}

impl Recall {
    pub(crate) fn new(within: Seconds, reason: &Reason, by: Option<&KeyName>) -> Self {
        Recall { within: within.get(), reason: reason.to_string(), by: by.map(KeyName::to_string) }
    }
}
