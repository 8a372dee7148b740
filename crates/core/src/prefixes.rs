//! The names that an API key covers. The time of a check hardly grows with the number of prefixes.

use std::ops::Deref;
use std::sync::Arc;

use crate::text::Prefix;

/// The prefixes of an API key; cheap to clone. It dereferences to the list as it was given. An empty list covers all names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Prefixes {
    given: Arc<Vec<Prefix>>,
    /// Sorted, and without those that begin with another.
    disjoint: Arc<Vec<Prefix>>,
}

impl Prefixes {
    /// Whether `name` begins with one of the prefixes, or there are none.
    pub fn covers(&self, name: &str) -> bool {
        self.is_empty() || has_prefix_in(&self.disjoint, Prefix::as_str, name)
    }

    /// Whether these cover all names that `others` cover.
    pub fn includes(&self, others: &[Prefix]) -> bool {
        let is_covered = |other: &Prefix| self.covers(other.as_str());
        self.is_empty() || !others.is_empty() && others.iter().all(is_covered)
    }

    /// The prefixes of all covered names that begin with `requested`. They are sorted, and none begins with another.
    pub fn within(&self, requested: &str) -> Vec<String> {
        if self.covers(requested) {
            return vec![requested.to_owned()];
        }
        let first = self.disjoint.partition_point(|own| own.as_str() < requested);
        let following = self.disjoint[first..].iter().map(Prefix::as_str);
        following.take_while(|own| own.starts_with(requested)).map(str::to_owned).collect()
    }
}

impl FromIterator<Prefix> for Prefixes {
    fn from_iter<I: IntoIterator<Item = Prefix>>(prefixes: I) -> Self {
        let given = Vec::from_iter(prefixes);
        let mut disjoint = given.clone();
        disjoint.sort_unstable();
        disjoint.dedup_by(|longer, shorter| shorter.covers(longer.as_str()));
        Prefixes { given: Arc::new(given), disjoint: Arc::new(disjoint) }
    }
}

impl Deref for Prefixes {
    type Target = [Prefix];

    fn deref(&self) -> &[Prefix] {
        &self.given
    }
}

/// Whether `name` begins with one of `prefixes`, which are sorted, and of which none begins with another. Then only the last one
/// up to the name can match.
pub fn has_prefix_in<T>(prefixes: &[T], text: impl Fn(&T) -> &str, name: &str) -> bool {
    let end = prefixes.partition_point(|prefix| text(prefix) <= name);
    prefixes[..end].last().is_some_and(|prefix| name.starts_with(text(prefix)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXTS: [&str; 9] = ["b", "ab", "", "a/x", "a", "a/", "aä", "a/x/1", "c"];

    #[test]
    fn every_set_agrees_with_a_search_of_the_list() {
        for set in 1..1 << TEXTS.len() {
            let chosen = TEXTS.iter().enumerate().filter(|(index, _)| set >> index & 1 == 1);
            let given = Vec::from_iter(chosen.map(|(_, text)| Prefix::new(text).unwrap()));
            let prefixes = Prefixes::from_iter(given.clone());
            for name in TEXTS {
                let is_covered = given.iter().any(|prefix| prefix.covers(name));
                assert_eq!(prefixes.covers(name), is_covered, "{given:?}, {name}");
                for requested in TEXTS {
                    let is_listed =
                        has_prefix_in(&prefixes.within(requested), String::as_str, name);
                    assert_eq!(is_listed, is_covered && name.starts_with(requested), "{given:?}");
                }
            }
        }
    }
}
