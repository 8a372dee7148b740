//! The value of a key, and how a grant stores it: the holder's name, and details that begin with a tag.

use std::sync::Arc;

use sha2::{Digest, Sha256};
use tenure_core::marks::{REDIS_VALUE_BYTES_MAX, is_redis_value};
use tenure_service::NamedValue;

use crate::error::Error;

/// Then the length of the content in two bytes, the content, and, if there is a latch, its hash and value.
const HASH_TAG: u8 = 1;
/// Then the score in eight bytes.
const SORTED_SET_TAG: u8 = 2;
/// The member by which Symfony marks a lock as exclusive.
const EXCLUSIVE_MEMBER: &[u8] = b"__write__";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    Text(Arc<[u8]>),
    Hash(Box<Field>),
    /// In order, and not empty.
    SortedSet(Vec<Member>),
    /// No Redis client holds the lock. It reads as a string and as a hash, so that each library finds it held.
    Native(Arc<[u8]>),
}

/// The only field of a hash. With Redisson, it names the holder and counts its entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Field {
    pub(crate) name: Arc<[u8]>,
    pub(crate) content: Arc<[u8]>,
    pub(crate) latch: Option<Latch>,
}

/// The hash of the key of a [`Latch`].
pub(crate) type LatchId = [u8; 32];

/// The result of Redisson's last unlock, which keeps a repetition from counting down again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Latch {
    pub(crate) id: LatchId,
    pub(crate) value: Arc<[u8]>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Member {
    pub(crate) score: i64,
    pub(crate) name: Arc<[u8]>,
}

/// A part of a value, if it is short enough to be stored.
pub(crate) fn checked(bytes: &[u8]) -> Result<Arc<[u8]>, Error> {
    if !is_redis_value(bytes) {
        return Err(Error::limit(format_args!(
            "a value must have at most {REDIS_VALUE_BYTES_MAX} bytes when \
             percent-encoded; store only the ID of the lock's holder"
        )));
    }
    Ok(bytes.into())
}

impl Value {
    /// The reply to `TYPE`.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Value::Text(_) | Value::Native(_) => "string",
            Value::Hash(_) => "hash",
            Value::SortedSet(_) => "zset",
        }
    }

    pub(crate) fn text(&self) -> Result<&[u8], Error> {
        match self {
            Value::Text(text) | Value::Native(text) => Ok(text),
            _ => Err(Error::wrong_type()),
        }
    }

    pub(crate) fn encode(&self) -> Result<NamedValue, Error> {
        let (holder, details) = match self {
            Value::Text(text) | Value::Native(text) => (text, None),
            Value::Hash(field) => {
                let length = u16::try_from(field.content.len()).expect("the content is checked");
                let mut details = [&[HASH_TAG][..], &length.to_be_bytes(), &field.content].concat();
                if let Some(latch) = &field.latch {
                    details.extend(latch.id.iter().chain(&*latch.value));
                }
                (&field.name, Some(details))
            }
            Value::SortedSet(members) => {
                let holder = exclusive_holder(members).ok_or_else(Error::shared_lock)?;
                (&holder.name, Some([&[SORTED_SET_TAG][..], &holder.score.to_be_bytes()].concat()))
            }
        };
        Ok(NamedValue { value: holder.clone(), details: details.map(Arc::from) })
    }

    /// `None`: the details are those of a later version.
    pub(super) fn decode(name: Arc<[u8]>, details: Option<&[u8]>) -> Option<Self> {
        match details {
            None => Some(Value::Text(name)),
            Some([HASH_TAG, high, low, rest @ ..]) => {
                let (content, rest) =
                    rest.split_at_checked(u16::from_be_bytes([*high, *low]).into())?;
                let latch = rest
                    .split_first_chunk()
                    .map(|(hash, value)| Latch { id: *hash, value: value.into() });
                Some(Value::Hash(Box::new(Field { name, content: content.into(), latch })))
            }
            Some([SORTED_SET_TAG, score @ ..]) => {
                let score = i64::from_be_bytes(score.try_into().ok()?);
                let mut members =
                    [name, EXCLUSIVE_MEMBER.into()].map(|name| Member { score, name });
                members.sort();
                Some(Value::SortedSet(members.into()))
            }
            Some(_) => None,
        }
    }
}

impl Latch {
    pub(crate) fn new(key: &[u8], value: &[u8]) -> Result<Self, Error> {
        Ok(Latch { id: Latch::id_of(key), value: checked(value)? })
    }

    pub(crate) fn id_of(key: &[u8]) -> LatchId {
        Sha256::digest(key).into()
    }
}

fn exclusive_holder(members: &[Member]) -> Option<&Member> {
    match members {
        [mark, holder] | [holder, mark]
            if *mark.name == *EXCLUSIVE_MEMBER && mark.score == holder.score =>
        {
            Some(holder)
        }
        _ => None,
    }
}
