//! Operations whose sessions have ended.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{Stream, stream};
use tenure_api::{self as api, ClaimRequest, ResourceView};
use tenure_core::resource::Name;
use tenure_core::{RowKey, TableName};
use tokio::sync::oneshot;

use super::begin::SESSIONS_MAX;
use super::work::Ownership;
use super::{Resources, Work};
use crate::error::{Error, SessionEnd};
use crate::internal::Client;
use crate::internal::calls::ClaimWorks;
use crate::internal::lease::SessionState;
use crate::internal::random;
use crate::internal::retry::Backoff;
use crate::internal::{Denied, Failure};
use crate::table::Row;

/// Operations whose sessions have ended. Each is taken over when it is requested; see [`Resources::orphans`].
#[must_use = "nothing is taken over before `next`"]
pub struct Orphans<V> {
    resources: Resources<V>,
    after: Option<RowKey>,
    is_last: bool,
}

impl<V> fmt::Debug for Orphans<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Orphans").field("resources", &self.resources).finish_non_exhaustive()
    }
}

impl<V: Row> Resources<V> {
    /// The operations whose sessions have ended by now. Each belongs to this program when it is returned, under a new token.
    /// Operations of living sessions are never taken over.
    pub fn orphans(&self) -> Orphans<V> {
        Orphans { resources: self.clone(), after: None, is_last: false }
    }
}

impl<V: Row> Orphans<V> {
    /// Takes over the next operation; `None`: there are no more.
    pub async fn next(&mut self) -> Option<Result<Work<V>, Error>> {
        while !self.is_last {
            let claimed = match self.claim().await {
                Ok(claimed) => claimed,
                Err(error) => {
                    self.is_last = true;
                    return Some(Err(error));
                }
            };
            (self.is_last, self.after) = (claimed.next.is_none(), claimed.next);
            if let Some((view, ownership)) = claimed.work {
                return Some(Work::new(&self.resources, view, ownership));
            }
        }
        None
    }

    /// The remaining operations as a stream.
    pub fn stream(self) -> impl Stream<Item = Result<Work<V>, Error>> + Send {
        stream::unfold(self, |mut orphans| async move { Some((orphans.next().await?, orphans)) })
    }

    /// Completes even if the future is dropped. An operation that was taken over and has no receiver is ended as failed.
    async fn claim(&self) -> Result<Claimed, Error> {
        let client = &self.resources.client;
        let (sender, receiver) = oneshot::channel();
        let (own, kind): (Arc<Client>, _) = (Arc::clone(client), self.resources.full_kind()?);
        let after = self.after.clone();
        client.runtime.spawn(Box::pin(async move {
            let _not_awaited = sender.send(claim(own, kind, after).await);
        }));
        receiver.await.unwrap_or(Err(Error::SessionEnded(SessionEnd::Closed)))
    }
}

struct Claimed {
    work: Option<(ResourceView, Ownership)>,
    next: Option<RowKey>,
}

fn claim(
    client: Arc<Client>,
    kind: TableName,
    after: Option<RowKey>,
) -> BoxFuture<'static, Result<Claimed, Error>> {
    Box::pin(async move {
        let (mut sessions, mut backoff) = (0, Backoff::default());
        loop {
            let session = client.session(client.now(), Some(Default::default())).await?;
            let (handle, request_id) =
                (Some(session.handle), Some(random::request_id(&*client.runtime)));
            // One at a time, so that a program owns no more than it works on.
            let mut body = ClaimRequest::default();
            (body.session, body.limit, body.after) = (handle, Some(1), after.clone());
            body.request_id = request_id;
            let call = ClaimWorks { kind: kind.clone(), body };
            // If the server has taken an operation over for this session, it does so until the session ends: repeat the
            // request until then.
            let claimed = match client.retry_until(&call, session.watch().lost()).await {
                Some(claimed) => claimed,
                None => Err(match session.ended() {
                    // Operations that the session has taken over are orphans again.
                    Some(end) => Failure::from(Denied::SessionEnded(end)),
                    None => Failure::Unknown(
                        "the server did not respond before the session ended".into(),
                    ),
                }),
            };
            match claimed {
                Ok(claimed) => return Ok(Claimed::of(claimed, client, session)),
                Err(failure) => match failure.session_end() {
                    Some(end) if sessions < SESSIONS_MAX => {
                        session.end(end);
                        if sessions > 0 {
                            client.back_off(&mut backoff, Duration::ZERO).await;
                        }
                        sessions += 1;
                    }
                    _ => return Err(failure.into()),
                },
            }
        }
    })
}

impl Claimed {
    fn of(answer: api::Claimed, client: Arc<Client>, session: Arc<SessionState>) -> Self {
        let work = answer.resources.into_iter().next().and_then(|view| {
            let name = Name::new(view.kind.clone(), view.id.clone()).ok()?;
            let ownership = Ownership::new(client, session, name, view.token?);
            Some((view, ownership))
        });
        Claimed { work, next: answer.next }
    }
}
