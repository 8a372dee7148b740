//! What a node knows of its enrollment, and what it wants the roster to say. All of it is pure.

use std::ops::Range;
use std::time::Duration;

use tenure_core::SessionId;
use tenure_runtime::Moment;

use crate::roster::{Node, Roster, Sentinel};

pub(crate) const SESSION_TTL: Duration = Duration::from_secs(3);
/// For how long a node relies on a keep-alive, from when it sent it. After that, its clients may have turned to another node.
pub(crate) const VALIDITY: Duration = Duration::from_secs(2);

pub(crate) struct State {
    pub(crate) id: u64,
    pub(crate) enrollment: u64,
    /// As it was last read or written.
    pub(crate) roster: Roster,
    /// That of another node.
    pub(crate) ended_session: Option<SessionId>,
    pub(crate) is_leaving: bool,
    pub(crate) is_ready: bool,
    sentinel: Option<Sentinel>,
    /// With the end of its validity.
    session: Option<(SessionId, Moment)>,
    /// The latest time without a lapse. It ends when the next confirmation of the enrollment is due.
    timely: Range<Moment>,
    /// Whether the enrollment is known to last until then.
    is_confirmed: bool,
}

impl State {
    pub(crate) fn new(id: u64, sentinel: Option<Sentinel>, now: Moment) -> Self {
        State {
            id,
            enrollment: 0,
            roster: Roster::default(),
            ended_session: None,
            is_leaving: false,
            sentinel,
            is_ready: false,
            session: None,
            timely: Moment::default()..now + VALIDITY,
            is_confirmed: false,
        }
    }

    pub(crate) fn lasts_until(&self, moment: Moment) -> bool {
        self.is_confirmed && moment < self.timely.end
    }

    /// Whether a confirmation of the enrollment was overdue for a part of this time.
    pub(crate) fn has_lapsed(&self, during: Range<Moment>) -> bool {
        during.start < self.timely.start || self.timely.end <= during.end
    }

    pub(crate) fn record_keep_alive(&mut self, session: SessionId, sent_at: Moment, now: Moment) {
        self.session = Some((session, sent_at + VALIDITY));
        self.extend_validity(now);
    }

    pub(crate) fn record_roster(&mut self, roster: Roster, now: Moment) {
        let was_listed = self.listed().is_some();
        self.roster = roster;
        if was_listed && self.listed().is_none() {
            self.end_enrollment(now);
        }
        self.extend_validity(now);
    }

    /// The clients of a node that is not ready go to another one.
    pub(crate) fn set_ready(&mut self, is_ready: bool, now: Moment) {
        if std::mem::replace(&mut self.is_ready, is_ready) && !is_ready {
            self.end_enrollment(now);
        }
    }

    pub(crate) fn end_enrollment(&mut self, now: Moment) {
        self.enrollment += 1;
        self.is_confirmed = false;
        self.expect_confirmation(now + VALIDITY, now);
    }

    /// The roster to write, unless it says all that it should.
    pub(crate) fn changed_roster(&self) -> Option<Roster> {
        let mut roster = self.roster.clone();
        roster.remove(|node| Some(node.session) == self.ended_session);
        match self.is_leaving {
            true => roster.remove(|node| node.id == self.id),
            false => roster.put(self.node()?),
        }
        (roster != self.roster).then_some(roster)
    }

    fn node(&self) -> Option<Node> {
        let sentinel = self.sentinel.as_ref();
        Some(Node {
            id: self.id,
            enrollment: self.enrollment,
            session: self.session?.0,
            sentinel: sentinel.filter(|_| self.is_ready).map(|it| it.name.clone()),
            address: sentinel.and_then(|it| it.advertise.clone()),
        })
    }

    fn listed(&self) -> Option<&Node> {
        self.roster
            .nodes
            .iter()
            .find(|node| (node.id, node.enrollment) == (self.id, self.enrollment))
    }

    /// A session protects the enrollment only once the roster names it.
    fn extend_validity(&mut self, now: Moment) {
        let Some((session, end)) = self.session else { return };
        if self.listed().is_some_and(|node| node.session == session) {
            self.is_confirmed = true;
            self.expect_confirmation(end, now);
        }
    }

    fn expect_confirmation(&mut self, due: Moment, now: Moment) {
        let start = if now < self.timely.end { self.timely.start } else { now };
        self.timely = start..due;
    }
}
