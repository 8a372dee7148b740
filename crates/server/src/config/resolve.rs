//! Merges flags, environment, file and defaults, and checks the result.

mod cluster;
mod keys;
mod paths;
mod redis;
mod syntax_error;
mod zmq;

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tenure_core::{FormatVersion, limits};
use tenure_log::Durability;
use tenure_store::redaction::{shown_path, shown_value};
use tenure_store::{PathResolver, StoreUrl};

use super::error::{ConfigError, value};
use super::{
    ApiKey, Config, ConnectionLimits, DoubleDutch, FILE, Listen, LogConfig, LogFormat, Overrides,
    PORT, Settings, StoreText, TlsFiles, file, parse_duration,
};
use crate::files::{is_absent, read_text};
use keys::keys;
use syntax_error::in_one_line;

/// How long holders may renew at a server that shuts down, by default: long enough for load balancers to notice.
const DRAIN_DEFAULT: Duration = Duration::from_secs(30);
/// Longest time that a response may be delayed.
const HOLD_MAX: Duration = Duration::from_secs(600);

impl Config {
    /// Loads the configuration: `overrides` have precedence over the file that they name (or
    /// `/etc/tenure/tenure.toml`, if it exists), and the file over the defaults.
    pub fn load(overrides: &Overrides) -> Result<Config, ConfigError> {
        let path = match &overrides.config {
            Some(path) if path.as_os_str().is_empty() => None,
            Some(path) => Some(PathResolver::of_process().full(path)),
            None => Some(PathBuf::from(FILE)).filter(|path| !is_absent(path)),
        };
        let mut file = match &path {
            Some(path) => read(path)?,
            None => file::File::default(),
        };
        let mut flags = overrides.clone();
        let is_data_relative = paths::is_data_relative(&flags);
        let path_warnings = paths::resolve(&mut flags, &mut file, path.as_deref())?;
        // Tables show the file as it was named.
        let path = path.map(|path| overrides.config.clone().unwrap_or(path));
        let overrides = overrides.clone();
        let mut config = resolve(&flags, file, path)?;
        config.warnings.extend(path_warnings);
        Ok(Config { overrides, is_data_relative, ..config })
    }
}

fn read(path: &Path) -> Result<file::File, ConfigError> {
    let text = read_text(path).map_err(|error| {
        ConfigError::unreadable("--config or TENURE_CONFIG", shown_path(path), &error)
    })?;
    parse(&text).map_err(|why| ConfigError::Syntax { path: path.to_owned(), why })
}

/// Parses the file. The error is a message for people.
fn parse(text: &str) -> Result<file::File, String> {
    toml::from_str(text).map_err(|error| match misplaced(text, &error) {
        Some(advice) => advice,
        None => in_one_line(text, &error),
    })
}

/// The advice for a key that is unknown where it stands, but that other sections have.
fn misplaced(text: &str, error: &toml::de::Error) -> Option<String> {
    let unknown_key = |error: &toml::de::Error| {
        let (key, _) = error.message().strip_prefix("unknown field `")?.split_once('`')?;
        Some(key.to_owned())
    };
    let key = unknown_key(error)?;
    // The format itself is asked, so that no second list of keys can differ from it.
    let has_key = |section: &&str| {
        let tried = toml::from_str::<file::File>(&format!("{section}\n{key:?} = 0"));
        tried.err().is_none_or(|error| unknown_key(&error).is_none())
    };
    let sections: Vec<&str> = file::SECTIONS.into_iter().filter(has_key).collect();
    let line = text.get(..error.span()?.start)?.matches('\n').count() + 1;
    let is_in_api_key = error.message().contains("`sha256`");
    if is_in_api_key && ["key", "api_key", "secret", "token", "password"].contains(&key.as_str()) {
        return Some(format!(
            "line {line}: [[keys]] takes the hash of an API key in `sha256`, not `{key}`; `printf %s KEY | sha256sum` prints it"
        ));
    }
    let advice = format!("line {line}: `{key}` belongs below the line {}", sections.join(" or "));
    (!sections.is_empty()).then_some(advice)
}

fn resolve(
    flags: &Overrides,
    file: file::File,
    path: Option<PathBuf>,
) -> Result<Config, ConfigError> {
    let server = &file.server;
    let listen = match (&flags.listen, &server.listen) {
        (Some(flags), _) => flags.clone(),
        (None, Some(file)) => file.clone(),
        (None, None) => vec![format!("127.0.0.1:{PORT}")],
    };
    let listen =
        listen.iter().map(|text| address("listen", text)).collect::<Result<Vec<_>, _>>()?;
    let admin = flags.admin_listen.as_ref().or(server.admin_listen.as_ref());
    let data = data(flags, &file.backend);
    let store = store(flags, &file.backend)?;
    let cluster = cluster::resolve(flags, &file.cluster, &data)?;
    let has_others = store.is_some() || cluster.is_some();
    let warning =
        if has_others { None } else { cluster::check_single_node(flags, &file.cluster, &data)? };
    let insecure = flags.insecure.or(server.insecure).unwrap_or(false);
    let config = Config {
        listen,
        admin_listen: admin.map(|text| address("admin_listen", text)).transpose()?,
        insecure,
        tls: tls_files(flags, &file.tls)?,
        data,
        is_data_relative: false,
        store,
        epoch: epoch(flags, &file.backend)?,
        format_version: format_version(flags, &file.backend)?,
        cluster,
        keys: keys(&file.keys)?,
        api_key: api_key(flags),
        weak_keys: flags.weak_keys,
        connections: connections(&file)?,
        changes_kept: span(file.limits.changes_kept, 3600),
        incidents_kept: span(file.limits.incidents_kept, 7 * 24 * 3600),
        long_wait: span(file.limits.long_wait, 10),
        log: log(flags, &file.log)?,
        redis: redis::resolve(flags, &file.redis)?,
        zmq: zmq::resolve(&file.zmq, insecure)?,
        settings: settings(flags, &file, has_others)?,
        exit_with_stdin: flags.exit_with_stdin,
        file: path,
        warnings: Vec::from_iter(warning),
        overrides: flags.clone(),
    };
    config.check()?;
    Ok(config)
}

impl Config {
    /// Checks the values that depend on each other.
    fn check(&self) -> Result<(), ConfigError> {
        if self.listen.is_empty() {
            return Err(value("listen", "at least one address is needed"));
        }
        let http = self.listen.iter().chain(&self.admin_listen).map(|at| ("listen", "HTTP", at));
        let redis = self.redis.listen.iter().map(|at| ("redis.listen", "RESP", at));
        for (setting, protocol, listen) in http.chain(redis) {
            let Listen::Tcp(at) = listen else { continue };
            if self.tls.is_none() && !self.insecure && !at.ip().to_canonical().is_loopback() {
                return Err(value(
                    format!("{setting} {at}"),
                    format!(
                        "plain {protocol} would send keys over the network for all to read; give --tls-cert and \
                     --tls-key (see tenure self-sign), listen on 127.0.0.1, or use --insecure behind a proxy that encrypts"
                    ),
                ));
            }
        }
        if self.cluster.is_some() && self.store.is_some() {
            return Err(value(
                "peers",
                "--peers cannot be used with --store: servers that share a database need no peers",
            ));
        }
        if self.cluster.is_some() && self.settings.durability == Durability::Memory {
            let why = "a node of a cluster needs a disk, or a restart would lose acknowledged writes: remove \
                --durability memory";
            return Err(value("durability", why));
        }
        keys::check_distinct(&self.keys)
    }
}

/// `HOST:PORT`, `PORT` or `unix:PATH`.
fn address(what: &str, text: &str) -> Result<Listen, ConfigError> {
    if let Some(path) = text.strip_prefix("unix:") {
        if path.is_empty() {
            return Err(value(what, "`unix:` needs the path of a socket"));
        }
        return Ok(Listen::Unix(path.into()));
    }
    let numeric = text.replacen("localhost:", "127.0.0.1:", 1);
    if let Ok(at) = numeric.parse::<SocketAddr>() {
        return Ok(Listen::Tcp(at));
    }
    if let Some(port) = text.strip_prefix(':').and_then(|port| port.parse().ok()) {
        return Ok(Listen::Tcp((IpAddr::from([0, 0, 0, 0]), port).into()));
    }
    Err(value(
        what,
        format!(
            "`{}` is not an address: use 127.0.0.1:7420, [::1]:7420 or unix:/run/x",
            shown_value(text)
        ),
    ))
}

fn tls_files(flags: &Overrides, file: &file::TlsSection) -> Result<Option<TlsFiles>, ConfigError> {
    // An empty text in the file means "not set", as in the reference configuration.
    let pick = |flag: &Option<PathBuf>, file: &Option<PathBuf>| {
        flag.clone().or(file.clone()).filter(|path| !path.as_os_str().is_empty())
    };
    let cert = pick(&flags.tls_cert, &file.cert);
    let key = pick(&flags.tls_key, &file.key);
    let client_ca = pick(&flags.client_ca, &file.client_ca);
    match (cert, key) {
        (Some(cert), Some(key)) => Ok(Some(TlsFiles { cert, key, client_ca })),
        (None, None) if client_ca.is_some() => Err(value(
            "tls.client_ca",
            "client certificates need TLS: also set --tls-cert and --tls-key (tls.cert and tls.key in the file)",
        )),
        (None, None) => Ok(None),
        (Some(_), None) => Err(value(
            "tls.key",
            "is missing: the certificate needs its private key, so set --tls-key too",
        )),
        (None, Some(_)) => Err(value(
            "tls.cert",
            "is missing: the private key needs its certificate, so set --tls-cert too",
        )),
    }
}

/// Empty with a database.
fn data(flags: &Overrides, file: &file::BackendSection) -> PathBuf {
    let configured = flags.data.as_ref().or(flags.default_data.as_ref()).or(file.data.as_ref());
    configured.cloned().unwrap_or_default()
}

/// The database, if one is configured and `--data` does not override it.
fn store(flags: &Overrides, file: &file::BackendSection) -> Result<Option<StoreUrl>, ConfigError> {
    // An empty text in the file means "not set", as in the reference configuration.
    let in_file = file.store.as_ref().filter(|text| !text.is_empty());
    if flags.data.is_some() && flags.store.is_some() {
        return Err(value("store", "--store and --data exclude each other: give only one"));
    }
    if flags.data.is_some() {
        return Ok(None);
    }
    if flags.store.is_none() && in_file.is_some() && file.data.is_some() {
        return Err(value(
            "backend.store",
            "backend.store and backend.data exclude each other: set only one",
        ));
    }
    let configured = flags.store.as_ref().map(|StoreText(text)| text).or(in_file);
    let Some(text) = configured else { return Ok(None) };
    if text.trim().is_empty() {
        let why = "is empty: set --store or TENURE_STORE to the URL of the database, or remove it to use a directory";
        return Err(value("store", why));
    }
    if flags.durability.is_some() || (flags.store.is_none() && file.durability.is_some()) {
        return Err(value(
            "durability",
            "cannot be set with --store, because the database's own settings decide it: remove it",
        ));
    }
    let url = text.parse::<StoreUrl>().map_err(|why| value("store", why.to_string()))?;
    if url.option("prefix").is_some() {
        return Err(value(
            "store",
            "the URL of a server's database must not have `prefix`: put it in the URL of the clients",
        ));
    }
    Ok(Some(url))
}

fn format_version(
    flags: &Overrides,
    file: &file::BackendSection,
) -> Result<Option<FormatVersion>, ConfigError> {
    let (oldest, latest) = (FormatVersion::OLDEST_WRITTEN, FormatVersion::LATEST);
    match flags.format_version.or(file.format_version).map(FormatVersion::new) {
        Some(version) if !(oldest..=latest).contains(&version) => Err(value(
            "format_version",
            format!(
                "must be from {oldest} to {latest} in this version of Tenure, not {version}: remove the setting, or give {oldest}"
            ),
        )),
        version => Ok(version),
    }
}

fn epoch(flags: &Overrides, file: &file::BackendSection) -> Result<Option<u64>, ConfigError> {
    match flags.epoch.or(file.epoch) {
        Some(epoch) if epoch > limits::EPOCH_MAX => {
            Err(value("epoch", format!("must be at most {}, not {epoch}", limits::EPOCH_MAX)))
        }
        // Epoch 0 is the first one and needs no command.
        epoch => Ok(epoch.filter(|epoch| *epoch > 0)),
    }
}

/// The API key of flags or environment, or the one in systemd's credentials.
fn api_key(flags: &Overrides) -> Option<ApiKey> {
    let credential = || {
        let path = flags.credentials.as_ref()?.join("api-key");
        (!is_absent(&path)).then_some(ApiKey::File(path))
    };
    flags.api_key.clone().or_else(credential)
}

fn span(written: Option<file::Span>, default_seconds: u64) -> Duration {
    written.map_or(Duration::from_secs(default_seconds), |span| span.0)
}

fn connections(file: &file::File) -> Result<ConnectionLimits, ConfigError> {
    let limits = ConnectionLimits {
        total_max: file.limits.connections.unwrap_or(4096),
        per_address_max: file.limits.connections_per_address.unwrap_or(256),
        loopback_too: file.limits.connections_per_address.is_some(),
        session_waits_max: file.limits.session_waits.unwrap_or(100_000),
        header_timeout: span(file.server.header_timeout, 10),
        idle_timeout: span(file.server.idle_timeout, 75),
    };
    let bounds = [
        ("limits.connections", limits.total_max),
        ("limits.connections_per_address", limits.per_address_max),
        ("limits.session_waits", limits.session_waits_max),
    ];
    if let Some((what, _)) = bounds.iter().find(|(_, max)| *max == 0) {
        return Err(value(*what, "must be at least 1, because 0 would reject every connection"));
    }
    let spans = [
        ("server.header_timeout", limits.header_timeout),
        ("server.idle_timeout", limits.idle_timeout),
    ];
    if let Some((what, _)) = spans.iter().find(|(_, span)| span.is_zero()) {
        return Err(value(*what, "must be above 0, because 0 would end every connection at once"));
    }
    Ok(limits)
}

fn log(flags: &Overrides, file: &file::LogSection) -> Result<LogConfig, ConfigError> {
    let format = match file.format.as_deref().unwrap_or("auto") {
        "auto" => LogFormat::Auto,
        "text" => LogFormat::Text,
        "json" => LogFormat::Json,
        other => {
            return Err(value(
                "log.format",
                format!("must be auto, text or json, not `{}`", shown_value(other)),
            ));
        }
    };
    let level = flags.log_level.as_ref().or(file.level.as_ref());
    let level = level.cloned().unwrap_or("info".to_owned());
    crate::logging::check(&level).map_err(|why| value("log.level", why))?;
    Ok(LogConfig { level, format })
}

/// `SCHEME://HOST` or `SCHEME://HOST:PORT`, as browsers send it.
fn is_origin(text: &str) -> bool {
    let Ok(uri) = text.parse::<http::Uri>() else { return false };
    let Some((scheme, host)) = text.split_once("://") else { return false };
    let has_host = uri.host().is_some_and(|host| !host.is_empty() && !host.contains('*'));
    let is_plain = !host.contains(['/', '?', '#', '@']) && !scheme.is_empty();
    has_host && is_plain && text == text.to_ascii_lowercase()
}

fn cors_origins(file: &file::File) -> Result<Vec<String>, ConfigError> {
    let origins = file.server.cors_origins.clone().unwrap_or_default();
    match origins.iter().find(|origin| !is_origin(origin)) {
        Some(wrong) => Err(value(
            "server.cors_origins",
            format!(
                "`{}` is not an origin: use https://example.org, without a path",
                shown_value(wrong)
            ),
        )),
        None => Ok(origins),
    }
}

/// How long holders may renew after the signal to stop. With other servers, clients need this time to move there;
/// without a disk, all locks are lost, and they need it to finish their work. For a single server with a disk the
/// default is zero: the sooner it runs again, the more holders keep their locks.
fn drain(
    flags: &Overrides,
    server: &file::ServerSection,
    has_others: bool,
    durability: Durability,
) -> Result<Duration, ConfigError> {
    if let Some(text) = &flags.drain {
        return parse_duration(text).ok_or_else(|| {
            value("drain", format!("`{}` is not a duration such as 30s", shown_value(text)))
        });
    }
    let is_soon_back = !has_others && durability == Durability::Disk;
    let default = if is_soon_back { Duration::ZERO } else { DRAIN_DEFAULT };
    Ok(server.drain.map_or(default, |span| span.0))
}

fn settings(
    flags: &Overrides,
    file: &file::File,
    has_others: bool,
) -> Result<Settings, ConfigError> {
    let durability = flags.durability.as_ref().or(file.backend.durability.as_ref());
    let durability = match durability.map_or("disk", String::as_str) {
        "disk" => Durability::Disk,
        "memory" => Durability::Memory,
        other => {
            return Err(value(
                "durability",
                format!("must be disk or memory, not `{}`", shown_value(other)),
            ));
        }
    };
    let name = flags.name.clone().or(file.server.name.clone()).unwrap_or("tenure".to_owned());
    if name.is_empty() || name.len() > 256 || name.chars().any(char::is_control) {
        return Err(value("server.name", "must have 1 to 256 bytes and no control character"));
    }
    let hold = span(file.server.hold, 25);
    if hold > HOLD_MAX {
        return Err(value(
            "server.hold",
            "must be at most 10m, because load balancers close idle requests long before",
        ));
    }
    Ok(Settings {
        name,
        hold,
        drain: drain(flags, &file.server, has_others, durability)?,
        waiters_max: file.limits.waiters.unwrap_or(100_000),
        sessions_max: file.limits.sessions.unwrap_or(100_000),
        shares: file.limits.shares.unwrap_or(true),
        durability,
        cors_origins: cors_origins(file)?,
        dashboard: file.server.dashboard.unwrap_or(true),
        doubledutch: DoubleDutch {
            enabled: flags.doubledutch.or(file.doubledutch.enabled).unwrap_or(false),
            status_tokens: flags.status_tokens.or(file.doubledutch.status_tokens).unwrap_or(true),
        },
        slow: span(file.log.slow, 1),
        access_log: file.log.access.unwrap_or(false),
        is_short_lived: flags.exit_with_stdin,
    })
}

#[cfg(test)]
mod tests;
