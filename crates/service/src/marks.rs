//! The only reader of marks: conventions in owners, notes, leases and TTLs that say what a grant is.
//!
//! Clients mark elections, jobs and the end of a run, and the service turns these marks into [`Attributes`]. Formats
//! without sections store only the marks, so a backend gets the [`READER`] to show such grants. For those formats, the
//! grants of the Redis port are marked, too.

use std::borrow::Cow;
use std::time::Duration;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use tenure_core::{
    Attributes, CANDIDATE, JOB, MarkReader, Note, Owner, Purpose, RedisKey, RunEnd, limits,
};

/// For the options of a backend.
pub const READER: MarkReader = MarkReader { purpose, outcome, redis_key, is_redis_lease };

/// The TTL of a Redis key that has none. Clients can ask for a day less.
pub const NO_TTL: Duration = limits::TTL_MAX;
/// The longest Redis value. `%`, control characters and bytes that are not ASCII count three times.
pub const REDIS_VALUE_BYTES_MAX: usize = limits::NOTE_BYTES_MAX - REDIS_NOTE_PREFIX.len();

const REDIS_NOTE_PREFIX: &str = "redis:";
/// Besides all bytes that are not ASCII.
const ENCODED: &AsciiSet = &CONTROLS.add(b'%');
/// No client can find a lease whose hash ends like this, so none can make or use such a grant over HTTP.
const REDIS_LEASE_SUFFIX: &[u8; 16] = b"no lease: named.";

/// Whether a value is within [`REDIS_VALUE_BYTES_MAX`].
pub fn is_redis_value(value: &[u8]) -> bool {
    percent_encode(value, ENCODED).map(str::len).sum::<usize>() <= REDIS_VALUE_BYTES_MAX
}

/// The note that shows a Redis value; `None` if the value is too long.
pub(crate) fn redis_note(value: &[u8]) -> Option<Note> {
    Note::new([REDIS_NOTE_PREFIX, &Cow::from(percent_encode(value, ENCODED))].concat()).ok()
}

/// The lease hash for a grant of the Redis port.
pub(crate) fn redis_lease(random: [u8; 16]) -> [u8; 32] {
    let mut lease = [0; 32];
    lease[..16].copy_from_slice(&random);
    lease[16..].copy_from_slice(REDIS_LEASE_SUFFIX);
    lease
}

/// The attributes of an acquire. Its note is the client's own text, and reports no outcome.
pub(crate) fn of_acquire(owner: Option<&Owner>) -> Attributes {
    Attributes { purpose: owner.and_then(purpose), ..Attributes::default() }
}

pub(crate) fn of_renewal(note: Option<&Note>) -> Attributes {
    Attributes { outcome: note.and_then(outcome), ..Attributes::default() }
}

pub(crate) fn of_redis_ttl(ttl: Duration) -> Attributes {
    Attributes { has_no_ttl: ttl == NO_TTL, ..Attributes::default() }
}

fn purpose(owner: &Owner) -> Option<Purpose> {
    let begins_with = |word| {
        let rest = owner.as_str().strip_prefix(word);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
    };
    if begins_with(CANDIDATE) {
        return Some(Purpose::Election);
    }
    begins_with(JOB).then_some(Purpose::Job)
}

/// Reads what [`Note::failed`] and [`Note::stopped`] write.
fn outcome(note: &Note) -> Option<RunEnd> {
    let mark = note.as_str().split(':').next()?;
    match mark.strip_prefix("failed, exit status ") {
        Some(status) => Some(RunEnd::Failed(status.parse().ok())),
        None if mark == "failed" => Some(RunEnd::Failed(None)),
        None => mark.starts_with("stopped, ").then_some(RunEnd::Stopped),
    }
}

fn is_redis_lease(lease: &[u8; 32]) -> bool {
    lease.ends_with(REDIS_LEASE_SUFFIX)
}

fn redis_key(lease: &[u8; 32], note: &Note, ttl: Duration) -> Option<RedisKey> {
    let encoded = note.as_str().strip_prefix(REDIS_NOTE_PREFIX)?;
    is_redis_lease(lease).then(|| RedisKey {
        value: Cow::from(percent_decode_str(encoded)).into(),
        has_no_ttl: ttl == NO_TTL,
        details: None,
    })
}

#[cfg(test)]
mod tests;
