//! Checks that the wait of a session reports the end of each wait in a queue: G7.

use std::collections::{HashMap, HashSet};

use super::Violation;
use super::feed::{changes, position};
use super::grants::Grants;
use crate::history::{Answer, Change, History, Operation, Route, Subject, Updates};

/// G7: a wait whose cursor passes the change with which a waiter of its session left the queue names that waiter, or has
/// `resync`. Otherwise its caller would wait for ever.
pub(super) fn missing_updates(history: &History, grants: &Grants) -> Vec<Violation> {
    let ended = ended_waits(history, grants);
    let mut violations = Vec::new();
    for call in &history.calls {
        let (Operation::Wait { session, after }, Answer::Updates(updates)) =
            (&call.operation, &call.answer)
        else {
            continue;
        };
        for (request, change) in ended.get(session.as_str()).into_iter().flatten() {
            let at = position(&change.cursor);
            let is_passed = position(after) < at && at <= position(&updates.cursor);
            if is_passed && !is_reported(request, updates) {
                let what = format!("the wait of {session} does not report {change:?}");
                violations.push(Violation::new("G7", what, &[call]));
            }
        }
    }
    violations
}

fn is_reported(request: &str, updates: &Updates) -> bool {
    updates.resync
        || updates.granted.iter().any(|grant| grant.request == request)
        || updates.changed.iter().any(|changed| changed == request)
}

/// For each session, the requests of its route that have left a queue, each with that change.
fn ended_waits<'h>(
    history: &'h History,
    grants: &Grants<'h>,
) -> HashMap<&'h str, Vec<(&'h str, &'h Change)>> {
    let mut queued = HashSet::new();
    let mut ended: HashMap<_, Vec<_>> = HashMap::new();
    for change in changes(history) {
        let Subject::Lock { note: Some(request), .. } = &change.subject else { continue };
        let first = grants.requests.get(request.as_str()).map(|it| &it.attempts[0].operation);
        let Some(Operation::Acquire { session: Some(session), route: Route::Session, .. }) = first
        else {
            continue;
        };
        match change.action.as_str() {
            "queued" => drop(queued.insert(request)),
            "granted" | "left" if queued.remove(request) => {
                ended.entry(session.as_str()).or_default().push((request.as_str(), change));
            }
            _ => {}
        }
    }
    ended
}
