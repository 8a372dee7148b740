//! Translates the numbers that the built-in storage has chosen into those of the database.

use std::collections::BTreeMap;

use tenure_core::job::JobAction;
use tenure_core::*;

use super::differences::request_of;

#[derive(Default)]
pub(super) struct Ids {
    /// With the secret of the built-in storage.
    sessions: BTreeMap<SessionId, (SessionSecret, SessionHandle)>,
    tokens: BTreeMap<(LockName, Token), Token>,
    requests: BTreeMap<RequestId, RequestId>,
    revisions: BTreeMap<Revision, Revision>,
}

impl Ids {
    pub(super) fn learn_answer(&mut self, built_in: &Answer, database: &Answer) {
        match (built_in, database) {
            (Answer::Opened(one), Answer::Opened(other)) => {
                self.sessions.insert(one.session.id, (one.session.secret, other.session));
            }
            (Answer::Written(one), Answer::Written(other)) => {
                self.revisions.insert(one.revision, other.revision);
            }
            _ => self
                .requests
                .extend(request_of(built_in).cloned().zip(request_of(database).cloned())),
        }
    }

    pub(super) fn learn_lock(&mut self, built_in: &LockView, database: &LockView) {
        for (one, other) in built_in.holders.iter().zip(&database.holders) {
            self.tokens.insert((built_in.name.clone(), one.holder.token), other.holder.token);
        }
    }

    /// The handle of a session in the built-in storage.
    pub(super) fn handle(&self, id: SessionId) -> Option<SessionHandle> {
        self.sessions.get(&id).map(|&(secret, _)| SessionHandle { id, secret })
    }

    pub(super) fn translate(&self, command: &mut Command) {
        match command {
            Command::Acquire(it) => self.request(Some(&mut it.life), &mut it.request),
            Command::HandOver(it) => self.request(it.life.as_mut(), &mut it.request),
            Command::Renew(it) => self.target(&mut it.target),
            Command::Release(it) => self.target(&mut it.target),
            Command::Cancel(it) => {
                it.session.iter_mut().for_each(|session| self.session(session));
                self.request_id(&mut it.request);
            }
            Command::Convert(it) => self.token(&it.name, it.if_token.as_mut()),
            Command::Recall(it) => self.token(&it.name, it.token.as_mut()),
            Command::Break(it) => self.token(&it.name, it.token.as_mut()),
            Command::RenewByToken(it) => self.token(&it.name, Some(&mut it.token)),
            Command::KeepAlive { session } => self.session(session),
            Command::EndSession(it) => {
                let Some((own, other)) = self.sessions.get(&it.id) else { return };
                it.id = other.id;
                if it.by == EndedBy::Itself(*own) {
                    it.by = EndedBy::Itself(other.secret);
                }
            }
            Command::Job(it) => match &mut it.action {
                JobAction::Finish(finish) => {
                    self.session(&mut finish.session);
                    self.request_id(&mut finish.request);
                }
                JobAction::Rerun(token, _) => self.token(&it.name, Some(token)),
                _ => {}
            },
            Command::WriteRow(it) => {
                if let Condition::At(revision) = &mut it.condition {
                    *revision = self.revisions.get(revision).copied().unwrap_or(Revision(1 << 50));
                }
                if let Put::Value { session: Some(session), .. } = &mut it.put {
                    self.session(session);
                }
            }
            _ => {}
        }
    }

    fn request(&self, life: Option<&mut Life>, name: &mut RequestName) {
        if let Some(Life::Session(session)) = life {
            self.session(session);
        }
        if let RequestName::Client(id) = name {
            self.request_id(id);
        }
    }

    fn request_id(&self, id: &mut RequestId) {
        *id = self.requests.get(id).unwrap_or(id).clone();
    }

    fn target(&self, target: &mut Target) {
        if let Target::Session(session) = target {
            self.session(session);
        }
    }

    /// A wrong secret stays wrong.
    fn session(&self, session: &mut SessionHandle) {
        match self.sessions.get(&session.id) {
            Some((secret, other)) if *secret == session.secret => *session = *other,
            Some((_, other)) => session.id = other.id,
            None => {}
        }
    }

    fn token(&self, name: &LockName, token: Option<&mut Token>) {
        if let Some(token) = token {
            *token =
                self.tokens.get(&(name.clone(), *token)).copied().unwrap_or(Token::new(1 << 50));
        }
    }
}
