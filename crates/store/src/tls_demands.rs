//! Follows the demands for security that a database's own client takes from its environment, or refuses them.

use std::path::Path;

use crate::encryption::Encryption::{self, Disabled, Preferred, Required, Verified};
use crate::paths::PathResolver;
use crate::url::{BadUrl, StoreUrl};
use crate::url_aliases::{Meaning, folded, is_about_security, meaning};

/// Returns the value of an environment variable.
pub(crate) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The variables in which a database's own client takes demands for security: driver, variable, option.
const VARIABLES: [(&str, &str, &str); 17] = [
    ("etcd", "ETCDCTL_CACERT", "ca"),
    ("etcd", "ETCDCTL_CERT", "cert"),
    ("nats", "NATS_CA", "ca"),
    ("nats", "NATS_CERT", "cert"),
    ("postgres", "PGCHANNELBINDING", "channel_binding"),
    ("postgres", "PGGSSENCMODE", "gssencmode"),
    ("postgres", "PGREQUIREAUTH", "require_auth"),
    ("postgres", "PGREQUIREPEER", "requirepeer"),
    ("postgres", "PGREQUIRESSL", "requiressl"),
    ("postgres", "PGSERVICE", "service"),
    ("postgres", "PGSSLCERTMODE", "sslcertmode"),
    ("postgres", "PGSSLCRL", "sslcrl"),
    ("postgres", "PGSSLCRLDIR", "sslcrldir"),
    ("postgres", "PGSSLMINPROTOCOLVERSION", "ssl_min_protocol_version"),
    ("postgres", "PGSSLMODE", "sslmode"),
    ("postgres", "PGSSLNEGOTIATION", "sslnegotiation"),
    ("postgres", "PGSSLROOTCERT", "sslrootcert"),
];

/// The environment of this process. An empty variable is not set.
pub(crate) fn variable(name: &str) -> Option<String> {
    match name {
        // As libpq does, this asks the user database if the variable is not set.
        "HOME" => std::env::home_dir()?.into_os_string().into_string().ok(),
        _ => std::env::var(name).ok().filter(|value| !value.is_empty()),
    }
}

/// Logs if the URL names an authority that MySQL's own client would not use either (`tls_warning`).
pub(crate) fn log_unused_authority(url: &StoreUrl) {
    if let ("mysql", Preferred, Some(file)) =
        (url.driver.as_str(), Encryption::of(url), url.option("ca"))
    {
        let notice =
            format!("{url} accepts any certificate: add `tls=on` to check it against {file}");
        tracing::warn!(event = "tls_warning", notice);
    }
}

/// The variables that require TLS for a URL, each with the mode that it requires.
pub(crate) fn of_variables(
    url: &StoreUrl,
    environment: Environment<'_>,
) -> Result<Vec<(&'static str, Encryption)>, BadUrl> {
    let mut demands = Vec::new();
    for (name, option, value) in set_variables(url, environment) {
        let demand = match meaning(&url.driver, option, &value) {
            Some(Meaning::Demand(demand)) => demand,
            Some(Meaning::Mode) => Encryption::parse(&value).ok_or_else(|| BadUrl::Part {
                part: "the TLS mode",
                why: format!(
                    "comes from the variable {name}, which must be `disable`, `allow`, `prefer`, \
                     `require` or `verify-full`, not `{value:.40}`"
                ),
            })?,
            _ => continue,
        };
        // As in libpq, a Unix socket needs no TLS.
        demands.extend((demand >= Required && !has_only_sockets(url)).then_some((name, demand)));
    }
    Ok(demands)
}

/// An error if the environment has a demand that a connection to the translated URL does not meet.
pub(crate) fn reject_unmet(url: &StoreUrl, environment: Environment<'_>) -> Result<(), BadUrl> {
    let unmet = |why| Err(BadUrl::Part { part: "the security", why });
    let encryption = Encryption::of(url);
    for (name, option, value) in set_variables(url, environment) {
        let remedy = match option {
            "ca" | "cert" if encryption < Required => {
                format!("write `{option}={value}` in the URL, or unset the variable")
            }
            // The service file can have any demand.
            "service" if encryption < Verified && !has_only_sockets(url) => {
                "Tenure reads no service file, so write `tls=on` in the URL, or unset the variable"
                    .into()
            }
            _ if meaning(&url.driver, option, &value).is_none()
                && is_unmet(url, option, &value) =>
            {
                "Tenure does not support it, so unset it if the URL is secure enough".into()
            }
            _ => continue,
        };
        return unmet(format!("is less than the variable {name} demands: {remedy}"));
    }
    match environment("HOME").map(|home| format!("{home}/.postgresql/root.crl")) {
        Some(file)
            if url.driver == "postgres" && encryption == Verified && Path::new(&file).exists() =>
        {
            unmet(format!(
                "is less than {file} demands: Tenure reads no revocation list, so move that file, or set \
                 HOME to another directory"
            ))
        }
        _ => Ok(()),
    }
}

/// Whether an option of another client demands security that a connection to the URL does not ensure.
pub(crate) fn is_unmet(url: &StoreUrl, name: &str, value: &str) -> bool {
    let is_stricter = |demand| demand >= Required && demand > Encryption::of(url);
    match meaning(&url.driver, name, value) {
        Some(Meaning::Mode) => Encryption::parse(value).is_none_or(is_stricter),
        Some(Meaning::Demand(demand)) => is_stricter(demand),
        Some(Meaning::Option(_) | Meaning::Ignored) => false,
        None => is_about_security(name) && is_demand(url, name, value),
    }
}

/// Whether it is certain that a file does not exist.
pub(crate) fn is_missing(file: &str) -> bool {
    matches!(PathResolver::of_process().full(Path::new(file)).try_exists(), Ok(false))
}

/// Whether an option that the drivers lack would make its own client check something. In doubt, it would.
fn is_demand(url: &StoreUrl, name: &str, value: &str) -> bool {
    let encryption = Encryption::of(url);
    match (folded(name).as_str(), value.to_ascii_lowercase().as_str()) {
        (_, "" | "0" | "false" | "no" | "off" | "disable" | "allow" | "prefer")
        | ("gsslib" | "sslpassword" | "sslkeylogfile" | "sslmaxprotocolversion", _)
        | ("ssldisabled", _)
        | ("sslfactory", "org.postgresql.ssl.nonvalidatingfactory") => false,
        ("sslcrl", _) => encryption == Verified && !is_missing(value),
        ("sslcrldir", _) => encryption == Verified,
        ("requirepeer", _) => url.hosts.iter().any(|(host, _)| host.starts_with('/')),
        ("sslminprotocolversion" | "tlsversion" | "tlsversions" | "enabledtlsprotocols", list) => {
            encryption != Disabled && !list.contains("1.2")
        }
        _ => true,
    }
}

/// The variables of the URL's driver that are set: name, option and value.
fn set_variables(
    url: &StoreUrl,
    environment: Environment<'_>,
) -> impl Iterator<Item = (&'static str, &'static str, String)> {
    let own = VARIABLES.into_iter().filter(|(driver, ..)| *driver == url.driver);
    own.filter_map(|(_, name, option)| Some((name, option, environment(name)?)))
}

/// Also before the options `hostaddr` and `host` have replaced the hosts.
fn has_only_sockets(url: &StoreUrl) -> bool {
    match url.option("hostaddr").or(url.option("host")) {
        Some(hosts) => hosts.split(',').all(|host| host.starts_with('/')),
        None => url.hosts.iter().all(|(host, _)| host.starts_with('/')),
    }
}
