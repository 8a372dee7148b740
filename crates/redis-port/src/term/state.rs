//! What a node knows of its term, and what it wants the roster to say. All of it is pure.

use std::ops::Range;
use std::time::Duration;

use tenure_core::SessionId;
use tenure_runtime::Moment;

use super::gate::Gate;
use super::roster::{Node, Roster};
use crate::Sentinel;

pub(super) const SESSION_TTL: Duration = Duration::from_secs(3);
/// For how long a node relies on a keep-alive, from when it sent it. After that, its clients may have turned to another node.
pub(super) const VALIDITY: Duration = Duration::from_secs(2);

pub(super) struct State {
    pub(super) id: u64,
    pub(super) term: u64,
    pub(super) gate: Gate,
    /// As it was last read or written.
    pub(super) roster: Roster,
    /// That of another node.
    pub(super) ended_session: Option<SessionId>,
    pub(super) is_leaving: bool,
    pub(super) is_ready: bool,
    sentinel: Option<Sentinel>,
    /// With the end of its validity.
    session: Option<(SessionId, Moment)>,
    /// The term lasts at least until the end of this time, and has been known to since its start. `None`: not yet.
    valid: Option<Range<Moment>>,
}

impl State {
    pub(super) fn new(id: u64, sentinel: Option<Sentinel>) -> Self {
        State {
            id,
            term: 0,
            gate: Gate::new(id),
            roster: Roster::default(),
            ended_session: None,
            is_leaving: false,
            sentinel,
            is_ready: false,
            session: None,
            valid: None,
        }
    }

    pub(super) fn lasts_until(&self, moment: Moment) -> bool {
        self.valid.as_ref().is_some_and(|valid| moment < valid.end)
    }

    /// Whether the term was unconfirmed for a part of this time.
    pub(super) fn has_lapsed(&self, during: Range<Moment>) -> bool {
        self.valid.as_ref().is_some_and(|it| during.start < it.start || it.end <= during.end)
    }

    pub(super) fn record_keep_alive(&mut self, session: SessionId, sent_at: Moment, now: Moment) {
        self.session = Some((session, sent_at + VALIDITY));
        self.extend_validity(now);
    }

    pub(super) fn record_roster(&mut self, roster: Roster, now: Moment) {
        let was_listed = self.listed().is_some();
        self.roster = roster;
        if was_listed && self.listed().is_none() {
            self.end_term();
        }
        self.extend_validity(now);
    }

    /// The clients of a node that is not ready go to another one.
    pub(super) fn set_ready(&mut self, is_ready: bool) {
        if std::mem::replace(&mut self.is_ready, is_ready) && !is_ready {
            self.end_term();
        }
    }

    pub(super) fn end_term(&mut self) {
        self.term += 1;
        self.valid = None;
        self.gate.close();
    }

    /// The roster to write, unless it says all that it should.
    pub(super) fn changed_roster(&self) -> Option<Roster> {
        let mut roster = self.roster.clone();
        roster.remove(|node| Some(node.session) == self.ended_session);
        match self.is_leaving {
            true => roster.remove(|node| node.id == self.id),
            false => roster.put(self.node()?, self.gate.place()),
        }
        (roster != self.roster).then_some(roster)
    }

    fn node(&self) -> Option<Node> {
        let sentinel = self.sentinel.as_ref();
        Some(Node {
            id: self.id,
            term: self.term,
            session: self.session?.0,
            sentinel: sentinel.filter(|_| self.is_ready).map(|it| it.name.clone()),
            address: sentinel.and_then(|it| it.advertise.clone()),
        })
    }

    fn listed(&self) -> Option<&Node> {
        self.roster.nodes.iter().find(|node| (node.id, node.term) == (self.id, self.term))
    }

    /// A session protects the term only once the roster names it.
    fn extend_validity(&mut self, now: Moment) {
        let Some((session, end)) = self.session else { return };
        if self.listed().is_some_and(|node| node.session == session) {
            let start = |valid: Range<Moment>| if now < valid.end { valid.start } else { now };
            self.valid = Some(self.valid.take().map(start).unwrap_or_default()..end);
        }
    }
}
