//! Collects the spans of one lock from its changes, its present state and its history.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_api::{Lane, LaneAction, Span, SpanKind};
use tenure_core::{
    Action, LockChange, LockName, LockView, Owner, SessionId, Token, WallTime, limits,
};

use super::span::{self, Range};

/// From this number of spans on, short ones are merged.
const UNMERGED_SPANS_MAX: usize = 100;
/// A span or a gap is short if this many fit into the range.
const SHORT_SPANS_IN_RANGE: u32 = 300;
/// Spans of one lane. Spans that have not ended have as much room again.
const SPANS_MAX: usize = 700;
const ACTIONS_MAX: usize = 100;

pub(super) struct LaneBuilder {
    lane: Lane,
    /// Its history keeps only the grants whose end was not among the changes.
    lock: LockView,
    read_at: WallTime,
    range: Range,
    /// The start and the outer lock of grants that have not ended. The length of a grant leaves out the time in which no
    /// node led, and the outer lock can end first.
    begun: BTreeMap<Token, (WallTime, Option<LockName>)>,
    /// The starts of each client's waits that have not ended. The length of a wait leaves out the same time.
    queued: BTreeMap<(Option<SessionId>, Option<Owner>), QueuedWaits>,
    /// Shorter spans and gaps are merged. It grows when the lane is full.
    short: Duration,
    /// The index of the last short grant, and of the last short wait.
    last_short: [Option<usize>; 2],
}

/// Changes do not tell the requests of one client apart, so its start is known only while it has had a single one.
struct QueuedWaits {
    count: usize,
    start: Option<WallTime>,
}

impl LaneBuilder {
    pub(super) fn new(lock: LockView, read_at: WallTime, range: Range) -> Self {
        let (name, purpose) = (lock.name.clone(), lock.purpose.map(Into::into));
        let lane = Lane::builder()
            .name(name)
            .purpose(purpose)
            .spans(Vec::new())
            .actions(Vec::new())
            .truncated(false)
            .build();
        let (begun, queued) = Default::default();
        let short = range.length() / SHORT_SPANS_IN_RANGE;
        LaneBuilder { lane, lock, read_at, range, begun, queued, short, last_short: [None; 2] }
    }

    pub(super) fn add_change(&mut self, change: LockChange) {
        // It may end a grant or a wait that the view still has.
        let is_busy = !self.lock.holders.is_empty() || !self.lock.queue.is_empty();
        let Some(at) = change.at.filter(|_| !is_busy || change.revision <= self.lock.revision)
        else {
            return;
        };
        match (change.action, change.token) {
            (Action::Recalled | Action::Opened | Action::Resized, _) => self.add_action(at, change),
            (Action::Queued, None) => self.begin_wait(at, change),
            (action, token) => {
                if let Some(token) = token.filter(|_| action == Action::Granted) {
                    self.begin_grant(token, at, change.under.clone());
                }
                let ends_wait = matches!(action, Action::Granted | Action::Left);
                let queued_at = ends_wait.then(|| self.end_wait(change.session, &change.owner));
                if let Some(mut span) = span::ended_by(change) {
                    span.start = queued_at.flatten().map_or(span.start, Into::into).min(span.start);
                    self.end_span(span);
                }
            }
        }
    }

    fn add_action(&mut self, at: WallTime, change: LockChange) {
        if !self.range.reaches(at) {
            return;
        }
        if self.lane.actions.len() == ACTIONS_MAX {
            self.lane.actions.remove(0);
            self.lane.truncated = true;
        }
        let LockChange { action, by, reason, .. } = change;
        self.lane.actions.push(
            LaneAction::builder().at(at.into()).action(action.into()).by(by).reason(reason).build(),
        );
    }

    fn begin_grant(&mut self, token: Token, at: WallTime, under: Option<LockName>) {
        self.begun.insert(token, (at, under));
        if self.begun.len() > limits::PAGE_MAX {
            self.begun.pop_first();
        }
    }

    fn begin_wait(&mut self, at: WallTime, change: LockChange) {
        self.queued
            .entry((change.session, change.owner))
            .and_modify(|waits| *waits = QueuedWaits { count: waits.count + 1, start: None })
            .or_insert(QueuedWaits { count: 1, start: Some(at) });
        if self.queued.len() > limits::PAGE_MAX {
            self.queued.pop_first();
        }
    }

    /// Returns the time at which the client has joined the queue.
    fn end_wait(&mut self, session: Option<SessionId>, owner: &Option<Owner>) -> Option<WallTime> {
        let client = (session, owner.clone());
        let waits = self.queued.get_mut(&client)?;
        waits.count -= 1;
        if waits.count == 0 { self.queued.remove(&client)?.start } else { None }
    }

    fn end_span(&mut self, mut span: Span) {
        if span.kind == SpanKind::Grant {
            self.lock.history.retain(|past| past.token != span.token);
            self.correct_start(&mut span);
        }
        self.add_span(span);
    }

    fn correct_start(&mut self, grant: &mut Span) {
        if let Some((start, under)) = grant.token.and_then(|token| self.begun.remove(&token)) {
            grant.start = start.into();
            grant.under = grant.under.take().or(under);
        }
    }

    fn add_span(&mut self, span: Span) {
        if !self.range.overlaps(&span) {
            return;
        }
        if span.end.is_some() && self.lane.spans.len() >= SPANS_MAX {
            self.make_room();
        }
        if self.lane.spans.len() < 2 * SPANS_MAX {
            self.push_span(span);
        } else {
            self.lane.truncated = true;
        }
    }

    /// Merges more coarsely. Incidents are never merged, so the oldest spans may have to go.
    fn make_room(&mut self) {
        const KEPT_MAX: usize = SPANS_MAX * 3 / 4;
        while self.lane.spans.len() > KEPT_MAX && self.short < self.range.length() {
            (self.short, self.last_short) = (self.short * 2, [None; 2]);
            std::mem::take(&mut self.lane.spans).into_iter().for_each(|span| self.push_span(span));
        }
        if self.lane.spans.len() > KEPT_MAX {
            self.lane.spans.sort_by_key(|span| (span::is_incident(span), span.end));
            self.lane.spans.drain(..self.lane.spans.len() - KEPT_MAX);
            (self.lane.truncated, self.last_short) = (true, [None; 2]);
        }
    }

    fn push_span(&mut self, span: Span) {
        let is_short =
            span.count.is_some() || !span::is_incident(&span) && span::length(&span) < self.short;
        if is_short && self.merge(&span) {
            return;
        }
        if is_short {
            self.last_short[usize::from(span.kind == SpanKind::Wait)] = Some(self.lane.spans.len());
        }
        self.lane.spans.push(span);
    }

    /// Extends the last short span of the same kind, if the lane is crowded and the gap is short.
    fn merge(&mut self, span: &Span) -> bool {
        let is_crowded = self.lane.spans.len() >= UNMERGED_SPANS_MAX;
        let last = self.last_short[usize::from(span.kind == SpanKind::Wait)].filter(|_| is_crowded);
        let Some(last) = last.map(|index| &mut self.lane.spans[index]) else { return false };
        let (Some(last_end), Some(end)) = (last.end, span.end) else { return false };
        let gap = span.start.0.since(last_end.0).max(last.start.0.since(end.0));
        if gap >= self.short {
            return false;
        }
        let mut merged =
            span::bare(span.kind, last.start.min(span.start).0, Some(last_end.max(end).0));
        merged.count = Some(last.count.unwrap_or(1) + span.count.unwrap_or(1));
        *last = merged;
        true
    }

    /// `None`: nothing happened in the range.
    pub(super) fn finish(mut self) -> Option<Lane> {
        let history = std::mem::take(&mut self.lock.history);
        let mut spans = Vec::from_iter(history.into_iter().rev().flat_map(span::of_history));
        // A wait whose grant is among the changes has been added with it.
        let is_begun =
            |span: &Span| span.token.is_some_and(|token| self.begun.contains_key(&token));
        spans.retain(|span| span.kind == SpanKind::Grant || !is_begun(span));
        spans.extend(span::grants(&self.lock, self.read_at));
        for mut wait in Vec::from_iter(span::waits(&self.lock, self.read_at)) {
            let queued_at = self.end_wait(wait.session, &wait.owner);
            wait.start = queued_at.map_or(wait.start, Into::into).min(wait.start);
            spans.push(wait);
        }
        for mut span in spans {
            self.correct_start(&mut span);
            self.add_span(span);
        }
        self.lane.truncated |= self.lock.queue_length > self.lock.queue.len();
        self.lane.spans.sort_by_key(|span| span.start);
        Some(self.lane).filter(|lane| !lane.spans.is_empty() || !lane.actions.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use tenure_api::ActionName;
    use tenure_core::{Acquire, Batch, Change, Command, Machine, Revision, Time};

    use super::*;

    const HOUR: Range = Range { from: WallTime(0), to: WallTime(3_600_000), is_live: false };

    fn name() -> LockName {
        LockName::new("a").unwrap()
    }

    /// A machine whose lock is granted at 1 s and expires at 3 s. Its clock misses 10 s in between.
    fn expired() -> (Machine, Vec<Change>) {
        let acquire = Command::Acquire(Box::new(Acquire::exclusive("a", Duration::from_secs(2))));
        let batch = |seconds: u64, wall, commands| Batch {
            now: Time::from_micros(seconds * 1_000_000),
            wall: WallTime(wall),
            commands,
        };
        let mut machine = Machine::new();
        let mut changes = machine.apply(&batch(1, 1_000, vec![acquire])).changes;
        changes.extend(machine.apply(&batch(3, 13_000, vec![])).changes);
        (machine, changes)
    }

    fn times(lock: LockView, changes: &[Change]) -> Vec<(u64, Option<u64>)> {
        let mut builder = LaneBuilder::new(lock, WallTime(20_000), HOUR);
        for change in changes {
            let Change::Lock(change) = change else { unreachable!() };
            builder.add_change(change.clone());
        }
        let spans = builder.finish().unwrap().spans;
        spans.iter().map(|span| (span.start.0.0, span.end.map(|end| end.0.0))).collect()
    }

    #[test]
    fn grant_appears_once_from_changes_or_history() {
        let (machine, changes) = expired();
        assert_eq!(times(machine.lock(&name()), &changes), [(1_000, Some(13_000))]);
        assert_eq!(times(machine.lock(&name()), &changes[..1]), [(1_000, Some(13_000))]);
        assert_eq!(times(machine.lock(&name()), &[]), [(11_000, Some(13_000))]);
    }

    #[test]
    fn grant_that_ended_after_the_view_was_read_is_still_open() {
        let acquire = Command::Acquire(Box::new(Acquire::exclusive("a", Duration::from_secs(2))));
        let mut machine = Machine::new();
        machine.apply(&Batch::at(Time::ZERO, vec![acquire]));
        assert_eq!(times(machine.lock(&name()), &expired().1), [(1_000, None)]);
    }

    #[test]
    fn live_range_has_a_grant_whose_time_is_after_its_end() {
        let (machine, changes) = expired();
        let has_lane = |is_live| {
            let range = Range { to: WallTime(999), is_live, ..HOUR };
            let mut builder = LaneBuilder::new(machine.lock(&name()), range.to, range);
            let Change::Lock(granted) = &changes[0] else { unreachable!() };
            builder.add_change(granted.clone());
            builder.finish().is_some()
        };
        assert_eq!([true, false].map(has_lane), [true, false]);
    }

    fn lane_of(changes: impl IntoIterator<Item = (Action, u64, u64)>) -> Lane {
        let mut builder = LaneBuilder::new(Machine::new().lock(&name()), HOUR.to, HOUR);
        for (action, at, seconds) in changes {
            let (at, micros) = (Some(WallTime(at)), seconds * 1_000_000);
            let change = LockChange::new(Revision(1), name(), action);
            builder.add_change(LockChange { at, micros, ..change });
        }
        builder.finish().unwrap()
    }

    #[test]
    fn wait_includes_the_time_without_a_server() {
        for end in [Action::Granted, Action::Left] {
            let lane = lane_of([(Action::Queued, 24_900, 0), (end, 41_000, 3)]);
            assert_eq!(lane.spans[0].start.0, WallTime(24_900));
        }
    }

    #[test]
    fn full_lane_keeps_its_newest_part() {
        let busy = |action| lane_of((1..=7_200).map(|number| (action, number * 500, 20)));
        let end = |lane: &Lane| lane.spans.iter().filter_map(|span| span.end).max().unwrap().0;
        let (waits, losses) = (busy(Action::Granted), busy(Action::Expired));
        assert_eq!((end(&waits), waits.truncated), (HOUR.to, false));
        assert_eq!(waits.spans.iter().map(|span| span.count.unwrap_or(1)).sum::<u64>(), 7_200);
        assert_eq!((end(&losses), losses.truncated), (HOUR.to, true));
        assert!(losses.spans.len() <= SPANS_MAX);
    }

    #[test]
    fn short_grants_are_merged_and_incidents_are_not() {
        let mut builder = LaneBuilder::new(Machine::new().lock(&name()), HOUR.to, HOUR);
        for number in 0..100_000 {
            let action = if number == 77_777 { Action::Expired } else { Action::Released };
            let change = LockChange::new(Revision(number), name(), action);
            builder.add_change(LockChange { at: Some(WallTime(number * 30)), ..change });
        }
        let lane = builder.finish().unwrap();
        assert_eq!((lane.spans.len(), lane.truncated), (UNMERGED_SPANS_MAX + 1, false));
        assert_eq!(lane.spans.iter().map(|span| span.count.unwrap_or(1)).sum::<u64>(), 100_000);
        assert!(lane.spans.iter().any(|span| span.ended == Some(ActionName::Expired)));
    }
}
