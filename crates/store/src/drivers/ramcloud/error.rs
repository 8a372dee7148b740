//! Why a request to RAMCloud failed.

use crate::{OpenError, StoreError, StoreUrl};

/// If several hosts fail, the greatest error is reported.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(super) enum RequestError {
    /// The request belongs to another host.
    #[error("no host of the URL is the coordinator of RAMCloud: add its address")]
    WrongService,
    /// There is no valid response. The request may have been executed.
    #[error("{0}")]
    Unanswered(String),
    /// The request was not executed, and may succeed later.
    #[error("{0}")]
    NotReady(String),
    /// The table cannot be used until the operator acts.
    #[error("{0}")]
    Unusable(String),
}

impl RequestError {
    pub(super) fn invalid_response() -> Self {
        Self::Unanswered(
            "the response is not one of RAMCloud's transport `tcp`: check the host and port \
             in the URL"
                .into(),
        )
    }

    pub(super) fn table_lost() -> Self {
        Self::Unusable("the table was lost or dropped: restart Tenure to use a new one".into())
    }

    pub(super) fn foreign_table() -> Self {
        Self::Unusable(
            "the table belongs to another program or version: name another table in the URL".into(),
        )
    }

    pub(super) fn into_open_error(self, url: &StoreUrl) -> OpenError {
        match self {
            Self::Unusable(why) => OpenError::Unfit { url: url.to_string(), why },
            other => OpenError::Unavailable { url: url.to_string(), why: other.to_string() },
        }
    }

    pub(super) fn into_commit_error(self) -> StoreError {
        match self {
            Self::Unanswered(why) => StoreError::Unknown(why),
            other => other.into(),
        }
    }
}

/// For every request but a commit: the others change nothing that a reader can see.
impl From<RequestError> for StoreError {
    fn from(error: RequestError) -> Self {
        StoreError::Unavailable(error.to_string())
    }
}

impl From<bytes::TryGetError> for RequestError {
    fn from(_: bytes::TryGetError) -> Self {
        Self::invalid_response()
    }
}
