//! Lists return all keys with a prefix, in order and in pages.

use super::fixture::{Fixture, Violation, bytes, ensure};
use crate::{Key, Page, Prefix, Store};

/// In byte order.
const SORTED: [&str; 9] = ["A", "B", "Z", "a", "a b", "a/b", "aa", "b", "ü"];

pub(super) async fn a_list_is_in_byte_order(fixture: &Fixture) -> Result<(), Violation> {
    for name in SORTED.iter().rev() {
        fixture.create(&fixture.key(&format!("in/{name}")), name).await?;
    }
    for foreign in ["im/x", "in", "io/x"] {
        fixture.create(&fixture.key(foreign), "stranger").await?;
    }
    let listed = fixture.store.list(&fixture.prefix("in/"), full_page()).await?;
    let found: Vec<_> = listed.rows.iter().map(|(key, row)| (key.clone(), &row.value)).collect();
    let values = SORTED.map(bytes);
    let names = SORTED.iter().zip(&values);
    let expected: Vec<_> =
        names.map(|(name, value)| (fixture.key(&format!("in/{name}")), value)).collect();
    ensure!(found == expected, "listed {found:?} instead of {expected:?}");
    ensure!(!listed.more, "a complete list claims that there is more");
    Ok(())
}

pub(super) async fn pages_have_no_gap_and_no_overlap(fixture: &Fixture) -> Result<(), Violation> {
    let names: Vec<String> = (0..25).map(|number| format!("p/{number:02}")).collect();
    for name in &names {
        fixture.create(&fixture.key(name), name).await?;
    }
    let expected: Vec<Key> = names.iter().map(|name| fixture.key(name)).collect();
    for limit in [1, 7, 24, 25, 26] {
        let found = list_in_pages(&*fixture.store, &fixture.prefix("p/"), limit).await?;
        ensure!(found == expected, "pages of {limit} return {found:?}");
    }
    Ok(())
}

pub(super) async fn a_prefix_is_not_a_pattern(fixture: &Fixture) -> Result<(), Violation> {
    let strange = ["a%b/1", "a_b/1", "a*b/1", "a?b/1", "a[x]b/1", "a\\b/1", "axb/1", "A%B/1"];
    for name in strange {
        fixture.create(&fixture.key(name), name).await?;
    }
    for name in strange {
        let prefix = fixture.prefix(name.trim_end_matches('1'));
        let listed = fixture.store.list(&prefix, full_page()).await?;
        let found: Vec<_> = listed.rows.into_iter().map(|(key, _)| key).collect();
        ensure!(found == [fixture.key(name)], "the prefix {prefix} returns {found:?}");
    }
    Ok(())
}

pub(super) async fn a_list_without_matches_is_empty(fixture: &Fixture) -> Result<(), Violation> {
    let listed = fixture.store.list(&fixture.prefix("nothing/"), full_page()).await?;
    ensure!(listed.rows.is_empty() && !listed.more, "an empty list returns {:?}", listed.rows);
    let key = fixture.key("nothing/x");
    let revision = fixture.create(&key, "x").await?;
    fixture.delete(&key, revision).await?;
    let listed = fixture.store.list(&fixture.prefix("nothing/"), full_page()).await?;
    ensure!(listed.rows.is_empty(), "a deleted key is listed: {:?}", listed.rows);
    Ok(())
}

pub(super) fn full_page() -> Page {
    Page { after: None, limit: crate::PAGE_ROWS_MAX }
}

async fn list_in_pages(
    store: &dyn Store,
    prefix: &Prefix,
    limit: usize,
) -> Result<Vec<Key>, Violation> {
    let mut found: Vec<Key> = Vec::new();
    loop {
        let page = Page { after: found.last().cloned(), limit };
        let listed = store.list(prefix, page).await?;
        ensure!(listed.rows.len() <= limit, "{} rows on a page of {limit}", listed.rows.len());
        ensure!(
            !(listed.more && listed.rows.is_empty()),
            "an empty page claims that there is more"
        );
        let more = listed.more;
        found.extend(listed.rows.into_iter().map(|(key, _)| key));
        if !more {
            return Ok(found);
        }
    }
}
