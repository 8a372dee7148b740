//! The API key for which a name counts. Rows, jobs and incidents are stored without their key.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::{KeyName, Prefix};

/// The prefixes of all keys of a server.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct KeyPrefixes {
    keys: BTreeMap<String, KeyName>,
    lengths: BTreeSet<usize>,
}

impl KeyPrefixes {
    /// A prefix of several keys counts for the one with the fewest, so that a key for several teams does not unite their
    /// shares. The prefixes of a single key are ignored: it shares nothing.
    pub fn new<'a>(keys: impl IntoIterator<Item = (&'a KeyName, &'a [Prefix])>) -> Self {
        let sorted: BTreeMap<_, _> =
            keys.into_iter().map(|(key, prefixes)| ((prefixes.len(), key), prefixes)).collect();
        let mut all = KeyPrefixes::default();
        if sorted.len() == 1 {
            return all;
        }
        for ((_, key), prefixes) in sorted {
            for prefix in prefixes.iter().map(Prefix::as_str) {
                all.keys.entry(prefix.to_owned()).or_insert_with(|| key.clone());
                all.lengths.insert(prefix.len());
            }
        }
        all
    }

    /// The key with the longest prefix of `name`. `None` stands for all keys without prefixes.
    pub fn key_of(&self, name: &str) -> Option<&KeyName> {
        self.lengths.iter().rev().find_map(|length| self.keys.get(name.get(..*length)?))
    }

    /// Orders items so that the keys take turns: any number of the first ones is divided evenly. The items of one key keep
    /// their order.
    pub fn in_turns<T>(
        &self,
        items: impl IntoIterator<Item = T>,
        name_of: impl Fn(&T) -> &str,
    ) -> Vec<T> {
        let mut turns = BTreeMap::<_, usize>::new();
        let mut numbered = Vec::from_iter(items.into_iter().map(|item| {
            let turn = turns.entry(self.key_of(name_of(&item))).or_default();
            *turn += 1;
            (*turn, item)
        }));
        numbered.sort_by_key(|(turn, _)| *turn);
        numbered.into_iter().map(|(_, item)| item).collect()
    }

    /// Whether all names count for the same key.
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn prefixes_of(keys: &[(&str, &[&str])]) -> KeyPrefixes {
        let keys = Vec::from_iter(keys.iter().map(|(name, prefixes)| {
            let prefixes = prefixes.iter().map(|prefix| Prefix::new(prefix).unwrap());
            (KeyName::new(name).unwrap(), Vec::from_iter(prefixes))
        }));
        KeyPrefixes::new(keys.iter().map(|(name, prefixes)| (name, &prefixes[..])))
    }

    #[test]
    fn name_counts_for_the_most_specific_key() {
        let all = prefixes_of(&[
            ("audit", &["x/", "y/", "z/"]),
            ("x", &["x/", "z/"]),
            ("ci", &["x/ci/"]),
            ("ops", &[]),
        ]);
        let keys = ["x/1", "z/", "x/ci/1", "y/1", "xä", ""]
            .map(|name| all.key_of(name).map_or("", KeyName::as_str));
        assert_eq!(keys, ["x", "x", "ci", "audit", "", ""]);
        assert!(prefixes_of(&[("x", &["x/"]), ("x", &["x/"])]).is_empty());
    }
}
