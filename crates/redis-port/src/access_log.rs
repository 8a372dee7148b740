//! The access log of commands. It has no values, which are the secrets of locks, and no passwords.

use std::net::IpAddr;

use tenure_core::{KeyName, LockName, limits};
use tokio::time::Instant;

use crate::error::Error;
use crate::reply::Reply;

/// The longest name of a command or an error that is shown. An API key is longer.
const WORD_BYTES_MAX: usize = 15;

/// Logs a command when it is dropped: a command can take effect although its connection has ended.
pub struct AccessLine {
    key: Option<KeyName>,
    address: Option<IpAddr>,
    began: Instant,
    command: String,
    locks: Option<String>,
    code: Option<String>,
}

impl AccessLine {
    /// The line for a command that begins now. Boxed, so that commands without a line stay small.
    pub fn new(key: Option<KeyName>, address: Option<IpAddr>) -> Box<Self> {
        let (command, locks, code) = Default::default();
        Box::new(AccessLine { key, address, began: Instant::now(), command, locks, code })
    }

    pub(crate) fn set_command(&mut self, name: &[u8]) {
        self.command = shown_word(name);
    }

    pub(crate) fn set_locks(&mut self, names: &[LockName]) {
        let shown = names.iter().take(limits::LOCKS_IN_REQUEST_MAX).map(LockName::as_str);
        self.locks = Some(Vec::from_iter(shown).join(" "));
    }

    pub(crate) fn set_result(&mut self, result: &Result<Reply, Error>) {
        let code_of = |text: &str| shown_word(text.split(' ').next().unwrap_or(text).as_bytes());
        self.code = match result {
            Err(error) => error.text().map(code_of),
            Ok(Reply::Error(text)) => Some(code_of(text)),
            Ok(Reply::Nil | Reply::NilArray) => Some("nil".to_owned()),
            Ok(_) => Some(String::new()),
        };
    }
}

impl Drop for AccessLine {
    fn drop(&mut self) {
        tracing::info!(
            event = "redis_access",
            command = self.command,
            locks = self.locks,
            code = self.code.as_deref().unwrap_or("no_response"),
            took = self.began.elapsed().as_secs_f64(),
            key = self.key.as_ref().map(KeyName::as_str),
            address = self.address.map(tracing::field::display),
        );
    }
}

/// The name of a command or an error, unless it may be an API key.
pub(crate) fn shown_word(word: &[u8]) -> String {
    let word = if word.len() <= WORD_BYTES_MAX { word } else { b"***" };
    word.to_ascii_uppercase().escape_ascii().to_string()
}
