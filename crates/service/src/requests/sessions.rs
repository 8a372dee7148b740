//! Sessions: the liveness of clients.

use futures::future::BoxFuture;
use tenure_api::{
    EndSessionRequest, EndedEvent, KeptAlive, LostEvent, OpenSessionRequest, RecalledEvent,
    SessionEnded, SessionOpened, SessionView, Sessions, SessionsQuery,
};
use tenure_core::budget::SESSION_TTL_DEFAULT;
use tenure_core::{
    Action, Answer, Change, Command, EndSession, EndedBy, LockChange, OpenSession, RecalledGrant,
    Role, SessionHandle, SessionId, SessionSecret,
};

use super::fields::{page_limit, request_name, ttl};
use crate::backend::Backend;
use crate::error::Error;
use crate::host::CountedEvent;
use crate::identity::Identity;
use crate::service::{Service, unexpected};

impl Service {
    /// Opens a session.
    pub fn open_session<'a>(
        &'a self,
        identity: &'a Identity,
        request: OpenSessionRequest,
    ) -> BoxFuture<'a, Result<SessionOpened, Error>> {
        Box::pin(async move {
            self.refuse_while_draining()?;
            let _reserved = self.admit_session(identity).await?;
            let default_ttl =
                identity.ttl_max.map_or(SESSION_TTL_DEFAULT, |max| max.min(SESSION_TTL_DEFAULT));
            let id = request.request_id;
            let open = OpenSession {
                caller: identity.caller(),
                ttl: ttl(request.ttl, identity)?.unwrap_or(default_ttl),
                note: request.note,
                request: request_name(id.clone()),
                secret: SessionSecret::from_random(self.random_bytes()),
            };
            let answer = self.submit(identity, Command::OpenSession(Box::new(open))).await;
            match answer.map_err(|error| error.with_request_id(id))? {
                Answer::Opened(opened) => {
                    Ok(SessionOpened::of(opened, self.backend.cursor().to_string()))
                }
                other => Err(unexpected(&other)),
            }
        })
    }

    /// Keeps a session alive.
    pub fn keep_alive<'a>(
        &'a self,
        identity: &'a Identity,
        session: SessionHandle,
    ) -> BoxFuture<'a, Result<KeptAlive, Error>> {
        Box::pin(async move {
            let number = self.host.submitting(&Command::KeepAlive { session });
            let reply = self.backend.keep_alive_periodically(session).await;
            self.host.answered(number, reply.as_ref().map(|reply| &reply.answer));
            match reply?.answer {
                Answer::KeptAlive(kept) => {
                    self.host.count(CountedEvent::Renewed { is_lost: false });
                    Ok(kept.into())
                }
                Answer::Refused(refusal) => {
                    self.host.count(CountedEvent::Renewed { is_lost: true });
                    Err(Error::refusal(*refusal, identity))
                }
                other => Err(unexpected(&other)),
            }
        })
    }

    /// Ends a session: its own client by its handle, or an operator with a reason.
    pub fn end_session<'a>(
        &'a self,
        identity: &'a Identity,
        id: SessionId,
        request: EndSessionRequest,
    ) -> BoxFuture<'a, Result<SessionEnded, Error>> {
        Box::pin(async move {
            let by = match (request.session, request.reason) {
                (Some(_), Some(_)) => return Err(Error::exclusive("reason", "session")),
                (Some(session), None) => EndedBy::Itself(session.secret),
                (None, Some(reason)) => {
                    identity.require(Role::Operator)?;
                    EndedBy::Operator { reason, scope: identity.scope() }
                }
                (None, None) => return Err(Error::missing("session")),
            };
            let end = EndSession { caller: identity.caller(), id, by };
            match self.submit(identity, Command::EndSession(Box::new(end))).await? {
                Answer::SessionEnded(ended) => Ok(ended.into()),
                other => Err(unexpected(&other)),
            }
        })
    }

    /// A page of sessions by id. A key with prefixes sees its own and those that hold or wait for locks that it covers.
    pub fn sessions<'a>(
        &'a self,
        identity: &'a Identity,
        query: SessionsQuery,
    ) -> BoxFuture<'a, Result<Sessions, Error>> {
        Box::pin(async move {
            let limit = page_limit(query.limit)?;
            let cursor = self.backend.cursor().to_string();
            let page = self.backend.sessions(query.after, limit).await?;
            // Taken from the whole page, before hidden sessions are left out, so that `next` always leads on.
            let next = page.last().map(|session| session.id).filter(|_| page.len() == limit);
            let node = self.backend.status().node;
            let visible = page.into_iter().filter(|session| is_visible(identity, session));
            let sessions = visible.map(|session| view(session, identity, node)).collect();
            Ok(Sessions::builder().sessions(sessions).next(next).cursor(cursor).build())
        })
    }

    /// One session. Outside the key's prefixes it is forbidden, whether it exists or not.
    pub fn session<'a>(
        &'a self,
        identity: &'a Identity,
        id: SessionId,
    ) -> BoxFuture<'a, Result<SessionView, Error>> {
        Box::pin(async move {
            let node = self.backend.status().node;
            match self.backend.session(id).await? {
                Some(session) if is_visible(identity, &session) => {
                    Ok(view(session, identity, node))
                }
                None if identity.prefixes.is_empty() => Err(Error::not_found("session")),
                _ => Err(Error::outside_prefixes(identity)),
            }
        })
    }
}

fn is_visible(identity: &Identity, session: &tenure_core::SessionView) -> bool {
    let mut locks = session.grants.iter().map(|(name, _)| name).chain(&session.waits);
    session.key == identity.name
        || identity.prefixes.is_empty()
        || locks.any(|name| identity.covers(name.as_str()))
}

/// The session with only those locks that the key covers.
fn view(session: tenure_core::SessionView, identity: &Identity, node: u64) -> SessionView {
    let mut view = SessionView::of(session, node);
    view.grants.retain(|grant| identity.covers(grant.name.as_str()));
    view.waits.retain(|name| identity.covers(name.as_str()));
    view
}

/// What a session's client is notified of at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionEvent {
    /// The session lost a grant.
    Lost(LostEvent),
    /// An operator requests the release of a grant.
    Recalled(RecalledEvent),
    /// The session is over. The last event.
    Ended(EndedEvent),
}

impl dyn Backend {
    /// What a change means for a session; `None`: nothing.
    pub fn session_event<'a>(
        &'a self,
        id: SessionId,
        change: &'a Change,
    ) -> BoxFuture<'a, Option<SessionEvent>> {
        Box::pin(async move {
            match change {
                Change::SessionEnded { id: ended, reason, .. } if *ended == id => {
                    Some(SessionEvent::Ended(reason.into()))
                }
                Change::Lock(change) if change.session != Some(id) => None,
                Change::Lock(change) if change.action == Action::Recalled => {
                    self.recalled(change).await.map(SessionEvent::Recalled)
                }
                Change::Lock(change) => LostEvent::of(change).map(SessionEvent::Lost),
                Change::SessionEnded { .. } | Change::Row(_) => None,
            }
        })
    }

    /// The recall as it is now: its time limit counts from now, not from when it was requested.
    async fn recalled(&self, change: &LockChange) -> Option<RecalledEvent> {
        let token = change.token?;
        let recall = self.recall_of(&change.name, token).await?;
        Some(RecalledGrant { name: change.name.clone(), token, recall }.into())
    }
}
