//! Names of stored data. They are compared by their bytes, and are not normalised.

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

use crate::limits::KEY_BYTES_MAX;

/// Why a string is not a valid key, prefix or topic.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadKey {
    /// Keys and topics must not be empty.
    #[error("a key or topic must not be empty")]
    Empty,
    /// It is too long.
    #[error("a key or topic must have at most {KEY_BYTES_MAX} bytes, not {bytes}")]
    TooLong {
        /// Its size.
        bytes: usize,
    },
    /// Some databases cannot store control characters, and a line break could forge a log line.
    #[error("a key or topic must not contain the control character U+{0:04X}")]
    Control(u32),
}

fn check(text: &str) -> Result<(), BadKey> {
    if text.len() > KEY_BYTES_MAX {
        return Err(BadKey::TooLong { bytes: text.len() });
    }
    match text.chars().find(|c| c.is_control()) {
        Some(c) => Err(BadKey::Control(c as u32)),
        None => Ok(()),
    }
}

macro_rules! text {
    ($(#[$doc:meta])* $name:ident, $may_be_empty:literal) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Validates the text.
            pub fn new(text: &str) -> Result<Self, BadKey> {
                if !$may_be_empty && text.is_empty() {
                    return Err(BadKey::Empty);
                }
                check(text)?;
                Ok($name(text.into()))
            }

            /// The text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

text! {
    /// The name of a value: 1 to [`KEY_BYTES_MAX`] bytes of UTF-8 without control characters. Quotes, slashes, dots
    /// and percent signs have no special meaning. Keys are ordered by their bytes.
    Key, false
}
text! {
    /// The first part of keys. All keys begin with the empty prefix.
    Prefix, true
}
text! {
    /// The topic of a message.
    Topic, false
}

impl Borrow<str> for Key {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl Key {
    /// Whether the key begins with the prefix.
    pub fn has(&self, prefix: &Prefix) -> bool {
        self.0.starts_with(prefix.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_bounds_and_no_control_characters() {
        assert!(Key::new("locks/it's 100% \"mine\"/../ü").is_ok());
        assert_eq!(Key::new(""), Err(BadKey::Empty));
        assert!(Prefix::new("").is_ok());
        let long = "x".repeat(KEY_BYTES_MAX + 1);
        assert_eq!(Key::new(&long), Err(BadKey::TooLong { bytes: KEY_BYTES_MAX + 1 }));
        assert_eq!(Key::new("a\0b"), Err(BadKey::Control(0)));
    }
}
