//! Checked texts from clients: names, notes, owners, request ids.

use std::borrow::Borrow;
use std::fmt;
use std::io::Write;
use std::str::FromStr;

use arcstr::ArcStr;
use serde::{Deserialize, Serialize};

use crate::limits;

/// Why a string is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadText {
    /// Too short.
    #[error("must have at least {min} bytes")]
    TooShort {
        /// Fewest bytes allowed.
        min: usize,
    },
    /// Too long.
    #[error("has {bytes} bytes, at most {max} are allowed")]
    TooLong {
        /// Bytes it has.
        bytes: usize,
        /// Most bytes allowed.
        max: usize,
    },
    /// Contains a control character, bidirectional override or noncharacter. Such characters could forge log
    /// lines or terminal output.
    #[error("has the forbidden character U+{0:04X}")]
    Forbidden(u32),
    /// Is `.` or `..`. Clients and proxies remove these from a path, even if they are percent-encoded.
    #[error("must not be `.` or `..`, which get lost in URLs")]
    Dots,
    /// Lists and objects are nested too deeply.
    #[error("has {levels} levels of nested lists and objects, at most {max} are allowed")]
    TooDeep {
        /// Levels of nesting.
        levels: usize,
        /// Most levels allowed.
        max: usize,
    },
}

/// Control characters, bidirectional overrides and noncharacters.
fn is_forbidden(c: char) -> bool {
    let code = c as u32;
    c.is_control()
        || matches!(code, 0x061C | 0x200E | 0x200F | 0x2028..=0x202E | 0x2066..=0x2069 | 0xFDD0..=0xFDEF)
        || code & 0xFFFE == 0xFFFE
}

/// Everything except letters, digits, dots, underscores and hyphens, which need no escaping in paths, URLs and
/// shells.
fn is_not_word_character(c: char) -> bool {
    !(c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-'))
}

/// Checks the characters of a string.
type Rule = fn(&str) -> Result<(), BadText>;

fn clean(text: &str) -> Result<(), BadText> {
    let is_printable_ascii = text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    if is_printable_ascii { Ok(()) } else { without(text, is_forbidden) }
}

/// A string that can be a segment of a URL path.
fn segment(text: &str) -> Result<(), BadText> {
    if matches!(text, "." | "..") { Err(BadText::Dots) } else { clean(text) }
}

fn word(text: &str) -> Result<(), BadText> {
    without(text, is_not_word_character)?;
    segment(text)
}

fn without(text: &str, is_forbidden: fn(char) -> bool) -> Result<(), BadText> {
    match text.chars().find(|c| is_forbidden(*c)) {
        Some(c) => Err(BadText::Forbidden(c as u32)),
        None => Ok(()),
    }
}

fn check(text: &str, min: usize, max: usize, rule: Rule) -> Result<(), BadText> {
    if text.len() < min {
        return Err(BadText::TooShort { min });
    }
    if text.len() > max {
        return Err(BadText::TooLong { bytes: text.len(), max });
    }
    rule(text)
}

// `ArcStr` is shared and one word wide. A held lock has about six of these texts.
macro_rules! text {
    ($(#[$doc:meta])* $name:ident, $min:expr, $max:expr) => {
        text!($(#[$doc])* $name, $min, $max, clean);
    };
    ($(#[$doc:meta])* $name:ident, $min:expr, $max:expr, $rule:expr) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(ArcStr);

        impl $name {
            /// Checks the text. Texts are compared bytewise and not normalised.
            pub fn new(text: impl AsRef<str>) -> Result<Self, BadText> {
                let text = text.as_ref();
                check(text, $min, $max, $rule)?;
                Ok($name(ArcStr::from(text)))
            }

            /// The text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:?}", &*self.0)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl FromStr for $name {
            type Err = BadText;

            fn from_str(text: &str) -> Result<Self, BadText> {
                Self::new(text)
            }
        }

        impl TryFrom<&str> for $name {
            type Error = BadText;

            fn try_from(text: &str) -> Result<Self, BadText> {
                Self::new(text)
            }
        }

        impl TryFrom<String> for $name {
            type Error = BadText;

            fn try_from(text: String) -> Result<Self, BadText> {
                Self::new(text)
            }
        }

        impl From<$name> for String {
            fn from(text: $name) -> Self {
                text.as_str().to_owned()
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }
    };
}

text!(
    /// The name of a lock: 1 to 512 bytes of UTF-8 without control characters, bidirectional overrides and
    /// noncharacters.
    LockName, 1, limits::NAME_BYTES_MAX
);
text!(
    /// A prefix of names; empty: all names.
    Prefix, 0, limits::NAME_BYTES_MAX
);
text!(
    /// Free text from a client, such as its user, host or purpose. It is shown to operators and to clients
    /// that do not get the lock.
    Note, 0, limits::NOTE_BYTES_MAX
);
text!(
    /// The owner of a lock, within a session or, without one, within an API key. Usually one thread or task of
    /// a program.
    Owner, 1, limits::OWNER_BYTES_MAX
);
text!(
    /// The reason that an operator or client gives.
    Reason, 0, limits::NOTE_BYTES_MAX
);
text!(
    /// The name of an API key.
    KeyName, 1, limits::KEY_NAME_BYTES_MAX
);
text!(
    /// The name of a table: 1–128 letters, digits, dots, underscores and hyphens, but not `.` or `..`.
    TableName, 1, limits::TABLE_BYTES_MAX, word
);
text!(
    /// The key of a row in its table: like the name of a lock, but not `.` or `..`.
    RowKey, 1, limits::NAME_BYTES_MAX, segment
);
text!(
    /// The topic of rows and messages, by which readers select them.
    Topic, 1, limits::NAME_BYTES_MAX
);
text!(
    /// The id of a request. A retry with the same id is the same request. Keep it as secret as a lease.
    ///
    /// In a session, ids of the form `seq-` and a decimal number are stored as numbers. They are remembered
    /// until the session ends, and need no time limit.
    RequestId, limits::REQUEST_ID_BYTES_MIN, limits::REQUEST_ID_BYTES_MAX
);

/// First character of internal tables. Names of users' tables cannot contain it, and it sorts after all of
/// them.
const RESERVED: char = '~';

impl KeyName {
    /// The name under which the Redis port opens its own sessions. Lists and statistics leave them out.
    pub fn of_redis_port() -> Self {
        KeyName(arcstr::literal!("tenure-redis-port"))
    }
}

impl TableName {
    /// The internal table for the resources of one kind.
    pub fn of_resources(kind: &TableName) -> Result<Self, BadText> {
        let (bytes, max) = (kind.as_str().len(), limits::TABLE_BYTES_MAX - "resource.".len());
        let stored = TableName::stored(format!("{RESERVED}resource.{kind}"));
        // Report the length of the kind, which is what the client sent.
        stored.map_err(|_| BadText::TooLong { bytes, max })
    }

    /// The internal table for the cursors of consumers.
    pub fn of_consumers() -> Self {
        TableName(ArcStr::from(format!("{RESERVED}consumer")))
    }

    /// The internal table for incidents. No client writes its rows, so statistics leave them out.
    pub fn of_incidents() -> Self {
        TableName(ArcStr::from(format!("{RESERVED}incident")))
    }

    /// The internal table for the one row of the Redis port. Statistics leave it out.
    pub fn of_redis_port() -> Self {
        TableName(arcstr::literal!("~redis-port"))
    }

    /// The name of a stored table, internal or not.
    pub fn stored(name: impl AsRef<str>) -> Result<Self, BadText> {
        let name = name.as_ref();
        check(name.strip_prefix(RESERVED).unwrap_or(name), 1, limits::TABLE_BYTES_MAX, word)?;
        Ok(TableName(ArcStr::from(name)))
    }

    /// Whether clients can read and write the table directly.
    pub fn is_of_users(&self) -> bool {
        !self.0.starts_with(RESERVED)
    }

    /// The kind of resources that the table stores, if it is a table of resources.
    pub fn kind_of_resources(&self) -> Option<TableName> {
        let kind = self.0.strip_prefix(RESERVED)?.strip_prefix("resource.")?;
        TableName::new(kind).ok()
    }
}

macro_rules! new_names {
    ($($name:ident),+) => {
        $(impl $name {
            /// Whether the name may be given to something new. `.` and `..` get lost in URLs. Existing locks
            /// and topics with these names can still be released.
            pub fn check_new(&self) -> Result<(), BadText> {
                segment(&self.0)
            }
        })+
    };
}

new_names!(LockName, Topic);

/// Formats a generated name on the stack. `format!` would allocate up to three times for each.
fn formatted(text: fmt::Arguments<'_>) -> ArcStr {
    /// A prefix, two numbers of 20 digits and a hash of 22 letters.
    const GENERATED_BYTES_MAX: usize = 96;
    let mut buffer = [0; GENERATED_BYTES_MAX];
    let mut unused = &mut buffer[..];
    unused.write_fmt(text).expect("generated names are short");
    let bytes = GENERATED_BYTES_MAX - unused.len();
    ArcStr::from(std::str::from_utf8(&buffer[..bytes]).expect("formatted text is UTF-8"))
}

impl Owner {
    /// An owner that the machine generated.
    pub(crate) fn generated(text: fmt::Arguments<'_>) -> Self {
        Owner(formatted(text))
    }
}

impl Note {
    /// A note from any text: one line, without forbidden characters, cut at the limit.
    pub fn cleaned(text: &str) -> Self {
        Self::cleaned_to(text, limits::NOTE_BYTES_MAX)
    }

    /// Like [`Self::cleaned`], with a lower limit.
    pub fn cleaned_to(text: &str, bytes_max: usize) -> Self {
        let mut line = String::new();
        for c in text.trim().chars() {
            let is_break = c.is_whitespace() && is_forbidden(c);
            if is_break && line.ends_with(' ') || is_forbidden(c) && !is_break {
                continue;
            }
            let kept = if is_break { ' ' } else { c };
            if line.len() + kept.len_utf8() > bytes_max.min(limits::NOTE_BYTES_MAX) {
                break;
            }
            line.push(kept);
        }
        Note(ArcStr::from(line.trim_end()))
    }
}

/// Covers all names.
impl Default for Prefix {
    fn default() -> Self {
        Prefix(ArcStr::new())
    }
}

impl Prefix {
    /// Whether `name` begins with this prefix.
    pub fn covers(&self, name: &str) -> bool {
        name.starts_with(&*self.0)
    }
}

impl RequestId {
    /// A request id that the machine generated.
    pub(crate) fn generated(text: fmt::Arguments<'_>) -> Self {
        RequestId(formatted(text))
    }

    /// The id `seq-<number>`.
    pub fn numbered(number: u64) -> Self {
        RequestId(formatted(format_args!("seq-{number:010}")))
    }

    /// The number in an id of the form `seq-<number>`.
    pub fn sequence(&self) -> Option<u64> {
        let digits = self.0.strip_prefix("seq-")?;
        if digits.is_empty() || digits.len() > 19 || !digits.bytes().all(|b| b.is_ascii_digit()) {
            return None;
        }
        digits.parse().ok()
    }
}
