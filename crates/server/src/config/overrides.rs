//! What flags and environment say about the configuration.

use std::path::PathBuf;

use super::{ApiKey, StoreText};

/// The values of flags and environment; `None` if not set.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    /// `--config`. An empty path: no file, not even the default one.
    pub config: Option<PathBuf>,
    /// `--listen`, each.
    pub listen: Option<Vec<String>>,
    /// `--admin-listen`.
    pub admin_listen: Option<String>,
    /// `--redis-listen`, each.
    pub redis_listen: Option<Vec<String>>,
    /// `--redis-sentinel`.
    pub redis_sentinel: Option<String>,
    /// `--redis-advertise`.
    pub redis_advertise: Option<String>,
    /// `--data`: a log in this directory, even if environment or file name a database.
    pub data: Option<PathBuf>,
    /// `TENURE_DATA`, which clients read, too: the directory of the log, if no database is configured.
    pub default_data: Option<PathBuf>,
    /// `--store`, `TENURE_STORE`.
    pub store: Option<StoreText>,
    /// `--epoch`.
    pub epoch: Option<u64>,
    /// `--format-version`.
    pub format_version: Option<u64>,
    /// `--durability`.
    pub durability: Option<String>,
    /// `--api-key` or `--api-key-file`.
    pub api_key: Option<ApiKey>,
    /// `--tls-cert`.
    pub tls_cert: Option<PathBuf>,
    /// `--tls-key`.
    pub tls_key: Option<PathBuf>,
    /// `--client-ca`.
    pub client_ca: Option<PathBuf>,
    /// `--insecure`.
    pub insecure: Option<bool>,
    /// `--node-id`.
    pub node_id: Option<u64>,
    /// `--peer-listen`.
    pub peer_listen: Option<String>,
    /// `--peers`: `NUMBER=HOST:PORT`, each.
    pub peers: Option<Vec<String>>,
    /// `--new-cluster`.
    pub new_cluster: bool,
    /// `--peer-secret` or `--peer-secret-file`.
    pub peer_secret: Option<ApiKey>,
    /// `--accepted-peer-secret-file`.
    pub accepted_peer_secret_file: Option<PathBuf>,
    /// `--drain`.
    pub drain: Option<String>,
    /// `--log-level`.
    pub log_level: Option<String>,
    /// `--exit-with-stdin`.
    pub exit_with_stdin: bool,
    /// The server's name.
    pub name: Option<String>,
    /// `$CREDENTIALS_DIRECTORY`, where systemd puts secrets; a file `api-key` in it is the key.
    pub credentials: Option<PathBuf>,
    /// Whether the DoubleDutch routes are served.
    pub doubledutch: Option<bool>,
    /// Whether DoubleDutch's `/status` shows tokens.
    pub status_tokens: Option<bool>,
    /// Whether weak keys only cause a warning, as in DoubleDutch.
    pub weak_keys: bool,
}
