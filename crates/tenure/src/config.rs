//! How a client finds its server and its key. All programs that use this library look in the same places, the command
//! `tenure` included.
//!
//! These are used in this order: what the caller sets; the environment (`TENURE_URL`, `TENURE_API_KEY`,
//! `TENURE_API_KEY_FILE`, `TENURE_CA`, `TENURE_CERT`, `TENURE_KEY`); `~/.config/tenure/client.toml`; on Windows
//! `%APPDATA%\tenure\client.toml`; `/etc/tenure/client.toml`; and the key that a server on this machine has left in its
//! data directory (`TENURE_DATA`, or [`DEFAULT_DATA`]). That last key is never sent to another machine.
//!
//! If a file has a `url`, its key and headers go only to the servers of that URL, and to those that its own `ca` verifies.
//! A server for which a `ca` is configured must have an `https:` URL, unless it is on this machine.
//!
//! In every path, `~` is the home directory. Relative paths in a file start at its directory.
//!
//! For servers behind a proxy: `TENURE_PROXY` (a forward proxy, `http://proxy:3128`) and `TENURE_HEADERS` (additional
//! headers, one `Name: value` per line), or `proxy` and `[headers]` in `client.toml`. `HTTP_PROXY` and similar
//! variables for browsers are ignored.

#[cfg(unix)]
mod other_logins;
mod process;
mod servers;

pub(crate) use process::host_name;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use encoding_rs::UTF_8;
use serde::Deserialize;
#[cfg(feature = "log")]
use tenure_log::has_log;
use tenure_store::redaction::{shown_file, shown_path, without_value};
use tenure_store::{PathResolver, UnclearPath, state_directory};

use servers::Servers;

/// The URL of a server on this machine with default settings.
pub const DEFAULT_URL: &str = "http://127.0.0.1:7420";
/// The default data directory of a server, with a key for clients on the same machine. `XDG_STATE_HOME` replaces
/// `~/.local/state`.
pub const DEFAULT_DATA: &str = "~/.local/state/tenure";
/// The name of the file with that key.
pub const KEY_FILE: &str = "api-key";
/// The settings of the file with an API key, for messages.
const KEY_FILE_SETTINGS: &str =
    "TENURE_API_KEY_FILE, --api-key-file, or api_key_file in client.toml";
/// Largest configuration or key file.
const FILE_BYTES_MAX: u64 = 64 * 1024;
/// Editors and shells of Windows write this before text, and `$(cat FILE)` passes it on.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// An API key. `Debug` hides it.
#[derive(Clone, Deserialize)]
#[serde(transparent)]
pub struct ApiKey {
    secret: String,
    /// The file that it was read from, which may contain another key later.
    #[serde(skip)]
    file: Option<PathBuf>,
}

impl ApiKey {
    /// A key from the first line that is not empty, without surrounding blanks. `None`: there is none, or it
    /// cannot be sent in a header.
    pub fn new(text: impl AsRef<str>) -> Option<Self> {
        Self::parse(text.as_ref()).ok()
    }

    /// The error continues a sentence about the source. Quotes are kept: a key may have them, and a server that does
    /// not know it names them.
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        let text = text.trim_start_matches(BYTE_ORDER_MARK).trim_start();
        match text.lines().next().unwrap_or_default().trim_end() {
            "" => Err("contains no API key: it is empty"),
            key if key.starts_with(['“', '„', '‘', '«']) => {
                Err("contains no API key: remove the typographic quotes around it")
            }
            key if !key.bytes().all(|b| b.is_ascii_graphic()) => {
                Err("contains no API key: a key must have only ASCII characters, and no blanks")
            }
            key => Ok(ApiKey { secret: key.to_owned(), file: None }),
        }
    }

    /// The text of the key.
    pub fn secret(&self) -> &str {
        &self.secret
    }

    /// The file that it was read from, if any.
    pub fn file(&self) -> Option<&Path> {
        self.file.as_deref()
    }
}

/// Compares the texts only.
impl PartialEq for ApiKey {
    fn eq(&self, other: &Self) -> bool {
        self.secret == other.secret
    }
}

impl Eq for ApiKey {}

impl fmt::Debug for ApiKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ApiKey(…)")
    }
}

/// The settings of a client.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Settings {
    /// The server, or several separated by commas; or a database. `Debug` hides what may be a password.
    pub url: Option<String>,
    /// The API key.
    pub api_key: Option<ApiKey>,
    /// A PEM file with the certificate authorities for the server; `None`: those of the system.
    pub ca: Option<PathBuf>,
    /// A PEM file with the client certificate.
    pub cert: Option<PathBuf>,
    /// A PEM file with its private key.
    pub key: Option<PathBuf>,
    /// How long an unreachable server is tried.
    pub connect_timeout: Option<Duration>,
}

impl Settings {
    /// These settings, completed by those of `other`.
    pub fn or(self, other: Settings) -> Settings {
        Settings {
            url: self.url.or(other.url),
            api_key: self.api_key.or(other.api_key),
            ca: self.ca.or(other.ca),
            cert: self.cert.or(other.cert),
            key: self.key.or(other.key),
            connect_timeout: self.connect_timeout.or(other.connect_timeout),
        }
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings")
            .field("url", &self.url.as_deref().map(crate::internal::url::redacted))
            .field("api_key", &self.api_key)
            .field("ca", &self.ca.as_deref().map(shown_path))
            .field("cert", &self.cert.as_deref().map(shown_path))
            .field("key", &self.key.as_deref().map(shown_file))
            .field("connect_timeout", &self.connect_timeout)
            .finish()
    }
}

/// The configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A file cannot be read.
    #[error("cannot read {}: {error}", path.display())]
    Unreadable {
        /// The file. `…` replaces a part that may be a secret.
        path: PathBuf,
        /// The reason.
        error: std::io::Error,
    },
    /// The content of a file is invalid.
    #[error("{}: {why}", path.display())]
    Wrong {
        /// The file.
        path: PathBuf,
        /// What is wrong. Never contains the value, which may be secret.
        why: String,
    },
    /// An environment variable is invalid.
    #[error("the variable {variable} {why}")]
    Variable {
        /// Its name.
        variable: &'static str,
        /// What is wrong. Never contains the value, which may be secret.
        why: &'static str,
    },
}

/// Where settings are looked for. An argument, so that tests can have their own.
#[derive(Clone, Debug, Default)]
pub struct Surroundings {
    /// Environment variables: names and values.
    pub variables: Vec<(String, String)>,
    /// Configuration files, in the order of their priority.
    pub files: Vec<PathBuf>,
    /// The data directory of a server on the same machine.
    pub data: PathBuf,
}

impl Surroundings {
    /// The environment of this process.
    pub fn of_process() -> Self {
        let variables: Vec<(String, String)> = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .filter(|(name, _)| name.starts_with("TENURE_"))
            .collect();
        let files =
            client_files(|name| std::env::var_os(name), std::env::home_dir(), cfg!(windows));
        let data =
            variables.iter().find(|(name, value)| name == "TENURE_DATA" && !value.is_empty());
        let data = data.map(|(_, value)| value.into());
        // Without a home directory, no key is found below this file.
        let data =
            data.unwrap_or_else(|| state_directory().unwrap_or("/dev/null".into()).join("tenure"));
        Surroundings { variables, files, data }
    }

    fn variable(&self, name: &str) -> Option<&str> {
        let found = self.variables.iter().find(|(n, _)| n == name);
        found.map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
    }
}

/// The places of `client.toml`, in the order of their priority.
fn client_files(
    variable: impl Fn(&str) -> Option<OsString>,
    home: Option<PathBuf>,
    is_windows: bool,
) -> Vec<PathBuf> {
    let path = |name| variable(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let home = home.filter(|home| home.is_absolute());
    let config_home = path("XDG_CONFIG_HOME").filter(|path| path.is_absolute());
    let config_home = config_home.or(home.map(|home| home.join(".config")));
    let directories = [config_home, path("APPDATA").filter(|_| is_windows), Some("/etc".into())];
    directories.into_iter().flatten().map(|path| path.join("tenure").join("client.toml")).collect()
}

/// Completes settings in the order that is described [above](self).
pub fn discover(given: Settings, around: &Surroundings) -> Result<Settings, ConfigError> {
    Ok(find(FoundSettings { settings: given, way: Way::default() }, around)?.settings)
}

/// How to reach a server behind a proxy.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Way {
    /// The URL of a forward proxy. It may contain a password.
    pub(crate) proxy: Option<String>,
    /// Headers for a proxy in front of the server. Their values may be secret.
    pub(crate) headers: BTreeMap<String, String>,
}

/// Settings, and how to reach the server.
#[derive(Clone, Default)]
pub(crate) struct FoundSettings {
    pub(crate) settings: Settings,
    pub(crate) way: Way,
}

impl FoundSettings {
    fn or(self, other: FoundSettings) -> FoundSettings {
        let proxy = self.way.proxy.or(other.way.proxy);
        let mut headers = other.way.headers;
        headers.extend(self.way.headers);
        FoundSettings { settings: self.settings.or(other.settings), way: Way { proxy, headers } }
    }
}

fn find(given: FoundSettings, around: &Surroundings) -> Result<FoundSettings, ConfigError> {
    let mut found = given.or(from_variables(around)?);
    let Settings { ca, cert, key, .. } = &mut found.settings;
    for path in [ca, cert, key].into_iter().flatten() {
        *path = full_path(path);
    }
    let mut files = Vec::new();
    for path in &around.files {
        files.extend(ClientFile::read(path)?.map(|file| (path, file)));
    }
    // A URL that is not used must cause no warning or error about its data.
    let first_url = files.iter().find_map(|(path, file)| Some((path, file.url.as_ref()?)));
    if let (None, Some((path, url))) = (&found.settings.url, first_url) {
        let url = url_beside(path, url).map_err(|why| wrong(path, &format!("url: {why}")))?;
        found.settings.url = Some(url);
    }
    let servers = Servers::of(found.settings.url.get_or_insert_with(|| DEFAULT_URL.to_owned()));
    require_tls(&servers, found.settings.ca.as_deref(), None)?;
    for (path, file) in files {
        let of_file = file.settings_for(&servers, path, &found.settings)?;
        found = found.or(of_file);
    }
    if found.settings.api_key.is_none() && servers.are_local() && found.way.proxy.is_none() {
        found.settings.api_key = local_key(&around.data)?;
    }
    Ok(found)
}

/// An error if an authority is configured for a server that would get plain HTTP. `named`: it is only for these servers.
fn require_tls(
    servers: &Servers,
    ca: Option<&Path>,
    named: Option<&Servers>,
) -> Result<(), ConfigError> {
    let Some((ca, server)) = ca.zip(servers.find_unencrypted(named)) else { return Ok(()) };
    let why = format!(
        "{server} is not encrypted, although this certificate authority is configured for it (check TENURE_CA, \
         --ca, or ca in client.toml): use https://"
    );
    Err(wrong(&shown_path(ca), &why))
}

/// For `tenure login`: whether each server of `url` is one of those in `other`.
#[doc(hidden)]
pub fn are_servers_among(url: &str, other: &str) -> bool {
    Servers::of(url).are_trusted_by(&Servers::of(other), false)
}

/// The settings that are valid now: a key file is read again.
#[cfg_attr(not(feature = "remote"), allow(dead_code, reason = "only servers have keys"))]
pub(crate) fn find_now(mut given: FoundSettings) -> Result<FoundSettings, ConfigError> {
    if let Some(file) = given.settings.api_key.as_ref().and_then(ApiKey::file) {
        given.settings.api_key = Some(read_key_file(file)?);
    }
    find(given, &Surroundings::of_process())
}

/// Completes settings from the environment of this process, as [`discover`] does.
///
/// # Errors
/// Also if nothing names a server, although the account or the caller of `sudo` has logged in to another one.
pub fn of_process(given: Settings) -> Result<Settings, ConfigError> {
    let around = Surroundings::of_process();
    #[cfg(unix)]
    if given.url.is_none() && around.variable("TENURE_URL").is_none() {
        other_logins::reject_fallback(&around.files)?;
    }
    discover(given, &around)
}

/// The URL for messages: only its scheme if it may contain a password.
pub fn shown(url: &str) -> String {
    crate::internal::url::redacted(url)
}

/// Reads a key from the first line of a file that is not empty.
pub fn read_key_file(path: &Path) -> Result<ApiKey, ConfigError> {
    let path = full_path(path);
    let text = read(&path).map_err(|error| match error {
        ConfigError::Unreadable { path, error } => {
            let why = format!("{error} (check {KEY_FILE_SETTINGS})");
            let error = std::io::Error::new(error.kind(), why);
            ConfigError::Unreadable { path: shown_file(&path), error }
        }
        other => other,
    })?;
    let key = ApiKey::parse(&text).map_err(|why| wrong(&path, &format!("it {why}")))?;
    Ok(ApiKey { file: Some(path), ..key })
}

/// Describes this process for people who wait for its locks: `user@host:pid program`.
pub fn default_note() -> String {
    let program = std::env::args_os().next().map(PathBuf::from).unwrap_or_default();
    let program = program.file_name().unwrap_or_default().to_string_lossy().into_owned();
    note_of(std::process::id(), &program)
}

/// The default note of another process of the same user.
pub fn note_of(process: u32, program: &str) -> String {
    let (user, host) = (process::user_name(), host_name());
    let note = format!("{user}@{host}:{process} {program}");
    note.chars().filter(|c| !c.is_control()).take(200).collect()
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ClientFile {
    url: Option<String>,
    api_key: Option<String>,
    api_key_file: Option<PathBuf>,
    ca: Option<PathBuf>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    connect_timeout: Option<tenure_api::Seconds>,
    proxy: Option<String>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
}

impl ClientFile {
    /// `None` if it does not exist.
    fn read(path: &Path) -> Result<Option<Self>, ConfigError> {
        let Some(text) = read_if_there(path)? else { return Ok(None) };
        let file: Self =
            toml::from_str(&text).map_err(|error| wrong(path, &with_line(&text, &error)))?;
        if file.api_key.is_some() && file.api_key_file.is_some() {
            let why = "api_key and api_key_file cannot be combined: remove one of them";
            return Err(wrong(path, why));
        }
        match header_fault(&file.headers) {
            Some(why) => Err(wrong(path, &format!("headers {why}"))),
            None => Ok(Some(file)),
        }
    }

    /// What counts for these servers, without the URL. `earlier`: the settings that override the file.
    fn settings_for(
        self,
        servers: &Servers,
        path: &Path,
        earlier: &Settings,
    ) -> Result<FoundSettings, ConfigError> {
        let resolver = PathResolver::beside(path);
        let beside = |written: PathBuf| resolver.full(&written);
        let (named, ca) = (self.url.as_deref().map(Servers::of), self.ca.map(beside));
        require_tls(servers, ca.as_deref(), named.as_ref())?;
        let has_its_ca = ca.is_some() && (earlier.ca.is_none() || earlier.ca == ca);
        let is_trusted = named.is_none_or(|named| servers.are_trusted_by(&named, has_its_ca));
        let api_key = match (self.api_key, self.api_key_file) {
            _ if !is_trusted => None,
            (Some(key), _) => {
                Some(ApiKey::parse(&key).map_err(|why| wrong(path, &format!("api_key {why}")))?)
            }
            (None, Some(file)) if earlier.api_key.is_none() => Some(read_key_file(&beside(file))?),
            (None, _) => None,
        };
        let settings = Settings {
            url: None,
            api_key,
            // `tenure env` and `tenure login` would configure it for a server without TLS.
            ca: ca.filter(|_| is_trusted || servers.has_encrypted()),
            cert: self.cert.map(beside),
            key: self.key.map(beside),
            connect_timeout: self.connect_timeout.map(Duration::from),
        };
        let headers = if is_trusted { self.headers } else { BTreeMap::new() };
        Ok(FoundSettings { settings, way: Way { proxy: self.proxy, headers } })
    }
}

/// The parser's message with the number of the line. The line itself may contain the key.
fn with_line(text: &str, error: &toml::de::Error) -> String {
    let message = without_value(error.message());
    match error.span().and_then(|span| text.get(..span.start)) {
        Some(before) => {
            let index = before.matches('\n').count();
            let hint = text.lines().nth(index).and_then(tenure_core::confusable_hint);
            format!("line {}: {message}{}", index + 1, hint.unwrap_or_default())
        }
        None => message,
    }
}

/// Why these headers cannot be sent, without what may be secret. Values are sent as UTF-8.
pub(crate) fn header_fault(headers: &BTreeMap<String, String>) -> Option<&'static str> {
    let fits_name = |b: u8| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b);
    if headers.keys().any(|name| name.is_empty() || !name.bytes().all(fits_name)) {
        return Some(
            "has an invalid header name: it must have only ASCII letters, digits and !#$%&'*+-.^_`|~",
        );
    }
    let has_control = |value: &String| value.contains(|c: char| c.is_ascii_control() && c != '\t');
    headers
        .values()
        .any(has_control)
        .then_some("has an invalid header value: it must not contain a control character")
}

/// The full path of a file that a flag, a variable or an argument names.
fn full_path(written: &Path) -> PathBuf {
    PathResolver::of_process().full(written)
}

/// The URL of a configuration file with full paths.
fn url_beside(file: &Path, url: &str) -> Result<String, UnclearPath> {
    let mut resolver = PathResolver::beside(file);
    let plain = crate::internal::url::with_small_scheme(url);
    let (base, query) = plain.split_at(plain.find('?').unwrap_or(plain.len()));
    let resolved = match base.strip_prefix("file:") {
        Some("" | "//") => plain.clone(),
        Some(path) => {
            let path = Path::new(path.strip_prefix("//").unwrap_or(path));
            format!("file:{}{query}", resolver.data(path, has_log)?.display())
        }
        None => resolver.url(&plain)?,
    };
    resolver.log_warnings();
    Ok(resolved)
}

/// Without the log, `file:` is rejected later.
#[cfg(not(feature = "log"))]
fn has_log(_: &Path) -> bool {
    false
}

fn from_variables(around: &Surroundings) -> Result<FoundSettings, ConfigError> {
    let path = |name| around.variable(name).map(PathBuf::from);
    let api_key = match (around.variable("TENURE_API_KEY"), path("TENURE_API_KEY_FILE")) {
        (Some(key), _) => {
            let wrong = |why| ConfigError::Variable { variable: "TENURE_API_KEY", why };
            Some(ApiKey::parse(key).map_err(wrong)?)
        }
        (None, Some(file)) => Some(read_key_file(&file)?),
        (None, None) => None,
    };
    let connect_timeout = match around.variable("TENURE_CONNECT_TIMEOUT") {
        Some(text) => {
            let why = "must be a duration such as 10, 0.5, 500ms or 1h30m";
            let wrong = |_| ConfigError::Variable { variable: "TENURE_CONNECT_TIMEOUT", why };
            Some(text.parse::<tenure_api::Seconds>().map_err(wrong)?.get())
        }
        None => None,
    };
    let settings = Settings {
        url: around.variable("TENURE_URL").map(str::to_owned),
        api_key,
        ca: path("TENURE_CA"),
        cert: path("TENURE_CERT"),
        key: path("TENURE_KEY"),
        connect_timeout,
    };
    let proxy = around.variable("TENURE_PROXY").map(str::to_owned);
    let headers = headers(around.variable("TENURE_HEADERS").unwrap_or_default())?;
    Ok(FoundSettings { settings, way: Way { proxy, headers } })
}

/// `Name: value`, one per line.
fn headers(text: &str) -> Result<BTreeMap<String, String>, ConfigError> {
    let why = "contains a line that is not `Name: value`";
    let wrong = || ConfigError::Variable { variable: "TENURE_HEADERS", why };
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    let pair = |line: &str| {
        let (name, value) = line.split_once(':').ok_or_else(wrong)?;
        Ok((name.trim().to_owned(), value.trim().to_owned()))
    };
    lines.map(pair).collect()
}

fn local_key(data: &Path) -> Result<Option<ApiKey>, ConfigError> {
    let path = data.join(KEY_FILE);
    match read_key_file(&path) {
        Ok(key) => Ok(Some(key)),
        // The user has not named this file, so it may be missing or belong to another user.
        Err(ConfigError::Unreadable { .. }) => Ok(None),
        Err(other) => Err(other),
    }
}

fn wrong(path: &Path, why: &str) -> ConfigError {
    ConfigError::Wrong { path: path.to_owned(), why: why.to_owned() }
}

fn read_if_there(path: &Path) -> Result<Option<String>, ConfigError> {
    match read(path) {
        Ok(text) => Ok(Some(text)),
        Err(ConfigError::Unreadable { error, .. }) if is_absent(path, &error) => Ok(None),
        Err(other) => Err(other),
    }
}

/// Whether a file that the user has not named does not exist for this user: it is missing, or in a directory that the
/// user may not enter, such as the home of another user. A file that exists and cannot be read is an error.
fn is_absent(path: &Path, error: &std::io::Error) -> bool {
    use std::io::ErrorKind::{NotADirectory, NotFound, PermissionDenied};
    match error.kind() {
        NotFound | NotADirectory => true,
        PermissionDenied => std::fs::symlink_metadata(path).is_err(),
        _ => false,
    }
}

fn read(path: &Path) -> Result<String, ConfigError> {
    use std::io::Read;
    let unreadable = |error| ConfigError::Unreadable { path: path.to_owned(), error };
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path).map_err(unreadable)?;
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(wrong(path, "is too large to be a configuration or key"));
    }
    match UTF_8.decode(&bytes) {
        (text, _, false) => Ok(text.into_owned()),
        _ => Err(wrong(path, "is not in UTF-8: save it as UTF-8")),
    }
}

#[cfg(test)]
mod tests;
