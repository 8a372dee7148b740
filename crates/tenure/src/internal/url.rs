//! Parses the URLs of backends.

use std::fmt;
use std::path::PathBuf;

use percent_encoding::percent_decode_str;
use tenure_core::Prefix;
use tenure_store::redaction::shown_value;

/// Most servers in one URL.
const SERVERS_MAX: usize = 32;

/// A parsed URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) location: Location,
    /// The text that is put before each name.
    pub(crate) prefix: Prefix,
}

/// A backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    /// A log in this process, which ends with it.
    Memory,
    /// A log in this directory.
    Directory(PathBuf),
    /// Servers, each `http(s)://host[:port][/path]` without a slash at its end.
    Servers(Vec<String>),
    /// A database.
    Database(DatabaseAddress),
}

/// A database, by the URL for its driver. `Debug` hides what may be a password.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct DatabaseAddress {
    /// The driver. Its feature has the same name.
    pub(crate) driver: &'static str,
    pub(crate) url: String,
}

impl fmt::Debug for DatabaseAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&redacted(&self.url))
    }
}

/// The schemes of databases.
const DATABASES: &[&str] = tenure_store::DATABASE_DRIVERS;

/// The URL of a backend is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{url}` is not a valid Tenure URL: {why}")]
pub struct BadUrl {
    url: String,
    why: String,
}

/// Parses `memory:`, `file:PATH`, `http://…`, `https://…`, or the URL of a database. Several servers are separated by
/// commas. Each URL may have `?prefix=…`, which must be the same in all of them. Other parameters of a database's URL
/// belong to its driver.
pub(crate) fn parse(url: &str) -> Result<Target, BadUrl> {
    let bad = |why: &str| BadUrl { url: redacted(url), why: why.into() };
    let url = &with_small_scheme(url);
    let Some((scheme, rest)) = url.split_once(':') else { return Err(bad(&schemes())) };
    match tenure_store::driver_of_scheme(scheme) {
        "memory" => {
            let (path, prefix) = split_query(rest).map_err(|why| bad(&why))?;
            if !path.is_empty() {
                return Err(bad("only ?prefix= can follow memory:"));
            }
            Ok(Target { location: Location::Memory, prefix })
        }
        "file" => {
            let (path, prefix) = split_query(rest).map_err(|why| bad(&why))?;
            // `file:///var/lib/x` and `file:/var/lib/x` are the same directory.
            let path = path.strip_prefix("//").unwrap_or(path);
            if path.is_empty() {
                return Err(bad("a directory must follow, as in file:/var/lib/tenure"));
            }
            Ok(Target { location: Location::Directory(PathBuf::from(path)), prefix })
        }
        "http" | "https" => servers(url).map_err(|why| bad(&why)),
        other => match DATABASES.iter().copied().find(|driver| *driver == other) {
            Some(driver) => database(driver, url).map_err(|why| bad(&why)),
            None => Err(bad(&schemes())),
        },
    }
}

/// The URL without blanks around it, and with its scheme in lower case.
pub(crate) fn with_small_scheme(url: &str) -> String {
    let url = url.trim();
    match url.split_once(':') {
        Some((scheme, rest)) => format!("{}:{rest}", scheme.to_ascii_lowercase()),
        None => url.to_owned(),
    }
}

fn schemes() -> String {
    let databases: Vec<String> = DATABASES.iter().map(|driver| format!("{driver}:")).collect();
    let databases = databases.join(", ");
    format!("it must begin with http: or https: (a server), file: or memory:, or {databases}")
}

/// Separates the prefix from the parameters of the driver.
fn database(driver: &'static str, url: &str) -> Result<Target, String> {
    let (base, query) = url.split_once('?').unwrap_or((url, ""));
    let (prefixes, others): (Vec<&str>, Vec<&str>) =
        query.split('&').filter(|part| !part.is_empty()).partition(|part| is_prefix(part));
    let prefixes = format!("?{}", prefixes.join("&"));
    let (_, prefix) = split_query(&prefixes)?;
    let url = match others.as_slice() {
        [] => base.to_owned(),
        others => format!("{base}?{}", others.join("&")),
    };
    Ok(Target { location: Location::Database(DatabaseAddress { driver, url }), prefix })
}

fn is_prefix(part: &str) -> bool {
    part == "prefix" || part.starts_with("prefix=")
}

fn servers(url: &str) -> Result<Target, String> {
    let mut places = Vec::new();
    let mut prefix: Option<Prefix> = None;
    for one in url.split(',') {
        let one = with_small_scheme(one);
        let (base, its_prefix) = split_query(&one)?;
        check_base(base)?;
        if !its_prefix.as_str().is_empty() {
            if prefix.as_ref().is_some_and(|p| *p != its_prefix) {
                return Err("all servers must have the same prefix".into());
            }
            prefix = Some(its_prefix);
        }
        places.push(base.trim_end_matches('/').to_owned());
    }
    if places.len() > SERVERS_MAX {
        return Err(format!("it must name at most {SERVERS_MAX} servers"));
    }
    let prefix = prefix.unwrap_or_else(no_prefix);
    Ok(Target { location: Location::Servers(places), prefix })
}

fn check_base(base: &str) -> Result<(), String> {
    let rest = base.strip_prefix("http://").or_else(|| base.strip_prefix("https://"));
    let Some(rest) = rest else {
        return Err("each server must begin with http:// or https://".into());
    };
    let authority = rest.split('/').next().unwrap_or_default();
    if authority.matches(':').count() > 1 && !authority.contains(['[', '@']) {
        return Err("an IPv6 address needs brackets, as in http://[::1]:7420".into());
    }
    if authority.is_empty() || authority.starts_with(':') {
        return Err("the host is missing".into());
    }
    if authority.contains('@') {
        return Err("it must not contain a key, which would be logged: use TENURE_API_KEY".into());
    }
    let port = authority.rsplit(']').next().and_then(|rest| rest.split_once(':'));
    if port.is_some_and(|(_, port)| !port.is_empty() && port.parse::<u16>().is_err()) {
        // The error does not show it: it may be part of a password with a slash.
        return Err("the text after the host is not a port".into());
    }
    if base.contains(char::is_whitespace) || base.contains('#') {
        return Err("it must not contain a blank or a #".into());
    }
    Ok(())
}

fn split_query(text: &str) -> Result<(&str, Prefix), String> {
    let Some((path, query)) = text.split_once('?') else { return Ok((text, no_prefix())) };
    let mut prefix = None;
    for part in query.split('&').filter(|p| !p.is_empty()) {
        let Some(value) = part.strip_prefix("prefix=") else {
            return Err("it must have no parameter other than prefix".into());
        };
        if prefix.is_some() {
            return Err("prefix is given twice".into());
        }
        let decoded = decode(value)
            .ok_or("the prefix is wrongly percent-encoded: it must decode to UTF-8")?;
        prefix = Some(Prefix::new(decoded).map_err(|why| format!("the prefix {why}"))?);
    }
    Ok((path, prefix.unwrap_or_else(no_prefix)))
}

/// The empty prefix.
pub(crate) fn no_prefix() -> Prefix {
    Prefix::new("").expect("the empty text is a prefix")
}

fn decode(text: &str) -> Option<String> {
    // The library keeps a `%` without two digits, which would make a mistake part of each name.
    let is_escape = |after: &str| after.bytes().take_while(u8::is_ascii_hexdigit).count() >= 2;
    let decoded = percent_decode_str(text).decode_utf8().ok()?;
    text.split('%').skip(1).all(is_escape).then(|| decoded.into_owned())
}

/// Encodes a segment of a path: everything except letters, digits and `-._~`, slashes included.
#[cfg(feature = "remote")]
pub(crate) fn encode(text: &str) -> String {
    use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
    const ENCODED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ENCODED).to_string()
}

/// The URL for messages. Only its scheme if it may contain a password; in a URL that is wrongly encoded, that can be
/// anywhere.
pub(crate) fn redacted(url: &str) -> String {
    if !url.contains([':', '@', '=']) {
        return shown_value(url).to_owned();
    }
    let (base, query) = url.split_once('?').unwrap_or((url, "prefix"));
    if !url.contains('@') && !base.contains('=') && query.split('&').all(is_prefix) {
        return url.to_owned();
    }
    match base.split_once(':').filter(|(scheme, _)| !scheme.contains('=')) {
        Some((scheme, _)) => format!("{scheme}:…"),
        None => "…".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(url: &str) -> Location {
        parse(url).unwrap().location
    }

    #[test]
    fn each_scheme_selects_a_backend() {
        assert_eq!(location("memory:"), Location::Memory);
        assert_eq!(location("file:/var/lib/x"), Location::Directory("/var/lib/x".into()));
        assert_eq!(location("file:///var/lib/x"), Location::Directory("/var/lib/x".into()));
        assert_eq!(location("file:./here"), Location::Directory("./here".into()));
        assert_eq!(location("http://a:1/"), Location::Servers(vec!["http://a:1".into()]));
        let two = vec!["https://a:1".to_owned(), "https://b:1/under".to_owned()];
        assert_eq!(location("https://a:1,https://b:1/under"), Location::Servers(two));
    }

    #[test]
    fn case_of_the_scheme_and_surrounding_blanks_are_ignored() {
        assert_eq!(location(" HTTP://a:1, Https://b \n"), location("http://a:1,https://b"));
        assert_eq!(location("Memory:"), Location::Memory);
        assert_eq!(location("ETCD://a"), location("etcd://a"));
    }

    #[test]
    fn an_invalid_address_is_rejected_with_the_reason() {
        for (url, word) in [
            ("http://fc00::2:7420", "brackets"),
            ("http://::1:7420", "brackets"),
            ("http://a:74200", "port"),
            ("http://[::1]:x", "port"),
        ] {
            let error = parse(url).unwrap_err().to_string();
            assert!(error.contains(word), "{url}: {error}");
        }
        assert_eq!(
            location("http://[::1]:7420"),
            Location::Servers(vec!["http://[::1]:7420".into()])
        );
        assert_eq!(location("http://[::1]"), Location::Servers(vec!["http://[::1]".into()]));
    }

    #[test]
    fn a_prefix_is_decoded_and_must_be_unique() {
        let prefix = |url: &str| parse(url).map(|t| t.prefix.as_str().to_owned());
        assert_eq!(prefix("memory:?prefix=staging/").unwrap(), "staging/");
        assert_eq!(prefix("http://a,http://b?prefix=%C3%A4%2F").unwrap(), "ä/");
        assert_eq!(prefix("http://a?prefix=x/,http://b?prefix=x/").unwrap(), "x/");
        for wrong in [
            "http://a?prefix=x,http://b?prefix=y",
            "memory:?prefix=a&prefix=b",
            "memory:?perfix=a",
            "memory:?prefix=%zz",
            "memory:?prefix=%+1",
            "memory:?prefix=%C3",
            "memory:?prefix=%00",
        ] {
            assert!(prefix(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn an_invalid_url_is_rejected_without_showing_a_password() {
        for wrong in
            ["", "here", "ftp://a", "http://", "http://:7", "file:", "memory:x", "http://a,b"]
        {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
        let error = parse("http://me:secret@host").unwrap_err().to_string();
        assert!(!error.contains("secret"), "{error}");
    }

    #[test]
    fn other_parameters_of_a_database_url_are_left_to_its_driver() {
        for (url, inner, prefix) in [
            ("etcd://a,b:1/x", "etcd://a,b:1/x", ""),
            ("rediss://a?prefix=x", "rediss://a", "x"),
            ("etcd://a?prefix=staging/", "etcd://a", "staging/"),
            ("redis://a?cluster=1&prefix=x%2F&tls=1", "redis://a?cluster=1&tls=1", "x/"),
            ("sqlite:/var/lib/x.db?prefix=y", "sqlite:/var/lib/x.db", "y"),
        ] {
            let target = parse(url).unwrap();
            let Location::Database(address) = target.location else {
                panic!("{url} is no database")
            };
            assert_eq!((address.url.as_str(), target.prefix.as_str()), (inner, prefix));
        }
        for wrong in ["etcd://a?prefix=x&prefix=y", "etcd://a?prefix=%zz", "etcd://a?prefix"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_error_for_an_unknown_scheme_lists_the_known_ones() {
        let error = parse("mongodb://a").unwrap_err().to_string();
        for scheme in ["https:", "file:", "memory:", "postgres:", "zookeeper:"] {
            assert!(error.contains(scheme), "{error}");
        }
    }

    #[test]
    fn passwords_of_databases_are_hidden() {
        for url in [
            "postgres://me:secret@host/db",
            "postgres://me:se?cret@host/db",
            "postgres://me:secret@a,b/db?timeout=1s",
            "redis://host?sentinel_password=secret&prefix=x",
            "redis://me:secret@host?sentinel_password=a@secret",
            "me@secret",
            "password=secret host=::1",
        ] {
            let shown = redacted(url);
            assert!(!shown.contains("secret") && !shown.contains("cret"), "{shown}");
        }
        assert_eq!(redacted("http://a?prefix=x"), "http://a?prefix=x");
    }

    #[cfg(feature = "remote")]
    #[test]
    fn a_name_is_encoded_as_one_segment() {
        assert_eq!(encode("billing/42"), "billing%2F42");
        assert_eq!(encode("ä ?#%"), "%C3%A4%20%3F%23%25");
        assert_eq!(decode(&encode("a/ö/%")).unwrap(), "a/ö/%");
    }
}
