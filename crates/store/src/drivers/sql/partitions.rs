//! Partitions of the keys, and cursors with a position in each.

use std::fmt::Write;

use crate::cursor::Cursor;
use crate::error::StoreError;
use crate::key::{Key, Prefix};

/// The partition of a key (FNV-1a). Stored data depends on it, so it must never change.
pub(crate) fn partition(key: &Key, partitions: usize) -> usize {
    let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = key.as_str().as_bytes().iter().fold(0xcbf2_9ce4_8422_2325, mix);
    let partitions = u64::try_from(partitions).expect("a few");
    usize::try_from(hash % partitions).expect("a few")
}

/// The end of all keys with this prefix: UTF-8 has no byte 255.
pub(crate) fn prefix_end(prefix: &Prefix) -> Vec<u8> {
    [prefix.as_str().as_bytes(), &[u8::MAX]].concat()
}

/// `tables:position.position.…`
pub(super) fn cursor(id: &str, positions: &[u64]) -> Cursor {
    let mut text = String::with_capacity(id.len() + 8 * positions.len());
    text.push_str(id);
    for (partition, position) in positions.iter().enumerate() {
        text.push(if partition == 0 { ':' } else { '.' });
        write!(text, "{position}").expect("a string has room");
    }
    Cursor::new(text)
}

/// The positions of a cursor, if it belongs to these tables.
pub(super) fn read(cursor: &Cursor, id: &str, partitions: usize) -> Option<Vec<u64>> {
    let (of, positions) = cursor.as_str().split_once(':')?;
    let positions: Vec<u64> =
        positions.split('.').map(|position| position.parse().ok()).collect::<Option<_>>()?;
    (of == id && positions.len() == partitions).then_some(positions)
}

pub(crate) fn key_of(bytes: Vec<u8>) -> Result<Key, StoreError> {
    let key = String::from_utf8(bytes).ok().and_then(|text| Key::new(&text).ok());
    key.ok_or_else(|| {
        StoreError::Refused(
            "Tenure's tables contain an invalid key: check whether another program writes to them"
                .into(),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_stays_in_its_partition() {
        let of = |key: &str| partition(&Key::new(key).unwrap(), 16);
        assert_eq!([of("locks/a"), of("locks/b"), of("ü")], [15, 2, 10]);
    }

    #[test]
    fn a_cursor_of_other_tables_is_rejected() {
        let cursor = cursor("abc", &[1, 2, 3]);
        assert_eq!(read(&cursor, "abc", 3), Some(vec![1, 2, 3]));
        assert_eq!(read(&cursor, "abd", 3), None);
        assert_eq!(read(&cursor, "abc", 4), None);
        for strange in ["", "abc", "abc:", "abc:1.2.x", "abc:1.2.-3"] {
            assert_eq!(read(&Cursor::new(strange), "abc", 3), None, "{strange}");
        }
    }
}
