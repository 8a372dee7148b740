//! Checks that no update is lost and no id is allocated twice: G8.

use std::collections::{BTreeMap, HashMap};

use super::Violation;
use super::feed::changes;
use crate::history::{Answer, Call, History, Operation, Subject};

/// Each write in the feed replaced the revision that its writer had read.
pub(super) fn updates(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut writes: HashMap<&str, (&Call, Option<u64>)> = HashMap::new();
    for call in &history.calls {
        let Operation::Write { request, expects, .. } = &call.operation else { continue };
        writes.insert(request, (call, *expects));
    }
    let mut latest: HashMap<&str, u64> = HashMap::new();
    for change in changes(history) {
        let Subject::Row { key, value: Some(value) } = &change.subject else { continue };
        let before = latest.insert(key, change.revision);
        let Some((call, expects)) = writes.get(value.by.as_str()) else { continue };
        if before != *expects {
            let what = format!("{key} had revision {before:?} when it was written: {change:?}");
            violations.push(Violation::new("G8", what, &[call]));
        }
    }
    violations
}

/// More ids than the clients of a history take. A table skips twice as many after a failover.
const IDS_MAX: u64 = 1_000_000;

/// A restart of the database costs a table no ids.
pub(super) fn skipped_ids(history: &History) -> Option<Violation> {
    history.database().filter(|limits| !limits.restart_is_failover)?;
    let has_skipped =
        |call: &&Call| matches!(call.answer, Answer::Allocated { first, .. } if first > IDS_MAX);
    let call = history.calls.iter().find(has_skipped)?;
    Some(Violation::new("G8", "ids were skipped without a failover", &[call]))
}

/// Each id is allocated once.
pub(super) fn numbers(history: &History) -> Vec<Violation> {
    let mut taken: BTreeMap<u64, (u64, &Call)> = BTreeMap::new();
    let mut violations = Vec::new();
    for call in &history.calls {
        let Answer::Allocated { first, count } = call.answer else { continue };
        let end = first + count;
        let overlap = taken.range(..end).next_back().filter(|(_, (other, _))| *other > first);
        if let Some((_, (_, other))) =
            overlap.filter(|(_, (_, other))| other.operation != call.operation)
        {
            violations.push(Violation::new("G8", "ids were allocated twice", &[other, call]));
        }
        taken.insert(first, (end, call));
    }
    violations
}
