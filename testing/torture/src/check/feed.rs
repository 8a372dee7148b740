//! Checks what readers of the feed receive: G7, and with it G4 and G10.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::Violation;
use super::grants::Grants;
use crate::history::{Answer, Call, Change, History, Operation, Subject};

/// What one reader received, change by change, with the response that contained each.
#[derive(Debug, Default)]
struct Reader<'h> {
    received: Vec<(&'h Change, &'h Call)>,
    /// The responses with `resync`.
    gaps: Vec<&'h Call>,
}

/// A grant, release or write that a change reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Fact<'h> {
    Granted { lock: &'h str, token: u64 },
    Released { lock: &'h str, token: u64 },
    Written { key: &'h str, revision: u64 },
}

fn readers(history: &History) -> BTreeMap<u32, Reader<'_>> {
    let mut readers: BTreeMap<u32, Reader> = BTreeMap::new();
    let is_over_database = history.database().is_some();
    let mut first_cursors = HashMap::new();
    for call in &history.calls {
        if let (Operation::ReadChanges { after }, Answer::Changes { changes, resync, .. }) =
            (&call.operation, &call.answer)
        {
            let reader = readers.entry(call.client).or_default();
            let has_restarted = *resync || !reader.gaps.is_empty();
            for change in changes {
                // Changes that were written together share a cursor, and a read from that cursor can return them again.
                let may_repeat =
                    match first_cursors.entry((call.client, change.revision, &change.subject)) {
                        Entry::Occupied(first) => *first.get() == after || has_restarted,
                        Entry::Vacant(first) => {
                            first.insert(&change.cursor);
                            false
                        }
                    };
                if !(is_over_database && may_repeat) {
                    reader.received.push((change, call));
                }
            }
            reader.gaps.extend(resync.then_some(call));
        }
    }
    readers
}

/// Returns the changes of the reader that received the most without a `resync`; none if every reader got one.
pub(super) fn changes(history: &History) -> Vec<&Change> {
    changes_with_responses(history).into_iter().map(|(change, _)| change).collect()
}

/// Returns the same changes, with the response that contained each.
pub(super) fn changes_with_responses(history: &History) -> Vec<(&Change, &Call)> {
    let whole = readers(history).into_values().filter(|reader| reader.gaps.is_empty());
    whole.max_by_key(|reader| reader.received.len()).unwrap_or_default().received
}

/// Returns the changes of the reader that received the most, even if some are missing.
pub(super) fn most_changes(history: &History) -> Vec<&Change> {
    let best = readers(history).into_values().max_by_key(|reader| reader.received.len());
    best.unwrap_or_default().received.into_iter().map(|(change, _)| change).collect()
}

/// Whether every reader got `resync`, although the storage could have avoided that. Then it is unknown whether the feed was
/// complete.
pub(super) fn all_have_gaps(history: &History) -> bool {
    !history.database().is_some_and(|limits| limits.restart_is_failover)
        && readers(history).values().all(|reader| !reader.gaps.is_empty())
}

/// Returns all violations that the feed shows.
pub(super) fn violations(history: &History, grants: &Grants) -> Vec<Violation> {
    let acknowledged = acknowledged(grants);
    let denied = denied(grants, history.database().is_some());
    let mut violations = Vec::new();
    for reader in readers(history).values() {
        violations.extend(match history.database() {
            Some(_) => in_order_of_subjects(reader),
            None => in_order(reader),
        });
        violations.extend(nothing_denied(reader, &denied));
        if reader.gaps.is_empty() {
            violations.extend(everything(reader, &acknowledged));
        }
    }
    violations.extend(agreement(history));
    violations
}

/// G7: no change comes twice, and each has a higher position than the one before.
fn in_order(reader: &Reader) -> Vec<Violation> {
    // After a `resync` the reader starts again, so it may receive known changes.
    let between = |pair: &[(&Change, &Call)]| {
        reader.gaps.iter().any(|gap| gap.sent >= pair[0].1.sent && gap.sent < pair[1].1.sent)
    };
    let steps = reader
        .received
        .windows(2)
        .filter(|pair| position(&pair[0].0.cursor) >= position(&pair[1].0.cursor));
    let steps = steps.filter(|pair| !between(pair));
    let what = |pair: &[(&Change, &Call)]| {
        format!("change {} came after {}", pair[1].0.cursor, pair[0].0.cursor)
    };
    steps.map(|pair| Violation::new("G7", what(pair), &[pair[0].1, pair[1].1])).collect()
}

/// G7 over a database: each change of a lock or row has a higher revision than the one before.
fn in_order_of_subjects(reader: &Reader) -> Vec<Violation> {
    let mut latest: HashMap<&str, (&Change, &Call)> = HashMap::new();
    let mut violations = Vec::new();
    for &(change, call) in &reader.received {
        if let Some((before, response)) = latest.insert(change.subject.name(), (change, call))
            && before.revision >= change.revision
        {
            let what = format!("{change:?} came after {before:?}");
            violations.push(Violation::new("G7", what, &[response, call]));
        }
    }
    violations
}

/// The position in the feed; a cursor is `epoch-number`.
pub(super) fn position(cursor: &str) -> Option<(u64, u64)> {
    let (epoch, number) = cursor.split_once('-')?;
    Some((epoch.parse().ok()?, number.parse().ok()?))
}

/// G7: all readers receive the same changes. Over a database, a cursor depends on what its reader has read before.
fn agreement(history: &History) -> Vec<Violation> {
    let place_of = |change: &Change| match history.database() {
        Some(_) => format!("revision {} of {}", change.revision, change.subject.name()),
        None => change.cursor.clone(),
    };
    let mut known: HashMap<String, (&Change, &Call)> = HashMap::new();
    let mut violations = Vec::new();
    for (change, call) in readers(history).into_values().flat_map(|reader| reader.received) {
        let (before, response) = *known.entry(place_of(change)).or_insert((change, call));
        if without_cursor(before) != without_cursor(change) {
            let what =
                format!("two changes are at {}: {before:?} and {change:?}", place_of(change));
            violations.push(Violation::new("G7", what, &[response, call]));
        }
    }
    violations
}

fn without_cursor(change: &Change) -> Change {
    Change { cursor: String::new(), ..change.clone() }
}

/// G7 and G4: everything that was acknowledged is in the feed.
fn everything(reader: &Reader, acknowledged: &[(Fact, &Call)]) -> Vec<Violation> {
    let received: HashSet<Fact> =
        reader.received.iter().filter_map(|(change, _)| fact(change)).collect();
    let missing = acknowledged.iter().filter(|(fact, _)| !received.contains(fact));
    missing
        .map(|(fact, call)| {
            Violation::new(
                "G7",
                format!("{fact:?} was acknowledged but is not in the feed"),
                &[call],
            )
        })
        .collect()
}

fn fact(change: &Change) -> Option<Fact<'_>> {
    match &change.subject {
        Subject::Lock { name: lock, token: Some(token), .. } => match change.action.as_str() {
            "granted" => Some(Fact::Granted { lock, token: *token }),
            "released" => Some(Fact::Released { lock, token: *token }),
            _ => None,
        },
        Subject::Lock { .. } => None,
        Subject::Row { key, .. } => Some(Fact::Written { key, revision: change.revision }),
    }
}

fn acknowledged<'h>(grants: &Grants<'h>) -> Vec<(Fact<'h>, &'h Call)> {
    let facts = grants.calls.iter().filter_map(|call| {
        let fact = match (&call.operation, &call.answer) {
            (Operation::Acquire { lock, .. }, Answer::Granted { token, .. }) => {
                Fact::Granted { lock, token: *token }
            }
            (Operation::Release { lock, token }, Answer::Done { released: true }) => {
                Fact::Released { lock, token: *token }
            }
            (Operation::Write { key, .. }, Answer::Written { revision }) => {
                Fact::Written { key, revision: *revision }
            }
            _ => return None,
        };
        Some((fact, *call))
    });
    let delivered = grants.calls.iter().flat_map(|call| {
        let grants = call.delivered().iter();
        grants.map(|grant| (Fact::Granted { lock: &grant.lock, token: grant.token }, *call))
    });
    facts.chain(delivered).collect()
}

/// Requests of which every attempt was rejected as not executed.
fn denied<'h>(grants: &Grants<'h>, is_over_database: bool) -> HashMap<&'h str, &'h Call> {
    let mut happened = BTreeSet::new();
    let mut denied = HashMap::new();
    for call in &grants.calls {
        let (Operation::Acquire { request, .. } | Operation::Write { request, .. }) =
            &call.operation
        else {
            continue;
        };
        let no = match &call.answer {
            Answer::Unavailable { .. } | Answer::Unsent => true,
            // Another server may have granted the lock, and ended that grant before this server has noticed it.
            Answer::Refused { code } if is_over_database && code == "timed_out" => false,
            // This code means that the request was executed before.
            Answer::Refused { code } => code != "request_finished",
            _ => false,
        };
        if no {
            denied.insert(request.as_str(), *call);
        } else {
            happened.insert(request.as_str());
        }
    }
    denied.retain(|request, _| !happened.contains(request));
    denied
}

/// G10: nothing that was rejected as not executed is in the feed.
fn nothing_denied(reader: &Reader, denied: &HashMap<&str, &Call>) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (change, response) in &reader.received {
        let request = match &change.subject {
            Subject::Lock { note: Some(note), .. } if change.action == "granted" => note,
            Subject::Row { value: Some(value), .. } => &value.by,
            _ => continue,
        };
        if let Some(call) = denied.get(request.as_str()) {
            let what = format!("request {request} was rejected but executed: {change:?}");
            violations.push(Violation::new("G10", what, &[call, response]));
        }
    }
    violations
}
