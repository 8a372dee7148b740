//! Lists merge the indexes of all tags.

use ::redis::Value;
use bytes::Bytes;
use futures::future::try_join_all;

use super::RedisInner;
use super::connection::{number, text_of};
use super::error::{CommandError, UNEXPECTED_RESULT};
use super::hash_tags::{HashTag, TAGS, TagPositions};
use super::scripts::{self, ScriptCall, text};
use crate::{Found, Key, Listed, PAGE_ROWS_MAX, Page, Prefix};

/// What a tag is asked for beyond twice its even share of a page.
const SPARE_NAMES: usize = 8;

impl RedisInner {
    /// Reads the names of a page, and then the rows, which may be newer. `None`: every row of the page was deleted in between.
    pub(super) async fn page(
        &self,
        prefix: &Prefix,
        page: &Page,
    ) -> Result<Option<Listed>, CommandError> {
        let limit = page.limit.clamp(1, PAGE_ROWS_MAX);
        let (positions, mut names) = self.first_names(prefix, page, limit + 1).await?;
        let more = names.len() > limit;
        names.truncate(limit);
        let none = names.is_empty();
        let found = try_join_all(names.iter().map(|key| self.read(key))).await?;
        let rows: Vec<_> = names
            .into_iter()
            .zip(found)
            .filter_map(|(key, found)| match found {
                Found::Row(row) => Some((key, row)),
                Found::Absent { .. } => None,
            })
            .collect();
        let listed = Listed { more, cursor: positions.into(), rows };
        Ok((none || !listed.rows.is_empty()).then_some(listed))
    }

    pub(super) async fn positions(&self) -> Result<TagPositions, CommandError> {
        // The range is empty, so each script returns only its counter.
        let end = text("+");
        Ok(self.names_of_tags(&end, &end, 1).await?.0)
    }

    /// Asks the tags for few names at first, and for more while that does not suffice.
    async fn first_names(
        &self,
        prefix: &Prefix,
        page: &Page,
        count: usize,
    ) -> Result<(TagPositions, Vec<Key>), CommandError> {
        let (lowest, highest) = bounds(prefix, page.after.as_ref());
        let mut per_tag = count.min(2 * count / TAGS + SPARE_NAMES);
        loop {
            let (positions, tags) = self.names_of_tags(&lowest, &highest, per_tag).await?;
            if let Some(names) = merge(tags, per_tag, count) {
                return Ok((positions, names));
            }
            per_tag = count.min(4 * per_tag);
        }
    }

    async fn names_of_tags(
        &self,
        lowest: &Bytes,
        highest: &Bytes,
        per_tag: usize,
    ) -> Result<(TagPositions, Vec<Vec<Key>>), CommandError> {
        let reads = HashTag::all().map(|tag| self.names_of_tag(tag, lowest, highest, per_tag));
        let (counters, tags): (Vec<u64>, _) = try_join_all(reads).await?.into_iter().unzip();
        Ok((TagPositions(std::array::from_fn(|index| counters[index])), tags))
    }

    async fn names_of_tag(
        &self,
        tag: HashTag,
        lowest: &Bytes,
        highest: &Bytes,
        limit: usize,
    ) -> Result<(u64, Vec<Key>), CommandError> {
        let arguments = vec![lowest.clone(), highest.clone(), text(limit.to_string())];
        let keys = vec![tag.key("idx")];
        let reply =
            self.call(&ScriptCall { script: &scripts::NAMES, tag, keys, arguments }).await?;
        let unreadable = || CommandError::NotExecuted(UNEXPECTED_RESULT.into());
        let [_, last, Value::Array(names)] = &reply[..] else { return Err(unreadable()) };
        let names = names.iter().filter_map(|name| Key::new(text_of(name)?).ok()).collect();
        Ok((number(last).ok_or_else(unreadable)?, names))
    }
}

/// The first `count` names of all tags, from the first `per_tag` of each. `None`: a tag may have more that belong to them,
/// which is impossible if both numbers are equal.
fn merge(tags: Vec<Vec<Key>>, per_tag: usize, count: usize) -> Option<Vec<Key>> {
    let known_up_to = tags.iter().filter_map(|names| names.get(per_tag - 1)).min().cloned();
    let mut names: Vec<Key> = tags.into_iter().flatten().collect();
    names.sort_unstable();
    names.truncate(count);
    let is_complete = |known: Key| names.get(count - 1).is_some_and(|last| *last <= known);
    known_up_to.is_none_or(is_complete).then_some(names)
}

/// The range from after a key, or from the prefix, to the last name with the prefix: UTF-8 has no byte 255.
fn bounds(prefix: &Prefix, after: Option<&Key>) -> (Bytes, Bytes) {
    let lowest = match after {
        Some(after) if after.as_str() >= prefix.as_str() => format!("({after}"),
        _ if prefix.as_str().is_empty() => "-".into(),
        _ => format!("[{prefix}"),
    };
    let mut highest = format!("({prefix}").into_bytes();
    highest.push(u8::MAX);
    (lowest.into(), highest.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a name.
    fn merged(tags: &[&str], per_tag: usize, count: usize) -> Option<String> {
        let name = |letter: char| Key::new(&letter.to_string()).unwrap();
        let tags = tags.iter().map(|tag| tag.chars().take(per_tag).map(name).collect());
        Some(merge(tags.collect(), per_tag, count)?.iter().map(Key::as_str).collect())
    }

    #[test]
    fn a_merge_skips_no_name() {
        assert_eq!(merged(&["ace", "bdf"], 2, 3).as_deref(), Some("abc"));
        assert_eq!(merged(&["a", "b", ""], 2, 3).as_deref(), Some("ab"));
        assert_eq!(merged(&["abc", "def"], 2, 3), None);
        assert_eq!(merged(&["abc", ""], 2, 3), None);
        assert_eq!(merged(&["abc", "def"], 3, 3).as_deref(), Some("abc"));
    }
}
