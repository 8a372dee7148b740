//! The sections `[[keys]]`.

use std::collections::HashSet;

use tenure_core::{KeyName, Prefix, Quota, limits};
use tenure_service::role_named;
use tenure_store::redaction::shown_value;

use crate::certificate_name::CertificateName;
use crate::config::error::{ConfigError, value};
use crate::config::{KeyConfig, file};
use crate::keys::is_path_segment;

pub(super) fn keys(written: &[file::KeySection]) -> Result<Vec<KeyConfig>, ConfigError> {
    written.iter().map(key).collect()
}

pub(super) fn check_distinct(keys: &[KeyConfig]) -> Result<(), ConfigError> {
    let mut names = HashSet::new();
    if let Some(twice) = keys.iter().find(|key| !names.insert(&key.name)) {
        return Err(value(
            format!("keys.{}", twice.name),
            "this name is used twice: give each key its own",
        ));
    }
    let mut certificates = HashSet::new();
    if let Some(twice) = keys
        .iter()
        .find(|key| key.certificate.as_ref().is_some_and(|name| !certificates.insert(name)))
    {
        return Err(value(
            format!("keys.{}", twice.name),
            "another key has the same certificate: give each key its own",
        ));
    }
    let mut secrets = HashSet::new();
    match keys.iter().find(|key| key.sha256.is_some_and(|hash| !secrets.insert(hash))) {
        Some(twice) => Err(value(
            format!("keys.{}", twice.name),
            "another key has the same sha256: give each key its own secret",
        )),
        None => Ok(()),
    }
}

fn key(written: &file::KeySection) -> Result<KeyConfig, ConfigError> {
    let what = format!("keys.{}", written.name);
    let name = KeyName::new(&written.name).map_err(|bad| value(&what, bad.to_string()))?;
    if !is_path_segment(&name) {
        return Err(value(&what, "the name must not contain `/`, or be `.` or `..`"));
    }
    if written.max_ttl.is_some_and(|span| span.0 < limits::TTL_MIN) {
        return Err(value(&what, "max_ttl must be at least 100ms"));
    }
    if written.requests_per_second == Some(0) {
        return Err(value(&what, "requests_per_second must be at least 1"));
    }
    let sha256 = match &written.sha256 {
        Some(text) => Some(hash(text).ok_or_else(|| {
            value(
                &what,
                "sha256 must be 64 hexadecimal digits; `printf %s KEY | sha256sum` prints them",
            )
        })?),
        None => None,
    };
    let roles = written.roles.iter().map(|word| {
        role_named(word).ok_or_else(|| {
            value(
                &what,
                format!("`{}` is not a role: use read, lock, write or operator", shown_value(word)),
            )
        })
    });
    let roles = roles.collect::<Result<Vec<_>, _>>()?;
    if roles.is_empty() {
        return Err(value(&what, "roles must have at least one of read, lock, write and operator"));
    }
    if roles.iter().collect::<HashSet<_>>().len() < roles.len() {
        return Err(value(&what, "roles must name each role only once"));
    }
    let prefixes = written.prefixes.iter().map(|text| {
        Prefix::new(text).map_err(|bad| value(&what, format!("prefix `{text}` {bad}")))
    });
    let quota = Quota {
        held_max: written.held,
        waiting_max: written.waiting,
        sessions_max: written.sessions,
    };
    Ok(KeyConfig {
        name,
        sha256,
        certificate: certificate(written).map_err(|why| value(&what, why))?,
        roles,
        prefixes: prefixes.collect::<Result<_, _>>()?,
        ttl_max: written.max_ttl.map(|span| span.0),
        quota: Some(quota).filter(|quota| *quota != Quota::default()),
        requests_per_second: written.requests_per_second,
    })
}

fn certificate(written: &file::KeySection) -> Result<Option<CertificateName>, &'static str> {
    const FORMS: &str = "certificate must be a URI (spiffe://example.org/ci) or a DNS name (ci.example.org), without `*`";
    match (&written.certificate, &written.sha256) {
        (None, _) => Ok(None),
        (Some(_), Some(_)) => Err("give either sha256 or certificate, not both"),
        (Some(text), None) => CertificateName::parse(text).map(Some).ok_or(FORMS),
    }
}

/// 64 hexadecimal digits.
fn hash(text: &str) -> Option<[u8; 32]> {
    hex::FromHex::from_hex(text).ok()
}
