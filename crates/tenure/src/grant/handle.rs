//! A grant on its way to another process.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use tenure_core::{Lease, LockName, Token};

use crate::error::{Error, Refusal};

/// A grant on its way to another process; see [`Grant::into_handle`](crate::Grant::into_handle). It can be serialized
/// with serde. Keep it secret: a program that has it can take the lock over or release it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantHandle {
    name: String,
    tokens: BTreeMap<String, u64>,
    lease: String,
}

impl GrantHandle {
    pub(crate) fn new(name: LockName, tokens: BTreeMap<LockName, Token>, lease: Lease) -> Self {
        let number = |(name, token): (LockName, Token)| (name.as_str().to_owned(), token.get());
        GrantHandle {
            name: name.as_str().to_owned(),
            tokens: tokens.into_iter().map(number).collect(),
            lease: lease.as_str().to_owned(),
        }
    }

    /// The lock; of several the one named first.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Name, token and lease. They are checked, because the handle may come from anywhere.
    pub(crate) fn open(&self) -> Result<(LockName, Token, Lease), Error> {
        let name = LockName::new(&self.name).map_err(|why| Refusal::text("name", &why))?;
        let token = self.tokens.get(&self.name).copied().unwrap_or_default();
        let lease = self.lease.parse().map_err(|_| {
            Refusal::field("lease", "must be 32 letters and digits: pass the handle on unchanged")
        })?;
        Ok((name, Token::new(token), lease))
    }

    /// The other locks of the grant.
    pub(crate) fn other_names(&self) -> impl Iterator<Item = LockName> + '_ {
        self.tokens
            .keys()
            .filter(|name| **name != self.name)
            .filter_map(|name| LockName::new(name).ok())
    }
}

impl fmt::Debug for GrantHandle {
    // Leaves the lease out: it must not get into a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GrantHandle").field("name", &self.name).finish_non_exhaustive()
    }
}
