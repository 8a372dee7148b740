//! Keys and values are stored byte for byte.

use bytes::Bytes;

use super::fixture::{Fixture, Violation, bytes, ensure, revision_of};
use crate::{Expected, KEY_BYTES_MAX, Key, StoreError};

/// Names with a special meaning in shells, queries, patterns, paths or protocols.
const HOSTILE: [&str; 26] = [
    "plain",
    "Plain",
    "PLAIN",
    "plain ",
    " plain",
    "plain/",
    "/plain",
    "a/b",
    "a//b",
    "a/../b",
    "a/./b",
    "..",
    "'",
    "\"",
    "'; DROP TABLE row; --",
    "%",
    "_",
    "*",
    "a*b[c]?",
    "{tag}",
    "\\",
    "\\'",
    "ü",
    "u\u{308}",
    "😀",
    "$1 ${x} %s",
];

pub(super) async fn keys_with_special_characters_are_distinct(
    fixture: &Fixture,
) -> Result<(), Violation> {
    for name in HOSTILE {
        fixture.create(&fixture.key(name), name).await?;
    }
    for name in HOSTILE {
        let read = fixture.read(&fixture.key(name)).await?.map(|row| row.value);
        ensure!(read == Some(bytes(name)), "`{name}` reads {read:?}");
    }
    for name in HOSTILE {
        let key = fixture.key(name);
        let there = fixture.read(&key).await?;
        let there =
            there.ok_or_else(|| Violation(format!("`{name}` was deleted with another key")))?;
        fixture.delete(&key, there.revision).await?;
    }
    Ok(())
}

pub(super) async fn the_longest_key_is_stored(fixture: &Fixture) -> Result<(), Violation> {
    let short = fixture.key("");
    let fill = "ü".repeat((KEY_BYTES_MAX - short.as_str().len()) / 2 - 1);
    let (one, two) = (fixture.key(&format!("{fill}a")), fixture.key(&format!("{fill}b")));
    fixture.create(&one, "one").await?;
    fixture.create(&two, "two").await?;
    for (key, value) in [(one, "one"), (two, "two")] {
        let read = fixture.read(&key).await?.map(|row| row.value);
        ensure!(read == Some(bytes(value)), "a key of {} bytes reads {read:?}", key.as_str().len());
    }
    Ok(())
}

pub(super) async fn a_value_may_contain_any_bytes(fixture: &Fixture) -> Result<(), Violation> {
    let all: Bytes = (0..=u8::MAX).chain([0, 0, b'\r', b'\n']).collect::<Vec<_>>().into();
    let key = fixture.key("k");
    revision_of(fixture.store.write_if(&key, Some(all.clone()), Expected::Absent).await?)?;
    let read = fixture.read(&key).await?.map(|row| row.value);
    ensure!(read.as_ref() == Some(&all), "bytes were read as {read:?}");
    Ok(())
}

pub(super) async fn an_empty_value_is_not_a_deletion(fixture: &Fixture) -> Result<(), Violation> {
    let key = fixture.key("k");
    let revision = fixture.create(&key, "").await?;
    let read = fixture.read(&key).await?;
    let read = read.ok_or_else(|| Violation("an empty value reads as a missing row".into()))?;
    ensure!(read.value.is_empty() && read.revision == revision, "an empty value reads {read:?}");
    fixture.put(&key, "full", revision).await?;
    Ok(())
}

pub(super) async fn the_largest_value_is_stored(fixture: &Fixture) -> Result<(), Violation> {
    let largest = value_of(fixture.store.capabilities().value_bytes_max);
    let key = fixture.key("k");
    let first = fixture.create(&key, "small").await?;
    let over = Expected::Revision(first);
    revision_of(fixture.store.write_if(&key, Some(largest.clone()), over).await?)?;
    let read = fixture.read(&key).await?.map(|row| row.value);
    let (bytes, same) = (read.as_ref().map(Bytes::len), read.as_ref() == Some(&largest));
    ensure!(same, "{} bytes were read as {bytes:?}", largest.len());
    Ok(())
}

pub(super) async fn a_value_that_is_too_large_is_refused(
    fixture: &Fixture,
) -> Result<(), Violation> {
    let too_large = value_of(fixture.store.capabilities().value_bytes_max + 1);
    let key: Key = fixture.key("k");
    let written = fixture.store.write_if(&key, Some(too_large), Expected::Absent).await;
    let refused = matches!(written, Err(StoreError::Refused(_)));
    ensure!(refused, "a value above the limit was not refused: {written:?}");
    ensure!(fixture.read(&key).await?.is_none(), "a refused value was stored");
    Ok(())
}

/// A value of this size that cannot be compressed well.
fn value_of(bytes: usize) -> Bytes {
    let mut state: u32 = 7;
    let mut next = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (state >> 24) as u8
    };
    (0..bytes).map(|_| next()).collect::<Vec<_>>().into()
}
