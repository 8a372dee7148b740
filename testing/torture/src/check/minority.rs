//! Checks the responses of nodes that cannot reach a majority: G4 and G10.

use super::Violation;
use crate::history::{Answer, Event, History, Moment, Operation, Span};

/// Two election timeouts, after which a node rejects requests, and some time for a busy machine.
const REFUSED_WITHIN: Span = Span::millis(6_000);

/// Such a node must respond with 503 in time, and must not answer anything that needs a majority.
pub(super) fn answers(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (node, since, until) in alone(history) {
        let asked = history.calls.iter().filter(|call| call.node == node && call.sent >= since);
        for call in asked.filter(|call| needs_a_majority(&call.operation)) {
            if call.ended < until && is_yes(&call.answer) {
                let what = format!("node {node} was isolated from {since} to {until} and answered");
                violations.push(Violation::new("G4", what, &[call]));
            }
            if call.sent + REFUSED_WITHIN < until.min(call.ended) {
                let what = format!(
                    "node {node} was isolated from {since} to {until} and did not respond with 503 in time"
                );
                violations.push(Violation::new("G10", what, &[call]));
            }
        }
    }
    violations
}

/// Which node was isolated, from when until when.
fn alone(history: &History) -> Vec<(u64, Moment, Moment)> {
    let mut spans = Vec::new();
    for (place, noted) in history.events.iter().enumerate() {
        let Event::Isolated { node } = noted.event else { continue };
        let later = &history.events[place..];
        let together = later.iter().find(|later| later.event == Event::Reconnected { node });
        spans.extend(together.map(|together| (node, noted.at, together.at)));
    }
    spans
}

/// The feed and a session's wait only return what the node already knows.
fn needs_a_majority(operation: &Operation) -> bool {
    !matches!(operation, Operation::ReadChanges { .. } | Operation::Wait { .. })
}

fn is_yes(answer: &Answer) -> bool {
    !matches!(
        answer,
        Answer::Unavailable { .. }
            | Answer::Unknown { .. }
            | Answer::Unsent
            | Answer::Invalid { .. }
    )
}
