//! Checks of fields that several requests have, and their defaults.

use std::time::Duration;

use tenure_api::{BadReason, Seconds};
use tenure_core::{Life, Permits, RequestId, RequestName, SessionHandle, limits};

use crate::error::Error;
use crate::identity::Identity;

/// The longest time that one response may be delayed.
pub const HOLD_MAX: Duration = Duration::from_secs(600);
/// A grant's time to live if the request has none.
pub(super) const GRANT_TTL_DEFAULT: Duration = Duration::from_secs(30);
/// Entries of a page if the request does not say.
const PAGE_LIMIT_DEFAULT: usize = 100;

/// A duration, if it is within its bounds.
pub fn duration_within(
    field: &str,
    given: Option<Seconds>,
    min: Duration,
    max: Duration,
) -> Result<Option<Duration>, Error> {
    let Some(given) = given.map(Seconds::get) else { return Ok(None) };
    if given < min || given > max {
        let (min, max) = (Seconds(min), Seconds(max));
        let detail = format!(
            "`{field}` must be a duration from {min} s to {max} s, not {} s",
            Seconds(given)
        );
        let mut error = Error::field(field, BadReason::Range, detail);
        if given > max.get() {
            (error.limit, error.max) =
                (Some(format!("{field}_ms")), u64::try_from(max.get().as_millis()).ok());
        }
        return Err(error);
    }
    Ok(Some(given))
}

/// A duration from zero to `max`.
pub(super) fn at_most(
    field: &str,
    given: Option<Seconds>,
    max: Duration,
) -> Result<Option<Duration>, Error> {
    duration_within(field, given, Duration::ZERO, max)
}

/// A time to live, within the bounds of all requests and of the key.
pub(super) fn ttl(given: Option<Seconds>, identity: &Identity) -> Result<Option<Duration>, Error> {
    let max = identity.ttl_max.map_or(limits::TTL_MAX, |max| max.min(limits::TTL_MAX));
    duration_within("ttl", given, limits::TTL_MIN.min(max), max)
}

/// How long a lock stays unavailable after its release. A key can block it no longer than it can hold it without a renewal.
pub(super) fn delay(
    field: &str,
    given: Option<Seconds>,
    identity: &Identity,
) -> Result<Duration, Error> {
    let max = identity.ttl_max.unwrap_or(limits::AT_LEAST_MAX).min(limits::AT_LEAST_MAX);
    Ok(at_most(field, given, max)?.unwrap_or_default())
}

/// What a grant's life hangs on: a session, a time of its own, or `None` if the request has neither.
pub(super) fn life(
    session: Option<SessionHandle>,
    given_ttl: Option<Seconds>,
    identity: &Identity,
) -> Result<Option<Life>, Error> {
    match (session, ttl(given_ttl, identity)?) {
        (Some(_), Some(_)) => Err(Error::exclusive("ttl", "session")),
        (Some(session), None) => Ok(Some(Life::Session(session))),
        (None, ttl) => Ok(ttl.map(Life::Own)),
    }
}

/// A semaphore's size.
pub(super) fn permits(field: &str, number: u32) -> Result<Permits, Error> {
    Permits::new(number).ok_or_else(|| {
        let detail = format!("`permits` must be from 1 to {}, not {number}", limits::PERMITS_MAX);
        Error::field(field, BadReason::Range, detail)
    })
}

/// Entries of a page, within the bounds.
pub(crate) fn page_limit(given: Option<usize>) -> Result<usize, Error> {
    let limit = given.unwrap_or(PAGE_LIMIT_DEFAULT);
    if limit == 0 || limit > limits::PAGE_MAX {
        let detail = format!("`limit` must be from 1 to {}, not {limit}", limits::PAGE_MAX);
        return Err(Error::field("limit", BadReason::Range, detail));
    }
    Ok(limit)
}

/// The prefixes to list for a request for `requested`: the part of it that the key covers.
pub fn visible_prefixes(identity: &Identity, requested: &str) -> Result<Vec<String>, Error> {
    let common = identity.prefixes.within(requested);
    if common.is_empty() {
        return Err(Error::outside_prefixes(identity));
    }
    Ok(common)
}

/// Like [`visible_prefixes`], for names below `parent`, such as the keys of a table: without `parent` itself.
pub(super) fn visible_prefixes_in(
    identity: &Identity,
    parent: &str,
    requested: &str,
) -> Result<Vec<String>, Error> {
    let names = visible_prefixes(identity, &format!("{parent}{requested}"))?;
    Ok(names.iter().filter_map(|name| name.strip_prefix(parent).map(str::to_owned)).collect())
}

/// The name under which the rules recognise a repeated request.
pub(super) fn request_name(id: Option<RequestId>) -> RequestName {
    id.map_or(RequestName::Unnamed, RequestName::Client)
}

#[cfg(test)]
mod tests {
    use tenure_core::{KeyName, Prefix, Role};

    use super::*;

    fn key(prefixes: &[&str]) -> Identity {
        Identity {
            name: KeyName::new("k").unwrap(),
            roles: vec![Role::Read],
            prefixes: prefixes.iter().map(|p| Prefix::new(p).unwrap()).collect(),
            ttl_max: None,
            quota: None,
            sha256: None,
            operators_elsewhere: false,
        }
    }

    #[test]
    fn a_list_shows_only_what_the_key_covers() {
        let cases = [
            ("", "", Some("")),
            ("", "a", Some("a")),
            ("ci/", "", Some("ci/")),
            ("ci/", "ci/build/", Some("ci/build/")),
            ("ci/ ci/x/ tmp/", "", Some("ci/ tmp/")),
            ("ci/ cx/", "c", Some("ci/ cx/")),
            ("ci/", "prod/", None),
        ];
        for (own, requested, expected) in cases {
            let own: Vec<&str> = own.split_whitespace().collect();
            let listed = visible_prefixes(&key(&own), requested).ok().map(|all| all.join(" "));
            assert_eq!(listed.as_deref(), expected, "{own:?} {requested}");
        }
    }
}
