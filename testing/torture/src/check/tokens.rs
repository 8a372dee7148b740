//! Checks that no token repeats: G2. Porcupine finds that, too, but does not name it.

use std::collections::HashMap;

use super::Violation;
use crate::history::{Answer, Call, History, Operation, Subject};

/// Each token of a lock belongs to one request, wherever a response shows it.
pub(super) fn repetitions(history: &History) -> Vec<Violation> {
    let mut first: HashMap<(&str, u64), (&str, &Call)> = HashMap::new();
    let mut violations = Vec::new();
    // The responses to holders come first, because they prove the worst case.
    let of_holders = history.calls.iter().flat_map(|call| received(call).map(move |it| (it, call)));
    let of_others = history.calls.iter().flat_map(|call| observed(call).map(move |it| (it, call)));
    for ((lock, token, request), call) in of_holders.chain(of_others) {
        let (other, earlier) = *first.entry((lock, token)).or_insert((request, call));
        if other != request {
            let what = format!("{lock}: token {token} was granted to {other} and to {request}");
            violations.push(Violation::new("G2", what, &[earlier, call]));
            first.insert((lock, token), (request, call));
        }
    }
    violations
}

/// The lock, token and request of each grant that the caller has got.
fn received(call: &Call) -> impl Iterator<Item = (&str, u64, &str)> {
    let granted = match (&call.operation, &call.answer) {
        (Operation::Acquire { lock, request, .. }, Answer::Granted { token, .. }) => {
            Some((lock.as_str(), *token, request.as_str()))
        }
        _ => None,
    };
    let delivered = call.delivered().iter();
    delivered.map(|grant| (grant.lock.as_str(), grant.token, grant.request.as_str())).chain(granted)
}

/// The same for grants of others.
fn observed(call: &Call) -> impl Iterator<Item = (&str, u64, &str)> {
    let grants = match (&call.operation, &call.answer) {
        (Operation::Inspect { lock }, Answer::Holders { holders }) => {
            holders.iter().map(|it| (lock.as_str(), it.token, it.request.as_str())).collect()
        }
        (_, Answer::Changes { changes, .. }) => {
            let granted = changes.iter().filter(|change| change.action == "granted");
            let grants = granted.filter_map(|change| match &change.subject {
                Subject::Lock { name, token, note, .. } => {
                    Some((name.as_str(), (*token)?, note.as_deref()?))
                }
                Subject::Row { .. } => None,
            });
            grants.collect()
        }
        _ => Vec::new(),
    };
    grants.into_iter()
}
