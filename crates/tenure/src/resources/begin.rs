//! Begins operations on resources.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_api::{BeginRequest, Json, OperationName, ResourceView, Seconds};
use tenure_core::resource::Name;
use tenure_core::{Revision, limits};
use tenure_runtime::Moment;

use super::work::Ownership;
use super::{BeginError, Resources, Work};
use crate::error::{Error, Refusal};
use crate::internal::calls::BeginWork;
use crate::internal::cleanup::CleanupTask;
use crate::internal::cleanup::work::{AbandonedWork, UncertainBegin};
use crate::internal::retry::Backoff;
use crate::internal::retry::waiting::RetryState;
use crate::internal::timeouts::HOLD_MAX;
use crate::internal::{Client, Failure, random};
use crate::table::Row;

/// How many new sessions are opened for one begin or claim: the present one may have ended unnoticed.
pub(super) const SESSIONS_MAX: usize = 3;

/// A creation, update or deletion of one resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Op<V> {
    id: String,
    operation: OperationName,
    value: Option<V>,
    expected: Option<Revision>,
}

impl<V> Op<V> {
    /// Creates a resource that must not exist yet.
    pub fn create(id: impl Into<String>, value: V) -> Self {
        let (operation, value) = (OperationName::Create, Some(value));
        Op { id: id.into(), operation, value, expected: None }
    }

    /// Changes the value of a resource that is `ACTIVE` or in `ERROR`.
    pub fn update(id: impl Into<String>, value: V) -> Self {
        let (operation, value) = (OperationName::Update, Some(value));
        Op { id: id.into(), operation, value, expected: None }
    }

    /// Deletes a resource that is `ACTIVE` or in `ERROR`.
    pub fn delete(id: impl Into<String>) -> Self {
        Op { id: id.into(), operation: OperationName::Delete, value: None, expected: None }
    }

    /// Requires that the resource still has this revision.
    pub fn at(self, revision: Revision) -> Self {
        Op { expected: Some(revision), ..self }
    }

    pub(super) fn id(&self) -> &str {
        &self.id
    }
}

impl<V: Row> Resources<V> {
    /// Begins an operation on a resource. From now on all programs see its status, and none of them can begin another operation on
    /// it. Dropping the future gives the work up, whatever state it is in.
    pub async fn begin(&self, op: Op<V>) -> Result<Work<V>, BeginError> {
        let name = self.name(&op.id)?;
        let value = op.value.as_ref().map(|value| json(value)).transpose()?;
        let mut body = BeginRequest::new(op.operation);
        (body.value, body.if_revision) = (value, op.expected.map(|revision| revision.0));
        body.note = self.client.options.note.clone();
        let (view, ownership) =
            self.client.start(|client| begin(client, name, body, self.wait)).await??;
        Work::new(self, view, ownership)
    }
}

pub(super) fn json<V: Row>(value: &V) -> Result<Json, Refusal> {
    let json = serde_json::to_value(value).and_then(|mut value| {
        // Also if a crate of the program enables `preserve_order` of serde_json.
        value.sort_all_objects();
        Json::parse(&value.to_string())
    });
    json.map_err(|why| Refusal::field("value", why.to_string()))
}

/// Runs on the library's thread.
fn begin(
    client: Arc<Client>,
    name: Name,
    body: BeginRequest,
    wait: Duration,
) -> BoxFuture<'static, Result<(ResourceView, Ownership), BeginError>> {
    Box::pin(async move {
        let until = client.now() + wait.min(limits::WAIT_MAX);
        let (mut sessions, mut backoff) = (0, Backoff::default());
        loop {
            let session = client.session(client.now(), Some(Duration::ZERO)).await?;
            let request_id = Some(random::request_id(&*client.runtime));
            let mut body = body.clone();
            (body.session, body.request_id) = (Some(session.handle), request_id);
            let call = BeginWork { name: name.clone(), body };
            let begin = Some(UncertainBegin::new(session.clone(), call.clone()));
            let mut pending = PendingBegin { client: client.clone(), begin };
            let failure = match begin_until(&client, call, until).await {
                Ok(view) => {
                    pending.settle();
                    let Some(token) = view.token else {
                        let why = "the server began the operation, but sent no token".to_owned();
                        return Err(Error::NotUnderstood { why }.into());
                    };
                    return Ok((view, Ownership::new(client, session, name, token)));
                }
                Err(failure) => failure,
            };
            // After an exceeded limit, an earlier attempt of this request may still have begun the work.
            if failure.is_final() || matches!(failure, Failure::Unavailable { .. }) {
                pending.settle();
            }
            match failure.session_end() {
                Some(end) if sessions < SESSIONS_MAX => {
                    session.end(end);
                    if sessions > 0 {
                        client.back_off(&mut backoff, Duration::ZERO).await;
                    }
                    sessions += 1;
                }
                _ => return Err(failure.into()),
            }
        }
    })
}

/// A begin without an answer yet. If this is dropped, it is given up in the background.
struct PendingBegin {
    client: Arc<Client>,
    begin: Option<UncertainBegin>,
}

impl PendingBegin {
    fn settle(&mut self) {
        self.begin = None;
    }
}

/// Sends the request until the wait is over, because a server holds one request for a shorter time.
pub(crate) fn begin_until(
    client: &Client,
    call: BeginWork,
    until: Moment,
) -> BoxFuture<'_, Result<ResourceView, Failure>> {
    Box::pin(async move {
        let began = client.now();
        let mut state = RetryState::new(began, Some(until.since(began)), client.options.retry);
        let update = |call: &mut BeginWork, now| {
            let left = until.since(now);
            (call.body.wait, call.body.hold) =
                (Some(Seconds(left)), Some(Seconds(left.min(HOLD_MAX))));
        };
        Ok(client.wait_for_answer(call, &mut state, update).await?.0)
    })
}

impl Drop for PendingBegin {
    fn drop(&mut self) {
        if let Some(begin) = self.begin.take() {
            let task = CleanupTask::FailWork(AbandonedWork::Uncertain(begin));
            self.client.cleanup.add(task);
        }
    }
}
