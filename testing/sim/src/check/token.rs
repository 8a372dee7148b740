//! Checks that tokens rise in the order of commits (G2), and that clients only get committed ones.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::Action;

use super::violation::{Finding, violated};
use crate::engine::record::LockRecord;

/// The tokens of all locks so far.
#[derive(Debug, Default)]
pub(super) struct Tokens {
    given: BTreeMap<String, BTreeSet<u64>>,
}

impl Tokens {
    /// A record was committed: its new tokens must be above all earlier ones.
    pub(super) fn committed(
        &mut self,
        name: &str,
        before: &LockRecord,
        after: &LockRecord,
    ) -> Finding {
        let given = self.given.entry(name.to_owned()).or_default();
        let had = |token| before.has_token(token);
        let held = after.holders.iter().map(|holder| holder.token).filter(|token| !had(*token));
        let granted = after.changes.iter().filter(|change| match change.action {
            Action::Granted => true,
            // An upgrade has a new token, a downgrade does not.
            Action::Converted => change.token.is_some_and(|token| !had(token)),
            _ => false,
        });
        let new: BTreeSet<u64> = held
            .chain(granted.filter_map(|change| change.token))
            .map(|token| token.get())
            .collect();
        let highest = given.last().copied().unwrap_or(0);
        if let Some(low) = new.iter().find(|token| **token <= highest) {
            let what = format!("`{name}` is granted with token {low} after token {highest}");
            return violated("G2", what);
        }
        let fresh = after.holders.iter().filter(|holder| !had(holder.token)).count();
        let distinct: BTreeSet<_> = after.holders.iter().map(|holder| holder.token).collect();
        if fresh > new.len() || distinct.len() < after.holders.len() {
            return violated("G2", format!("two grants of `{name}` have one token: {after:?}"));
        }
        given.extend(new);
        Ok(())
    }

    /// Like [`Self::committed`], if the record before is unknown. A holder whose release was lost is not new.
    pub(super) fn granted(&mut self, name: &str, after: &LockRecord) -> Finding {
        let changes = after.changes.iter().filter(|change| change.action == Action::Granted);
        let new = LockRecord { changes: changes.cloned().collect(), ..LockRecord::default() };
        self.committed(name, &LockRecord::default(), &new)
    }

    /// A grant is returned to a client.
    pub(super) fn returned(&self, owner: &str, name: &str, token: u64) -> Finding {
        if self.given.get(name).is_some_and(|given| given.contains(&token)) {
            return Ok(());
        }
        let what = format!("{owner} got token {token} of `{name}`, which was never committed");
        violated("G10", what)
    }
}
