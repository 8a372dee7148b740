//! How a command fails: the exit status for scripts and the message for people.

use std::io;
use std::process::ExitCode;

use rustix::process::Signal;
use tenure::{ConnectError, Error, GrantError, PublishError, Refusal, SERVER_TOO_OLD};
use tenure_api::Code;

use crate::{connect_errors, output};

/// Part of the server's error for a request without an API key.
pub(crate) const NO_KEY: &str = "no API key";
/// The file in which `tenure login` stores the key. The error for a rejected key ends with its file.
pub(crate) const LOGIN_KEY_FILE: &str = "login.key";
/// Fields of the HTTP API that a server may refuse, and the flags that set them. Jobs have further ones.
const FLAGS: [(&str, &str); 16] = [
    ("after", "--after"),
    ("expires", "--expires"),
    ("limit", "--limit"),
    ("lock_delay", "--lock-delay"),
    ("held", "--max-held"),
    ("sessions", "--max-sessions"),
    ("max_ttl", "--max-ttl"),
    ("waiting", "--max-waiting"),
    ("overlap", "--overlap"),
    ("prefixes", "--prefix"),
    ("requests_per_second", "--requests-per-second"),
    ("roles", "--role"),
    ("ttl", "--ttl or TENURE_TTL"),
    ("wait", "--wait"),
    ("weight", "--weight"),
    ("within", "--within"),
];

/// Exit statuses, from sysexits.h where it has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// Not acquired, not current, free, not ready.
    No,
    /// Chosen by the user for "not acquired", or that of a supervised command.
    Given(u8),
    /// Wrong usage; nothing was tried.
    Usage,
    /// The response was not understood.
    NotUnderstood,
    /// The server is unreachable or cannot serve the request now, or the outcome is unknown.
    Unavailable,
    /// The lock was lost.
    Lost,
    /// The API key was rejected.
    Refused,
}

impl Exit {
    /// The number.
    pub(crate) fn status(self) -> u8 {
        match self {
            Exit::No => 1,
            Exit::Given(status) => status,
            Exit::Usage => 64,
            Exit::NotUnderstood => 65,
            Exit::Unavailable => 69,
            Exit::Lost => 75,
            Exit::Refused => 77,
        }
    }

    /// The status of a program that a signal ended.
    pub(crate) fn signalled(signal: Signal) -> Self {
        Exit::Given(u8::try_from(128 + signal.as_raw()).unwrap_or(u8::MAX))
    }
}

/// The failure of a command.
#[derive(Debug)]
pub(crate) struct Failure {
    exit: Exit,
    /// What happened and, in brackets, what to do next. `None`: there is nothing to print.
    message: Option<String>,
}

impl Failure {
    /// A failure with a message.
    pub(crate) fn new(exit: Exit, message: impl AsRef<str>) -> Self {
        Failure { exit, message: Some(output::clean(message.as_ref())) }
    }

    /// A failure without a message.
    pub(crate) fn silent(exit: Exit) -> Self {
        Failure { exit, message: None }
    }

    /// Wrong usage.
    pub(crate) fn usage(message: impl AsRef<str>) -> Self {
        Failure::new(Exit::Usage, message)
    }

    /// The system refuses a thread, a file descriptor or a signal handler.
    pub(crate) fn cannot_start(error: io::Error) -> Self {
        Failure::new(
            Exit::Unavailable,
            format!(
                "cannot start: {error} (check the limits on processes and open files: ulimit -a)"
            ),
        )
    }

    /// Standard output cannot be written.
    pub(crate) fn output(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            // The reader has closed the pipe, as `| head` does: 128 + SIGPIPE, without a message.
            return Failure::silent(Exit::Given(141));
        }
        Failure::new(Exit::Given(74), format!("cannot write to standard output: {error}"))
    }

    /// Prints the message and returns the exit status.
    pub(crate) fn report(self) -> ExitCode {
        if let Some(message) = &self.message {
            output::print_message(message);
        }
        ExitCode::from(self.exit.status())
    }

    /// Adds the last error of the lock's renewal, if the lock was lost.
    pub(crate) fn because(self, why: &str) -> Self {
        let message = self.message.map(|message| match self.exit {
            Exit::Lost => format!("{message}; last renewal error: {}", output::clean(why)),
            _ => message,
        });
        Failure { message, ..self }
    }

    /// What [`Self::report`] prints.
    pub(crate) fn message(&self) -> Option<&str> {
        self.message.as_deref()
    }

    /// The exit status.
    pub(crate) fn exit(&self) -> Exit {
        self.exit
    }
}

/// Why the server rejected the API key, with the settings for another one. They replace the server's advice for a
/// missing key, which is about an HTTP header.
pub(crate) fn with_key_advice(detail: &str) -> String {
    if detail.ends_with(LOGIN_KEY_FILE) {
        return with_login_advice(detail);
    }
    let what = if detail.contains(NO_KEY) { NO_KEY } else { detail };
    format!(
        "{what} (set TENURE_API_KEY_FILE to a file with the key, TENURE_API_KEY to the key itself, or TENURE_DATA \
         to the data directory of a server on this machine; the key of a login goes only to its own servers{})",
        crate::service_key::hint()
    )
}

/// Why the server rejected the key of a login or an invitation, and how to get another one.
pub(crate) fn with_login_advice(detail: &str) -> String {
    format!(
        "{detail} (run tenure login again; an operator can print a new invitation: tenure keys rotate NAME --invite, \
         or tenure keys add if the key is gone)"
    )
}

/// The reason of a refusal, with the user's flag in place of the field that is to blame.
fn describe_refusal(refusal: &Refusal) -> String {
    let detail = &refusal.detail;
    let Some(field) = refusal.field.as_deref() else { return detail.clone() };
    let flag = FLAGS.iter().find(|(known, _)| *known == field).map(|(_, flag)| *flag);
    let quoted = format!("`{field}`");
    if detail.contains(&quoted) {
        detail.replace(&quoted, flag.unwrap_or(&quoted))
    } else {
        format!("invalid {}: {detail}", flag.unwrap_or(field))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Refused(refusal) => Failure::from(refusal),
            Error::SessionEnded(end) => Failure::new(
                Exit::Lost,
                format!("the session has ended: {end} (run the command again)"),
            ),
            Error::Unavailable { why, retry_after } => {
                Failure::new(Exit::Unavailable, connect_errors::with_hint(&why, retry_after))
            }
            Error::Unknown { why, .. } => Failure::new(
                Exit::Unavailable,
                format!(
                    "outcome unknown: {why} (check the state before you try again; for a lock: tenure who NAME)"
                ),
            ),
            Error::NotUnderstood { why } => Failure::new(
                Exit::NotUnderstood,
                format!("invalid response: {why} (is this the URL of a Tenure server?)"),
            ),
            Error::NotSupported { capability } if capability == "cluster" => Failure::usage(
                "this command needs a cluster with the built-in storage (set --url or TENURE_URL to one of its nodes)",
            ),
            Error::NotSupported { capability } if capability == SERVER_TOO_OLD => {
                Failure::usage(capability)
            }
            Error::NotSupported { .. } => {
                let advice = "it may need a server: check --url or TENURE_URL";
                Failure::usage(connect_errors::with_advice(&error.to_string(), advice))
            }
            other => Failure::new(Exit::Unavailable, other.to_string()),
        }
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        let detail = describe_refusal(&refusal);
        match refusal.code {
            Code::Unauthenticated => Failure::new(Exit::Refused, with_key_advice(&detail)),
            Code::Forbidden => Failure::new(
                Exit::Refused,
                format!("{detail} (use another key; an operator can create one: tenure keys add)"),
            ),
            Code::NotFound | Code::Held => Failure::new(Exit::No, detail),
            // A conflict is that of a consumer: another program continues in its place.
            Code::Lost | Code::SessionEnded | Code::Conflict => Failure::new(Exit::Lost, detail),
            Code::Limit | Code::Bug | Code::Unavailable | Code::Unknown => {
                Failure::new(Exit::Unavailable, detail)
            }
            _ => Failure::new(Exit::Usage, detail),
        }
    }
}

impl From<PublishError> for Failure {
    fn from(error: PublishError) -> Self {
        match error {
            PublishError::NotPublished(error) => Failure::from(error),
            other => Failure::new(Exit::Unavailable, other.to_string()),
        }
    }
}

impl From<GrantError> for Failure {
    fn from(error: GrantError) -> Self {
        match error {
            GrantError::Lost(loss) => Failure::new(Exit::Lost, loss.to_string()),
            GrantError::Other(error) => Failure::from(error),
            other => Failure::new(Exit::NotUnderstood, other.to_string()),
        }
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Refused(error) => Failure::from(error),
            ConnectError::InUse(_) | ConnectError::System(_) | ConnectError::Unreachable(_) => {
                Failure::new(Exit::Unavailable, error.to_string())
            }
            ConnectError::Credentials(_) => Failure::new(Exit::Refused, error.to_string()),
            ConnectError::NotBuiltIn(feature) => Failure::usage(format!(
                "{error} (to get it: cargo install --locked --path crates/cli --features {feature})"
            )),
            ConnectError::Damaged(_) => Failure::new(Exit::NotUnderstood, error.to_string()),
            other => Failure::usage(other.to_string()),
        }
    }
}
