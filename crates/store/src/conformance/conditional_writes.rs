//! Conditional writes never overwrite a change that the writer has not seen.

use std::sync::Arc;

use super::fixture::{Fixture, Violation, bytes, ensure, revision_of};
use crate::{Expected, Found, Key, Revision, Store, Written};

/// Concurrent writers.
const RACERS: usize = 16;
/// Increments by each writer.
const INCREMENTS: usize = 8;

pub(super) async fn a_write_on_the_expected_revision_is_read_back(
    fixture: &Fixture,
) -> Result<(), Violation> {
    let key = fixture.key("k");
    let first = fixture.create(&key, "one").await?;
    let second = fixture.put(&key, "two", first).await?;
    let read = fixture.read(&key).await?;
    let expected = Some((bytes("two"), second));
    let read = read.map(|row| (row.value, row.revision));
    ensure!(read == expected, "wrote {expected:?}, read {read:?}");
    Ok(())
}

pub(super) async fn a_stale_writer_changes_nothing(fixture: &Fixture) -> Result<(), Violation> {
    let key = fixture.key("k");
    let old = fixture.create(&key, "old").await?;
    let new = fixture.put(&key, "new", old).await?;
    assert_conflict(fixture, &key, Some("late"), Expected::Revision(old)).await?;
    assert_unchanged(fixture, &key, "new", new).await
}

pub(super) async fn creating_an_existing_key_conflicts(fixture: &Fixture) -> Result<(), Violation> {
    let key = fixture.key("k");
    let there = fixture.create(&key, "there").await?;
    assert_conflict(fixture, &key, Some("second"), Expected::Absent).await?;
    assert_conflict(fixture, &key, None, Expected::Absent).await?;
    assert_unchanged(fixture, &key, "there", there).await
}

pub(super) async fn writing_an_absent_key_conflicts(fixture: &Fixture) -> Result<(), Violation> {
    let key = fixture.key("k");
    let revision = fixture.create(&key, "gone soon").await?;
    let gone = fixture.delete(&key, revision).await?;
    for expected in [revision, gone, Revision::new(1)] {
        assert_conflict(fixture, &key, Some("ghost"), Expected::Revision(expected)).await?;
        assert_conflict(fixture, &key, None, Expected::Revision(expected)).await?;
    }
    ensure!(fixture.read(&key).await?.is_none(), "a refused write created a row");
    Ok(())
}

pub(super) async fn a_deletion_needs_the_current_revision(
    fixture: &Fixture,
) -> Result<(), Violation> {
    let key = fixture.key("k");
    let old = fixture.create(&key, "old").await?;
    let new = fixture.put(&key, "new", old).await?;
    assert_conflict(fixture, &key, None, Expected::Revision(old)).await?;
    assert_unchanged(fixture, &key, "new", new).await?;
    fixture.delete(&key, new).await?;
    ensure!(fixture.read(&key).await?.is_none(), "a deleted key still exists");
    Ok(())
}

pub(super) async fn exactly_one_of_many_creators_wins(fixture: &Fixture) -> Result<(), Violation> {
    for round in 0..5 {
        let key = fixture.key(&format!("round-{round}"));
        assert_one_winner(fixture, &key, Expected::Absent).await?;
    }
    Ok(())
}

pub(super) async fn exactly_one_of_many_writers_wins(fixture: &Fixture) -> Result<(), Violation> {
    let key = fixture.key("k");
    let mut last = fixture.create(&key, "first").await?;
    for _ in 0..10 {
        last = assert_one_winner(fixture, &key, Expected::Revision(last)).await?;
    }
    Ok(())
}

/// Lets all writers write at once. Returns the revision of the only one that succeeded, after checking that its value
/// is stored.
async fn assert_one_winner(
    fixture: &Fixture,
    key: &Key,
    expected: Expected,
) -> Result<Revision, Violation> {
    let racers = (0..RACERS).map(|racer| {
        let store = connection(fixture, racer);
        async move { store.write_if(key, Some(bytes(&racer.to_string())), expected).await }
    });
    let mut winners = Vec::new();
    for (racer, written) in futures::future::join_all(racers).await.into_iter().enumerate() {
        if let Written::At(revision) = written? {
            winners.push((racer, revision));
        }
    }
    ensure!(
        winners.len() == 1,
        "{} of {RACERS} writers replaced {expected:?} of {key}",
        winners.len()
    );
    let (winner, revision) = winners[0];
    assert_unchanged(fixture, key, &winner.to_string(), revision).await?;
    Ok(revision)
}

pub(super) async fn concurrent_increments_are_not_lost(fixture: &Fixture) -> Result<(), Violation> {
    let key = fixture.key("counter");
    fixture.create(&key, "0").await?;
    let racers = (0..RACERS).map(|racer| {
        let (store, key) = (connection(fixture, racer), key.clone());
        async move {
            for _ in 0..INCREMENTS {
                increment(&*store, &key).await?;
            }
            Ok::<(), Violation>(())
        }
    });
    for done in futures::future::join_all(racers).await {
        done?;
    }
    let read = fixture.read(&key).await?.map(|row| row.value);
    let expected = bytes(&(RACERS * INCREMENTS).to_string());
    ensure!(read.as_ref() == Some(&expected), "counted {read:?} instead of {expected:?}");
    Ok(())
}

pub(super) async fn acknowledged_writes_are_read_on_other_connections(
    fixture: &Fixture,
) -> Result<(), Violation> {
    let key = fixture.key("k");
    let mut revision = fixture.create(&key, "0").await?;
    for round in 1..=50 {
        revision = fixture.put(&key, &round.to_string(), revision).await?;
        let Found::Row(read) = fixture.other.get(&key).await? else {
            return Err(Violation(format!(
                "another connection does not see the row of round {round}"
            )));
        };
        ensure!(read.revision == revision, "another connection reads {read:?} in round {round}");
    }
    Ok(())
}

/// Reads the counter and writes the next number, until no other write comes in between.
async fn increment(store: &dyn Store, key: &Key) -> Result<(), Violation> {
    loop {
        let Found::Row(row) = store.get(key).await? else {
            return Err(Violation("the counter is missing".into()));
        };
        let text = std::str::from_utf8(&row.value).unwrap_or_default();
        let number: usize = text.parse().map_err(|_| Violation(format!("not a number: {text}")))?;
        let next = bytes(&(number + 1).to_string());
        let written = store.write_if(key, Some(next), Expected::Revision(row.revision)).await?;
        if let Written::At(_) = written {
            return Ok(());
        }
    }
}

fn connection(fixture: &Fixture, number: usize) -> Arc<dyn Store> {
    if number.is_multiple_of(2) { fixture.store.clone() } else { fixture.other.clone() }
}

async fn assert_conflict(
    fixture: &Fixture,
    key: &Key,
    value: Option<&str>,
    expected: Expected,
) -> Result<(), Violation> {
    let written = fixture.store.write_if(key, value.map(bytes), expected).await?;
    ensure!(
        written == Written::Conflict,
        "a write over {expected:?} happened: {:?}",
        revision_of(written)
    );
    Ok(())
}

async fn assert_unchanged(
    fixture: &Fixture,
    key: &Key,
    value: &str,
    revision: Revision,
) -> Result<(), Violation> {
    let read = fixture.read(key).await?.map(|row| (row.value, row.revision));
    let expected = Some((bytes(value), revision));
    ensure!(read == expected, "{expected:?} became {read:?}");
    Ok(())
}
