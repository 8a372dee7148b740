//! Checks the guarantees of `docs/reference/guarantees.md` that are not about linearizability: queues, the feed and time limits.
//!
//! Pure functions of what the clients observed. They know the guarantees, but nothing about the implementation of the
//! server.

mod busy_lock;
mod feed;
mod grants;
mod minority;
mod queue;
mod rows;
mod service;
mod session_wait;
mod tokens;
mod violation;

use crate::history::{Answer, Call, Event, History, Operation, Span, Subject, TimedEvent};
use grants::Grants;
pub use violation::Violation;

/// Returns all violations in a history.
pub fn find_violations(history: &History) -> Vec<Violation> {
    let grants = Grants::of(history);
    let mut violations = tokens::repetitions(history);
    violations.extend(queue::places(history, &grants));
    violations.extend(queue::served_in_the_end(&grants));
    violations.extend(busy_lock::starved_calls(history));
    violations.extend(feed::violations(history, &grants));
    violations.extend(queue::wake_ups(history, &grants));
    if history.database().is_none() {
        // It must know which of two cursors is later.
        violations.extend(session_wait::missing_updates(history, &grants));
    }
    violations.extend(rows::updates(history));
    violations.extend(rows::numbers(history));
    violations.extend(rows::skipped_ids(history));
    violations.extend(service::failures(history));
    violations.extend(minority::answers(history));
    violations.extend(invalid_responses(history));
    violations
}

/// Finds responses that violate the API, and errors that the fault injection itself observed.
fn invalid_responses(history: &History) -> Vec<Violation> {
    let calls = history.calls.iter().filter(|call| matches!(call.answer, Answer::Invalid { .. }));
    let mut violations: Vec<Violation> =
        calls.map(|call| Violation::new("G11", "invalid response", &[call])).collect();
    for noted in &history.events {
        if let Event::Unexpected { promise, what } = &noted.event {
            violations.push(Violation::new(promise, format!("{}: {what}", noted.at), &[]));
        }
    }
    violations
}

/// Counts what happened in a history. One in which too little happened proves nothing.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Counts {
    /// Grants that clients received, per second without a fault.
    pub grants_per_second: f64,
    /// Changes of leader or term after the first leader.
    pub leaders: usize,
    /// Grants that expired.
    pub expired: usize,
    /// Grants to clients that had waited in a queue.
    pub contended: usize,
    /// Grants that the wait of a session delivered. Over a database, where it delivers none, the ends of waits that it reported.
    pub delivered: usize,
    /// Calls that were rejected with 503, or could not connect.
    pub refused: usize,
    /// Calls with an unknown outcome.
    pub unknown: usize,
    /// Proofs of faults that clients do not notice.
    pub effects: usize,
    /// Faults that holders had to outlast.
    pub covered: usize,
    /// Of the new locks that were requested while the disk was slow, the percentage that came within 7 s.
    pub served_percent: Option<usize>,
    /// Whether every reader of the feed got `resync`. Then it is unknown whether the feed was complete.
    pub unread: bool,
    /// For each killed node, the time until the first grant of a request that was sent after it.
    pub recoveries: Vec<Span>,
    /// For each frozen leader, the time until another node led.
    pub elections: Vec<Span>,
}

impl Counts {
    /// Counts the events of a history.
    pub fn of(history: &History) -> Self {
        // Clients abandon some waits of sessions on purpose, so those do not show that a fault had an effect.
        let is_wait = |call: &Call| matches!(call.operation, Operation::Wait { .. });
        let count = |is: fn(&Answer) -> bool| {
            history.calls.iter().filter(|call| !is_wait(call) && is(&call.answer)).count()
        };
        let changes = feed::most_changes(history);
        let ended = |word| changes.iter().filter(|change| change.action == word).count();
        let contended = changes.iter().filter(|change| {
            matches!(&change.subject, Subject::Lock { waited, .. } if waited.0 > 0)
                && change.action == "granted"
        });
        let events =
            |is: fn(&Event) -> bool| history.events.iter().filter(|noted| is(&noted.event)).count();
        let is_over_database = history.database().is_some();
        let delivered = |call: &Call| match &call.answer {
            Answer::Updates(updates) if is_over_database => updates.changed.len(),
            _ => call.delivered().len(),
        };
        Counts {
            grants_per_second: grants_per_second(history),
            leaders: events(|event| matches!(event, Event::Leader { .. })).saturating_sub(1),
            expired: ended("expired"),
            contended: contended.count(),
            delivered: history.calls.iter().map(delivered).sum(),
            refused: count(|a| matches!(a, Answer::Unavailable { .. } | Answer::Unsent)),
            unknown: count(|a| matches!(a, Answer::Unknown { .. })),
            effects: events(|event| matches!(event, Event::Effect { .. } | Event::SlowdownEnded)),
            covered: service::covered_faults(history),
            served_percent: service::served_percent(history),
            unread: feed::all_have_gaps(history),
            recoveries: recoveries(history),
            elections: elections(history),
        }
    }

    /// Returns why the history is void, if it is. `seconds` is how long the clients ran; `is_silent` means that clients
    /// are not expected to notice the fault.
    pub fn void(&self, seconds: u64, is_silent: bool) -> Option<String> {
        let expired_min = usize::try_from(seconds).unwrap_or(usize::MAX) / EXPIRED_EVERY;
        if self.unread {
            return Some("every reader got resync".to_owned());
        }
        if let Some(why) = self.too_few_grants() {
            return Some(why);
        }
        if self.expired < expired_min {
            return Some(format!("{} expired", self.expired));
        }
        if self.contended < expired_min {
            return Some(format!("{} contended", self.contended));
        }
        if self.delivered == 0 {
            return Some("no session's wait delivered a grant".to_owned());
        }
        let felt = if is_silent { 0 } else { self.leaders + self.refused + self.unknown };
        (felt + self.effects == 0).then(|| "the fault had no effect".to_owned())
    }

    pub(crate) fn too_few_grants(&self) -> Option<String> {
        let rate = self.grants_per_second;
        (rate < GRANTS_MIN).then(|| format!("{rate:.1} grants/s"))
    }
}

fn recoveries(history: &History) -> Vec<Span> {
    let kills = history.events.iter().filter(|noted| matches!(noted.event, Event::Killed { .. }));
    let next = |kill: &TimedEvent| {
        let later = history.calls.iter().filter(|call| call.sent > kill.at);
        let granted = later.filter(|call| matches!(call.answer, Answer::Granted { .. }));
        granted.map(|call| call.ended - kill.at).min()
    };
    kills.filter_map(next).collect()
}

fn elections(history: &History) -> Vec<Span> {
    let took = |noted: &TimedEvent| match noted.event {
        Event::Election { took } => Some(took),
        _ => None,
    };
    history.events.iter().filter_map(took).collect()
}

/// With fewer grants per second, a fault has little to break.
const GRANTS_MIN: f64 = 10.0;
/// In each interval of this many seconds, at least one grant must expire and one must be waited for.
const EXPIRED_EVERY: usize = 3;

fn grants_per_second(history: &History) -> f64 {
    let (mut ill, mut ill_since) = (Vec::new(), None);
    for noted in &history.events {
        match noted.event {
            Event::Fault { .. } => ill_since = Some(noted.at),
            Event::Healed => ill.extend(ill_since.take().map(|since| (since, noted.at))),
            _ => {}
        }
    }
    let end =
        history.events.iter().find(|noted| noted.event == Event::FaultsEnded).map(|noted| noted.at);
    let end = end.or(history.calls.last().map(|call| call.ended)).unwrap_or_default();
    let is_healthy = |call: &&Call| {
        call.ended < end && !ill.iter().any(|(since, until)| (*since..*until).contains(&call.ended))
    };
    let grants = history.calls.iter().filter(|call| matches!(call.answer, Answer::Granted { .. }));
    let lost: u64 = ill.iter().map(|(since, until)| (*until - *since).0).sum();
    let healthy = end.0.saturating_sub(lost).max(1);
    let delivered: usize =
        history.calls.iter().filter(is_healthy).map(|call| call.delivered().len()).sum();
    (grants.filter(is_healthy).count() + delivered) as f64 * 1e6 / healthy as f64
}
