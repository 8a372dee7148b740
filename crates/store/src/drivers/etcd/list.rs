//! Lists, in pages.
//!
//! etcd visits every key in the range of a request, whatever its limit. If each page asked for all remaining keys, a list
//! would take quadratic time. So a page first asks for narrower ranges. One with more keys than the limit has the same
//! result as the whole range.

use std::collections::VecDeque;

use bytes::Bytes;

use super::error::EtcdError;
use super::protocol::{KeyValue, RANGE, RangeRequest, RangeResponse};
use super::watch::ClusterPosition;
use super::{EtcdInner, require_header, revision};
use crate::{Listed, PAGE_ROWS_MAX, Page, Prefix, Versioned};

/// Lists in progress whose ranges are narrowed.
const LISTS_MAX: usize = 64;
/// Narrower ranges that one page tries.
const ATTEMPTS_MAX: usize = 4;

/// The first and the last key of recent pages that have a successor.
#[derive(Default)]
pub(super) struct RecentPages(VecDeque<(Bytes, Bytes)>);

impl RecentPages {
    fn insert(&mut self, first: &[u8], last: &[u8]) {
        self.0.truncate(LISTS_MAX - 1);
        // Copies, because the keys of a response share its buffer.
        self.0.push_front((Bytes::copy_from_slice(first), Bytes::copy_from_slice(last)));
    }

    /// Where the page after a key may end, narrowest first, and all before `end`. Without its predecessor, there is no guess.
    fn take_ends(&mut self, after: &[u8], end: &[u8]) -> Vec<Vec<u8>> {
        let index = self.0.iter().position(|(_, last)| last == after);
        let Some((first, _)) = index.and_then(|index| self.0.remove(index)) else { return vec![] };
        let shared = first.iter().zip(after).take_while(|(a, b)| a == b).count();
        let lengths = (1..=after.len().min(shared + 1)).rev().take(ATTEMPTS_MAX);
        let ends = lengths.map(|length| after_next_prefix(&after[..length]));
        ends.take_while(|narrower| narrower.as_slice() < end).collect()
    }
}

/// A key after all keys with this prefix, and after those with the next prefix of its length.
fn after_next_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut key = prefix.to_vec();
    if let Some(last) = key.last_mut() {
        *last = last.saturating_add(2);
    }
    key
}

impl EtcdInner {
    pub(super) async fn page(&self, prefix: &Prefix, page: &Page) -> Result<Listed, EtcdError> {
        let (mut key, range_end) = self.row_range(prefix);
        let mut narrower_ends = Vec::new();
        if let Some(after) = page.after.as_ref().filter(|after| after.as_str() >= prefix.as_str()) {
            key = self.row_key(after.as_str());
            narrower_ends = self.recent_pages.lock().take_ends(&key, &range_end);
            key.push(0);
        }
        let limit = i64::try_from(page.limit.clamp(1, PAGE_ROWS_MAX)).expect("a page is small");
        let whole = RangeRequest { key, range_end, limit, ..RangeRequest::default() };
        let found = self.read_range(whole, narrower_ends).await?;
        if let (true, Some(first), Some(last)) = (found.more, found.kvs.first(), found.kvs.last()) {
            self.recent_pages.lock().insert(&first.key, &last.key);
        }
        let cursor = ClusterPosition::of(&require_header(found.header)?).into();
        let row = |kv: KeyValue| {
            let key = self.key_of(&kv.key)?;
            Some((key, Versioned { value: kv.value, revision: revision(kv.mod_revision) }))
        };
        let rows = found.kvs.into_iter().filter_map(row).collect();
        Ok(Listed { rows, more: found.more, cursor })
    }

    async fn read_range(
        &self,
        whole: RangeRequest,
        narrower_ends: Vec<Vec<u8>>,
    ) -> Result<RangeResponse, EtcdError> {
        for range_end in narrower_ends {
            let narrower = RangeRequest { range_end, ..whole.clone() };
            let found: RangeResponse = self.members.call(RANGE, narrower).await?;
            if found.more {
                return Ok(found);
            }
        }
        self.members.call(RANGE, whole).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: usize = 500;
    const END: &[u8] = b"r/\xff";

    /// Lists all keys. Returns how often etcd visits each, and the requests of each page, on average.
    fn cost_of_list(mut keys: Vec<String>) -> (usize, usize) {
        keys.sort_unstable();
        let (mut recent, mut ends) = (RecentPages::default(), Vec::new());
        let (mut visits, mut requests) = (0_usize, 0_usize);
        for start in (0..keys.len()).step_by(LIMIT) {
            let rest = &keys[start..];
            for end in ends.iter().map(Vec::as_slice).chain([END]) {
                let in_range = rest.partition_point(|key| key.as_bytes() < end);
                (visits, requests) = (visits + in_range, requests + 1);
                if in_range > LIMIT {
                    break;
                }
            }
            let last = rest[rest.len().min(LIMIT) - 1].as_bytes();
            recent.insert(rest[0].as_bytes(), last);
            ends = recent.take_ends(last, END);
        }
        (visits.div_ceil(keys.len()), requests.div_ceil(keys.len() / LIMIT))
    }

    #[test]
    fn a_long_list_visits_each_key_only_a_few_times() {
        let hash = |number: u64| number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let names: [&dyn Fn(u64) -> String; 4] = [
            &|number| format!("order-{number}"),
            &|number| format!("order-{number:020}/payment"),
            &|number| format!("{:016x}", hash(number)),
            &|number| format!("tenant-{:016x}/order-{number}", hash(number % 20)),
        ];
        for name in names {
            let keys = (0..200_000).map(|number| format!("r/locks/{}", name(number))).collect();
            // With whole ranges, it visits each key 200 times.
            let (visits, requests) = cost_of_list(keys);
            assert!(visits <= 25 && requests <= 3, "{}: {visits}, {requests}", name(1));
        }
    }

    #[test]
    fn no_range_is_wider_than_the_prefix() {
        let ends = |end: &[u8]| {
            let mut recent = RecentPages::default();
            recent.insert(b"r/a/10", b"r/a/14");
            recent.take_ends(b"r/a/14", end)
        };
        assert_eq!(ends(b"r/a/\xff"), [&b"r/a/16"[..], b"r/a/3"]);
        assert!(ends(b"r/A\xff").is_empty());
    }

    #[test]
    fn only_the_latest_pages_are_kept() {
        let mut recent = RecentPages::default();
        let key = |number: usize| format!("r/{number}").into_bytes();
        (0..=LISTS_MAX).for_each(|number| recent.insert(&key(number), &key(number)));
        assert!(recent.take_ends(&key(0), END).is_empty());
        assert!(!recent.take_ends(&key(1), END).is_empty());
    }
}
