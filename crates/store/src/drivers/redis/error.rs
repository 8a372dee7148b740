//! What an error of Redis means for the request.

use ::redis::RedisError;

use crate::StoreError;

pub(super) const UNEXPECTED_RESULT: &str = "Redis returned an unexpected result for a script of Tenure: check that the server is Redis or Valkey";

/// The errors of a request, by how the driver reacts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CommandError {
    /// Not executed: another node is responsible now. Look up the masters and retry.
    WrongNode(String),
    /// Not executed: the server does not have the scripts any more. Reconnect.
    ScriptMissing,
    /// Not executed.
    NotExecuted(String),
    /// Not executed: the memory or the disk is full.
    Full(String),
    /// Sent, and possibly executed.
    OutcomeUnknown(String),
    /// Not executed, and not allowed.
    Refused(String),
    /// The login was refused.
    Credentials(String),
    /// The server does not match the URL.
    Unfit(String),
}

/// Errors of servers during a failover, a resharding or a start.
const WRONG_NODE: [&str; 5] = ["MOVED", "ASK", "READONLY", "CLUSTERDOWN", "MASTERDOWN"];
/// Errors that occur before a script writes anything.
const NOT_EXECUTED: [&str; 6] =
    ["TRYAGAIN", "LOADING", "NOREPLICAS", "BUSY", "MISCONF", "NOTREADY"];
/// Errors of the login.
const NOT_LET_IN: [&str; 3] = ["NOAUTH", "WRONGPASS", "NOPERM"];

impl CommandError {
    /// The error of a request that was sent.
    pub(super) fn after_sending(error: &RedisError) -> Self {
        let (why, code) = (error.to_string(), error.code().unwrap_or_default());
        match code {
            "NOSCRIPT" => CommandError::ScriptMissing,
            "OOM" => CommandError::Full(why),
            // The code stands for any failed write to the disk.
            "MISCONF" if why.contains("No space left on device") => CommandError::Full(why),
            // Redis names no cause for a failed snapshot. A full disk is the usual one, and all need an operator.
            "MISCONF" if why.contains("RDB snapshots") => CommandError::Full(why),
            code if WRONG_NODE.contains(&code) => CommandError::WrongNode(why),
            code if NOT_EXECUTED.contains(&code) => CommandError::NotExecuted(why),
            code if NOT_LET_IN.contains(&code) => CommandError::Refused(why),
            _ => CommandError::OutcomeUnknown(why),
        }
    }

    /// The error of a connection attempt.
    pub(super) fn connecting(address: &impl std::fmt::Display, error: &RedisError) -> Self {
        let why = format!("{address}: {error}");
        if why.contains("DB index is out of range") {
            let more = "it has no database with this number: use a lower one in the URL, or raise \
                the server's setting `databases`";
            return CommandError::Unfit(format!("{why}: {more}"));
        }
        let refused = error.kind() == ::redis::ErrorKind::AuthenticationFailed
            || error.code().is_some_and(|code| NOT_LET_IN.contains(&code))
            || NOT_LET_IN.iter().any(|code| why.contains(code));
        if refused { CommandError::Credentials(why) } else { CommandError::NotExecuted(why) }
    }

    /// The error of a write.
    pub(super) fn into_write_error(self) -> StoreError {
        match self {
            CommandError::WrongNode(why) | CommandError::NotExecuted(why) => {
                StoreError::Unavailable(why)
            }
            CommandError::ScriptMissing => StoreError::Unavailable(
                "Redis keeps losing Tenure's scripts: check whether a client runs SCRIPT FLUSH"
                    .into(),
            ),
            CommandError::Full(why) => StoreError::Full { why, is_unknown: false },
            CommandError::OutcomeUnknown(why) => StoreError::Unknown(why),
            CommandError::Refused(why)
            | CommandError::Credentials(why)
            | CommandError::Unfit(why) => StoreError::Refused(why),
        }
    }

    /// The error of a read, which has no effect.
    pub(super) fn into_read_error(self) -> StoreError {
        match self.into_write_error() {
            StoreError::Unknown(why) => StoreError::Unavailable(why),
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server_says(code: &str) -> CommandError {
        let error = ::redis::make_extension_error(code.into(), Some("as told".into()));
        CommandError::after_sending(&error)
    }

    #[test]
    fn only_writes_that_were_not_executed_are_unavailable() {
        for code in ["MOVED", "READONLY", "TRYAGAIN", "LOADING", "NOREPLICAS", "BUSY"] {
            let error = server_says(code).into_write_error();
            assert!(matches!(error, StoreError::Unavailable(_)), "{code}: {error}");
        }
        let error = server_says("NOVEL").into_write_error();
        assert!(matches!(error, StoreError::Unknown(_)), "{error}");
        let lost = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        let lost = CommandError::after_sending(&lost.into());
        assert!(matches!(lost.clone().into_write_error(), StoreError::Unknown(_)));
        assert!(matches!(lost.into_read_error(), StoreError::Unavailable(_)));
    }

    #[test]
    fn a_missing_permission_is_refused() {
        assert!(matches!(server_says("NOPERM").into_write_error(), StoreError::Refused(_)));
    }
}
