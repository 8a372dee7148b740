//! The API key behind a request, and what it may do.

use std::fmt;
use std::time::Duration;

use tenure_api::ChangeEvent;
use tenure_core::{Caller, KeyName, NameScope, Prefixes, Quota, Role};

/// The API key behind a request. One value is shared by all requests of the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The key's name.
    pub name: KeyName,
    /// Its roles. Each includes the ones before it: read, lock, write, operator.
    pub roles: Vec<Role>,
    /// The names it may read and change begin with one of these; empty: all names.
    pub prefixes: Prefixes,
    /// The longest time to live that it may request.
    pub ttl_max: Option<Duration>,
    /// How many locks, waiters and sessions it may have at once.
    pub quota: Option<Quota>,
    /// SHA-256 of the secret that the request had, or of its certificate's URI or DNS name; `None` for a common name.
    pub sha256: Option<[u8; 32]>,
    /// The request did not come in at `admin_listen`, and operators are served only there.
    pub operators_elsewhere: bool,
}

impl Identity {
    /// Whether the key has `role`, at the address where the request came in.
    pub fn may(&self, role: Role) -> bool {
        self.require(role).is_ok()
    }

    /// An error for a key without `role`, and for an operator at another address than `admin_listen`.
    pub fn require(&self, role: Role) -> Result<(), Forbidden> {
        if !self.roles.iter().any(|has| *has >= role) {
            return Err(Forbidden { needs: Needs::Role(role) });
        }
        if role == Role::Operator && self.operators_elsewhere {
            return Err(Forbidden { needs: Needs::AdminListener });
        }
        Ok(())
    }

    /// Whether the key's prefixes cover `name`.
    pub fn covers(&self, name: &str) -> bool {
        self.prefixes.covers(name)
    }

    /// A change without the names that the key does not cover; `None` if it is the change of such a name.
    pub fn visible_change(&self, mut change: ChangeEvent) -> Option<ChangeEvent> {
        let is_covered = match &mut change {
            ChangeEvent::Lock { name, under, .. } => {
                under.take_if(|outer| !self.covers(outer.as_str()));
                self.covers(name.as_str())
            }
            ChangeEvent::Row { table: parent, key, .. }
            | ChangeEvent::Resource { resource: parent, id: key, .. } => {
                self.covers(&format!("{parent}/{key}"))
            }
        };
        is_covered.then_some(change)
    }

    /// An error for a name outside the key's prefixes, whether such a lock or row exists or not.
    pub fn may_touch(&self, name: impl AsRef<str>) -> Result<(), Forbidden> {
        if self.covers(name.as_ref()) { Ok(()) } else { Err(Forbidden { needs: Needs::Prefix }) }
    }

    /// Whether it has all rights of `other`, on the same names.
    pub fn includes(&self, other: &Identity) -> bool {
        let has = |role: &Role| self.roles.iter().any(|own| own >= role);
        // Usually both share their prefixes, and then the comparison looks at none of them.
        let names = self.prefixes == other.prefixes || self.prefixes.includes(&other.prefixes);
        names && other.roles.iter().all(has)
    }

    /// An error for a key with prefixes, for requests that concern all names.
    pub fn may_touch_all(&self) -> Result<(), Forbidden> {
        if self.prefixes.is_empty() { Ok(()) } else { Err(Forbidden { needs: Needs::Prefix }) }
    }

    /// The names that a command of this identity may change.
    pub fn scope(&self) -> NameScope {
        NameScope::of(&self.prefixes)
    }

    /// This identity as the [`Caller`] of a command.
    pub fn caller(&self) -> Caller {
        Caller { key: self.name.clone(), quota: self.quota.clone().map(Box::new) }
    }
}

/// The key lacks a right.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this key may not do that: it needs {needs}")]
pub struct Forbidden {
    /// The missing right.
    pub needs: Needs,
}

/// A right that a key can lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// A role.
    Role(Role),
    /// A prefix that covers the name.
    Prefix,
    /// The request must come in at `admin_listen`.
    AdminListener,
}

impl fmt::Display for Needs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Needs::Role(role) => return write!(f, "role {}", role_name(*role)),
            Needs::Prefix => "prefix",
            Needs::AdminListener => "admin_listen",
        })
    }
}

/// The name of a role in configurations and responses.
pub fn role_name(role: Role) -> &'static str {
    match role {
        Role::Read => "read",
        Role::Lock => "lock",
        Role::Write => "write",
        Role::Operator => "operator",
    }
}

/// The role with this name.
pub fn role_named(word: &str) -> Option<Role> {
    [Role::Read, Role::Lock, Role::Write, Role::Operator]
        .into_iter()
        .find(|role| role_name(*role) == word)
}

/// Why a request has no valid key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unauthenticated {
    /// It has no key.
    #[error(
        "no API key: set TENURE_API_KEY (after a login, `tenure env` prints the settings), or send `Authorization: \
         Bearer KEY`; the key of a login goes only to its own servers"
    )]
    Missing,
    /// The `Authorization` header is not `Bearer KEY`.
    #[error("the Authorization header must have the form `Bearer KEY`")]
    Malformed,
    /// No such key, or it has expired. The client is not told which.
    #[error("this API key is not known here")]
    Wrong,
    /// No such key, and it is in quotes, as it comes from a `.env` file that no shell has read.
    #[error(
        "this API key is not known here: it is in quotes, which count as part of it; remove them"
    )]
    Quoted,
    /// The client certificate is valid, but no key has one of its names.
    #[error(
        "no key is known here for this client certificate: add its URI or DNS name (as `certificate`) or its common \
         name (as `name`) to [[keys]] of the server, or use another certificate (TENURE_CERT) or an API key"
    )]
    UnknownSubject,
}

/// A limit is reached: retry later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the limit {limit} of {max} is reached: try again later")]
pub struct Limited {
    /// Its name: `requests_per_second`, `auth_failures`, `waiters`, `sessions`.
    pub limit: &'static str,
    /// Its bound.
    pub max: u64,
    /// When to retry.
    pub retry_after: Duration,
}

/// Why a request was rejected before it was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotIdentified {
    /// It has no valid key.
    #[error(transparent)]
    Unauthenticated(#[from] Unauthenticated),
    /// Too many wrong keys from this address, or too many requests with this key.
    #[error(transparent)]
    Limited(#[from] Limited),
}

#[cfg(test)]
mod tests {
    use tenure_core::Prefix;

    use super::*;

    fn key(roles: &[Role], prefixes: &[&str]) -> Identity {
        Identity {
            name: KeyName::new("k").unwrap(),
            roles: roles.to_vec(),
            prefixes: prefixes.iter().map(|p| Prefix::new(p).unwrap()).collect(),
            ttl_max: None,
            quota: None,
            sha256: None,
            operators_elsewhere: false,
        }
    }

    #[test]
    fn a_role_includes_the_lower_roles() {
        let lock = key(&[Role::Lock], &[]);
        assert!(lock.may(Role::Read));
        assert!(lock.may(Role::Lock));
        assert_eq!(
            lock.require(Role::Operator),
            Err(Forbidden { needs: Needs::Role(Role::Operator) })
        );
        assert!(key(&[Role::Operator], &[]).may(Role::Write));
        assert!(!key(&[], &[]).may(Role::Read));
    }

    #[test]
    fn operators_are_served_only_at_the_admin_address() {
        let mut ops = key(&[Role::Operator], &[]);
        assert!(ops.may(Role::Operator));
        ops.operators_elsewhere = true;
        assert_eq!(ops.require(Role::Operator), Err(Forbidden { needs: Needs::AdminListener }));
        assert!(ops.may(Role::Lock));
    }

    #[test]
    fn a_key_covers_only_names_under_its_prefixes() {
        let ci = key(&[Role::Lock], &["ci/", "tmp-"]);
        assert!(ci.covers("ci/build"));
        assert!(ci.covers("tmp-1"));
        assert_eq!(ci.may_touch("prod/db"), Err(Forbidden { needs: Needs::Prefix }));
        assert!(key(&[Role::Lock], &[]).covers("anything"));
    }
}
