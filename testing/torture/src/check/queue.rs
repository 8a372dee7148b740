//! Checks the order of waiters: G5.

use std::collections::{HashMap, HashSet};
use std::ptr;

use super::Violation;
use super::feed::{changes, changes_with_responses};
use super::grants::{Grant, Grants, Request};
use crate::history::{Answer, Call, Change, History, Moment, Operation, Route, Span, Subject};

/// A disconnected waiter keeps its position for ten seconds. One second less, because the clocks of client and server
/// differ.
const POSITION_KEPT: Span = Span::seconds(9);
/// A waiter in a session can be passed two seconds after its client has disconnected; less a margin for the clocks.
const PASSED_AFTER: Span = Span::millis(1_900);
/// How long the first waiter may take without a fault, with some time for a busy machine.
const SERVED_MAX: Span = Span::millis(15_500);

/// A request that was queued and then granted, without ever losing its position.
struct Waiter<'h> {
    token: u64,
    response: &'h Call,
    granted: &'h Call,
}

/// G5: a request that was queued before another one was sent is granted first. So is an earlier entry of one request to a
/// session's `acquire`.
pub(super) fn places(history: &History, grants: &Grants) -> Vec<Violation> {
    let is_over_database = history.database().is_some();
    let disconnects = first_disconnects(grants);
    let mut violations = Vec::new();
    for (lock, of_lock) in &grants.locks {
        let waiters = of_lock.iter().filter_map(|(token, grant)| {
            let request = grants.requests.get(grant.request)?;
            match &request.attempts[0].operation {
                // Others can pass it as soon as its client disconnects, which a paused server can notice much later.
                Operation::Acquire { session: Some(session), .. } if is_over_database => {
                    let disconnect = disconnects.get(session.as_str());
                    patient(request).filter(|it| disconnect.is_none_or(|at| *at > it.granted.ended))
                }
                Operation::Acquire { route: Route::Session, .. } => brief(request, *token, grant),
                _ => patient(request),
            }
        });
        for waiter in waiters {
            let is_later = |grant: &&Grant| {
                let request = grants.requests.get(grant.request);
                request.map(|request| request.attempts[0]).is_some_and(|first| {
                    first.sent > waiter.response.ended
                        || !is_over_database && is_later_entry(first, waiter.response)
                })
            };
            // Tokens rise in the order of grants.
            for grant in of_lock.range(..waiter.token).map(|(_, grant)| grant).filter(is_later) {
                let what =
                    format!("{lock}: {} passed {} in the queue", grant.request, waiter.token);
                let calls = [waiter.response, waiter.granted, grant.response];
                violations.push(Violation::new("G5", what, &calls));
            }
        }
    }
    violations
}

/// Whether both calls are entries of one request, in this order. Over a database, those can change places.
fn is_later_entry(later: &Call, earlier: &Call) -> bool {
    let is_same_request = (later.client, later.sent) == (earlier.client, earlier.sent);
    // Both are elements of `History::calls`, which has the entries of a request in their order.
    is_same_request && ptr::from_ref(later) > ptr::from_ref(earlier)
}

/// For each session, when it sent its first wait or acquire that got no regular response.
fn first_disconnects<'h>(grants: &Grants<'h>) -> HashMap<&'h str, Moment> {
    let mut disconnects = HashMap::new();
    for call in &grants.calls {
        if let Operation::Wait { session, .. } | Operation::Acquire { session: Some(session), .. } =
            &call.operation
            && matches!(call.answer, Answer::Unknown { .. } | Answer::Unavailable { .. })
        {
            disconnects.entry(session.as_str()).or_insert(call.sent);
        }
    }
    disconnects
}

/// G5: when a grant ends, the first waiter gets the lock at once. Except that a waiter in a session keeps its position for
/// two seconds while its client is disconnected, and the lock stays free. The feed does not show that, so queues with
/// such waiters are not checked. Nor are those with a waiter that needs several permits, or whose position may have expired.
pub(super) fn wake_ups(history: &History, grants: &Grants) -> Vec<Violation> {
    let mut unchecked = unchecked_waiters(history);
    unchecked.extend(possibly_expired_waiters(history, grants));
    let mut queues: HashMap<&str, Vec<&str>> = HashMap::new();
    let mut ended: HashMap<&str, &Change> = HashMap::new();
    let mut violations = Vec::new();
    for change in changes(history) {
        let Subject::Lock { name, note, .. } = &change.subject else { continue };
        let (queue, note) = (queues.entry(name).or_default(), note.as_deref().unwrap_or_default());
        // A session gives up all its permits before the next grant.
        let is_next = |end: &Change| {
            change.action == "granted" || [&end.action, &change.action] == ["session_ended"; 2]
        };
        if let Some(end) = ended.remove(name.as_str()).filter(|end| !is_next(end)) {
            let what =
                format!("{name} was free and {queue:?} waited, after {end:?} and until {change:?}");
            violations.push(Violation::new("G5", what, &[]));
        }
        match change.action.as_str() {
            "queued" => queue.push(note),
            "granted" | "left" => queue.retain(|waiter| *waiter != note),
            "released" | "expired" | "session_ended"
                if !queue.is_empty() && !queue.iter().any(|waiter| unchecked.contains(waiter)) =>
            {
                ended.insert(name, change);
            }
            _ => {}
        }
    }
    violations
}

fn unchecked_waiters(history: &History) -> HashSet<&str> {
    let mut requests = HashSet::new();
    for call in &history.calls {
        if let Operation::Acquire { request, session, weight, .. } = &call.operation
            && (session.is_some() || *weight > 1)
        {
            requests.insert(request.as_str());
        }
    }
    requests
}

/// Waiters that left so long after their first attempt that their position may have expired. After an outage, a grant and a
/// position can expire in the same step, and that waiter does not get the lock.
fn possibly_expired_waiters<'h>(history: &'h History, grants: &Grants) -> HashSet<&'h str> {
    let mut requests = HashSet::new();
    for (change, response) in changes_with_responses(history) {
        if let Subject::Lock { note: Some(note), .. } = &change.subject
            && change.action == "left"
            && let Some(request) = grants.requests.get(note.as_str())
            && response.ended - request.attempts[0].sent > POSITION_KEPT
        {
            requests.insert(note.as_str());
        }
    }
    requests
}

/// A waiter of a session's wait that was granted before it could be passed. Clients do not see when it is absent.
fn brief<'h>(request: &Request<'h>, token: u64, grant: &Grant<'h>) -> Option<Waiter<'h>> {
    let response = request.attempts.iter().find(|call| call.answer == Answer::Waiting)?;
    let is_brief = grant.response.ended - request.attempts[0].sent < PASSED_AFTER;
    is_brief.then_some(Waiter { token, response, granted: grant.response })
}

fn patient<'h>(request: &Request<'h>) -> Option<Waiter<'h>> {
    let mut contact: Option<&Call> = None;
    let mut response = None;
    for call in &request.attempts {
        if !matches!(call.answer, Answer::Waiting | Answer::Granted { .. }) {
            continue;
        }
        // The longest time for which the client may have been disconnected.
        if contact.is_some_and(|before| call.ended - before.sent > POSITION_KEPT) {
            return None;
        }
        contact = Some(call);
        match call.answer {
            Answer::Granted { token, .. } => {
                return response.map(|response| Waiter { token, response, granted: call });
            }
            _ => response = response.or(Some(*call)),
        }
    }
    None
}

/// G5: after the last fault, every request is served.
pub(super) fn served_in_the_end(grants: &Grants) -> Vec<Violation> {
    let Some(calm) = grants.calm else { return Vec::new() };
    let late = grants.requests.iter().filter(|(_, request)| !is_served(request, calm));
    late.map(|(name, request)| {
        let what = format!("request {name} was not served although there was no fault");
        Violation::new("G5", what, &request.attempts)
    })
    .collect()
}

fn is_served(request: &Request, calm: Moment) -> bool {
    let first = request.attempts[0];
    let Operation::Acquire { wait, .. } = first.operation else { return true };
    if first.sent < calm || wait < Span::seconds(15) {
        return true;
    }
    let granted =
        request.attempts.iter().find(|call| matches!(call.answer, Answer::Granted { .. }));
    granted.is_some_and(|call| call.ended - first.sent <= SERVED_MAX)
}
