//! Checks that the pages of a lock exist as long as its record refers to them.

use std::collections::BTreeMap;

use tenure_store::Key;

use super::violation::{Finding, violated};
use crate::store::Commit;

/// All keys of the database, each with the pages that it refers to.
#[derive(Default)]
pub(super) struct Pages(BTreeMap<Key, Vec<Key>>);

impl Pages {
    pub(super) fn committed(&mut self, commit: &Commit, pages: &[Key]) -> Finding {
        let key = &commit.key;
        let missing = if commit.value.is_some() {
            self.0.insert(key.clone(), pages.to_vec());
            pages.iter().find(|page| !self.0.contains_key(*page))
        } else {
            self.0.remove(key);
            self.0.values().flatten().find(|page| *page == key)
        };
        missing.map_or(Ok(()), |page| violated("G1", format!("a lock refers to the absent {page}")))
    }
}
