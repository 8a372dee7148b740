//! What a coordinator knows of one session.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::{
    AttachedSession, KeyName, LostGrant, SessionEnd, SessionId, SessionSecret, limits,
};
use tenure_runtime::Moment;
use tenure_store::Revision;

use crate::checkpoint::Countdown;
use crate::sessions::record::SessionRecord;
use crate::sessions::releases::ReleasedLock;

/// A session, and until when its client may consider it valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SessionValidity {
    pub(crate) session: AttachedSession,
    pub(crate) until: Moment,
}

impl SessionValidity {
    pub(crate) fn at(&self, now: Moment) -> AttachedSession {
        AttachedSession { expires_in: self.until.since(now), ..self.session.clone() }
    }
}

#[derive(Debug, Default)]
pub(crate) struct SessionEntry {
    /// Held during a keep-alive. Those that wait for it find a recent keep-alive afterwards.
    pub(super) keep_alive_mutex: tokio::sync::Mutex<()>,
    pub(crate) state: Mutex<SessionState>,
}

#[derive(Debug, Default)]
pub(crate) struct SessionState {
    pub(crate) row: Option<(Revision, SessionRecord)>,
    /// What `invalidate` has removed. The database may have lost it.
    previous: Option<(Revision, SessionRecord)>,
    /// When the latest keep-alive or checkpoint was seen first.
    pub(crate) seen: Moment,
    /// How long the session had been without a keep-alive then, at least.
    idle_when_seen: Duration,
    /// Until when the client may consider the session valid, by a keep-alive of this coordinator.
    pub(super) valid_until: Option<Moment>,
    /// There is no record: the session ended long ago, or never existed.
    pub(super) absent: bool,
    /// Lost grants that the next keep-alives report.
    pub(super) lost: VecDeque<(Moment, LostGrant)>,
    /// The last grants that were released, the oldest first.
    pub(super) released: VecDeque<ReleasedLock>,
}

impl SessionState {
    pub(super) fn end(&self) -> Option<SessionEnd> {
        match &self.row {
            Some((_, record)) => record.ended.clone(),
            None => self.absent.then_some(SessionEnd::Unknown),
        }
    }

    /// Stores a newer record. Returns false if it is not newer.
    pub(super) fn observe(
        &mut self,
        revision: Revision,
        record: SessionRecord,
        at: Moment,
    ) -> bool {
        let before = self.row.as_ref();
        if before.is_some_and(|(known, _)| *known >= revision) {
            return false;
        }
        if before.is_none_or(|(_, known)| known.keep_alives != record.keep_alives) {
            (self.seen, self.idle_when_seen) = (at, record.idle_for);
        } else if before.is_some_and(|(_, known)| known.idle_for != record.idle_for) {
            (self.seen, self.idle_when_seen) = (at, self.idle_for(at).max(record.idle_for));
        }
        (self.row, self.previous) = (Some((revision, record)), None);
        true
    }

    /// The record must be read before the next decision, and its time counts anew.
    pub(super) fn invalidate(&mut self) {
        self.previous = self.row.take().or(self.previous.take());
    }

    /// The last known record, even if it is outdated.
    pub(super) fn last_row(&self) -> Option<&(Revision, SessionRecord)> {
        self.row.as_ref().or(self.previous.as_ref())
    }

    pub(super) fn observe_absent(&mut self) {
        (self.row, self.previous, self.absent) = (None, None, true);
    }

    /// The grants lost within `span`.
    pub(super) fn lost_since(&mut self, now: Moment, span: Duration) -> Vec<LostGrant> {
        while self.lost.front().is_some_and(|(at, _)| now.since(*at) > span) {
            self.lost.pop_front();
        }
        self.lost.iter().map(|(_, lost)| lost.clone()).collect()
    }

    /// When the session expires if there is no further keep-alive. `None`: it has ended.
    pub(crate) fn expires_at(&self) -> Option<Moment> {
        self.countdown().map(|countdown| countdown.since + countdown.remaining)
    }

    /// `None`: the session has ended.
    pub(crate) fn countdown(&self) -> Option<Countdown> {
        let (_, record) = self.row.as_ref()?;
        let remaining = record.ttl.saturating_sub(self.idle_when_seen);
        record.ended.is_none().then_some(Countdown { since: self.seen, remaining })
    }

    /// The time since the last keep-alive; never too high.
    pub(super) fn idle_for(&self, now: Moment) -> Duration {
        self.idle_when_seen + now.since(self.seen)
    }

    /// The record, if the session has expired.
    pub(super) fn expired_row(&self, now: Moment) -> Option<(Revision, SessionRecord)> {
        self.expires_at().filter(|at| *at <= now).and(self.row.clone())
    }

    /// Until when the client may consider the session valid, if more than half of the TTL is left.
    pub(super) fn fresh_keep_alive(&self, now: Moment) -> Option<Moment> {
        let (_, record) = self.row.as_ref()?;
        self.valid_until.filter(|until| until.since(now) >= record.ttl / 2)
    }

    /// The remaining lifetime, as far as it is known here.
    pub(super) fn remaining(&self, now: Moment) -> Duration {
        let until = self.valid_until.into_iter().chain(self.expires_at()).max();
        until.map_or(Duration::ZERO, |until| until.since(now))
    }

    pub(super) fn validity(
        &self,
        id: SessionId,
        secret: SessionSecret,
        until: Moment,
    ) -> Option<SessionValidity> {
        let (_, record) = self.row.as_ref()?;
        let (key, ttl) = (record.key.clone(), record.ttl);
        let session = AttachedSession { id, secret, key, ttl, expires_in: Duration::ZERO };
        Some(SessionValidity { session, until })
    }
}

/// A secret that matches no handle.
pub(super) fn unmatchable_secret() -> SessionSecret {
    SessionSecret::from_random([0; 32])
}

/// A session of which only the end is known.
pub(crate) fn unknown_session(id: SessionId) -> SessionValidity {
    let key = KeyName::new("unknown").expect("is a key's name");
    let ttl = limits::TTL_MIN;
    let session =
        AttachedSession { id, secret: unmatchable_secret(), key, ttl, expires_in: Duration::ZERO };
    SessionValidity { session, until: Moment::default() }
}
