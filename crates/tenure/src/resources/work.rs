//! Operations on resources, as their owner has them.

use std::fmt;
use std::future::Future;
use std::sync::Arc;

use tenure_api::{CommitRequest, Json, OperationName, RenewWorkRequest, ResourceView, WorkSettled};
use tenure_core::resource::Name;
use tenure_core::{Note, Revision, RowKey, SessionId, Token};

use super::begin::json;
use super::{Resources, WorkError};
use crate::error::{Error, Refusal};
use crate::internal::Client;
use crate::internal::Failure;
use crate::internal::call::Call;
use crate::internal::calls::{CommitWork, RenewWork};
use crate::internal::cleanup::CleanupTask;
use crate::internal::cleanup::work::{AbandonedWork, fail_work};
use crate::internal::lease::{LeaseEntry, SessionState};
use crate::internal::open_work::{Holding, Registration};
use crate::internal::retry::rule::RetryRule;
use crate::table::Row;
use crate::text::IntoText;

/// The reason that others see for a dropped operation.
const DROPPED: &str = "the work was dropped before it was done";

/// An operation on a resource, which only this program can do now. It lasts as long as the connection's session.
///
/// Dropping it ends it as failed in the background. If the program dies, another one can take the work over
/// ([`Resources::orphans`]).
#[must_use = "dropping a work ends it as failed"]
pub struct Work<V> {
    ownership: Ownership,
    resources: Resources<V>,
    operation: OperationName,
    value: V,
    previous: Option<V>,
    from: Option<SessionId>,
}

impl<V> fmt::Debug for Work<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Ownership { name, token, .. } = &self.ownership;
        let (name, token) = (name.to_string(), token.get());
        f.debug_struct("Work")
            .field("resource", &name)
            .field("token", &token)
            .finish_non_exhaustive()
    }
}

impl<V: Row> Work<V> {
    pub(super) fn new<E: From<Error>>(
        resources: &Resources<V>,
        view: ResourceView,
        ownership: Ownership,
    ) -> Result<Self, E> {
        let read = |json: &Json| resources.read(&view.id, json);
        Ok(Work {
            operation: view.op.unwrap_or(OperationName::Other),
            value: read(&view.value)?,
            previous: view.previous.as_ref().map(read).transpose()?,
            from: view.from,
            ownership,
            resources: resources.clone(),
        })
    }

    /// The id of the resource.
    pub fn id(&self) -> &RowKey {
        self.ownership.name.id()
    }

    /// Whether to create, update or delete it.
    pub fn operation(&self) -> OperationName {
        self.operation
    }

    /// The fencing token for the other system. It is higher than those of all earlier operations on this resource.
    pub fn token(&self) -> Token {
        self.ownership.token
    }

    /// The new value; for a deletion, the present one.
    pub fn value(&self) -> &V {
        &self.value
    }

    /// The old value, if this is an update.
    pub fn previous(&self) -> Option<&V> {
        self.previous.as_ref()
    }

    /// The session that this work was taken over from; `None`: it is not an orphan. The other system may have done the
    /// work already, or a part of it.
    pub fn from(&self) -> Option<SessionId> {
        self.from
    }

    /// Ends the work successfully. The resource is `ACTIVE` with its new value, or gone after a deletion.
    pub async fn commit(self) -> Result<Revision, WorkError> {
        self.commit_json(None).await
    }

    /// Like [`commit`](Work::commit), with the value that the other system has made of it.
    pub async fn commit_as(self, value: &V) -> Result<Revision, WorkError> {
        let value = json(value).map_err(Error::from)?;
        self.commit_json(Some(value)).await
    }

    async fn commit_json(self, value: Option<Json>) -> Result<Revision, WorkError> {
        let Ownership { session, name, token, .. } = &self.ownership;
        let mut body = CommitRequest::new(*token);
        (body.session, body.value) = (Some(session.handle), value);
        let call = CommitWork { name: name.clone(), body };
        self.end(call).await
    }

    /// Ends the work as failed. The resource is in `ERROR` with this reason, and can be changed or deleted.
    pub async fn fail(self, reason: &str) -> Result<Revision, WorkError> {
        let Ownership { session, name, token, .. } = &self.ownership;
        let call = fail_work(name, session, *token, reason);
        self.end(call).await
    }

    async fn end<C>(self, call: C) -> Result<Revision, WorkError>
    where
        C: Call<Answer = WorkSettled>,
    {
        let ended = self.resources.client.retry(call, RetryRule::UntilAccepted).await;
        self.ownership.ended(ended.map(|ended| ended.revision))
    }

    /// Replaces the note that others see, for example with the progress.
    pub async fn set_note(&self, note: impl IntoText<Note>) -> Result<(), WorkError> {
        let note = note.into_text().map_err(|why| Error::from(Refusal::text("note", &why)))?;
        let Ownership { session, name, token, .. } = &self.ownership;
        let (session, note) = (Some(session.handle), Some(note));
        let mut body = RenewWorkRequest::new(*token);
        (body.session, body.note) = (session, note);
        let call = RenewWork { name: name.clone(), body };
        self.resources.client.retry(call, RetryRule::DuringOutage).await?;
        Ok(())
    }

    /// Runs `act` while this program certainly owns the work. `act` is dropped before another program can take the work
    /// over. This works only at an `await`, and a call that is on its way is stopped only by the token.
    pub async fn protect<F: Future>(&self, act: F) -> Result<F::Output, WorkError> {
        self.ownership.session.watch().protect(act).await.map_err(WorkError::Lost)
    }
}

/// An operation that belongs to this program until it has ended.
pub(super) struct Ownership {
    client: Arc<Client>,
    session: Arc<SessionState>,
    name: Name,
    token: Token,
    has_ended: bool,
    /// `None`: the client was being closed when the operation began, and does not wait for it.
    _open: Option<Registration>,
    /// So that the end of the session is known at once.
    _watched: LeaseEntry,
}

impl Ownership {
    pub(super) fn new(
        client: Arc<Client>,
        session: Arc<SessionState>,
        name: Name,
        token: Token,
    ) -> Self {
        let _open = client.work.add(Holding::Operation(name.to_string())).ok();
        let _watched = session.watch();
        Ownership { client, session, name, token, has_ended: false, _open, _watched }
    }

    /// After an unknown result the work is ended as failed in the background, which changes nothing if it had ended
    /// before.
    fn ended(mut self, ended: Result<u64, Failure>) -> Result<Revision, WorkError> {
        let ended = ended.map(Revision).map_err(WorkError::from);
        self.has_ended = matches!(ended, Ok(_) | Err(WorkError::Lost(_)));
        ended
    }
}

impl Drop for Ownership {
    fn drop(&mut self) {
        if !self.has_ended {
            let (name, session) = (self.name.clone(), self.session.clone());
            let work = AbandonedWork::Known { name, session, token: self.token, reason: DROPPED };
            self.client.cleanup.add(CleanupTask::FailWork(work));
        }
    }
}
