//! DoubleDutch's command line: a port, then letters with their values, in any order.

use std::path::PathBuf;

use tenure_store::redaction::shown_value;

use http::HeaderValue;

/// The usage text.
pub(super) const USAGE: &str = "usage: tenure doubledutch PORT [n NAME] [p MS] [t N] [h 0] [a KEY] [c CRT] [k KEY-FILE] [--no-status-tokens]
  n  server name in every response (DoubleDutch/<version>)
  p  accepted without effect: waiters are woken at once, without polling
  t  worker threads (one per processor)
  h  0: plain HTTP instead of HTTPS
  a  API key (else the first line of /config.txt; `a` is visible in the list of processes)
  c  certificate (/certificate.crt)
  k  its private key (/privateKey.key)
Locks are stored in $TENURE_DATA (~/.local/state/tenure).
Example: tenure doubledutch 8000 c server.crt k server.key";

/// Maximum number of worker threads.
pub(super) const THREADS_MAX: usize = 1_024;

/// The options of a command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandLine {
    /// The port on all addresses. 0 takes a free one, but a command line cannot contain it.
    pub port: u16,
    /// The server name in responses.
    pub name: String,
    /// Worker threads; `None`: one per processor.
    pub threads: Option<usize>,
    /// Whether to speak plain HTTP.
    pub plain: bool,
    /// The API key, if the command line contains it.
    pub api_key: Option<String>,
    /// The certificate file.
    pub certificate: PathBuf,
    /// The file of its private key.
    pub private_key: PathBuf,
    /// Whether `/status` shows session tokens.
    pub status_tokens: bool,
}

impl CommandLine {
    /// The options of a command line with only this port.
    pub fn on_port(port: u16) -> Self {
        CommandLine {
            port,
            name: default_name(),
            threads: None,
            plain: false,
            api_key: None,
            certificate: PathBuf::from("/certificate.crt"),
            private_key: PathBuf::from("/privateKey.key"),
            status_tokens: true,
        }
    }

    /// Parses the arguments after the program name. Only the first letter of an option such as `threads` counts. The
    /// last value of a repeated option wins.
    pub fn parse(arguments: &[String]) -> Result<Self, BadLine> {
        let mut rest = arguments.iter().map(String::as_str).peekable();
        let status_tokens = !arguments.iter().any(|a| a == NO_STATUS_TOKENS);
        let mut words = std::iter::from_fn(|| rest.find(|word| *word != NO_STATUS_TOKENS));
        let port = words.next().ok_or(BadLine::NoPort)?;
        let mut line = CommandLine::on_port(number("PORT", port, 1, u16::MAX)?);
        line.status_tokens = status_tokens;
        while let Some(letter) = words.next() {
            let value = words.next().ok_or_else(|| BadLine::NoValue(letter.to_owned()))?;
            line.set(letter, value)?;
        }
        Ok(line)
    }

    fn set(&mut self, word: &str, value: &str) -> Result<(), BadLine> {
        match word.get(..1).unwrap_or_default() {
            "n" => self.name = server_name(value)?,
            // The release itself wakes the next waiter: there is no polling interval to set.
            "p" => drop(number::<u32>("p", value, 0, u32::MAX)?),
            "t" => self.threads = Some(threads(value)?),
            "h" if number("h", value, 0, 0).is_ok() => self.plain = true,
            "h" => return Err(BadLine::OnlyZero(value.to_owned())),
            "a" if value.is_empty() => return Err(BadLine::EmptyKey),
            "a" => self.api_key = Some(value.to_owned()),
            "c" => self.certificate = PathBuf::from(value),
            "k" => self.private_key = PathBuf::from(value),
            _ => return Err(BadLine::UnknownLetter(word.to_owned())),
        }
        Ok(())
    }
}

const NO_STATUS_TOKENS: &str = "--no-status-tokens";

/// The default server name.
fn default_name() -> String {
    concat!("DoubleDutch/v", env!("CARGO_PKG_VERSION")).to_owned()
}

// The name becomes a header of every response.
fn server_name(text: &str) -> Result<String, BadLine> {
    match HeaderValue::from_bytes(text.as_bytes()) {
        Ok(_) if !text.is_empty() => Ok(text.to_owned()),
        _ => Err(BadLine::NotAName),
    }
}

// DoubleDutch needed a thread for each waiter, so thousands were common. Here waiters need no thread.
fn threads(text: &str) -> Result<usize, BadLine> {
    let asked = number("t", text, 1, usize::MAX).map(|asked| asked.min(THREADS_MAX));
    asked.or_else(|_| number("t", text, 1, THREADS_MAX))
}

fn number<N>(what: &'static str, text: &str, min: N, max: N) -> Result<N, BadLine>
where
    N: std::str::FromStr + PartialOrd + std::fmt::Display,
{
    // Digits only, as in DoubleDutch: `+8` is probably a typing error.
    let digits = text.bytes().all(|b| b.is_ascii_digit());
    match text.parse::<N>() {
        Ok(value) if digits && value >= min && value <= max => Ok(value),
        _ => {
            let range = format!("{min} to {max}");
            Err(BadLine::NotANumber { what, text: text.to_owned(), range })
        }
    }
}

/// An invalid command line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadLine {
    /// It is empty.
    #[error("the first argument must be the port")]
    NoPort,
    /// An option at the end, without a value.
    #[error("`{}` needs a value", shown_value(.0))]
    NoValue(String),
    /// Not an option of DoubleDutch.
    #[error("unknown option `{}`: use one of n, p, t, h, a, c, k", shown_value(.0))]
    UnknownLetter(String),
    /// Not a number, or out of range.
    #[error("{what} must be a number from {range}, not `{}`", shown_value(text))]
    NotANumber {
        /// The argument.
        what: &'static str,
        /// The given text.
        text: String,
        /// The allowed range.
        range: String,
    },
    /// `h` with anything but 0.
    #[error("the option h only takes 0 (plain HTTP), not `{0}`")]
    OnlyZero(String),
    /// A name that cannot be in a header.
    #[error("the name after n must consist of printable ASCII characters")]
    NotAName,
    /// An empty key.
    #[error("the option a needs a key that is not empty")]
    EmptyKey,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<CommandLine, BadLine> {
        let words: Vec<String> =
            line.split(' ').filter(|w| !w.is_empty()).map(Into::into).collect();
        CommandLine::parse(&words)
    }

    #[test]
    fn a_port_alone_means_https_with_the_files_at_the_root() {
        let line = parse("8000").unwrap();
        assert_eq!(line, CommandLine::on_port(8000));
        assert!(!line.plain);
        assert_eq!(line.certificate, PathBuf::from("/certificate.crt"));
        assert_eq!(line.private_key, PathBuf::from("/privateKey.key"));
        assert_eq!(line.name, format!("DoubleDutch/v{}", env!("CARGO_PKG_VERSION")));
        assert_eq!((line.threads, line.api_key), (None, None));
        assert!(line.status_tokens);
    }

    #[test]
    fn the_command_line_of_the_original_test_is_accepted() {
        let line = parse("8000 h 0 a test t 30 n TestServer").unwrap();
        assert!(line.plain);
        assert_eq!(line.api_key.as_deref(), Some("test"));
        assert_eq!(line.threads, Some(30));
        assert_eq!(line.name, "TestServer");
    }

    #[test]
    fn only_the_first_letter_of_an_option_counts() {
        let line = parse("8000 https 00 threads 2000 name X api-key 0123").unwrap();
        assert!(line.plain && line.name == "X");
        assert_eq!((line.threads, line.api_key.as_deref()), (Some(THREADS_MAX), Some("0123")));
    }

    #[test]
    fn options_are_accepted_in_any_order() {
        let line = parse("1 k /k.pem p 333 c /c.pem --no-status-tokens n A n B a 0123").unwrap();
        assert_eq!(line.private_key, PathBuf::from("/k.pem"));
        assert_eq!(line.certificate, PathBuf::from("/c.pem"));
        assert_eq!(line.name, "B", "the last value wins");
        assert_eq!(line.api_key.as_deref(), Some("0123"), "a key may consist of digits");
        assert!(!line.status_tokens);
        assert!(!parse("--no-status-tokens 8000").unwrap().status_tokens);
    }

    #[test]
    fn an_invalid_command_line_is_rejected_with_the_reason() {
        for (line, reason) in [
            ("", "the first argument must be the port"),
            ("--no-status-tokens", "the first argument must be the port"),
            ("http", "PORT must be a number from 1 to 65535, not `http`"),
            ("0", "PORT must be a number from 1 to 65535, not `0`"),
            ("65536", "PORT must be a number from 1 to 65535, not `65536`"),
            ("+80", "PORT must be a number from 1 to 65535, not `+80`"),
            ("8000 n", "`n` needs a value"),
            ("8000 x 1", "unknown option `x`: use one of n, p, t, h, a, c, k"),
            ("8000 -p 1", "unknown option `-p`: use one of n, p, t, h, a, c, k"),
            ("8000 p -1", "p must be a number from 0 to 4294967295, not `-1`"),
            ("8000 t 0", "t must be a number from 1 to 1024, not `0`"),
            ("8000 t many", "t must be a number from 1 to 1024, not `many`"),
            ("8000 h 1", "the option h only takes 0 (plain HTTP), not `1`"),
        ] {
            assert_eq!(parse(line).unwrap_err().to_string(), reason, "line {line:?}");
        }
        let empty_key = ["8000", "a", ""].map(String::from);
        assert_eq!(CommandLine::parse(&empty_key), Err(BadLine::EmptyKey));
        let forged = ["8000", "n", "a\r\nSet-Cookie: b"].map(String::from);
        assert_eq!(CommandLine::parse(&forged), Err(BadLine::NotAName));
    }
}
