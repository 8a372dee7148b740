//! Arguments that several commands share.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::builder::{FalseyValueParser, OsStringValueParser, TypedValueParser};
use clap::{ArgAction, Args, ValueHint};
use tenure_api::Seconds;
use tenure_core::{LockName, Note, Permits, Prefix, Reason, Token, Weight};

use crate::failure::Failure;
use crate::output;

/// Marks arguments that are names of locks, for which clap has no hint of its own. Completion scripts replace it.
pub(crate) const LOCK_NAMES: ValueHint = ValueHint::Username;

/// Flags of every command.
#[derive(Args, Debug, Clone, Default)]
pub(crate) struct Global {
    /// The server, or several separated by commas. Without a server: a database (etcd://HOST,
    /// postgres://USER@HOST/DATABASE, redis://HOST, sqlite:FILE, …) or a data directory (file:DIR). A password is
    /// visible in `ps`: use the variable [env: TENURE_URL] [default: http://127.0.0.1:7420]
    #[arg(long, global = true, value_name = "URL[,URL…]", help_heading = "Connection")]
    pub(crate) url: Option<String>,
    /// File with the API key in its first line. A key itself cannot be an argument, because `ps` shows those [env:
    /// TENURE_API_KEY_FILE, or TENURE_API_KEY with the key itself]
    #[arg(long, global = true, value_name = "FILE", help_heading = "Connection")]
    pub(crate) api_key_file: Option<PathBuf>,
    /// CA certificates that the server's certificate is checked against, in PEM [env: TENURE_CA] [default: those of the
    /// system]
    #[arg(long, global = true, value_name = "FILE", help_heading = "Connection")]
    pub(crate) ca: Option<PathBuf>,
    /// Client certificate, in PEM [env: TENURE_CERT]
    #[arg(long, global = true, value_name = "FILE", requires = "key", help_heading = "Connection")]
    pub(crate) cert: Option<PathBuf>,
    /// Private key of the client certificate, in PEM [env: TENURE_KEY]
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        requires = "cert",
        help_heading = "Connection"
    )]
    pub(crate) key: Option<PathBuf>,
    /// How long to retry an unreachable server, unless --wait is longer [env: TENURE_CONNECT_TIMEOUT] [default: 10s]
    #[arg(long, global = true, value_name = "DUR", value_parser = duration, help_heading = "Connection")]
    pub(crate) connect_timeout: Option<Duration>,
    /// Print JSON
    #[arg(long, global = true, env = "TENURE_JSON", hide_env = true, value_parser = FalseyValueParser::new(), action = ArgAction::SetTrue, help_heading = "Output")]
    pub(crate) json: bool,
    /// Print only what was asked for
    #[arg(short, long, global = true, env = "TENURE_QUIET", hide_env = true, value_parser = FalseyValueParser::new(), action = ArgAction::SetTrue, conflicts_with = "verbose", help_heading = "Output")]
    pub(crate) quiet: bool,
    /// Print more details
    #[arg(short, long, global = true, env = "TENURE_VERBOSE", hide_env = true, value_parser = FalseyValueParser::new(), action = ArgAction::SetTrue, help_heading = "Output")]
    pub(crate) verbose: bool,
}

/// The locks of a command.
#[derive(Args, Debug, Clone)]
pub(crate) struct Names {
    /// The name of the lock. With several names, all locks are taken together, or one of them with --any
    #[arg(required_unless_present = "named", value_name = "NAME", value_parser = lock_name, value_hint = LOCK_NAMES)]
    names: Vec<LockName>,
    /// The name of a lock, in place of NAME, if it may begin with a hyphen
    #[arg(id = "named", long = "name", value_name = "NAME", value_parser = lock_name, value_hint = LOCK_NAMES, allow_hyphen_values = true, help_heading = "Advanced")]
    named: Vec<LockName>,
}

impl Names {
    /// All names, in the order of the command line if all are given in the same way.
    pub(crate) fn all(self, mode: Mode) -> Result<Vec<LockName>, Failure> {
        // A list in one word, a pattern or a prefix would be a lock of its own, and protect no member.
        if let ([name], []) = (&self.names[..], &self.named[..])
            && mode.any
            && (name.as_str().contains([' ', ',', '*']) || name.as_str().ends_with('/'))
        {
            return Err(Failure::usage(format!(
                "`{name}` is one name (give --any each member as an argument of its own, or use --name)"
            )));
        }
        // Printed even with `--quiet`, because the command excludes no one that names the real locks.
        if let Some(name) = self.names.iter().find(|name| is_unexpanded(name.as_str(), mode)) {
            output::print_message(&output::clean(&format!(
                "warning: `{name}` is one name, but looks like a list that the shell has not expanded (give each lock as an argument of its own, or use --name)"
            )));
        }
        Ok([self.names, self.named].concat())
    }
}

/// Whether a name looks like a list, or in a pool also like a pattern or a variable. `{user}` is common in names from Redis.
fn is_unexpanded(name: &str, mode: Mode) -> bool {
    let parts = |open: char, close: char| {
        name.split(open).skip(1).filter_map(move |rest| Some(rest.split_once(close)?.0))
    };
    if !mode.any {
        return parts('{', '}').any(|part| part.contains("..") || part.contains(','));
    }
    name.contains([' ', ',', ';', '|', '*', '?', '$', '`'])
        || name.contains("..")
        || name.ends_with('/')
        || parts('{', '}').any(|part| part.starts_with(char::is_numeric) && part.contains('-'))
        || parts('[', ']').any(|part| part.len() > 1)
}

/// The lock of a command.
#[derive(Args, Debug, Clone)]
pub(crate) struct Name {
    /// The name of the lock
    #[arg(required_unless_present = "named", value_name = "NAME", value_parser = lock_name, value_hint = LOCK_NAMES)]
    name: Option<LockName>,
    /// The name of a lock, in place of NAME, if it may begin with a hyphen
    #[arg(id = "named", long = "name", value_name = "NAME", value_parser = lock_name, value_hint = LOCK_NAMES, allow_hyphen_values = true, conflicts_with = "name", help_heading = "Advanced")]
    named: Option<LockName>,
}

impl Name {
    /// The name.
    pub(crate) fn get(self) -> LockName {
        self.name.or(self.named).expect("one of the two is required")
    }
}

/// The mode of a lock.
#[derive(Args, Debug, Default, Clone, Copy)]
pub(crate) struct Mode {
    /// Exclusive lock (the default)
    #[arg(short = 'x', long, conflicts_with_all = ["shared", "permits"], help_heading = "Advanced")]
    pub(crate) exclusive: bool,
    /// Shared lock, held together with other shared holders
    #[arg(short, long, conflicts_with = "permits")]
    pub(crate) shared: bool,
    /// Take any one of up to 32 named locks (a pool); TENURE_LOCK tells which
    #[arg(long, conflicts_with_all = ["shared", "permits", "weight"])]
    pub(crate) any: bool,
    /// Allow N holders at the same time (a semaphore), for each of the names
    #[arg(long, value_name = "N", value_parser = permits)]
    pub(crate) permits: Option<Permits>,
    /// Number of permits to take [default: 1]
    #[arg(long, value_name = "W", requires = "permits", value_parser = weight, help_heading = "Advanced")]
    pub(crate) weight: Option<Weight>,
}

/// How long to wait for a lock.
#[derive(Args, Debug, Clone, Copy)]
pub(crate) struct Waiting {
    /// Do not wait
    #[arg(short, long, conflicts_with = "wait")]
    pub(crate) nonblock: bool,
    /// Wait at most this long; 0 is the same as -n [default: wait forever]
    #[arg(short, long, value_name = "DUR", value_parser = duration, env = "TENURE_WAIT", hide_env = true)]
    pub(crate) wait: Option<Duration>,
}

/// How long a request may wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitLimit {
    /// Not at all.
    None,
    /// At most this long.
    AtMost(Duration),
    /// Without a limit.
    Unlimited,
}

impl WaitLimit {
    /// `None`: there is no limit.
    pub(crate) fn left_since(self, began: Instant) -> Option<Duration> {
        match self {
            WaitLimit::None => Some(Duration::ZERO),
            WaitLimit::AtMost(wait) => Some(wait.saturating_sub(began.elapsed())),
            WaitLimit::Unlimited => None,
        }
    }
}

impl Waiting {
    /// The limit that the flags set.
    pub(crate) fn limit(self) -> WaitLimit {
        match self.wait {
            _ if self.nonblock => WaitLimit::None,
            Some(Duration::ZERO) => WaitLimit::None,
            Some(wait) => WaitLimit::AtMost(wait),
            None => WaitLimit::Unlimited,
        }
    }
}

/// A duration: `10`, `0.5`, `10s`, `500ms`, `5m`, `1h30m`, `1d`, `1w`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    text.parse::<Seconds>().map(Seconds::get).map_err(|why| why.to_string())
}

/// The name of a lock.
pub(crate) fn lock_name(text: &str) -> Result<LockName, String> {
    LockName::new(text).map_err(|why| format!("the name {why}"))
}

/// A prefix of names.
pub(crate) fn prefix(text: &str) -> Result<Prefix, String> {
    Prefix::new(text).map_err(|why| format!("the prefix {why}"))
}

/// A note about the holder. It may come from anywhere, such as a commit message, so every text is accepted: a job must
/// not fail because of its note.
pub(crate) fn note() -> impl TypedValueParser<Value = Note> {
    OsStringValueParser::new().map(|text| Note::cleaned(&text.to_string_lossy()))
}

/// The value of a leader, which followers get unchanged.
pub(crate) fn leaders_value(text: &str) -> Result<Note, String> {
    Note::new(text).map_err(|why| format!("the value {why}"))
}

/// The reason of an operator. It is shown to holders and kept in the history, so it must not be empty.
pub(crate) fn reason(text: &str) -> Result<Reason, String> {
    if text.trim().is_empty() {
        return Err("the reason must not be empty, because the holder will see it".to_owned());
    }
    Reason::new(text).map_err(|why| format!("the reason {why}"))
}

/// A fencing token.
pub(crate) fn token(text: &str) -> Result<Token, String> {
    text.parse().map(Token::new).map_err(|_| "a token must be a whole number".to_owned())
}

/// The number of permits of a semaphore.
pub(crate) fn permits(text: &str) -> Result<Permits, String> {
    let number: Option<u32> = text.parse().ok();
    number
        .and_then(Permits::new)
        .ok_or_else(|| "permits must be a whole number from 1 to 2147483648".to_owned())
}

/// The number of permits to take.
fn weight(text: &str) -> Result<Weight, String> {
    let number: Option<u32> = text.parse().ok();
    number
        .and_then(Weight::new)
        .ok_or_else(|| "a weight must be a whole number from 1 to 2147483648".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_accept_units() {
        let millis = |text| duration(text).map(|span| span.as_millis());
        assert_eq!(millis("10"), Ok(10_000));
        assert_eq!(millis("0.5"), Ok(500));
        assert_eq!(millis("500ms"), Ok(500));
        assert_eq!(millis("5m"), Ok(300_000));
        assert_eq!(millis("1d"), Ok(86_400_000));
        for text in ["", "-1", "1y", "NaN", "inf", "1e3", "s"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn printed_durations_can_be_read() {
        for millis in [0, 350, 12_400, 130_000, 11_100_000, 77_700_000, 187_200_000] {
            let span = Duration::from_millis(millis);
            assert_eq!(duration(&tenure_api::brief(span)), Ok(span));
        }
    }

    #[test]
    fn zero_wait_means_no_wait() {
        let limit = |nonblock, wait| Waiting { nonblock, wait }.limit();
        assert_eq!(limit(true, None), WaitLimit::None);
        assert_eq!(limit(false, Some(Duration::ZERO)), WaitLimit::None);
        assert_eq!(limit(false, None), WaitLimit::Unlimited);
    }

    #[test]
    fn empty_reason_is_rejected() {
        assert!(reason("  ").is_err());
        assert!(reason("host died").is_ok());
    }
}
