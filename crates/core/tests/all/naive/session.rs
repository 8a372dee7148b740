//! Sessions.

use super::acquire::{check_ttl, finished};
use super::*;

impl Naive {
    pub(super) fn open_session(&mut self, open: &OpenSession) -> ModelAnswer {
        check_ttl(open.ttl)?;
        let key = &open.caller.key;
        let scope = match &open.request {
            RequestName::Client(text) => Some(Scope::Open(key.clone(), text.to_string())),
            RequestName::Unnamed => None,
        };
        let body = format!("{:?}", open.ttl);
        if let Some(seen) = scope.as_ref().and_then(|scope| self.seen(scope)) {
            if seen.body.as_deref() != Some(&body) {
                return Err("request id reused".into());
            }
            return match seen.state {
                State::Opened(id) => Ok(self.describe_session(id)),
                State::Over(ended, ..) => Err(finished(ended, None)),
                State::Lifetime(_) => Err("request id reused".into()),
            };
        }
        let quota = open.caller.quota.as_ref().and_then(|quota| quota.sessions_max);
        let own = self.sessions.iter().filter(|session| session.key == *key).count();
        if let Some(max) = quota.filter(|max| own >= *max as usize) {
            return Err(format!("limit sessions {max}"));
        }
        self.sessions_made += 1;
        let id = SessionId((self.epoch << limits::TOKEN_BITS) + self.sessions_made);
        self.sessions.push(Session {
            id,
            handle: SessionHandle { id, secret: open.secret },
            key: key.clone(),
            ttl: open.ttl,
            until: self.now + open.ttl,
            used: BTreeSet::new(),
            lost: vec![],
            opened_by: scope.clone(),
        });
        if let Some(scope) = scope {
            self.remember(scope, Some(body), State::Opened(id));
        }
        Ok(self.describe_session(id))
    }

    fn describe_session(&self, id: SessionId) -> String {
        let session = self.session(id).expect("it is open");
        let left = session.until.since(self.now).as_micros();
        format!("opened {id} {} {left}", session.ttl.as_micros())
    }

    /// Starts the TTL again. Returns it as text.
    pub(super) fn extend_session(&mut self, id: SessionId) -> String {
        let now = self.now;
        let session =
            self.sessions.iter_mut().find(|session| session.id == id).expect("the session is open");
        session.until = session.until.max(now + session.ttl);
        format!("{} {}", session.ttl.as_micros(), session.until.since(now).as_micros())
    }

    pub(super) fn keep_alive(&mut self, handle: &SessionHandle) -> ModelAnswer {
        self.check_session(handle)?;
        self.extend_session(handle.id);
        let now = self.now;
        let session =
            self.sessions.iter_mut().find(|s| s.id == handle.id).expect("the session is open");
        let reported_for = session.ttl * 2;
        session.lost.retain(|(at, ..)| now.since(*at) <= reported_for);
        let lost = session.lost.iter().map(|(_, name, token, force)| {
            format!("{name} {token}{}", text::describe_operator(force.as_ref()))
        });
        let lost: Vec<String> = lost.collect();
        let ttl = session.ttl.as_micros();
        let mut own =
            Vec::from_iter(self.tickets.iter().filter(|it| it.session() == Some(handle.id)));
        own.sort_by_key(|ticket| ticket.id);
        let parts = own.iter().flat_map(|ticket| ticket.parts.iter().map(|part| (ticket.id, part)));
        let recalled = Vec::from_iter(parts.filter_map(|(id, Part { name, token, .. })| {
            let recall = self.recall_of(id, Some(name))?;
            Some(RecalledGrant { name: name.clone(), token: *token, recall })
        }));
        Ok(format!("kept alive {ttl} lost {lost:?} {recalled:?}"))
    }

    pub(super) fn end_session(&mut self, end: &EndSession) -> ModelAnswer {
        if let EndedBy::Operator { scope, .. } = &end.by {
            let own =
                |ticket: &&Ticket| matches!(ticket.life, Lifetime::Session(id) if id == end.id);
            let ids: Vec<TicketId> = self.tickets.iter().filter(own).map(|t| t.id).collect();
            let own = |session: &Session| session.key == end.caller.key || !ids.is_empty();
            let seen = *scope == NameScope::All || self.session(end.id).is_some_and(own);
            if !seen || !self.is_in_scope(scope, &ids) {
                return Err("out of reach".into());
            }
        }
        let Some(session) = self.session(end.id) else {
            return match self.end_of(end.id) {
                SessionEnd::Unknown => Err("not found session".into()),
                _ => Ok("session ended 0 0 0".into()),
            };
        };
        let how = match &end.by {
            EndedBy::Itself(secret) if *secret != session.handle.secret => {
                return Err("not found session".into());
            }
            EndedBy::Itself(_) => SessionEnd::Closed,
            EndedBy::Operator { reason, .. } => SessionEnd::Broken(OperatorAction {
                by: end.caller.key.clone(),
                reason: reason.clone(),
            }),
        };
        let (released, cancelled, rows) = self.close(end.id, how);
        Ok(format!("session ended {released} {cancelled} {rows}"))
    }

    pub(super) fn close(&mut self, id: SessionId, how: SessionEnd) -> (usize, usize, usize) {
        let ended = match &how {
            SessionEnd::Closed => Ended::Released,
            _ => Ended::SessionEnded,
        };
        if let SessionEnd::Broken(force) = &how {
            self.force = Some(force.clone());
        }
        let (released, cancelled) =
            self.end_tickets_of(id, ended, &format!("session ended {how:?}"));
        self.force = None;
        let place =
            self.sessions.iter().position(|session| session.id == id).expect("the session is open");
        let session = self.sessions.remove(place);
        if let Some(scope) = session.opened_by {
            self.end_request(&scope, Ended::SessionEnded, None);
        }
        let rows = self.delete_rows(|_, row| row.session == Some(id));
        let revision = self.next_revision();
        self.changes.push(Change::SessionEnded { revision, id, reason: how.clone() });
        self.ended_sessions.push((id, how));
        (released, cancelled, rows)
    }
}
