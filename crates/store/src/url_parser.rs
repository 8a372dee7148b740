//! Parses database URLs, and explains what is wrong with them.

mod guard;
#[cfg(test)]
#[cfg(all(feature = "mysql", feature = "nats", feature = "postgres", feature = "redis"))]
mod tests;
mod translation;

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use percent_encoding::percent_decode_str;

use self::translation::{add_libpq_variables, translate_options};
use crate::encryption::Encryption;
use crate::redaction::shown_value;
use crate::tls_demands::{Environment, reject_unmet, variable};
use crate::url_aliases::{TLS_SCHEMES, driver_of_scheme};
use crate::{BadUrl, DATABASE_DRIVERS, DRIVERS, StoreUrl, find_driver};

impl fmt::Display for BadUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BadUrl::Driver { driver } if DATABASE_DRIVERS.contains(&driver.as_str()) => write!(
                f,
                "this program has no driver `{driver}`: build it with `--features {driver}`"
            ),
            BadUrl::Driver { driver } => {
                write!(f, "this program has no driver `{driver}`: use one of {}", examples())
            }
            BadUrl::Part { part, why } => write!(f, "{part} of the database URL {why}"),
            BadUrl::Option { driver, option, known } => {
                let known = known.join(", ");
                write!(f, "the {driver} driver has no option `{option}`; its options are {known}")
            }
        }
    }
}

fn examples() -> String {
    let examples = DRIVERS.iter().filter_map(|info| info.examples.first());
    let examples: Vec<String> = examples.map(|example| format!("`{example}`")).collect();
    examples.join(", ")
}

impl FromStr for StoreUrl {
    type Err = BadUrl;

    /// Also reads the schemes, options and environment variables of the database's own client.
    fn from_str(text: &str) -> Result<Self, BadUrl> {
        parse_for_store(text, &variable)
    }
}

fn parse_for_store(text: &str, environment: Environment<'_>) -> Result<StoreUrl, BadUrl> {
    let (base, query) = text.split_once('?').unwrap_or((text, ""));
    let options = read_options(query)?;
    let (scheme, mut url) = read_base(base)?;
    for (name, value) in options {
        if url.options.insert(name.clone(), value).is_some() {
            return Err(BadUrl::Part {
                part: "an option",
                why: format!("occurs twice: remove one `{name}`"),
            });
        }
    }
    // `postgres://HOST` has defaults of its own. Variables for other programs must not move its locks to another database.
    let has_own_defaults = !base.contains("//") || (scheme == url.driver && !url.hosts.is_empty());
    if url.driver == "postgres" && !has_own_defaults {
        add_libpq_variables(&mut url, environment);
        return translate_as_libpq(url, environment);
    }
    translate(&scheme, url, environment)
}

fn translate(
    scheme: &str,
    mut url: StoreUrl,
    environment: Environment<'_>,
) -> Result<StoreUrl, BadUrl> {
    let demand = TLS_SCHEMES.contains(&scheme).then_some(Encryption::Verified);
    translate_options(&mut url, demand, environment)?;
    if ["postgres", "mysql", "redis"].contains(&url.driver.as_str()) {
        url.user = url.options.remove("user").or(url.user);
        url.password = url.options.remove("password").or(url.password);
        url.path = url.options.remove("path").unwrap_or(url.path);
        replace_hosts(&mut url)?;
    }
    reject_unmet(&url, environment).map(|()| url)
}

fn translate_as_libpq(mut url: StoreUrl, environment: Environment<'_>) -> Result<StoreUrl, BadUrl> {
    #[cfg(feature = "postgres")]
    {
        let defaults = sqlx::postgres::PgConnectOptions::new_without_pgpass();
        let account = whoami::username().unwrap_or_else(|_| defaults.get_username().to_owned());
        add_defaults(&mut url, defaults.get_host(), &account);
    }
    check_port_variable(&url, environment)?;
    url = translate("postgresql", url, environment)?;
    if url.path.is_empty() {
        url.path = url.user.clone().unwrap_or_default();
    }
    Ok(url)
}

/// Names the variable if an invalid port has come from it: the user would not find the mistake in the URL.
fn check_port_variable(url: &StoreUrl, environment: Environment<'_>) -> Result<(), BadUrl> {
    if let Some(ports) = environment("PGPORT").filter(|ports| url.option("port") == Some(ports))
        && ports.split(',').any(|port| read_port(port).is_err())
    {
        let why = format!(
            "comes from the variable PGPORT, which must be a number from 1 to 65535, not \
             `{ports:.40}`"
        );
        return Err(BadUrl::Part { part: "the port", why });
    }
    Ok(())
}

fn add_defaults(url: &mut StoreUrl, host: &str, user: &str) {
    if url.hosts.is_empty() {
        url.hosts.push((host.into(), None));
    }
    if url.user.as_ref().is_none_or(String::is_empty) {
        url.user = Some(user.into());
    }
}

/// Applies the options `host`, `hostaddr` and `port`, which are lists. A single port is for all hosts.
fn replace_hosts(url: &mut StoreUrl) -> Result<(), BadUrl> {
    if let Some(names) = url.options.remove("hostaddr").or(url.options.remove("host")) {
        let ports = url.hosts.iter().map(|(_, port)| *port).cycle().chain(std::iter::repeat(None));
        url.hosts = names.split(',').map(Into::into).zip(ports).collect();
    }
    let Some(ports) = url.options.remove("port") else { return Ok(()) };
    if ![1, url.hosts.len()].contains(&ports.split(',').count()) {
        let why = "must be one number, or one for each host".into();
        return Err(BadUrl::Part { part: "the port", why });
    }
    for ((_, port), text) in url.hosts.iter_mut().zip(ports.split(',').cycle()) {
        *port = Some(read_port(text)?);
    }
    Ok(())
}

/// Reads the text before the `?`. Also returns its scheme.
fn read_base(text: &str) -> Result<(String, StoreUrl), BadUrl> {
    reject_misplaced_password(text)?;
    let (scheme, rest) = text.split_once(':').unwrap_or((text, ""));
    if scheme.contains(['=', '@']) {
        // The error does not show it: it may be a list of settings with a password.
        let why = format!("is missing: use one of {}", examples());
        return Err(BadUrl::Part { part: "the scheme", why });
    }
    let scheme = scheme.to_ascii_lowercase();
    let driver = driver_of_scheme(&scheme).to_owned();
    if find_driver(&driver).is_none() {
        return Err(BadUrl::Driver { driver: shown_value(&driver).to_owned() });
    }
    let (hosts, path, options) = (Vec::new(), String::new(), BTreeMap::new());
    let mut url = StoreUrl { driver, user: None, password: None, hosts, path, options };
    match rest.strip_prefix("//") {
        // Clients of NATS repeat the scheme and the login for each server.
        Some(rest) if url.driver == "nats" => {
            let login = rest.find('@').map_or("", |end| &rest[..=end]);
            read_location(&rest.replace(&format!(",{scheme}://{login}"), ","), &mut url)?;
        }
        Some(rest) => read_location(rest, &mut url)?,
        None if url.driver != "sqlite" && rest.contains('@') => {
            let why = "must be followed by `://`".into();
            return Err(BadUrl::Part { part: "the scheme", why });
        }
        None => url.path = decode("the path", rest)?,
    }
    Ok((scheme, url))
}

/// `user:password@host,host/path`.
fn read_location(text: &str, url: &mut StoreUrl) -> Result<(), BadUrl> {
    let (authority, path) = text.split_once('/').unwrap_or((text, ""));
    if path.contains('@') && !authority.contains('@') {
        let why = "contains an `@`, which must be written `%40` (write a `/` in a user or \
            password as `%2F`)";
        return Err(BadUrl::Part { part: "the path", why: why.into() });
    }
    url.path = decode("the path", path)?;
    let mut hosts = authority;
    if let Some((login, rest)) = authority.rsplit_once('@') {
        let (user, password) = read_user(login)?;
        (url.user, url.password, hosts) = (Some(user), password, rest);
    }
    if !hosts.contains(',') {
        hosts = hosts.strip_suffix(':').unwrap_or(hosts);
    }
    // An option or a variable can name the host of an SQL database.
    let is_sql = url.driver == "postgres" || url.driver == "mysql";
    match hosts.rsplit_once(':') {
        None if is_sql && hosts.is_empty() => {}
        Some(("", port)) if is_sql => drop(url.options.insert("port".into(), port.into())),
        _ => url.hosts = hosts.split(',').map(read_host).collect::<Result<_, _>>()?,
    }
    Ok(())
}

fn read_user(text: &str) -> Result<(String, Option<String>), BadUrl> {
    match text.split_once(':') {
        Some((user, password)) => {
            Ok((decode("the user", user)?, Some(decode("the password", password)?)))
        }
        None => Ok((decode("the user", text)?, None)),
    }
}

/// `host`, `host:port`, `[::1]:port`.
fn read_host(text: &str) -> Result<(String, Option<u16>), BadUrl> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => (host, Some(port)),
        _ => (text, None),
    };
    if host.is_empty() {
        return Err(BadUrl::Part { part: "the host", why: "is missing".into() });
    }
    if host.contains('=') && !host.starts_with('%') {
        // The error does not show it: it may be `password=…`.
        let why = "must not contain a `=` (write options after a `?`)".into();
        return Err(BadUrl::Part { part: "the host", why });
    }
    let is_ipv6 = host.split('%').next().is_some_and(|it| it.parse::<Ipv6Addr>().is_ok());
    if host.contains(':') && (host.contains("%40") || !is_ipv6 && !host.starts_with(['[', '%'])) {
        let why =
            "must follow the password after an `@`, which must not be left out or written as `%40`"
                .into();
        return Err(BadUrl::Part { part: "the host", why });
    }
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    Ok((decode("the host", bare)?, port.map(read_port).transpose()?))
}

fn read_port(text: &str) -> Result<u16, BadUrl> {
    let number = text.parse::<u16>().ok().filter(|port| *port > 0);
    // The error does not show it: it may be part of a password with a slash.
    let why = "must be a number from 1 to 65535 (write a `/` in a user or password as `%2F`)";
    number.ok_or_else(|| BadUrl::Part { part: "the port", why: why.into() })
}

fn read_options(text: &str) -> Result<Vec<(String, String)>, BadUrl> {
    let mut options = Vec::new();
    for pair in text.split('&').filter(|pair| !pair.is_empty()) {
        reject_misplaced_password(pair)?;
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let (name, value) = (decode("an option", name)?, decode("an option", value)?);
        if name.contains('@') {
            // The error does not show it, for the same reason.
            let why = "contains an `@` in its name (write a `?` in a user or password as `%3F`)";
            return Err(BadUrl::Part { part: "an option", why: why.into() });
        }
        options.push((name, value));
    }
    Ok(options)
}

/// After the wrong separator, a password would be a part of the path or of another option, which messages show.
fn reject_misplaced_password(text: &str) -> Result<(), BadUrl> {
    if text
        .to_ascii_lowercase()
        .split(['&', ';', '?', ',', ' '])
        .skip(1)
        .any(|it| it.starts_with("password="))
    {
        let why = "must follow a `?` if it is the first option, and otherwise a `&`".into();
        return Err(BadUrl::Part { part: "the option `password`", why });
    }
    Ok(())
}

fn decode(part: &'static str, text: &str) -> Result<String, BadUrl> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(Into::into).map_err(|_| BadUrl::Part {
        part,
        why: "is not valid UTF-8 after percent-decoding (write a `%` as `%25`)".into(),
    })
}
