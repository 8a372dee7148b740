//! Errors of queries, and what they mean for a read, a write and the opening of a store.

use crate::{OpenError, StoreError, StoreUrl};

/// Values of `Response.ErrorType` in the protocol.
const OP_FAILED: u64 = 4_100_000;
const PERMISSION_ERROR: u64 = 6_000_000;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ReqlError {
    /// The query was not sent.
    #[error("{0}")]
    NotSent(String),
    /// The server rejects the user or the password.
    #[error("{0}")]
    Login(String),
    /// The server has not executed the query: the table is missing, or has no primary replica.
    #[error("{0}")]
    Failed(String),
    /// A permission is missing, or the server or its data is unsuitable.
    #[error("{0}")]
    Refused(String),
    /// The query may have been executed.
    #[error("{0}")]
    Unknown(String),
}

impl ReqlError {
    /// Classifies an error response by its type.
    pub(super) fn from_response(error_type: Option<u64>, message: String) -> Self {
        match error_type {
            Some(OP_FAILED) => ReqlError::Failed(message),
            Some(PERMISSION_ERROR) => ReqlError::Refused(message),
            _ => ReqlError::Unknown(message),
        }
    }

    /// Names the option that an error of TLS points to.
    pub(super) fn from_handshake(error: std::io::Error) -> Self {
        let hint = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(rustls::Error::InvalidMessage(_)) => {
                ": the server does not seem to use TLS; turn it on there, or off in the URL"
            }
            Some(rustls::Error::InvalidCertificate(_)) => {
                ": it must be issued by `ca`, name the host as a subjectAltName, and have CA:FALSE"
            }
            _ => "",
        };
        ReqlError::NotSent(format!("{error}{hint}"))
    }

    /// Whether the query failed with this text. The protocol has no codes for the causes.
    pub(super) fn is_failure_with(&self, text: &str) -> bool {
        matches!(self, ReqlError::Failed(why) if why.contains(text))
    }

    pub(super) fn of_read(self) -> StoreError {
        match self {
            ReqlError::Login(why) | ReqlError::Refused(why) => StoreError::Refused(why),
            other => StoreError::Unavailable(other.to_string()),
        }
    }

    pub(super) fn of_write(self) -> StoreError {
        match self {
            ReqlError::Unknown(why) => StoreError::Unknown(why),
            other => other.of_read(),
        }
    }

    pub(super) fn of_opening(self, url: &StoreUrl) -> OpenError {
        let url = url.to_string();
        match self {
            ReqlError::Login(why) => OpenError::Credentials { url, why },
            ReqlError::Refused(why) => OpenError::Unfit { url, why },
            other => OpenError::Unavailable { url, why: other.to_string() },
        }
    }
}

impl From<serde_json::Error> for ReqlError {
    fn from(error: serde_json::Error) -> Self {
        ReqlError::Unknown(format!("unexpected response from RethinkDB: {error}"))
    }
}
