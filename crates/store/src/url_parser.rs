//! Parses database URLs, and explains what is wrong with them.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use percent_encoding::percent_decode_str;

use crate::{BadUrl, DATABASE_DRIVERS, DRIVERS, StoreUrl, find_driver};

impl fmt::Display for BadUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BadUrl::Driver { driver } if DATABASE_DRIVERS.contains(&driver.as_str()) => write!(
                f,
                "this program has no driver `{driver}`: build it with `--features {driver}`"
            ),
            BadUrl::Driver { driver } => {
                write!(f, "this program has no driver `{driver}`: use {}", suggestion(driver))
            }
            BadUrl::Part { part, why } => write!(f, "{part} of the database URL {why}"),
            BadUrl::Option { driver, option, known } => {
                let known = known.join(", ");
                write!(f, "the {driver} driver has no option `{option}`; its options are {known}")
            }
        }
    }
}

/// The URL to use instead of one with a scheme that other clients of a database have, such as `rediss`.
pub fn url_for_scheme(scheme: &str) -> Option<&'static str> {
    let (driver, example) = match scheme {
        "valkey" => ("redis", "redis://host"),
        "rediss" | "valkeys" => ("redis", "redis://host/?tls=on"),
        "tls" => ("nats", "nats://host/?tls=on"),
        _ => return None,
    };
    find_driver(driver).map(|_| example)
}

/// The URL to use instead of one with an unknown driver.
fn suggestion(driver: &str) -> String {
    if let Some(example) = url_for_scheme(driver) {
        return format!("`{example}`");
    }
    let examples = DRIVERS.iter().filter_map(|info| info.examples.first());
    let examples: Vec<String> = examples.map(|example| format!("`{example}`")).collect();
    format!("one of {}", examples.join(", "))
}

impl FromStr for StoreUrl {
    type Err = BadUrl;

    fn from_str(text: &str) -> Result<Self, BadUrl> {
        let (driver, rest) = text.split_once(':').unwrap_or((text, ""));
        if find_driver(driver).is_none() {
            return Err(BadUrl::Driver { driver: driver.into() });
        }
        let (rest, options) = match rest.split_once('?') {
            Some((rest, options)) => (rest, read_options(options)?),
            None => (rest, BTreeMap::new()),
        };
        let driver = driver.to_owned();
        let Some(rest) = rest.strip_prefix("//") else {
            let path = decode("the path", rest)?;
            return Ok(StoreUrl {
                driver,
                user: None,
                password: None,
                hosts: vec![],
                path,
                options,
            });
        };
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        if path.contains('@') && !authority.contains('@') {
            let why = "contains an `@`, which must be written `%40` (write a `/` in a user or \
                password as `%2F`)";
            return Err(BadUrl::Part { part: "the path", why: why.into() });
        }
        let (user, password, hosts) = match authority.rsplit_once('@') {
            Some((login, hosts)) => {
                let (user, password) = read_user(login)?;
                (Some(user), password, hosts)
            }
            None => (None, None, authority),
        };
        let hosts = hosts.split(',').map(read_host).collect::<Result<_, _>>()?;
        let path = decode("the path", path)?;
        Ok(StoreUrl { driver, user, password, hosts, path, options })
    }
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
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let number = |port: &str| {
        let number = port.parse::<u16>().ok().filter(|port| *port > 0);
        // The error does not show it: it may be part of a password with a slash.
        let why = "must be a number from 1 to 65535 (write a `/` in a user or password as `%2F`)";
        number.ok_or_else(|| BadUrl::Part { part: "the port", why: why.into() })
    };
    Ok((decode("the host", bare)?, port.map(number).transpose()?))
}

fn read_options(text: &str) -> Result<BTreeMap<String, String>, BadUrl> {
    let mut options = BTreeMap::new();
    for pair in text.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let (name, value) = (decode("an option", name)?, decode("an option", value)?);
        if name.contains('@') {
            // The error does not show it, for the same reason.
            let why = "contains an `@` in its name (write a `?` in a user or password as `%3F`)";
            return Err(BadUrl::Part { part: "an option", why: why.into() });
        }
        if options.insert(name.clone(), value).is_some() {
            let why = format!("`{name}` occurs twice");
            return Err(BadUrl::Part { part: "an option", why });
        }
    }
    Ok(options)
}

fn decode(part: &'static str, text: &str) -> Result<String, BadUrl> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(Into::into).map_err(|_| BadUrl::Part { part, why: "is not valid UTF-8".into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_address_is_separated_from_its_port() {
        let url: StoreUrl = "etcd://[::1]:79,[fe80::2],host/p".parse().unwrap();
        assert_eq!(url.hosts[0], ("::1".into(), Some(79)));
        assert_eq!(url.addresses(5), ["[::1]:79", "[fe80::2]:5", "host:5"]);
        assert_eq!(url.to_string(), "etcd://[::1]:79,[fe80::2],host/p");
    }

    #[test]
    #[cfg(all(feature = "nats", feature = "redis"))]
    fn an_unknown_driver_error_suggests_the_right_url() {
        for (driver, instead) in [
            ("rediss", "use `redis://host/?tls=on`"),
            ("valkey", "use `redis://host`"),
            ("tls", "use `nats://host/?tls=on`"),
            ("mongodb", "use one of `memory:`"),
        ] {
            let said = format!("{driver}://host").parse::<StoreUrl>().unwrap_err().to_string();
            assert!(said.contains(instead), "{said}");
        }
    }

    #[test]
    fn a_driver_that_is_not_built_in_names_its_feature() {
        let said = BadUrl::Driver { driver: "ramcloud".into() }.to_string();
        assert!(said.ends_with("build it with `--features ramcloud`"), "{said}");
    }

    #[test]
    fn an_unescaped_password_is_not_shown() {
        for (text, hint) in [
            ("memory://user:secr/et@host", "%2F"),
            ("memory://user:12/secret@host", "%2F"),
            ("memory://user:12?secret@host", "%3F"),
        ] {
            let said = text.parse::<StoreUrl>().map_err(|bad| bad.to_string());
            let said = said.map_or_else(|said| said, |url| url.to_string());
            assert!(!said.contains("secr"), "{text}: {said}");
            assert!(said.contains(hint), "{text}: {said}");
        }
    }
}
