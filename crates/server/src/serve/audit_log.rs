//! Logs what happens to locks: actions of operators, expired grants, ended sessions, and long waits with the previous
//! holder.

use std::collections::HashMap;
use std::time::Duration;

use tenure_api::{Run, SessionEndName};
use tenure_core::{Action, Change, LockChange, LockName, RunEnd, SessionEnd, SessionId};
use tokio::sync::mpsc;

/// Events that wait to be logged; further ones are dropped and counted.
pub(super) const QUEUE_MAX: usize = 1024;

/// An event to log.
#[derive(Debug, PartialEq)]
pub(super) enum AuditEvent {
    /// A grant was broken or expired, or a lock was recalled, resized or opened.
    Lock(&'static str, Box<LockChange>),
    /// A grant after a long wait, and the end of the lock's previous grant.
    SlowWait(Box<LockChange>, Option<Box<LockChange>>),
    /// A request waited, and left without the lock.
    GaveUp(Box<LockChange>),
    /// A run of a job ended without success.
    JobFailed(Box<LockChange>, Run),
    /// A session ended, but not by its client.
    Session(SessionId, SessionEnd),
}

/// The events to log among these changes.
pub(super) fn events_of(changes: &[Change], slow: Duration) -> Vec<AuditEvent> {
    let mut events = Vec::new();
    let mut freed: HashMap<&LockName, &LockChange> = HashMap::new();
    for change in tenure_service::without_takeovers(changes) {
        let change = match change {
            Change::Lock(change) => change,
            Change::SessionEnded { id, reason, .. } => {
                // An unknown session ended before and was logged then.
                if !matches!(reason, SessionEnd::Closed | SessionEnd::Unknown) {
                    events.push(AuditEvent::Session(*id, reason.clone()));
                }
                continue;
            }
            Change::Row(_) => continue,
        };
        if let Some(event) = event(change.action) {
            events.push(AuditEvent::Lock(event, Box::new(change.clone())));
        }
        if let Some(end) = change.run_end().filter(|end| *end != RunEnd::Finished) {
            events.push(AuditEvent::JobFailed(Box::new(change.clone()), end.into()));
        }
        match change.action {
            Action::Released | Action::Expired | Action::SessionEnded | Action::Broken => {
                freed.insert(&change.name, change);
            }
            Action::Granted if change.is_of_pool() => {}
            Action::Granted
                if u128::from(change.micros) > slow.as_micros() && !change.is_standby() =>
            {
                let before = freed.get(&change.name).map(|before| Box::new((*before).clone()));
                events.push(AuditEvent::SlowWait(Box::new(change.clone()), before));
            }
            _ if tenure_service::has_given_up(change) => {
                events.push(AuditEvent::GaveUp(Box::new(change.clone())));
            }
            _ => {}
        }
    }
    events
}

fn event(action: Action) -> Option<&'static str> {
    Some(match action {
        Action::Expired => "lock_expired",
        Action::Broken => "lock_broken",
        Action::Recalled => "lock_recalled",
        Action::Resized => "lock_resized",
        Action::Opened => "lock_opened",
        _ => return None,
    })
}

/// Logs an operator's action at once, and queues any other event: the backend does not wait for thousands of expiries.
pub(super) fn submit(event: AuditEvent, queue: &mpsc::Sender<AuditEvent>) {
    let is_of_operator = match &event {
        AuditEvent::Lock(_, change) => change.action != Action::Expired,
        AuditEvent::Session(_, reason) => reason.force().is_some(),
        _ => false,
    };
    if is_of_operator {
        log_event(&event);
    } else if queue.try_send(event).is_err() {
        crate::logging::count_lost_line();
    }
}

/// Logs events as they arrive.
pub(super) async fn log_events(mut events: mpsc::Receiver<AuditEvent>) {
    while let Some(entry) = events.recv().await {
        log_event(&entry);
    }
}

/// Only the actions of operators may declare the field `by`: the log reserves room for such lines.
fn log_event(entry: &AuditEvent) {
    match entry {
        AuditEvent::Lock("lock_expired", change) => log_expiry(change),
        AuditEvent::Lock(event @ "lock_broken", change) => tracing::warn!(
            event,
            lock = change.name.as_str(),
            token = change.token.map(tenure_core::Token::get),
            owner = change.owner.as_ref().map(AsRef::<str>::as_ref),
            session = change.session.map(tracing::field::display),
            note = change.note.as_ref().map(AsRef::<str>::as_ref),
            by = change.by.as_ref().map(AsRef::<str>::as_ref),
            reason = change.reason.as_ref().map(AsRef::<str>::as_ref),
            held = seconds(change),
        ),
        AuditEvent::Lock(event, change) => tracing::info!(
            event,
            lock = change.name.as_str(),
            token = change.token.map(tenure_core::Token::get),
            by = change.by.as_ref().map(AsRef::<str>::as_ref),
            reason = change.reason.as_ref().map(AsRef::<str>::as_ref),
        ),
        AuditEvent::SlowWait(change, before) => tracing::warn!(
            event = "slow_wait",
            lock = change.name.as_str(),
            note = change.note.as_ref().map(AsRef::<str>::as_ref),
            waited = seconds(change),
            holder = before.as_ref().and_then(|b| b.note.as_ref()).map(AsRef::<str>::as_ref),
            held = before.as_deref().map(seconds),
        ),
        AuditEvent::GaveUp(change) => tracing::warn!(
            event = "wait_given_up",
            lock = change.name.as_str(),
            owner = change.owner.as_ref().map(AsRef::<str>::as_ref),
            note = change.note.as_ref().map(AsRef::<str>::as_ref),
            waited = seconds(change),
        ),
        AuditEvent::JobFailed(change, run) => log_failed_job(change, *run),
        AuditEvent::Session(id, end) => log_session_end(*id, end),
    }
}

fn log_expiry(change: &LockChange) {
    tracing::warn!(
        event = "lock_expired",
        lock = change.name.as_str(),
        token = change.token.map(tenure_core::Token::get),
        owner = change.owner.as_ref().map(AsRef::<str>::as_ref),
        session = change.session.map(tracing::field::display),
        note = change.note.as_ref().map(AsRef::<str>::as_ref),
        held = seconds(change),
    );
}

fn log_session_end(id: SessionId, end: &SessionEnd) {
    let reason = SessionEndName::from(end).as_str();
    match end.force().map(|force| (force.by.as_str(), force.reason.as_str())) {
        Some((by, why)) => tracing::info!(event = "session_ended", session = %id, reason, by, why),
        None => tracing::info!(event = "session_ended", session = %id, reason),
    }
}

fn log_failed_job(change: &LockChange, run: Run) {
    tracing::warn!(
        event = "job_failed",
        job = change.name.as_str(),
        outcome = run.outcome.as_str(),
        exit_status = run.exit_status,
        note = change.note.as_ref().map(AsRef::<str>::as_ref),
        held = seconds(change),
    );
}

fn seconds(change: &LockChange) -> f64 {
    Duration::from_micros(change.micros).as_secs_f64()
}

#[cfg(test)]
mod tests {
    use tenure_core::{Attributes, Purpose, Revision};

    use super::*;

    fn change(action: Action, lock: &str, micros: u64) -> Change {
        let name = LockName::new(lock).unwrap();
        Change::Lock(LockChange { micros, ..LockChange::new(Revision(1), name, action) })
    }

    #[test]
    fn a_slow_wait_includes_the_previous_holder() {
        let slow = Duration::from_secs(1);
        let changes = [
            change(Action::Released, "a", 5_000_000),
            change(Action::Granted, "a", 4_000_000),
            change(Action::Granted, "b", 900_000),
        ];
        let events = events_of(&changes, slow);
        let [AuditEvent::SlowWait(late, Some(before))] = &events[..] else { panic!("{events:?}") };
        assert_eq!((late.micros, before.micros), (4_000_000, 5_000_000));
    }

    #[test]
    fn the_wait_of_a_standby_is_not_slow_but_that_of_a_leader_is() {
        let Change::Lock(granted) = change(Action::Granted, "a", 4_000_000) else { unreachable!() };
        let logged = |has_other_lock| {
            let purpose = Some(Purpose::Election);
            let attributes =
                Some(Box::new(Attributes { purpose, has_other_lock, ..Attributes::default() }));
            let change = Change::Lock(LockChange { attributes, ..granted.clone() });
            events_of(&[change], Duration::ZERO).len()
        };
        assert_eq!((logged(false), logged(true)), (0, 1));
    }

    #[test]
    fn a_hand_over_does_not_repeat_a_slow_wait() {
        let changes =
            [Action::Granted, Action::HandedOver, Action::Granted].map(|it| change(it, "a", 9));
        let events = events_of(&changes, Duration::ZERO);
        assert!(matches!(events[..], [AuditEvent::SlowWait(..)]), "{events:?}");
    }

    #[test]
    fn a_request_that_gave_up_is_logged() {
        let events = events_of(&[change(Action::Left, "a", 8_000_000)], Duration::MAX);
        assert!(matches!(events[..], [AuditEvent::GaveUp(_)]), "{events:?}");
    }

    #[test]
    fn ordinary_changes_are_not_logged() {
        let closed = Change::SessionEnded {
            revision: Revision(2),
            id: SessionId(1),
            reason: SessionEnd::Closed,
        };
        let everyday = [Action::Granted, Action::Queued, Action::Left, Action::Released];
        let mut changes: Vec<Change> =
            everyday.into_iter().map(|action| change(action, "a", 10)).collect();
        changes.push(closed);
        assert_eq!(events_of(&changes, Duration::from_secs(1)), []);
        assert_eq!(events_of(&[change(Action::Broken, "a", 1)], Duration::from_secs(1)).len(), 1);
    }

    #[test]
    fn a_break_does_not_wait_behind_expiries() {
        let (queue, queued) = mpsc::channel(2);
        for event in events_of(
            &[Action::Expired, Action::Broken].map(|it| change(it, "a", 1)),
            Duration::MAX,
        ) {
            submit(event, &queue);
        }
        assert_eq!(queued.len(), 1);
    }

    #[test]
    fn actions_of_operators_are_logged() {
        let events = [Action::Broken, Action::Recalled, Action::Resized, Action::Opened];
        for action in events {
            let lines = events_of(&[change(action, "a", 0)], Duration::from_secs(1));
            assert!(matches!(lines[..], [AuditEvent::Lock(..)]), "{action:?}: {lines:?}");
        }
    }
}
