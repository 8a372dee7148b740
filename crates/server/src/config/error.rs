//! Errors in a configuration.

use std::io;
use std::path::PathBuf;

/// Why a configuration cannot be used; exit status 64.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read {}: {error}", path.display())]
    Unreadable {
        /// The file. `…` replaces a part that may be a secret.
        path: PathBuf,
        /// Why.
        error: io::Error,
    },
    /// The file is invalid.
    #[error("{}: {why}", path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// Where and why.
        why: String,
    },
    /// A value cannot be used.
    #[error("{what}: {why}")]
    Value {
        /// Which flag or key.
        what: String,
        /// What is wrong, and what would be right.
        why: String,
    },
}

impl ConfigError {
    /// The file of this setting cannot be read. `path` is the one to show.
    pub(crate) fn unreadable(setting: &str, path: PathBuf, error: &io::Error) -> Self {
        let error = io::Error::new(error.kind(), format!("{error} (check {setting})"));
        ConfigError::Unreadable { path, error }
    }
}

pub(super) fn value(what: impl Into<String>, why: impl Into<String>) -> ConfigError {
    ConfigError::Value { what: what.into(), why: why.into() }
}
