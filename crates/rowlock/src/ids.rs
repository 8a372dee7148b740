//! Types for ids and keys, so that they cannot be confused.

use std::fmt;

/// The id of one run of a process that locks rows: a random UUID, never reused.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct EngineId(String);

impl EngineId {
    /// The id as in the column `engine_id`.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// A new UUID of version 4.
    pub(crate) fn random() -> Self {
        let mut bytes = [0_u8; 16];
        getrandom::fill(&mut bytes).expect("the operating system gives random bytes");
        bytes[6] = bytes[6] & 0x0f | 0x40;
        bytes[8] = bytes[8] & 0x3f | 0x80;
        EngineId(uuid(&hex::encode(bytes)))
    }
}

impl From<String> for EngineId {
    fn from(id: String) -> Self {
        EngineId(id)
    }
}

impl fmt::Display for EngineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The canonical form of a UUID. Any other text is returned unchanged, for the database to reject.
pub(crate) fn uuid(text: &str) -> String {
    let is_digit = |c: &char| c.is_ascii_hexdigit();
    let digits: String = text.chars().filter(is_digit).map(|c| c.to_ascii_lowercase()).collect();
    let is_uuid = digits.len() == 32 && text.chars().all(|c| is_digit(&c) || "{-}".contains(c));
    if !is_uuid {
        return text.to_owned();
    }
    let parts = [&digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..]];
    parts.join("-")
}

/// The version of a row, which rises with every write. A write that was based on an older one is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AtomicKey(i64);

impl AtomicKey {
    /// The value of the column `atomic_key`; 0 for NULL.
    pub const fn new(key: i64) -> Self {
        AtomicKey(key)
    }

    /// The number.
    pub const fn get(self) -> i64 {
        self.0
    }

    /// The key after the next write.
    pub(crate) fn next(self) -> Self {
        AtomicKey(self.0.wrapping_add(1))
    }
}

impl fmt::Display for AtomicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engine_ids_are_random_uuids() {
        let (one, two) = (EngineId::random(), EngineId::random());
        assert_ne!(one, two);
        assert_eq!(one.as_str().len(), 36);
        assert_eq!(&one.as_str()[14..15], "4");
    }
}
