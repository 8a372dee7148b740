//! Replaces the options and variables of a database's own client by the parts and options that the drivers read.

use std::path::Path;

use crate::encryption::{Encryption, has_files};
use crate::tls_demands::{self, Environment};
use crate::url::{BadUrl, StoreUrl};
use crate::url_aliases::{Meaning, meaning};

/// Variables of libpq, and their options. The client library reads those for passwords, certificates and `options`.
pub(super) const LIBPQ_VARIABLES: [(&str, &str); 9] = [
    ("PGAPPNAME", "application_name"),
    ("PGCHANNELBINDING", "channel_binding"),
    ("PGGSSENCMODE", "gssencmode"),
    ("PGREQUIREAUTH", "require_auth"),
    ("PGREQUIRESSL", "requiressl"),
    ("PGSERVICE", "service"),
    ("PGSSLCRL", "sslcrl"),
    ("PGSSLCRLDIR", "sslcrldir"),
    ("PGSSLMINPROTOCOLVERSION", "ssl_min_protocol_version"),
];

/// Adds what the URL omits and libpq's variables have, as options.
pub(super) fn add_libpq_variables(url: &mut StoreUrl, environment: Environment<'_>) {
    let has_mode = (url.options.iter())
        .any(|(name, value)| matches!(meaning("postgres", name, value), Some(Meaning::Mode)));
    let has_host = !url.hosts.is_empty() || url.option("host").is_some();
    let parts = [
        (has_host, ("PGHOST", "host")),
        (has_host, ("PGHOSTADDR", "hostaddr")),
        (url.hosts.iter().any(|(_, port)| port.is_some()), ("PGPORT", "port")),
        (url.user.as_ref().is_some_and(|user| !user.is_empty()), ("PGUSER", "user")),
        (!url.path.is_empty(), ("PGDATABASE", "dbname")),
        (has_mode, ("PGSSLMODE", "sslmode")),
    ];
    let missing = parts.into_iter().filter(|(is_given, _)| !is_given).map(|(_, names)| names);
    for (variable, option) in missing.chain(LIBPQ_VARIABLES) {
        if let Some(value) = environment(variable) {
            url.options.entry(option.into()).or_insert(value);
        }
    }
    if !has_mode && environment("PGSSLROOTCERT").as_deref() == Some("system") {
        url.options.entry("sslrootcert".into()).or_insert("system".into());
    }
}

/// Renames the options, and puts into `tls` the strictest that they, the scheme and the variables say about encryption.
/// Unknown options stay.
pub(super) fn translate_options(
    url: &mut StoreUrl,
    of_scheme: Option<Encryption>,
    environment: Environment<'_>,
) -> Result<(), BadUrl> {
    let (has_own_mode, has_own_files) = (url.option("tls").is_some(), has_files(url));
    let of_variables = tls_demands::of_variables(url, environment)?;
    let mut demands = rename_options(url)?;
    demands.extend(of_scheme.into_iter().chain(of_variables.iter().map(|(_, demand)| *demand)));
    if has_own_files && !has_own_mode {
        if demands.is_empty() {
            return Ok(());
        }
        demands.push(Encryption::Verified);
    }
    let Some(mut strictest) = demands.iter().copied().max().or_else(|| implied_by_files(url))
    else {
        return Ok(());
    };
    let variable = of_variables.iter().find(|(_, demand)| *demand == strictest);
    if strictest >= Encryption::Required {
        reject_impossible(&demands, strictest, variable.map(|(name, _)| *name))?;
        let is_of_libpq = url.driver == "postgres" && (!has_own_mode || variable.is_some());
        if url.option("ca").is_some() || is_of_libpq && find_libpq_authority(url, environment) {
            strictest = Encryption::Verified;
        }
    }
    url.options.insert("tls".into(), strictest.as_str().into());
    Ok(())
}

/// An error if a demand for TLS cannot be met. `variable`: where the strictest comes from, if not from the URL.
fn reject_impossible(
    demands: &[Encryption],
    strictest: Encryption,
    variable: Option<&str>,
) -> Result<(), BadUrl> {
    let why = if demands.contains(&Encryption::Disabled) {
        let other = variable.map_or("the scheme, another option or a variable".into(), |name| {
            format!("the variable {name}")
        });
        format!("turns TLS off, but {other} requires TLS: remove one of them")
    } else if strictest == Encryption::VerifiedAuthority {
        let source = variable.map(|name| format!(" (from {name})")).unwrap_or_default();
        format!(
            "is `verify-ca`{source}, which would accept any certificate of a public authority: add \
             `tls=on`, which also checks the name of the host"
        )
    } else {
        return Ok(());
    };
    Err(BadUrl::Part { part: "the TLS mode", why })
}

/// Returns what the options that it removes say about encryption.
fn rename_options(url: &mut StoreUrl) -> Result<Vec<Encryption>, BadUrl> {
    let wrong = |why| BadUrl::Part { part: "an option", why };
    let mut demands = Vec::new();
    for (name, value) in std::mem::take(&mut url.options) {
        let name = match meaning(&url.driver, &name, &value) {
            None => &name,
            Some(Meaning::Option(own)) => own,
            Some(Meaning::Ignored) => continue,
            Some(Meaning::Demand(encryption)) => {
                demands.push(encryption);
                continue;
            }
            Some(Meaning::Mode) => {
                let modes =
                    "`on` or `off`, or for SQL `disable`, `prefer`, `require` or `verify-full`";
                let unknown = || wrong(format!("is invalid: `{name}` must be {modes}"));
                demands.push(Encryption::parse(&value).ok_or_else(unknown)?);
                continue;
            }
        };
        if url.options.insert(name.into(), value).is_some() {
            return Err(wrong(format!(
                "is given under two names, which both mean `{name}`: remove one"
            )));
        }
    }
    Ok(demands)
}

/// What certificates without a mode mean to the database's own client. Where that checks only the authority, the name
/// is checked, too.
fn implied_by_files(url: &StoreUrl) -> Option<Encryption> {
    has_files(url).then(|| match url.driver.as_str() {
        "postgres" => Encryption::Preferred,
        "mysql" if url.option("ca").is_some() => Encryption::Verified,
        "mysql" => Encryption::Required,
        _ => Encryption::Verified,
    })
}

/// Whether libpq would find an authority outside the URL, with which it also verifies for `require`. Adds its default file to the URL.
fn find_libpq_authority(url: &mut StoreUrl, environment: Environment<'_>) -> bool {
    if environment("PGSSLROOTCERT").is_some() {
        return true;
    }
    let file = environment("HOME").map(|home| format!("{home}/.postgresql/root.crt"));
    let Some(file) = file.filter(|file| Path::new(file).exists()) else { return false };
    url.options.insert("ca".into(), file);
    true
}
