//! Checks that a lock which is busy at one server is served at another, too: G5 and G13.

use super::Violation;
use crate::history::{Answer, BUSY_LOCK, Call, History, Operation, Span};

/// A few slow commits, the longest pause between two polls of MySQL, and some time for a busy machine.
const PASSED_AFTER: Span = Span::millis(1_500);

/// Finds calls that a much later acquire has passed.
pub(super) fn starved_calls(history: &History) -> Vec<Violation> {
    let calls = Vec::from_iter(history.calls.iter().filter(|call| match &call.operation {
        Operation::Acquire { lock, .. }
        | Operation::Renew { lock, .. }
        | Operation::Release { lock, .. } => lock == BUSY_LOCK,
        _ => false,
    }));
    let violation = |call: &&Call| {
        let later = calls.iter().find(|later| {
            matches!(later.answer, Answer::Granted { .. })
                && later.sent > call.sent + PASSED_AFTER
                && later.ended < call.ended
        })?;
        let promise = if matches!(call.operation, Operation::Renew { .. }) { "G13" } else { "G5" };
        Some(Violation::new(promise, "a much later request has passed this one", &[call, later]))
    };
    calls
        .iter()
        .filter(|call| call.ended - call.sent > PASSED_AFTER)
        .filter_map(violation)
        .collect()
}
