//! Watches report every change after a cursor, or that changes are missing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;

use super::fixture::{Fixture, Violation, bytes, ensure, revision_of, wait_for};
use super::lists::full_page;
use crate::{Change, Cursor, Expected, Key, Prefix, Revision, WatchDelay, WatchError, Written};

/// Concurrent writers. Each has a key of its own, and all share one more.
const WRITERS: usize = 8;
/// Writes by each writer.
const WRITES: usize = 20;

/// How much later than a write a watch with a delay may report it.
const DELAY: Duration = Duration::from_millis(20);

pub(crate) type ChangeStream = BoxStream<'static, Result<Change, WatchError>>;

pub(super) async fn a_watch_reports_creation_change_and_deletion(
    fixture: &Fixture,
) -> Result<(), Violation> {
    let mut watch = watch_from_now(fixture, &fixture.prefix("")).await?;
    let key = fixture.key("k");
    let mut writes = Vec::new();
    for _ in 0..3 {
        let created = fixture.create(&key, "one").await?;
        let changed = fixture.put(&key, "two", created).await?;
        let deleted = fixture.delete(&key, changed).await?;
        writes.extend([
            (Some(bytes("one")), created),
            (Some(bytes("two")), changed),
            (None, deleted),
        ]);
    }
    for (value, revision) in writes {
        let change = next(&mut watch).await?;
        let reported = (change.key, change.value, change.revision.order());
        let done = (key.clone(), value, revision.order());
        ensure!(reported == done, "{done:?} was reported as {reported:?}");
    }
    Ok(())
}

pub(super) async fn a_watch_reports_only_its_prefix(fixture: &Fixture) -> Result<(), Violation> {
    let mut watch = watch_from_now(fixture, &fixture.prefix("in/")).await?;
    for name in ["out/1", "in", "in/1", "im/1", "io", "IN/1", "in/2"] {
        fixture.create(&fixture.key(name), name).await?;
    }
    let mut reported = [next(&mut watch).await?.key, next(&mut watch).await?.key];
    if !fixture.store.capabilities().total_order {
        reported.sort_unstable();
    }
    let expected = ["in/1", "in/2"].map(|name| fixture.key(name));
    ensure!(reported == expected, "reported {reported:?} instead of {expected:?}");
    Ok(())
}

pub(super) async fn every_write_is_reported_once_and_in_order(
    fixture: &Fixture,
) -> Result<(), Violation> {
    let mut watch = watch_from_now(fixture, &fixture.prefix("")).await?;
    let (mut seen, mut seen_total) = (BTreeMap::<Key, Vec<u64>>::new(), 0);
    let mut writing = std::pin::pin!(write_concurrently(fixture));
    let mut written: Option<BTreeMap<Key, BTreeSet<u64>>> = None;
    // The watch reads during the writes: some databases keep few changes.
    while written.as_ref().is_none_or(|written| seen_total < total(written)) {
        let change = tokio::select! {
            done = &mut writing, if written.is_none() => {
                written = Some(done?);
                continue;
            }
            change = next(&mut watch) => change?,
        };
        let orders = seen.entry(change.key.clone()).or_default();
        let last = orders.last().copied();
        if let (Some(previous), Some(last)) = (change.previous, last) {
            ensure!(previous == last, "{} of {} follows {last}", previous, change.key);
        }
        orders.push(change.revision.order());
        seen_total += 1;
    }
    let written = written.unwrap_or_default();
    for (key, orders) in &written {
        let seen = seen.get(key).cloned().unwrap_or_default();
        let expected: Vec<u64> = orders.iter().copied().collect();
        ensure!(seen == expected, "{key}: written {expected:?}, seen {seen:?}");
    }
    Ok(())
}

pub(super) async fn a_watch_from_a_list_misses_nothing(fixture: &Fixture) -> Result<(), Violation> {
    let prefix = fixture.prefix("");
    let writing = write_concurrently(fixture);
    let watching = async {
        // The list is read while the writes are under way.
        wait_for("a first row", async {
            while fixture.other.list(&prefix, full_page()).await?.rows.len() < WRITERS / 2 {
                tokio::task::yield_now().await;
            }
            Ok::<_, Violation>(())
        })
        .await??;
        let listed = fixture.other.list(&prefix, full_page()).await?;
        let watch = fixture.other.watch(prefix.clone(), listed.cursor.clone());
        Ok::<_, Violation>((listed, watch))
    };
    let (written, watched) = futures::future::join(writing, watching).await;
    let (written, (listed, mut watch)) = (written?, watched?);
    let mut seen: BTreeMap<Key, u64> =
        listed.rows.into_iter().map(|(key, row)| (key, row.revision.order())).collect();
    let newest: BTreeMap<Key, u64> =
        written.into_iter().filter_map(|(key, all)| Some((key, all.last().copied()?))).collect();
    while seen != newest {
        let change = next(&mut watch).await?;
        let order = change.revision.order();
        let known = seen.entry(change.key).or_default();
        *known = order.max(*known);
    }
    Ok(())
}

pub(super) async fn a_watch_resumes_from_a_cursor(fixture: &Fixture) -> Result<(), Violation> {
    let prefix = fixture.prefix("");
    let mut watch = watch_from_now(fixture, &prefix).await?;
    let mut revision = fixture.create(&fixture.key("k"), "0").await?;
    for number in 1..10 {
        revision = fixture.put(&fixture.key("k"), &number.to_string(), revision).await?;
    }
    let mut cursor = None;
    for number in 0..4 {
        let change = next(&mut watch).await?;
        ensure!(
            change.value == Some(bytes(&number.to_string())),
            "reported {change:?} as {number}"
        );
        cursor = Some(change.cursor);
    }
    drop(watch);
    let cursor = cursor.ok_or_else(|| Violation("no change had a cursor".into()))?;
    let delay = WatchDelay { time: DELAY, is_urgent: None };
    let mut watch = fixture.other.watch_with_delay(prefix, cursor, delay);
    for number in 4..12 {
        if number >= 10 {
            revision = fixture.put(&fixture.key("k"), &number.to_string(), revision).await?;
        }
        let change = next(&mut watch).await?;
        ensure!(change.value == Some(bytes(&number.to_string())), "continued with {change:?}");
    }
    Ok(())
}

pub(super) async fn a_foreign_cursor_causes_a_resync(fixture: &Fixture) -> Result<(), Violation> {
    for foreign in ["", "elsewhere", "-1", "99999999999999999999999"] {
        let mut watch = fixture.store.watch(fixture.prefix(""), Cursor::new(foreign));
        let reported = wait_for("the answer to an invalid cursor", watch.next()).await?;
        ensure!(
            reported == Some(Err(WatchError::Resync)),
            "the invalid cursor `{foreign}` leads to {reported:?}"
        );
        let end = wait_for("the end of the watch after a resync", watch.next()).await?;
        ensure!(end.is_none(), "the watch continues after a resync with {end:?}");
    }
    Ok(())
}

pub(super) async fn watch_from_now(
    fixture: &Fixture,
    prefix: &Prefix,
) -> Result<ChangeStream, Violation> {
    let listed = fixture.other.list(prefix, full_page()).await?;
    Ok(fixture.other.watch(prefix.clone(), listed.cursor))
}

pub(super) async fn next(watch: &mut ChangeStream) -> Result<Change, Violation> {
    match wait_for("a change", watch.next()).await? {
        Some(Ok(change)) => Ok(change),
        Some(Err(WatchError::Resync)) => Err(Violation("the watch lost changes".into())),
        None => Err(Violation("the watch ended".into())),
    }
}

fn total(written: &BTreeMap<Key, BTreeSet<u64>>) -> usize {
    written.values().map(BTreeSet::len).sum()
}

/// Creates, changes and deletes keys from several writers at once. Returns the revisions of each key.
async fn write_concurrently(fixture: &Fixture) -> Result<BTreeMap<Key, BTreeSet<u64>>, Violation> {
    let writers = (0..WRITERS).map(|writer| write_one(fixture, writer));
    let mut written: BTreeMap<Key, BTreeSet<u64>> = BTreeMap::new();
    for done in futures::future::join_all(writers).await {
        for (key, revision) in done? {
            written.entry(key).or_default().insert(revision.order());
        }
    }
    Ok(written)
}

async fn write_one(fixture: &Fixture, writer: usize) -> Result<Vec<(Key, Revision)>, Violation> {
    let (own, shared) = (fixture.key(&format!("own-{writer}")), fixture.key("shared"));
    let mut written = vec![(own.clone(), fixture.create(&own, "first").await?)];
    for number in 0..WRITES {
        let last = written.iter().rev().find(|(key, _)| *key == own).map(|(_, last)| *last);
        let expected = match number % 5 {
            // The previous round deleted it.
            4 => Expected::Absent,
            _ => Expected::Revision(last.expect("it was created")),
        };
        let value = (number % 5 != 3).then(|| bytes(&number.to_string()));
        let revision = revision_of(fixture.store.write_if(&own, value, expected).await?)?;
        written.push((own.clone(), revision));
        if let Some(revision) = write_shared(fixture, &shared, writer).await? {
            written.push((shared.clone(), revision));
        }
    }
    Ok(written)
}

/// Tries once to write the shared key.
async fn write_shared(
    fixture: &Fixture,
    shared: &Key,
    writer: usize,
) -> Result<Option<Revision>, Violation> {
    let expected = match fixture.read(shared).await? {
        Some(row) => Expected::Revision(row.revision),
        None => Expected::Absent,
    };
    let value: Option<Bytes> = Some(bytes(&format!("of {writer}")));
    Ok(match fixture.store.write_if(shared, value, expected).await? {
        Written::At(revision) => Some(revision),
        Written::Conflict => None,
    })
}
