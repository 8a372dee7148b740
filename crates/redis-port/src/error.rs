//! Failures of commands, and their texts.
//!
//! PhpRedis returns `false` for the code `ERR`, as it does for a held lock, and throws an exception for codes that it
//! does not know. So what can refuse a lock that Redis would grant or renew has the code `LIMIT`.

use std::fmt::Display;

use tenure_api::Code;
use tenure_service::{NotIdentified, Unauthenticated};

/// The longest part of a request that an error repeats.
const SHOWN_BYTES_MAX: usize = 128;
const UNKNOWN_COMMAND: &str = "ERR unknown command";

/// Why a command has no result. A text begins with the code of the error, such as `ERR`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Error {
    /// Redis has this error, too. A script can catch it.
    Usual(String),
    /// Redis would have executed the command.
    Rejected(Reason, String),
    /// Not executed; another node may do it. The connection is closed after the reply.
    Unavailable(String),
    /// It may have been executed. Redis has no reply for that, so the connection is closed without one.
    Unknown,
}

/// Why the port has rejected a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Reason {
    /// Locks do not need this command, or this use of it.
    Unsupported,
    /// A script has failed.
    Script,
    /// A name, a size, a TTL, a quota or a rate is beyond its limit.
    Limit,
    /// The API key may not do this.
    Forbidden,
    /// The locks changed during each attempt.
    Conflict,
}

impl Reason {
    /// The label in metrics and logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Reason::Unsupported => "unsupported",
            Reason::Script => "script",
            Reason::Limit => "limit",
            Reason::Forbidden => "forbidden",
            Reason::Conflict => "conflict",
        }
    }
}

impl Error {
    pub(crate) fn usual(text: impl Display) -> Self {
        Error::Usual(format!("ERR {text}"))
    }

    pub(crate) fn syntax() -> Self {
        Error::usual("syntax error")
    }

    pub(crate) fn wrong_type() -> Self {
        Error::Usual("WRONGTYPE Operation against a key holding the wrong kind of value".to_owned())
    }

    pub(crate) fn reserved_key(key: &[u8]) -> Self {
        Error::unsupported(format_args!(
            "the key '{}' is reserved for a lock library (Redisson's unlock), and this use of \
             it is not supported; if you chose the name, use another name, and otherwise a \
             Redisson version listed in docs/reference/redis-port.md",
            shown(key)
        ))
    }

    pub(crate) fn shared_lock() -> Self {
        Error::unsupported(
            "a hash or sorted set must name only one holder; for \
             shared locks and semaphores, use one of Tenure's own clients",
        )
    }

    /// Clients look for the first words to choose a fallback.
    pub(crate) fn unsupported_option(option: &[u8]) -> Self {
        let text = format!(
            "ERR syntax error: Tenure stores only locks, and has no option {}; send the \
             command without it, or to Redis",
            shown(option)
        );
        Error::Rejected(Reason::Unsupported, text)
    }

    pub(crate) fn arity(command: &[u8]) -> Self {
        let command = shown(command).to_lowercase();
        Error::usual(format_args!("wrong number of arguments for '{command}' command"))
    }

    /// Clients look for the first words to choose a fallback.
    pub(crate) fn unknown_command(command: &[u8]) -> Self {
        let text = format!(
            "{UNKNOWN_COMMAND} '{}': Tenure stores only locks; send other commands to Redis, and see \
             docs/program/from-redis.md for the lock libraries that work",
            shown(command)
        );
        Error::Rejected(Reason::Unsupported, text)
    }

    /// `advice` continues the sentence "Tenure stores only locks: …".
    pub(crate) fn unsupported(advice: impl Display) -> Self {
        Error::Rejected(Reason::Unsupported, format!("LIMIT Tenure stores only locks: {advice}"))
    }

    pub(crate) fn script(why: impl Display) -> Self {
        Error::Rejected(Reason::Script, format!("LIMIT Tenure cannot run this script: {why}"))
    }

    pub(crate) fn limit(why: impl Display) -> Self {
        Error::Rejected(Reason::Limit, format!("LIMIT Tenure rejects this command: {why}"))
    }

    /// The same error with the code `ERR`: Redis fails too, or the command neither acquires nor renews a lock.
    pub(crate) fn generic(self) -> Self {
        self.replace_beginning("LIMIT ", "ERR ")
    }

    pub(crate) fn forbidden(why: impl Display) -> Self {
        Error::Rejected(Reason::Forbidden, format!("NOPERM Tenure rejects this command: {why}"))
    }

    pub(crate) fn unavailable(why: impl Display) -> Self {
        Error::Unavailable(format!("LOADING Tenure has not executed this command: {why}"))
    }

    /// `code` is `WRONGPASS` if the client has sent the key just now, and otherwise `NOAUTH`.
    pub(crate) fn not_identified(code: &str, why: NotIdentified) -> Self {
        let why = match why {
            NotIdentified::Limited(limited) => return Error::limit(limited),
            NotIdentified::Unauthenticated(Unauthenticated::Missing) => {
                "Authentication required.".to_owned()
            }
            NotIdentified::Unauthenticated(why) => format!("{why}."),
        };
        Error::Usual(format!("{code} {why} The password must be an API key of Tenure"))
    }

    /// The error of a script that a command has ended with this one. It must not say that `EVALSHA` is unknown: Redisson
    /// would repeat the script without end.
    pub(crate) fn within_script(self) -> Self {
        self.replace_beginning(UNKNOWN_COMMAND, "LIMIT the script calls the unknown command")
            .replace_beginning("ERR ", "LIMIT ")
    }

    /// The line that the client gets, if any.
    pub(crate) fn text(&self) -> Option<&str> {
        match self {
            Error::Usual(text) | Error::Rejected(_, text) | Error::Unavailable(text) => Some(text),
            Error::Unknown => None,
        }
    }

    fn replace_beginning(mut self, old: &str, new: &str) -> Self {
        if let Error::Rejected(_, text) = &mut self
            && let Some(rest) = text.strip_prefix(old)
        {
            *text = format!("{new}{rest}");
        }
        self
    }
}

impl From<tenure_roster::Unconfirmed> for Error {
    fn from(reason: tenure_roster::Unconfirmed) -> Self {
        Error::unavailable(reason.0)
    }
}

impl From<tenure_service::Error> for Error {
    fn from(error: tenure_service::Error) -> Self {
        let why = error.detail.as_deref().unwrap_or(&error.title);
        match error.code {
            Code::Unknown | Code::Bug => Error::Unknown,
            Code::Unavailable => Error::unavailable(why),
            Code::Forbidden => Error::forbidden(why),
            _ => Error::limit(why),
        }
    }
}

/// What a server sends before it closes a connection that it cannot serve.
pub fn refusal_of_connection(why: impl Display) -> Vec<u8> {
    format!("-LOADING Tenure does not accept this connection: {why}\r\n").into_bytes()
}

/// A client's bytes for a message: short, and without control characters.
pub(crate) fn shown(bytes: &[u8]) -> String {
    let beginning = String::from_utf8_lossy(&bytes[..bytes.len().min(SHOWN_BYTES_MAX)]);
    beginning.replace(char::is_control, "?")
}
