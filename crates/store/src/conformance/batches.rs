//! A batch has the results that its reads or writes would have alone. A driver without batches passes with single calls.

use bytes::Bytes;
use futures::future::try_join;

use super::fixture::{Fixture, Violation, bytes, ensure, revision_of};
use super::watches::{next, watch_from_now};
use crate::{BATCH_BYTES_MAX, Expected, Found, Key, KeyWrite, Store, Versioned, Written};

/// Keys of a batch, enough for several partitions.
const KEYS: usize = 12;
/// How often two batches compete.
const RACES: usize = 6;

pub(super) async fn each_write_of_a_batch_has_its_own_result(
    fixture: &Fixture,
) -> Result<(), Violation> {
    let (mut writes, mut states) = (Vec::new(), Vec::new());
    for value in [Some(bytes("new\0'\\")), Some(Bytes::new()), None] {
        for (exists, holds) in [(true, true), (true, false), (false, true), (false, false)] {
            let key = fixture.key(&format!("é'\",{}", writes.len()));
            let outdated = fixture.create(&key, "first").await?;
            let latest = match exists {
                true => fixture.put(&key, "old", outdated).await?,
                false => fixture.delete(&key, outdated).await?,
            };
            let expected = match (exists, holds) {
                (true, true) => Expected::Revision(latest),
                (false, true) => Expected::Absent,
                (_, false) => Expected::Revision(outdated),
            };
            writes.push(KeyWrite { key, value: value.clone(), expected, floor: None });
            states.push((holds, exists.then(|| bytes("old")), latest));
        }
    }
    let results = write_all(&*fixture.store, &writes).await?;
    let mut wanted = Vec::new();
    for ((write, written), (holds, old, before)) in writes.iter().zip(results).zip(states) {
        wanted.push(match written {
            Written::At(at) if holds && at.order() > before.order() => (write.value.clone(), at),
            Written::Conflict if !holds => (old, before),
            _ => return Err(Violation(format!("{write:?} after {before:?} gave {written:?}"))),
        });
    }
    let found = read_all(&*fixture.store, &writes).await?;
    for (found, (value, revision)) in found.into_iter().zip(wanted) {
        let is_right = match value.clone() {
            Some(value) => found == Found::Row(Versioned { value, revision }),
            None => matches!(found, Found::Absent { floor } if floor >= revision.order()),
        };
        ensure!(is_right, "{value:?} at {revision:?} was read as {found:?}");
    }
    Ok(())
}

pub(super) async fn the_largest_batch_is_stored(fixture: &Fixture) -> Result<(), Violation> {
    let count = fixture.store.capabilities().calls.batch_keys_max;
    let mut writes = creations(fixture, count);
    for (write, byte) in writes.iter_mut().zip((0..=u8::MAX).cycle()) {
        write.value = Some(vec![byte; BATCH_BYTES_MAX / count].into());
    }
    write_all(&*fixture.store, &writes).await?;
    for (write, found) in writes.iter().zip(read_all(&*fixture.store, &writes).await?) {
        let is_stored =
            matches!(found, Found::Row(row) if write.value.as_ref() == Some(&row.value));
        ensure!(is_stored, "{} lacks its value", write.key);
    }
    Ok(())
}

pub(super) async fn batches_in_opposite_orders_have_one_winner_for_each_key(
    fixture: &Fixture,
) -> Result<(), Violation> {
    let mut writes =
        creations(fixture, KEYS.min(fixture.store.capabilities().calls.batch_keys_max));
    for _ in 0..RACES {
        let reversed: Vec<_> = writes.iter().rev().cloned().collect();
        let (one, other) =
            (write_all(&*fixture.store, &writes), write_all(&*fixture.other, &reversed));
        let (one, other) = try_join(one, other).await?;
        for (write, results) in writes.iter_mut().zip(one.into_iter().zip(other.into_iter().rev()))
        {
            let ((Written::At(at), Written::Conflict) | (Written::Conflict, Written::At(at))) =
                results
            else {
                return Err(Violation(format!("two writes of {} gave {results:?}", write.key)));
            };
            write.expected = Expected::Revision(at);
        }
    }
    Ok(())
}

pub(super) async fn a_watch_resumes_within_a_batch(fixture: &Fixture) -> Result<(), Violation> {
    let mut watch = watch_from_now(fixture, &fixture.prefix("")).await?;
    let writes = creations(fixture, KEYS.min(fixture.store.capabilities().calls.batch_keys_max));
    let mut unreported = Vec::new();
    for (write, written) in writes.iter().zip(write_all(&*fixture.store, &writes).await?) {
        unreported.push((write.key.clone(), write.value.clone(), revision_of(written)?.order()));
    }
    let mut previous = None;
    while !unreported.is_empty() {
        let change = next(&mut watch).await?;
        let reported = (change.key, change.value, change.revision.order());
        ensure!(unreported.contains(&reported), "{reported:?} is wrong or repeated");
        unreported.retain(|write| *write != reported);
        let position = fixture.other.position(&change.cursor);
        let before = previous.replace(position.clone());
        let advances = before.is_none_or(|before| !before.includes(&position));
        ensure!(advances, "{reported:?} has no position of its own");
        if unreported.len() == KEYS / 2 {
            watch = fixture.other.watch(fixture.prefix(""), change.cursor);
        }
    }
    Ok(())
}

fn creations(fixture: &Fixture, count: usize) -> Vec<KeyWrite> {
    let creation = |name: String| KeyWrite {
        key: fixture.key(&name),
        value: Some(bytes(&name)),
        expected: Expected::Absent,
        floor: None,
    };
    (0..count).map(|number| creation(number.to_string())).collect()
}

/// Writes in batches, and then alone what the driver has skipped.
async fn write_all(store: &dyn Store, writes: &[KeyWrite]) -> Result<Vec<Written>, Violation> {
    let mut all = Vec::new();
    for batch in writes.chunks(store.capabilities().calls.batch_keys_max) {
        let results = store.write_batch(batch).await?;
        ensure!(results.len() == batch.len(), "{} writes gave {results:?}", batch.len());
        for (write, result) in batch.iter().zip(results) {
            all.push(match result {
                Some(written) => written,
                None => write.send_alone(store).await?,
            });
        }
    }
    Ok(all)
}

/// Like [`write_all`], but reads the keys.
async fn read_all(store: &dyn Store, writes: &[KeyWrite]) -> Result<Vec<Found>, Violation> {
    let keys: Vec<Key> = writes.iter().map(|write| write.key.clone()).collect();
    let mut all = Vec::new();
    for batch in keys.chunks(store.capabilities().calls.batch_keys_max) {
        let results = store.get_batch(batch).await?;
        ensure!(results.len() == batch.len(), "{} reads gave {results:?}", batch.len());
        for (key, result) in batch.iter().zip(results) {
            all.push(match result {
                Some(found) => found,
                None => store.get(key).await?,
            });
        }
    }
    Ok(all)
}
