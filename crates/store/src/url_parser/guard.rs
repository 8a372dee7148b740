//! The URL of a guard is that of an application. It is refused only for a demand for security that cannot be met.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::translation::{LIBPQ_VARIABLES, add_libpq_variables};
use super::{add_defaults, read_base, read_options, translate, translate_as_libpq};
use crate::encryption::Encryption::{self, Disabled, Preferred, Required, Verified};
use crate::error::certificate_advice;
use crate::find_driver;
use crate::tls_demands::{Environment, is_missing, is_unmet, of_variables, variable};
use crate::url::{BadUrl, StoreUrl};

/// Besides those of [`LIBPQ_VARIABLES`], these options of libpq have their default if they are empty.
const MAY_BE_EMPTY: [&str; 8] =
    ["host", "hostaddr", "port", "user", "dbname", "sslrootcert", "sslcert", "sslkey"];
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

impl StoreUrl {
    /// Parses the URL of a database that a guard protects. The defaults are those of the client libraries. Unknown options
    /// and unused files are ignored with a warning (`option_ignored`), unless they demand security.
    pub fn for_guard(text: &str) -> Result<Self, BadUrl> {
        parse_for_guard(text, &variable)
    }

    /// If a guard's connection to this URL failed because of TLS: the error with what would help, and for SQL with a URL
    /// that avoids it.
    pub fn explain_tls_error(&self, error: &str) -> Option<String> {
        let explained = format!("{error} ({})", certificate_advice(error)?);
        let has_no_tls = error.contains("does not support TLS");
        // The database has rejected the client's certificate, or sqlx has before the handshake.
        let is_of_client =
            error.contains("alert") || (error.contains("to establish") && !has_no_tls);
        if self.driver == "redis" || is_of_client {
            return Some(explained);
        }
        let fails_unverified =
            Encryption::of(self) < Verified || error.contains("UnsupportedCertVersion");
        let (encryption, loss) = if has_no_tls || fails_unverified {
            (Disabled, "encryption")
        } else {
            (Required, "a check of the certificate or channel binding")
        };
        let mut url = self.clone();
        url.options.remove("ca");
        set_encryption(&mut url, encryption);
        Some(format!("{explained}. {}", suggest(url, loss, &variable)))
    }
}

pub(super) fn parse_for_guard(
    text: &str,
    environment: Environment<'_>,
) -> Result<StoreUrl, BadUrl> {
    let (scheme, mut url) = read_as_library(text)?;
    if url.driver == "mysql" {
        add_defaults(&mut url, "localhost", "root");
    }
    let mut url = match url.driver.as_str() {
        "postgres" => translate_as_psql(url, environment)?,
        _ => translate(&scheme, url, environment)?,
    };
    remove_unused_files(&mut url);
    let known = find_driver(&url.driver).map_or(&[][..], |info| info.options);
    let unknown: Vec<_> = url.options.extract_if(.., |name, _| !known.contains(&&**name)).collect();
    let mut unmet = Vec::new();
    for (name, value) in unknown {
        let source = LIBPQ_VARIABLES.iter().find(|(variable, option)| {
            *option == name && environment(variable).as_ref() == Some(&value)
        });
        let source = source.map(|(variable, _)| format!(" (from {variable})")).unwrap_or_default();
        if is_unmet(&url, &name, &value) {
            unmet.push(format!("`{name}`{source}"));
        } else if source.is_empty() {
            log_ignored(&format!("the option `{name}`"), "Tenure does not support it");
        }
    }
    if unmet.is_empty() {
        return Ok(url);
    }
    let (unmet, suggestion) = (unmet.join(", "), suggest(url, "it", environment));
    let why = format!(
        "is misspelled or not supported: {unmet}. It may be a security setting, so Tenure \
         does not ignore it. {suggestion}"
    );
    Err(BadUrl::Part { part: "an option", why })
}

/// Reads the text as the client libraries do. Also returns its scheme.
fn read_as_library(text: &str) -> Result<(String, StoreUrl), BadUrl> {
    let fragment = text.rsplit_once('#').filter(|(_, fragment)| !fragment.contains(['@', '=']));
    let text = fragment.map_or(text, |(text, _)| text).trim();
    let (base, query) = text.split_once('?').unwrap_or((text, ""));
    let options = read_options(&query.replace('+', " "))?;
    let (scheme, mut url) = read_base(base)?;
    url.path = url.path.trim_matches('/').into();
    let mut settings = Vec::new();
    for (name, value) in options {
        match name.strip_prefix("options[").and_then(|name| name.strip_suffix(']')) {
            Some(name) => settings.push(format!("-c {name}={}", value.replace(' ', r"\ "))),
            None if name == "options" => settings.push(value),
            None => drop(url.options.insert(name, value)),
        }
    }
    url.options.extend((!settings.is_empty()).then(|| ("options".into(), settings.join(" "))));
    Ok((scheme, url))
}

/// Follows psql where it is less strict than a store.
fn translate_as_psql(
    mut given: StoreUrl,
    environment: Environment<'_>,
) -> Result<StoreUrl, BadUrl> {
    complete_psql_options(&mut given, environment);
    let mut url = translate_as_libpq(given.clone(), &without_overridable(environment))?;
    let is_local = url.hosts.iter().all(|(host, _)| host.starts_with('/'))
        && given.option("tls").is_none()
        && given.option("channel_binding") != Some("require");
    match Encryption::of(&url) {
        encryption if encryption >= Required && is_local => {
            log_ignored("the setting that requires TLS", "PostgreSQL has no TLS on a Unix socket");
            set_encryption(&mut url, Disabled);
        }
        Preferred if given.option("sslmode") == Some("allow") => {
            url.options.insert("tls".into(), "allow".into());
        }
        _ => {}
    }
    if url.option("cert").is_some() != url.option("key").is_some() {
        let (option, name) =
            if url.option("key").is_some() { ("cert", "PGSSLCERT") } else { ("key", "PGSSLKEY") };
        url.options.extend(environment(name).map(|file| (option.into(), file)));
    }
    Ok(url)
}

/// The environment without the variables that have become options, which a guard's URL can override.
fn without_overridable(environment: Environment<'_>) -> impl Fn(&str) -> Option<String> {
    move |name| environment(name).filter(|_| LIBPQ_VARIABLES.iter().all(|(it, _)| *it != name))
}

/// Adds the variables, and removes what is empty or overridden.
fn complete_psql_options(url: &mut StoreUrl, environment: Environment<'_>) {
    if url.option("ssl") == Some("true") {
        url.options.remove("ssl");
        url.options.insert("requiressl".into(), "1".into());
    }
    let has_mode = url.option("sslmode").is_some() || environment("PGSSLMODE").is_some();
    let is_read = |name: &str| name != "PGREQUIRESSL" || !has_mode;
    add_libpq_variables(url, &|name| environment(name).filter(|_| is_read(name)));
    for name in LIBPQ_VARIABLES.map(|(_, option)| option).into_iter().chain(MAY_BE_EMPTY) {
        if url.option(name) == Some("") {
            url.options.remove(name);
        }
    }
    if url.option("requiressl") == Some("1") && url.option("sslmode") == Some("disable") {
        url.options.remove("sslmode");
    }
}

/// The drivers read all files before they connect. Other clients read only those that they need.
fn remove_unused_files(url: &mut StoreUrl) {
    let encryption = Encryption::of(url);
    if encryption < Verified && url.options.remove("ca").is_some() {
        log_ignored(
            "the CA certificate file",
            "the URL does not ask to verify the server's certificate; set `tls=on` to verify it",
        );
    }
    let identity = [url.option("cert"), url.option("key")];
    if identity != [None, None] && identity.iter().any(|file| file.is_none_or(is_missing)) {
        log_ignored("the client certificate", "the certificate file or its key file is missing");
        url.options.retain(|name, _| name != "cert" && name != "key");
        url.options.entry("tls".into()).or_insert(encryption.as_str().into());
    }
}

fn set_encryption(url: &mut StoreUrl, encryption: Encryption) {
    url.options.insert("tls".into(), encryption.as_str().into());
}

fn log_ignored(what: &str, why: &str) {
    let notice = format!("{what} is ignored: {why}");
    tracing::warn!(event = "option_ignored", notice);
}

/// A sentence that ends with the URL and its options, without passwords. Empty options override stricter variables.
fn suggest(mut url: StoreUrl, loss: &str, environment: Environment<'_>) -> String {
    for (name, option) in LIBPQ_VARIABLES {
        if url.driver == "postgres"
            && environment(name).is_some_and(|it| is_unmet(&url, option, &it))
        {
            url.options.insert(option.into(), String::new());
        }
    }
    let escape = |text: &str| utf8_percent_encode(text, ESCAPED).to_string();
    (url.user, url.path) = (url.user.as_deref().map(escape), escape(&url.path));
    let has_password = url.password.is_some() || url.token().is_some();
    let verb = if has_password { "add the password to" } else { "use" };
    let demands = of_variables(&url, &without_overridable(environment)).unwrap_or_default();
    let stricter = demands.into_iter().filter(|(_, demand)| *demand > Encryption::of(&url));
    let unset: String = stricter.map(|(name, _)| format!("unset {name} and ")).collect();
    let mut text = format!("To connect without {loss}, {unset}{verb} {url}");
    let shown = url.options.iter().filter(|(name, _)| !name.contains("password"));
    for (index, (name, value)) in shown.enumerate() {
        let separator = if index == 0 { '?' } else { '&' };
        text += &format!("{separator}{name}={}", escape(value).replace("%2F", "/"));
    }
    text
}
