//! Subjects, and the contents of stored messages. This module does no I/O.

use async_nats::HeaderMap;
use bytes::Bytes;

use crate::{Cursor, Key, Prefix, Revision, Topic};

/// The header that marks a deletion. Other clients of the NATS key-value store use it, too.
const OPERATION: &str = "KV-Operation";
/// The condition of a write: the number of the previous message. It is stored with the message.
const PREVIOUS: &str = "Nats-Expected-Last-Subject-Sequence";
/// The tag in the revision of a deletion. Only a creation may replace a deletion.
pub(super) const DELETION: u64 = 1;

/// The subjects of a bucket.
#[derive(Clone, Debug)]
pub(super) struct Subjects {
    pub(super) bucket: String,
}

impl Subjects {
    pub(super) fn stream(&self) -> String {
        format!("KV_{}", self.bucket)
    }

    /// The subject of a request to the stream.
    pub(super) fn api(&self, request: &str) -> String {
        format!("$JS.API.{request}.{}", self.stream())
    }

    pub(super) fn all(&self) -> String {
        format!("$KV.{}.>", self.bucket)
    }

    /// The subject of the version message. No key has this subject, because its `=` is not followed by digits.
    pub(super) fn meta(&self) -> String {
        format!("$KV.{}.=meta", self.bucket)
    }

    pub(super) fn key(&self, key: &str) -> String {
        format!("$KV.{}.{}", self.bucket, subject(key))
    }

    /// A filter for all keys with this prefix, and possibly others: NATS compares whole tokens only.
    pub(super) fn below(&self, prefix: &Prefix) -> String {
        match prefix.as_str().rsplit_once('/') {
            Some((parts, _)) => format!("$KV.{}.{}.>", self.bucket, subject(parts)),
            None => self.all(),
        }
    }

    pub(super) fn key_of(&self, subject: &str) -> Option<Key> {
        let rest = subject.strip_prefix("$KV.")?.strip_prefix(self.bucket.as_str())?;
        Key::new(&text(rest.strip_prefix('.')?)?).ok()
    }

    pub(super) fn topic(&self, topic: &Topic) -> String {
        format!("tenure.{}.{}", self.bucket, token(topic.as_str()))
    }

    pub(super) fn topics(&self) -> String {
        format!("tenure.{}.*", self.bucket)
    }

    /// A subject that is no topic and has no subscriber.
    pub(super) fn unused(&self) -> String {
        format!("tenure.{}.nobody.there", self.bucket)
    }
}

/// Encodes a string as a subject. Each part between slashes becomes a token, so that a prefix can be a filter.
fn subject(text: &str) -> String {
    text.split('/').map(token).collect::<Vec<_>>().join(".")
}

/// Encodes a string as one token; an empty string becomes `=`.
fn token(text: &str) -> String {
    if text.is_empty() {
        return "=".into();
    }
    let mut token = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' => token.push(byte.into()),
            _ => token += &format!("={byte:02X}"),
        }
    }
    token
}

fn text(subject: &str) -> Option<String> {
    let parts: Option<Vec<Vec<u8>>> = subject.split('.').map(bytes).collect();
    String::from_utf8(parts?.join(&b'/')).ok()
}

fn bytes(token: &str) -> Option<Vec<u8>> {
    if token == "=" {
        return Some(Vec::new());
    }
    let mut bytes = Vec::new();
    let mut rest = token;
    while let Some((plain, escaped)) = rest.split_once('=') {
        bytes.extend(plain.as_bytes());
        bytes.push(u8::from_str_radix(escaped.get(..2)?, 16).ok()?);
        rest = &escaped[2..];
    }
    bytes.extend(rest.as_bytes());
    Some(bytes)
}

/// The headers of a write that replaces the message with this number (0: none).
pub(super) fn headers(value: Option<&Bytes>, over: u64) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(PREVIOUS, over.to_string());
    if value.is_none() {
        headers.insert(OPERATION, "DEL");
    }
    headers
}

/// Whether a message is a deletion.
pub(super) fn is_deletion(headers: &HeaderMap) -> bool {
    headers.get(OPERATION).is_some_and(|operation| ["DEL", "PURGE"].contains(&operation.as_str()))
}

/// The number of the key's previous message, if this one was written with a condition.
pub(super) fn previous(headers: &HeaderMap) -> Option<u64> {
    headers.get(PREVIOUS)?.as_str().parse().ok()
}

pub(super) fn revision(sequence: u64, is_deletion: bool) -> Revision {
    if is_deletion { Revision::tagged(sequence, DELETION) } else { Revision::new(sequence) }
}

/// A cursor at a position in the stream that was created at this time.
pub(super) fn cursor(created: i128, sequence: u64) -> Cursor {
    Cursor::new(format!("{created}:{sequence}"))
}

/// The position of a cursor, if it belongs to this stream.
pub(super) fn position(cursor: &Cursor, created: i128) -> Option<u64> {
    let (made, sequence) = cursor.as_str().split_once(':')?;
    let sequence = sequence.parse().ok()?;
    (made.parse() == Ok(created)).then_some(sequence)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_restored_from_its_subject() {
        let subjects = Subjects { bucket: "tenure".into() };
        for key in ["a", "a/b", "a//b", "/", "a/", "a.b", "*", ">", "=41", "ü 😀", "=", "$KV"] {
            let subject = subjects.key(key);
            let tokens: Vec<&str> = subject.split('.').collect();
            assert!(tokens.iter().all(|token| !token.is_empty()), "{subject}");
            assert!(!tokens.contains(&"*") && !tokens.contains(&">"), "{subject}");
            assert_eq!(subjects.key_of(&subject), Some(Key::new(key).unwrap()));
        }
        assert_eq!(subjects.key_of(&subjects.meta()), None);
    }

    #[test]
    fn a_filter_consists_of_whole_tokens() {
        let subjects = Subjects { bucket: "t".into() };
        let below = |prefix| subjects.below(&Prefix::new(prefix).unwrap());
        assert_eq!(below(""), "$KV.t.>");
        assert_eq!(below("lo"), "$KV.t.>");
        assert_eq!(below("locks/"), "$KV.t.locks.>");
        assert_eq!(below("locks/a b/c"), "$KV.t.locks.a=20b.>");
    }

    #[test]
    fn a_cursor_of_another_stream_is_rejected() {
        assert_eq!(position(&cursor(7, 5), 7), Some(5));
        assert_eq!(position(&cursor(8, 5), 7), None);
        for stranger in ["", "7", "7:", "7:-1", "7:99999999999999999999999"] {
            assert_eq!(position(&Cursor::new(stranger), 7), None);
        }
    }

    #[test]
    fn a_write_carries_the_expected_sequence() {
        let headers = super::headers(Some(&Bytes::new()), 7);
        assert_eq!((previous(&headers), is_deletion(&headers)), (Some(7), false));
        let headers = super::headers(None, 0);
        assert_eq!((previous(&headers), is_deletion(&headers)), (Some(0), true));
    }
}
