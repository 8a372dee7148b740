//! Consumers: readers of the change feed whose positions are stored at the server, so that they continue there after a
//! restart.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_api::{Code, ConsumerRequest};
use tenure_core::{Condition, Revision, RowKey};
use tenure_runtime::Moment;
use tokio::sync::{oneshot, watch};

use super::{ChangeStream, Changes, Cursor, Event, event, position};
use crate::error::{Error, Refusal, SessionEnd};
use crate::internal::calls::{GetConsumer, PutConsumer};
use crate::internal::random;
use crate::internal::retry::conflict_delay;
use crate::internal::retry::rule::RetryRule;

/// Shortest time between two writes of the position. After a crash, at most the changes of this time are repeated.
const STORE_INTERVAL: Duration = Duration::from_secs(1);
/// How often the position is stored if there are no events: before the changes after it are deleted.
const STORE_IDLE_INTERVAL: Duration = Duration::from_secs(300);
/// How often a start is repeated because another program started as the same consumer.
const STARTS_MAX: u64 = 20;

/// A reader of changes that continues where it was when it is started again; see [`Changes::consumer`].
///
/// Events are done when [`commit`](Consumer::commit) is called after [`next`](Consumer::next). After a crash, events
/// that were not committed are repeated, and up to one second of those that were: *at least once*. The `revision` of a
/// change rises with each change of its lock, row or resource, so a program that stores the highest one with its work
/// can recognize repetitions.
///
/// ```
/// # use tenure::{Event, Tenure};
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let tenure = Tenure::connect("memory:").await?;
/// let mut invoices = tenure.changes().table("invoice").consumer("billing").await?;
/// # tenure.table::<u8>("invoice").create("42", &1).await?;
/// while let Some(event) = invoices.next().await {
///     match event? {
///         Event::Change { change, .. } => println!("{change:?}"),
///         _ => println!("changes are missing: read the table"),
///     }
///     invoices.commit();
/// #   break;
/// }
/// invoices.close().await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "nothing is read before `next` or `dispatch`"]
#[derive(Debug)]
pub struct Consumer {
    changes: ChangeStream,
    /// Whether there was no consumer with this name before.
    is_new: bool,
    /// The position after the last event that `next` has returned.
    returned: Cursor,
    /// Whether some of these events are not committed.
    has_uncommitted: bool,
    /// The position up to which all events are committed.
    committed: watch::Sender<Cursor>,
    committed_at: Moment,
    /// The result of storing the position; `None`: it was returned.
    writer_result: Option<oneshot::Receiver<Result<(), Error>>>,
}

impl Changes {
    /// Opens the feed as a consumer with this name. It continues after its last commit; the first time it begins at the
    /// position of [`from`](Changes::from). A program that is running as the same consumer gets an error and ends.
    pub async fn consumer(self, name: &str) -> Result<Consumer, Error> {
        let client = self.client.clone();
        let name = client.namespace.full_consumer(name)?;
        let (wanted, new) = (self.wanted()?, self.begin().await?);
        let (writer, from, is_new) = client.start(|client| begin(client, name, new)).await??;
        let (committed, positions) = watch::channel(from.clone());
        let (result, has_ended) = oneshot::channel();
        let stored = from.clone();
        client.runtime.spawn(Box::pin(async move {
            // After a drop there is no receiver for the result.
            let _unread = result.send(writer.run(stored, positions).await);
        }));
        let changes = ChangeStream::start(self.client, wanted, from.clone());
        Ok(Consumer {
            changes,
            is_new,
            returned: from,
            has_uncommitted: false,
            committed,
            committed_at: client.now(),
            writer_result: Some(has_ended),
        })
    }
}

impl Consumer {
    /// Whether this is the first start under this name, without a stored position.
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// The next event; `None`: after an error, or when the connection was closed. Cancel-safe. After [`Event::Resync`]
    /// read the state again before you commit.
    pub async fn next(&mut self) -> Option<Result<Event, Error>> {
        loop {
            let received = tokio::select! {
                biased;
                ended = self.writer_result.as_mut()? => {
                    self.writer_result = None;
                    return ended.ok()?.err().map(Err);
                }
                received = self.changes.next_event_or_position() => received?,
            };
            let received = match received {
                Ok(received) => received,
                Err(error) => return Some(Err(error)),
            };
            let was_fixed = self.returned.is_fixed();
            self.returned = Cursor(position(&received).to_owned());
            if let Some(event) = event(received) {
                self.has_uncommitted = true;
                return Some(Ok(event));
            }
            // The first fixed position is stored at once, so that a gap after it is noticed. Later ones are rarely stored
            // without events, because each write is a change, too.
            let is_first = !was_fixed && self.returned.is_fixed();
            let is_due = self.changes.client.now().since(self.committed_at) >= STORE_IDLE_INTERVAL;
            if !self.has_uncommitted && (is_first || is_due) {
                self.commit();
            }
        }
    }

    /// Commits all events that [`next`](Consumer::next) has returned: they are not repeated. Does not wait: the
    /// position is stored in the background, once a second at most.
    pub fn commit(&mut self) {
        self.has_uncommitted = false;
        self.commit_to(self.returned.clone());
    }

    /// Ends the consumer when its position is stored, and returns an error if that fails.
    pub async fn close(self) -> Result<(), Error> {
        let Consumer { committed, writer_result, .. } = self;
        drop(committed);
        match writer_result {
            Some(result) => result.await.unwrap_or(Err(Error::SessionEnded(SessionEnd::Closed))),
            None => Ok(()),
        }
    }

    pub(super) fn commit_to(&mut self, cursor: Cursor) {
        self.committed_at = self.changes.client.now();
        // The writer ends early only after an error, which `next` returns.
        let _ended = self.committed.send(cursor);
    }
}

/// Reads the consumer's position, or creates it. It is written in any case, so that a program that is running as the
/// same consumer has an old revision and fails.
fn begin(
    client: Arc<crate::internal::Client>,
    name: RowKey,
    new: Cursor,
) -> BoxFuture<'static, Result<(PositionWriter, Cursor, bool), Error>> {
    Box::pin(async move {
        for tries in 1..=STARTS_MAX {
            let (from, condition) = match client.call(&GetConsumer(name.clone())).await {
                Ok(seen) => (Cursor(seen.cursor), Condition::At(Revision(seen.revision))),
                Err(Error::Refused(refusal)) if refusal.code == Code::NotFound => {
                    (new.clone(), Condition::Absent)
                }
                Err(error) => return Err(error),
            };
            let is_new = matches!(condition, Condition::Absent);
            let mut writer =
                PositionWriter { client: client.clone(), name: name.clone(), condition };
            match client.retry(&writer.call(&from), RetryRule::DuringOutage).await {
                Ok(written) => {
                    writer.condition = Condition::At(Revision(written.revision));
                    return Ok((writer, from, is_new));
                }
                // Another program started at the same moment.
                Err(failure) if failure.is_row_conflict() => {}
                Err(failure) => return Err(failure.of_repeatable().into()),
            }
            client.runtime.sleep(conflict_delay(tries, client.runtime.random())).await;
        }
        let why = format!(
            "other programs keep starting as this consumer ({STARTS_MAX} attempts): give each program its own consumer name"
        );
        Err(Error::Unavailable { retry_after: STORE_INTERVAL, why })
    })
}

/// Stores the position of a consumer.
struct PositionWriter {
    client: Arc<crate::internal::Client>,
    name: RowKey,
    /// The revision that this program has written last.
    condition: Condition,
}

impl PositionWriter {
    /// Runs until the consumer is dropped and its last position is stored, or until another program continues as this
    /// consumer.
    async fn run(
        mut self,
        mut stored: Cursor,
        mut positions: watch::Receiver<Cursor>,
    ) -> Result<(), Error> {
        loop {
            let new = positions.wait_for(|new| *new != stored).await.map(|new| new.clone());
            let Ok(new) = new else { return Ok(()) };
            self.write(&new, positions.clone()).await?;
            stored = new;
            let gone = async { while positions.changed().await.is_ok() {} };
            // After both the loop checks the position again.
            let _either = self.client.runtime.until(self.client.now() + STORE_INTERVAL, gone).await;
        }
    }

    /// Repeats the same request until its result is known: a new one would conflict with it.
    async fn write(
        &mut self,
        position: &Cursor,
        mut positions: watch::Receiver<Cursor>,
    ) -> Result<(), Error> {
        let timeout = self.client.options.retry.outage;
        let given_up = async {
            while positions.changed().await.is_ok() {}
            self.client.runtime.sleep(timeout).await;
        };
        let call = self.call(position);
        let mut given_up = pin!(given_up);
        let written = loop {
            match self.client.retry_until(&call, given_up.as_mut()).await {
                // A limit was exceeded at the moment.
                Some(Err(failure)) if !failure.is_final() => {
                    self.client.runtime.sleep(STORE_INTERVAL).await
                }
                written => break written,
            }
        };
        match written {
            Some(Ok(written)) => {
                self.condition = Condition::At(Revision(written.revision));
                Ok(())
            }
            Some(Err(failure)) if failure.is_row_conflict() => {
                let detail = "another program continues as this consumer: give each program its own consumer name";
                Err(Refusal::new(Code::Conflict, detail).into())
            }
            Some(Err(failure)) => Err(failure.into()),
            None => {
                let why = "the consumer's last position was not stored in time, so its next start may repeat some changes".into();
                Err(Error::Unavailable { retry_after: Duration::ZERO, why })
            }
        }
    }

    fn call(&self, position: &Cursor) -> PutConsumer {
        PutConsumer {
            consumer: self.name.clone(),
            body: ConsumerRequest::new(position.to_string()),
            condition: self.condition,
            request: random::request_id(&*self.client.runtime),
        }
    }
}

#[cfg(test)]
mod tests;
