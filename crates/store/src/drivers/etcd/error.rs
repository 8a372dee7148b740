//! What an error of etcd means for the request.

use std::error::Error;

use tonic::{Code, ConnectError, Status};

use crate::StoreError;

/// The errors of a request, by how the driver reacts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum EtcdError {
    /// Not executed by this member; another one may execute it.
    TryNextMember(String),
    /// Not executed: the token is not valid any more. Log in again.
    InvalidToken(String),
    /// Not executed, and no other member would execute it.
    NotExecuted(String),
    /// Sent, and possibly executed.
    OutcomeUnknown(String),
    /// Possibly executed, and the quota is exceeded.
    Full(String),
    /// Not executed, and not allowed.
    Refused(String),
    /// The login was refused.
    Credentials(String),
}

/// Errors that etcd returns before it proposes a write.
const TRY_NEXT_MEMBER: [&str; 4] =
    ["etcdserver: no leader", "too many requests", "not capable", "learner"];
/// Errors for a token that is unknown, expired, or older than the last change of users.
const INVALID_TOKEN: [&str; 2] = ["invalid auth token", "revision of auth store is old"];
/// The error of a member whose file has reached the quota. Its gRPC code also stands for other limits.
const NO_SPACE: &str = "database space exceeded";
/// How to fix that.
const MAKE_SPACE: &str = "compact its history, defragment its members and disarm its alarm";
/// Errors for clients without a login.
const NOT_AUTHENTICATED: [&str; 2] = ["user name is empty", "authentication failed"];

impl EtcdError {
    pub(super) fn of(status: &Status) -> Self {
        let why = with_first_cause(status);
        let says = |text: &&str| status.message().contains(*text);
        if was_not_sent(status) || TRY_NEXT_MEMBER.iter().any(says) {
            return EtcdError::TryNextMember(why);
        }
        if INVALID_TOKEN.iter().any(says) {
            return EtcdError::InvalidToken(why);
        }
        if NOT_AUTHENTICATED.iter().any(says) {
            return EtcdError::Credentials(why);
        }
        match status.code() {
            Code::InvalidArgument
            | Code::PermissionDenied
            | Code::Unauthenticated
            | Code::Unimplemented
            | Code::OutOfRange => EtcdError::Refused(why),
            // etcd returns this error after it has applied the write that exceeded the quota.
            _ if why.contains(NO_SPACE) => EtcdError::Full(format!("{why}: {MAKE_SPACE}")),
            // `leader changed`, `request timed out`, or a broken connection: a member may have received the request.
            _ => EtcdError::OutcomeUnknown(if why.is_empty() { status.to_string() } else { why }),
        }
    }

    /// The error of a write.
    pub(super) fn into_write_error(self) -> StoreError {
        match self {
            EtcdError::TryNextMember(why)
            | EtcdError::InvalidToken(why)
            | EtcdError::NotExecuted(why) => StoreError::Unavailable(why),
            EtcdError::OutcomeUnknown(why) => StoreError::Unknown(why),
            EtcdError::Full(why) => StoreError::Full { why, is_unknown: true },
            EtcdError::Refused(why) | EtcdError::Credentials(why) => StoreError::Refused(why),
        }
    }

    /// The error of a read, which has no effect.
    pub(super) fn into_read_error(self) -> StoreError {
        match self.into_write_error() {
            StoreError::Unknown(why) | StoreError::Full { why, .. } => StoreError::Unavailable(why),
            other => other,
        }
    }
}

/// Whether there was no connection to send the request on.
fn was_not_sent(status: &Status) -> bool {
    causes(status).any(|cause| cause.is::<ConnectError>())
}

/// The message of a failed connection is only "transport error" or the like.
fn with_first_cause(status: &Status) -> String {
    let message = status.message();
    match causes(status).last().map(ToString::to_string) {
        Some(cause) if !message.contains(&cause) => format!("{message}: {cause}"),
        _ => message.to_owned(),
    }
}

fn causes(status: &Status) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(status.source(), |&cause| cause.source())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_writes_that_were_not_executed_are_unavailable() {
        for (status, is_unavailable) in [
            (Status::unavailable("etcdserver: no leader"), true),
            (Status::resource_exhausted("etcdserver: too many requests"), true),
            (Status::unauthenticated("etcdserver: invalid auth token"), true),
            (Status::resource_exhausted("etcdserver: mvcc: database space exceeded"), false),
            (Status::unavailable("etcdserver: leader changed"), false),
            (Status::unavailable("etcdserver: request timed out"), false),
            (Status::unavailable("etcdserver: server stopped"), false),
            (Status::unknown("transport error"), false),
            (Status::deadline_exceeded("context deadline exceeded"), false),
        ] {
            let error = EtcdError::of(&status).into_write_error();
            assert_eq!(matches!(error, StoreError::Unavailable(_)), is_unavailable, "{error}");
            assert_eq!(error.is_unknown(), !is_unavailable, "{error}");
        }
    }

    #[test]
    fn invalid_and_forbidden_requests_are_refused() {
        for status in [
            Status::permission_denied("etcdserver: permission denied"),
            Status::invalid_argument("etcdserver: request is too large"),
        ] {
            let error = EtcdError::of(&status).into_write_error();
            assert!(matches!(error, StoreError::Refused(_)), "{error}");
        }
    }
}
