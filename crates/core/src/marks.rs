//! Marks: conventions in owners, notes, leases and TTLs that say what a grant is.
//!
//! Clients mark elections, jobs and the end of a run, and the service marks the grants of the Redis port. A command gets
//! these marks as [`Attributes`]. A grant from before format version 5 has only its marks, so they are read again to show
//! it. A Redis value is always read from its note, unless the grant has a copy.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};

use crate::attributes::{Attributes, RedisKey};
use crate::limits;
use crate::pool::PoolRequest;
use crate::purpose::{Purpose, RunEnd};
use crate::text::{Note, Owner};

/// The first word of the owner of a candidate in an election, as in `candidate-7f3a`. A candidate waits for as long as
/// the leader is healthy, so its wait is no sign of a problem.
pub const CANDIDATE: &str = "candidate";
/// The first word of the owner of a run of a scheduled job, as in `once-7f3a`.
pub const JOB: &str = "once";
/// The first word of the owner of an *interim* grant, which its client hands over to itself at once.
pub const INTERIM: &str = "interim";
/// The TTL of a Redis key that has none. Clients can ask for a day less.
pub const NO_TTL: Duration = limits::TTL_MAX;
/// The longest Redis value. `%`, control characters and bytes that are not ASCII count three times.
pub const REDIS_VALUE_BYTES_MAX: usize = limits::NOTE_BYTES_MAX - REDIS_NOTE_PREFIX.len();

const FAILED: &str = "failed";
const EXIT_STATUS: &str = "failed, exit status ";
const STOPPED: &str = "stopped, ";

const REDIS_NOTE_PREFIX: &str = "redis:";
/// Besides all bytes that are not ASCII.
const ENCODED: &AsciiSet = &CONTROLS.add(b'%');
/// No client can find a lease whose hash ends like this, so none can make or use such a grant over HTTP.
const REDIS_LEASE_SUFFIX: &[u8; 16] = b"no lease: named.";

impl Note {
    /// This note, marked for the history: the task has failed.
    #[must_use]
    pub fn failed(&self, exit_status: Option<u8>) -> Self {
        match exit_status {
            Some(status) => Note::cleaned(&format!("{EXIT_STATUS}{status}: {self}")),
            None => Note::cleaned(&format!("{FAILED}: {self}")),
        }
    }

    /// This note, marked for the history: the task was stopped.
    #[must_use]
    pub fn stopped(&self, why: &str) -> Self {
        Note::cleaned(&format!("{STOPPED}{why}: {self}"))
    }
}

/// Whether a grant of this owner that was handed over has only been [interim](INTERIM). Views leave it out, because the
/// next grant includes its wait and its time.
pub fn is_interim(owner: &Owner) -> bool {
    owner.as_str().split_once('-').is_some_and(|(label, _)| label == INTERIM)
        || PoolRequest::of(owner).is_some()
}

/// Whether a value is within [`REDIS_VALUE_BYTES_MAX`].
pub fn is_redis_value(value: &[u8]) -> bool {
    percent_encode(value, ENCODED).map(str::len).sum::<usize>() <= REDIS_VALUE_BYTES_MAX
}

/// The note that shows a Redis value; `None` if the value is too long.
pub fn redis_note(value: &[u8]) -> Option<Note> {
    Note::new([REDIS_NOTE_PREFIX, &Cow::from(percent_encode(value, ENCODED))].concat()).ok()
}

/// Whether a note has the form of [`redis_note`]. Any client can send such a note.
pub fn is_redis_note(note: &Note) -> bool {
    note.as_str().starts_with(REDIS_NOTE_PREFIX)
}

/// The lease hash for a grant of the Redis port.
pub fn redis_lease(random: [u8; 16]) -> [u8; 32] {
    let mut lease = [0; 32];
    lease[..16].copy_from_slice(&random);
    lease[16..].copy_from_slice(REDIS_LEASE_SUFFIX);
    lease
}

/// Whether the Redis port has made the lease with this hash.
pub fn is_redis_lease(lease: &[u8; 32]) -> bool {
    lease.ends_with(REDIS_LEASE_SUFFIX)
}

/// The attributes of an acquire. Its note is the client's own text, and reports no outcome.
pub fn of_acquire(owner: Option<&Owner>) -> Attributes {
    let purpose = owner.and_then(purpose);
    let is_of_once = purpose == Some(Purpose::Job);
    Attributes { purpose, counts_if_cancelled: is_of_once, is_of_once, ..Attributes::default() }
}

/// The attributes of the start of a job.
pub fn of_start(owner: Option<&Owner>) -> Attributes {
    Attributes { is_of_once: of_acquire(owner).is_of_once, ..Attributes::default() }
}

/// The attributes of a renewal with this note.
pub fn of_renewal(note: Option<&Note>) -> Attributes {
    Attributes { outcome: note.and_then(outcome), ..Attributes::default() }
}

/// The attributes of a command that gives a Redis key this TTL.
pub fn of_redis_ttl(ttl: Duration) -> Attributes {
    Attributes { has_no_ttl: ttl == NO_TTL, ..Attributes::default() }
}

/// The attributes of a grant of an election or a job; `None` for any other owner.
pub fn of_grant(owner: &Owner, note: Option<&Note>) -> Option<Attributes> {
    let purpose = Some(purpose(owner)?);
    Some(Attributes { purpose, outcome: note.and_then(outcome), ..Attributes::default() })
}

/// The attributes to show. A grant from before the format was raised has no stored purpose, but a renewal may have stored
/// other attributes.
pub(crate) fn stored_or_marked(
    stored: Option<&Attributes>,
    marked: impl FnOnce() -> Option<Attributes>,
) -> Option<Attributes> {
    let Some(mut stored) = stored.and_then(Attributes::for_changes) else { return marked() };
    if stored.purpose.is_none()
        && let Some(marked) = marked()
    {
        stored.merge(&marked);
    }
    Some(stored)
}

/// Marks the note of a run with its reported end, as clients without jobs do themselves.
pub(crate) fn mark_end(note: &mut Note, end: RunEnd, detail: Option<&str>) {
    match end {
        RunEnd::Failed(exit_status) => *note = note.failed(exit_status),
        RunEnd::Stopped => *note = note.stopped(detail.unwrap_or("by its client")),
        RunEnd::Finished => {}
    }
}

/// The Redis key that a grant is, by the hash of its lease, its note and its TTL.
pub(crate) fn redis_key(lease: &[u8; 32], note: &Note, ttl: Duration) -> Option<RedisKey> {
    let value = is_redis_lease(lease).then(|| redis_value(note))??;
    Some(RedisKey { value, has_no_ttl: ttl == NO_TTL, details: None })
}

/// The reverse of [`redis_note`].
pub(crate) fn redis_value(note: &Note) -> Option<Arc<[u8]>> {
    let encoded = note.as_str().strip_prefix(REDIS_NOTE_PREFIX)?;
    Some(Cow::from(percent_decode_str(encoded)).into())
}

pub(super) fn purpose(owner: &Owner) -> Option<Purpose> {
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
    match mark.strip_prefix(EXIT_STATUS) {
        Some(status) => Some(RunEnd::Failed(status.parse().ok())),
        None if mark == FAILED => Some(RunEnd::Failed(None)),
        None => mark.starts_with(STOPPED).then_some(RunEnd::Stopped),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_words_are_marks() {
        let note = Note::new("failed-logins@host:7 report").unwrap();
        assert_eq!(outcome(&note), None);
        assert_eq!(outcome(&note.failed(Some(3))), Some(RunEnd::Failed(Some(3))));
        assert_eq!(outcome(&note.failed(None)), Some(RunEnd::Failed(None)));
        assert_eq!(outcome(&note.stopped("signal 15")), Some(RunEnd::Stopped));
        assert_eq!(purpose(&Owner::new("oncer-1").unwrap()), None);
    }

    #[test]
    fn note_has_any_redis_value_but_only_the_lease_makes_a_key() {
        let value = Vec::from_iter(0..=u8::MAX);
        let note = redis_note(&value).unwrap();
        assert_eq!(*redis_key(&redis_lease([1; 16]), &note, NO_TTL).unwrap().value, *value);
        assert_eq!(redis_key(&[1; 32], &note, NO_TTL), None);
    }

    #[test]
    fn redis_value_is_accepted_if_it_fits_into_a_note() {
        for (byte, max) in [(b' ', REDIS_VALUE_BYTES_MAX), (b'%', REDIS_VALUE_BYTES_MAX / 3)] {
            for value in [vec![], vec![byte; max], vec![byte; max + 1]] {
                let fits = value.len() <= max;
                assert_eq!((is_redis_value(&value), redis_note(&value).is_some()), (fits, fits));
            }
        }
    }
}
