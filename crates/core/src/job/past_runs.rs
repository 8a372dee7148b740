//! Finds the runs of a job in the history of its lock, which is all that is stored of a run that no job knows.

use std::collections::BTreeMap;

use crate::answer::Ended;
use crate::attributes::Attributes;
use crate::id::Token;
use crate::machine::state::lock::{Lock, PastGrant};
use crate::marks;
use crate::purpose::Purpose;

/// The stored attributes of history entries.
type Stored = BTreeMap<Token, Attributes>;

/// The last grant of a lock, if it was a run.
pub(crate) fn last_run<'a>(lock: &'a Lock, stored: &Stored) -> Option<&'a PastGrant> {
    let has_begun = |past: &&PastGrant| stored.get(&past.token).is_none_or(|it| !it.has_not_begun);
    let last = lock.history().rfind(has_begun)?;
    if was_run(last, stored) { Some(last) } else { run_extended_by(lock, last, stored) }
}

/// The run that was handed over to a grant which then expired. A client that exits during a run does that, so that the
/// lock stays held until its process has ended.
pub(crate) fn run_extended_by<'a>(
    lock: &'a Lock,
    past: &PastGrant,
    stored: &Stored,
) -> Option<&'a PastGrant> {
    if past.ended != Ended::Expired {
        return None;
    }
    let previous = lock.history().rfind(|other| other.token < past.token)?;
    let is_handed_over = previous.ended == Ended::HandedOver && previous.note == past.note;
    (is_handed_over && was_run(previous, stored)).then_some(previous)
}

fn was_run(past: &PastGrant, stored: &Stored) -> bool {
    let purpose = stored.get(&past.token).and_then(|it| it.purpose);
    purpose.or_else(|| marks::purpose(&past.owner)) == Some(Purpose::Job)
}
