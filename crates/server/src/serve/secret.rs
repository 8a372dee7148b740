//! The API keys with which a server starts.

use std::io;
use std::path::PathBuf;

use tenure_core::{KeyName, KeyRecord, Role};
use tenure_store::redaction::{shown_file, without_passwords};

use super::StartError;
use crate::config::{ApiKey, Config, ConfigError, KeyConfig, empty_prefix_warning};
use crate::files::is_absent;
use crate::keys::{first_line, full_key, is_quoted, read_first_line, read_or_create, weakness};

/// The name of a key that was configured without one, or created by the server.
const NAME: &str = "api-key";

/// An API key in plain text.
pub(crate) struct Secret {
    /// The key.
    pub(crate) text: String,
    /// Its file, unless the key itself was configured.
    pub(crate) file: Option<PathBuf>,
    /// Whether this start created it.
    pub(crate) new: bool,
}

/// The key of the flag, the variable or the file that they name.
pub(super) fn given(config: &Config) -> Result<Option<Secret>, StartError> {
    config.api_key.as_ref().map(|key| given_key(key, config.weak_keys)).transpose()
}

/// The configured keys, and the one among them that is known in plain text. If there is none at all, one is created
/// in the data directory, unless `others` (created at run time) exist and its file is gone: then an operator has
/// removed it. Servers over a database and nodes of a cluster create none, because each would create its own.
pub(super) fn keys(
    config: &Config,
    given: Option<Secret>,
    others: bool,
) -> Result<(Vec<KeyConfig>, Option<Secret>), StartError> {
    let mut keys = config.keys.clone();
    let is_one_of_many = config.store.is_some() || config.cluster.is_some();
    let secret = match given {
        Some(given) => Some(given),
        None if !keys.is_empty() => None,
        None if is_one_of_many && others => None,
        None if is_one_of_many => return Err(no_key().into()),
        None if others && is_absent(&config.data.join(NAME)) => None,
        None => {
            let made = read_or_create(&config.data).map_err(|error| {
                let why = format!("{}: {error}", config.data.join(NAME).display());
                StartError::Key(io::Error::new(error.kind(), without_passwords(&why)))
            })?;
            Some(Secret { text: made.secret, file: Some(made.path), new: made.new })
        }
    };
    if let Some(secret) = &secret {
        let name = KeyName::new(NAME).expect("it is a key's name");
        keys.retain(|key| key.name != name);
        keys.push(full_key(&name, &secret.text));
    }
    Ok((keys, secret))
}

/// Warns if the server has only stored keys, and none of them can manage it. A backup lacks the server's first key.
pub(super) fn warn_without_operator(configured: &[KeyConfig], stored: &[KeyRecord]) {
    if configured.is_empty() && !stored.iter().any(|key| key.roles.contains(&Role::Operator)) {
        tracing::warn!(
            event = "no_operator_key",
            "no API key can manage keys, break locks or make backups: restart the server with --api-key-file \
             (`openssl rand -hex 24` prints a good key)"
        );
    }
}

/// Checks that a new node of a cluster has an API key. If it joined first and then stopped for lack of one, the
/// others could be left without a majority. A node with data may have keys there.
pub(super) fn check_for_cluster(config: &Config) -> Result<(), ConfigError> {
    let has_key = config.api_key.is_some() || !config.keys.is_empty();
    let has_data = std::fs::read_dir(&config.data).is_ok_and(|mut files| files.next().is_some());
    if config.cluster.is_some() && !has_key && !has_data { Err(no_key()) } else { Ok(()) }
}

/// Warnings about paths, empty prefixes, and a key whose quotes are probably not meant as part of it.
pub(super) fn warnings(config: &Config) -> Vec<String> {
    let key = config.api_key.as_ref().and_then(|given| key_text(given).ok());
    let quoted = key.filter(|key| is_quoted(key.as_bytes())).map(|_| {
        "the API key is in quotes, which count as part of it: remove them, unless clients send them, too".to_owned()
    });
    let empty = config.keys.iter().filter_map(|key| empty_prefix_warning(&key.name, &key.prefixes));
    config.warnings.iter().cloned().chain(quoted).chain(empty).collect()
}

pub(super) fn log_warnings(config: &Config) {
    for warning in warnings(config) {
        tracing::warn!(event = "configuration_warning", warning);
    }
}

fn no_key() -> ConfigError {
    let why = "is missing: the nodes of a cluster, or servers that share a database, make no key of their own. Give \
        all of them the same one with --api-key-file, TENURE_API_KEY or [[keys]]. A node that has served alone has \
        its key in the file api-key of its data directory; otherwise `openssl rand -hex 24` prints a good one";
    ConfigError::Value { what: "api-key".to_owned(), why: why.to_owned() }
}

fn key_text(given: &ApiKey) -> Result<String, ConfigError> {
    match given {
        ApiKey::Given(text) => Ok(first_line(text).to_owned()),
        ApiKey::File(path) => read_first_line(path).map_err(|error| {
            ConfigError::unreadable(
                "--api-key-file or TENURE_API_KEY_FILE",
                shown_file(path),
                &error,
            )
        }),
    }
}

fn given_key(given: &ApiKey, allow_weak: bool) -> Result<Secret, StartError> {
    let text = key_text(given)?;
    let file = match given {
        ApiKey::Given(_) => None,
        ApiKey::File(path) => Some(path.clone()),
    };
    if let Some(why) = weakness(&text) {
        if !allow_weak || text.is_empty() {
            let key =
                file.map_or("this key".to_owned(), |file| format!("the key in {}", file.display()));
            let why = format!("{key} {why}; `openssl rand -hex 24` prints a good one");
            return Err(ConfigError::Value { what: "api-key".to_owned(), why }.into());
        }
        tracing::warn!(event = "weak_key", why);
    }
    Ok(Secret { text, file, new: false })
}
