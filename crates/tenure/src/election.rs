//! Leader elections: the holder of a lock is the leader, and its note is the value that it announces.

use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::Stream;
use tenure_api::LockView;
use tenure_core::{BadText, LockName, Note, Token};
use tokio::sync::mpsc;

use crate::changes::{Changes, Cursor};
use crate::error::{AcquireError, Error, GrantError, Refusal, RunError, SessionEnd};
use crate::grant::Grant;
use crate::internal::ClientHandle;
use crate::internal::calls::GetLock;
use crate::internal::logging;
use crate::internal::thread::Running;
use crate::owner::Owner;
use crate::request::{Request, Wanted};
use crate::stop::Stop;
use crate::text::IntoText;

/// Leaders that are buffered for the reader.
const AHEAD_MAX: usize = 16;
/// The time between a failed campaign and the next one.
const CAMPAIGN_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A leader election; see [`Tenure::election`](crate::Tenure::election).
#[derive(Debug, Clone)]
pub struct Election {
    client: Arc<ClientHandle>,
    name: Result<LockName, Refusal>,
}

/// The leader, as other programs see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// The value that it announces, for example its address.
    pub value: Note,
    /// Its fencing token, higher than those of all earlier leaders.
    pub token: Token,
}

/// This program is the leader as long as the [`Grant`] in it is valid. Dropping it ends the leadership.
#[derive(Debug)]
#[must_use = "dropping it ends the leadership"]
pub struct Leadership {
    grant: Grant,
}

impl Leadership {
    /// Announces another value.
    pub async fn proclaim(&self, value: impl IntoText<Note>) -> Result<(), GrantError> {
        self.grant.set_note(value).await
    }

    /// Ends the leadership and waits for the answer.
    pub async fn resign(self) -> Result<(), crate::ReleaseError> {
        self.grant.release().await
    }

    /// The grant of the lock.
    pub fn into_grant(self) -> Grant {
        self.grant
    }
}

impl Deref for Leadership {
    type Target = Grant;

    fn deref(&self) -> &Grant {
        &self.grant
    }
}

impl Election {
    pub(crate) fn new(client: Arc<ClientHandle>, name: Result<LockName, BadText>) -> Self {
        Election { client, name: name.map_err(|why| Refusal::text("name", &why)) }
    }

    /// Waits until this program is the leader, with this value, through any outage. Dropping the future withdraws.
    pub async fn campaign(&self, value: impl IntoText<Note>) -> Result<Leadership, AcquireError> {
        let name = self.name.clone().map_err(Error::from)?;
        let request = Request::new(&self.client, [Wanted::exclusive(name)]).note(value);
        loop {
            let owner = Owner::new(&self.client.names, tenure_core::marks::CANDIDATE);
            match request.clone().owner(&owner).acquire().await {
                Err(AcquireError::Other(error)) if is_outage(&error) => {
                    logging::log(move || tracing::warn!(event = "campaign_failed", %error));
                    self.client.sleep(CAMPAIGN_RETRY_DELAY).await?;
                }
                acquired => return Ok(Leadership { grant: acquired? }),
            }
        }
    }

    /// Runs `term` whenever this program is the leader. It should return at its [stop notice](Grant::stopped). If the
    /// lock is lost, `term` is dropped instead, so undo its effects in a `Drop`. After a loss or a recall this campaigns
    /// again; otherwise it returns the result.
    ///
    /// In a spawned task, `term` must own all that it uses: `async move |grant| …`. Otherwise the compiler reports that
    /// the "implementation of `Send` is not general enough".
    pub async fn lead<T>(
        &self,
        value: impl IntoText<Note>,
        mut term: impl AsyncFnMut(&Grant) -> T,
    ) -> Result<T, RunError> {
        let value = checked_value(value)?;
        loop {
            let grant = self.campaign(value.clone()).await?.into_grant();
            let done = grant.protect(term(&grant)).await;
            if !end_term(grant).await {
                return Ok(done?);
            }
        }
    }

    /// The leader now; `None`: there is none.
    pub async fn leader(&self) -> Result<Option<Leader>, Error> {
        Ok(leader_of(&self.client.call(GetLock(self.name.clone()?)).await?))
    }

    /// The leader now, and each later one; `None` while there is none. A leader that is replaced quickly may be left
    /// out, but never the last one. An error is the last item.
    pub fn leaders(&self) -> Leaders {
        let (sender, leaders) = mpsc::channel(AHEAD_MAX);
        let election = self.clone();
        let reader = self.client.start(|_| async move {
            if let Err(error) = election.send_leaders(&sender).await {
                // The reader may be gone.
                let _unread = sender.send(Err(error)).await;
            }
        });
        Leaders { leaders, _reader: reader }
    }

    async fn send_leaders(
        &self,
        to: &mpsc::Sender<Result<Option<Leader>, Error>>,
    ) -> Result<(), Error> {
        let name = self.name.clone()?;
        let mut last: Option<Option<Leader>> = None;
        let mut changes = None;
        loop {
            let view = self.client.call(GetLock(name.clone())).await?;
            let leader = leader_of(&view);
            if last.as_ref() != Some(&leader) {
                if to.send(Ok(leader.clone())).await.is_err() {
                    return Ok(());
                }
                last = Some(leader);
            }
            let changes = match &mut changes {
                Some(changes) => changes,
                none => {
                    let from = Cursor::from(view.cursor.clone().unwrap_or_default());
                    let all =
                        Changes::new(self.client.clone()).locks().prefix(name.as_str()).from(from);
                    none.insert(all.stream().await?)
                }
            };
            match changes.next().await {
                Some(event) => event?,
                None => return Ok(()),
            };
        }
    }
}

pub(crate) fn checked_value(value: impl IntoText<Note>) -> Result<Note, AcquireError> {
    value.into_text().map_err(|why| Error::from(Refusal::text("note", &why)).into())
}

/// Releases the grant of a leader. Returns whether to campaign again.
pub(crate) async fn end_term(grant: Grant) -> bool {
    let goes_on = matches!(grant.stop_notice(), Some(Stop::Lost { .. } | Stop::Recalled(_)));
    // The term is over, and a failed release is repeated in the background.
    let _unread = grant.release().await;
    goes_on
}

fn is_outage(error: &Error) -> bool {
    matches!(
        error,
        Error::Unavailable { .. }
            | Error::Unknown { .. }
            | Error::NotUnderstood { .. }
            | Error::SessionEnded(SessionEnd::Expired | SessionEnd::Unknown)
    )
}

fn leader_of(view: &LockView) -> Option<Leader> {
    let holder = &view.holders.first()?.holder;
    let empty = || Note::new("").expect("the empty text is a note");
    Some(Leader { value: holder.note.clone().unwrap_or_else(empty), token: holder.token })
}

/// A stream of leaders; see [`Election::leaders`].
#[derive(Debug)]
#[must_use = "a stream does nothing unless it is read"]
pub struct Leaders {
    leaders: mpsc::Receiver<Result<Option<Leader>, Error>>,
    _reader: Running<()>,
}

impl Leaders {
    /// The next leader; `None` after an error. Cancel-safe.
    pub async fn next(&mut self) -> Option<Result<Option<Leader>, Error>> {
        self.leaders.recv().await
    }
}

impl Stream for Leaders {
    type Item = Result<Option<Leader>, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.leaders.poll_recv(context)
    }
}
