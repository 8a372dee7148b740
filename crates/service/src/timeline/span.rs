//! Makes spans of changes and of the view of a lock.

use std::time::Duration;

use tenure_api::{ActionName, RunOutcome, Span, SpanKind};
use tenure_core::{Action, HistoryEntry, HolderView, LockChange, LockView, WaiterView, WallTime};

/// The requested range of time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Range {
    pub(super) from: WallTime,
    pub(super) to: WallTime,
    /// Whether it ends at the present. What has happened can then have a time after `to`: times are rounded, and come
    /// from the clock of another node.
    pub(super) is_live: bool,
}

impl Range {
    pub(super) fn length(self) -> Duration {
        self.to.since(self.from)
    }

    pub(super) fn reaches(self, time: WallTime) -> bool {
        self.is_live || time <= self.to
    }

    pub(super) fn overlaps(self, span: &Span) -> bool {
        self.reaches(span.start.0) && span.end.is_none_or(|end| end.0 >= self.from)
    }
}

/// A span without a client.
pub(super) fn bare(kind: SpanKind, start: WallTime, end: Option<WallTime>) -> Span {
    Span::builder()
        .kind(kind)
        .start(start.into())
        .end(end.map(Into::into))
        .count(None)
        .token(None)
        .owner(None)
        .session(None)
        .note(None)
        .under(None)
        .ended(None)
        .by(None)
        .reason(None)
        .standby(false)
        .run(None)
        .build()
}

/// The grant or wait that a change ends.
pub(super) fn ended_by(change: LockChange) -> Option<Span> {
    let is_given_up = change.is_given_up();
    let is_interim = change.is_interim();
    let LockChange { action, token, owner, session, note, under, by, reason, micros, at, .. } =
        change;
    let kind = match action {
        _ if is_interim => return None,
        Action::Granted if micros > 0 => SpanKind::Wait,
        // An upgrade that is given up has a token, and the length of its grant.
        Action::Left if token.is_none() && is_given_up => SpanKind::Wait,
        Action::Released
        | Action::Expired
        | Action::SessionEnded
        | Action::Broken
        | Action::HandedOver => SpanKind::Grant,
        _ => return None,
    };
    let is_wait = kind == SpanKind::Wait;
    let attributes = change.attributes.map(|boxed| *boxed).unwrap_or_default();
    let run = attributes.run(action == Action::Released).filter(|_| !is_wait);
    let mut span = bare(kind, at?.before(Duration::from_micros(micros)), at);
    (span.token, span.owner, span.session) = (token, owner, session);
    (span.note, span.under) = (note, under);
    (span.ended, span.by, span.reason) = (Some(action.into()), by, reason);
    (span.standby, span.run) = (is_wait && attributes.is_standby(), run.map(Into::into));
    Some(span)
}

/// The grant of a history entry, and the wait before it.
pub(super) fn of_history(past: HistoryEntry) -> impl Iterator<Item = Span> {
    let (run, standby) = (past.run().map(Into::into), past.attributes.is_standby());
    let HistoryEntry { token, owner, note, waited, held, ended, at, by, why, .. } = past;
    let granted_at = at.before(held);
    let mut grant = bare(SpanKind::Grant, granted_at, Some(at));
    (grant.token, grant.owner, grant.note) = (token, Some(owner), note);
    let wait = (!waited.is_zero()).then(|| {
        let mut wait = grant.clone();
        (wait.start, wait.end) = (granted_at.before(waited).into(), Some(granted_at.into()));
        (wait.kind, wait.ended, wait.standby) =
            (SpanKind::Wait, Some(ActionName::Granted), standby);
        wait
    });
    (grant.ended, grant.by, grant.reason, grant.run) = (Some(ended.action().into()), by, why, run);
    wait.into_iter().chain([grant])
}

/// The grants that had not ended when a lock was read.
pub(super) fn grants(lock: &LockView, read_at: WallTime) -> impl Iterator<Item = Span> {
    lock.holders.iter().map(move |HolderView { holder, under, .. }| {
        let mut span = bare(SpanKind::Grant, read_at.before(holder.held_for), None);
        (span.owner, span.session) = (Some(holder.owner.clone()), holder.session);
        (span.token, span.note, span.under) =
            (Some(holder.token), holder.note.clone(), under.clone());
        span
    })
}

/// The waits that had not ended when a lock was read.
pub(super) fn waits(lock: &LockView, read_at: WallTime) -> impl Iterator<Item = Span> {
    lock.queue.iter().map(move |waiter: &WaiterView| {
        let mut span = bare(SpanKind::Wait, read_at.before(waiter.waited), None);
        (span.owner, span.session) = (Some(waiter.owner.clone()), waiter.session);
        (span.note, span.under) = (waiter.note.clone(), waiter.under.clone());
        span.standby = waiter.is_standby;
        span
    })
}

/// The length of a span that has ended.
pub(super) fn length(span: &Span) -> Duration {
    span.end.map_or(Duration::MAX, |end| end.0.since(span.start.0))
}

/// Whether a holder lost its lock, or a job did not finish.
pub(super) fn is_incident(span: &Span) -> bool {
    use ActionName::{Broken, Expired, SessionEnded};
    matches!(span.ended, Some(Broken | Expired | SessionEnded))
        || span.run.is_some_and(|run| run.outcome != RunOutcome::Finished)
}
