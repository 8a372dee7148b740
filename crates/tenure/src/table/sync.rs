//! Keeps a local copy of a table: first all rows, then each change, and the difference after a gap in the changes.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tenure_api::{ChangeEvent, Code};
use tenure_core::{Revision, Topic};

use super::copy::{Difference, differences, is_news};
use super::{Entry, Row, Table, TableCopy};
use crate::changes::{Changes, Cursor, Event};
use crate::error::{Error, Refusal, SessionEnd};
use crate::internal::retry::Backoff;
use crate::text::IntoText;

/// Called with a new or changed row, and with what it was before.
type OnUpdate<V> = Box<dyn FnMut(&Entry<V>, Option<&Entry<V>>) + Send>;
/// Called with a deleted row.
type OnDelete<V> = Box<dyn FnMut(&Entry<V>) + Send>;

/// Keeps a [`TableCopy`] up to date; see [`Table::sync`].
///
/// The copy is complete first and then follows the changes. The handlers are called with exactly the differences
/// between what they know and what there is, even after lost connections, restarts of servers and a gap in the changes:
/// each row in the order of its revisions, nothing twice. After a gap intermediate states may be left out, and a row
/// that was created and deleted in it may be reported as both.
///
/// ```
/// # use tenure::Tenure;
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let tenure = Tenure::connect("memory:").await?;
/// let ports = tenure.table::<String>("lport");
/// ports.create("p1", &"10.0.0.1".into()).await?;
/// let sync = ports
///     .sync()
///     .on_update(|row, before| println!("{} has {} (was {before:?})", row.key, row.value))
///     .on_delete(|row| println!("{} is gone", row.key));
/// let copy = sync.copy();
/// tokio::spawn(sync.run());
/// copy.complete().await?;
/// assert_eq!(copy.get("p1").unwrap().value, "10.0.0.1");
/// # Ok(())
/// # }
/// ```
#[must_use = "the copy is empty before `run`"]
pub struct Sync<V> {
    rows: RowSelection<V>,
    on_update: OnUpdate<V>,
    on_delete: OnDelete<V>,
    copy: TableCopy<V>,
}

impl<V> fmt::Debug for Sync<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sync").field("table", &self.rows.table).finish_non_exhaustive()
    }
}

impl<V> Drop for Sync<V> {
    fn drop(&mut self) {
        self.copy.end(None);
    }
}

impl<V: Row> Sync<V> {
    pub(super) fn new(table: Table<V>) -> Self {
        Sync {
            rows: RowSelection { table, prefix: String::new(), topic: Ok(None) },
            on_update: Box::new(|_, _| {}),
            on_delete: Box::new(|_| {}),
            copy: TableCopy::new(),
        }
    }

    /// Only rows whose keys begin with this.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.rows.prefix = prefix.into();
        self
    }

    /// Only rows with this topic. A row that gets another topic is reported as deleted.
    pub fn topic(mut self, topic: impl IntoText<Topic>) -> Self {
        let topic = topic.into_text().map(Some);
        self.rows.topic = topic.map_err(|why| Refusal::text("topic", &why));
        self
    }

    /// Called with each new or changed row, and with what it was before. The copy is changed first.
    pub fn on_update(
        mut self,
        handle: impl FnMut(&Entry<V>, Option<&Entry<V>>) + Send + 'static,
    ) -> Self {
        self.on_update = Box::new(handle);
        self
    }

    /// Called with each deleted row, as it was last. The copy is changed first.
    pub fn on_delete(mut self, handle: impl FnMut(&Entry<V>) + Send + 'static) -> Self {
        self.on_delete = Box::new(handle);
        self
    }

    /// The copy, which [`run`](Sync::run) keeps up to date.
    pub fn copy(&self) -> TableCopy<V> {
        self.copy.clone()
    }

    /// Fills the copy and follows each change until the connection is closed. Returns an error only if a retry does not
    /// solve it, such as a row that cannot be read as `V`. The handlers are called where this future runs; slow ones
    /// delay the copy, but lose nothing.
    pub async fn run(mut self) -> Result<(), Error> {
        loop {
            let followed = match self.catch_up().await {
                Ok(from) => self.follow(from).await,
                Err(error) => Err(error),
            };
            match followed {
                // A server that always reports a gap must not cause a busy loop.
                Ok(()) => self.rows.pause(&mut Backoff::default(), Duration::ZERO).await?,
                Err(Error::SessionEnded(SessionEnd::Closed)) => return Ok(()),
                Err(error) => {
                    self.copy.end(Some(error.clone()));
                    return Err(error);
                }
            }
        }
    }

    /// Reads the table and applies the differences. Returns the cursor from before it was read.
    async fn catch_up(&mut self) -> Result<Cursor, Error> {
        let (listed, from) = self.rows.list().await?;
        differences(&self.copy, listed).into_iter().for_each(|difference| self.apply(difference));
        self.copy.set_complete();
        Ok(from)
    }

    /// Follows the changes until there is a gap.
    async fn follow(&mut self, from: Cursor) -> Result<(), Error> {
        let mut changes = self.rows.changes()?.from(from).stream().await?;
        while let Some(event) = changes.next().await {
            let Event::Change { change, .. } = event? else { return Ok(()) };
            if let Some(difference) = self.difference(change)? {
                self.apply(difference);
            }
        }
        Err(Error::SessionEnded(SessionEnd::Closed))
    }

    /// The difference that a change makes to the copy; `None`: the copy contains it already.
    fn difference(&self, change: ChangeEvent) -> Result<Option<Difference<V>>, Error> {
        let ChangeEvent::Row { key, action, revision, topic, value, .. } = change else {
            return Ok(None);
        };
        let revision = Revision(revision);
        let known = self.copy.get(key.as_str()).map(|row| row.revision);
        match value {
            _ if !is_news(known, action, revision) => Ok(None),
            None => Ok(Some(Difference::Delete(key))),
            Some(json) => {
                let value = self.rows.table.read(&key, json.as_str())?;
                Ok(Some(Difference::Update(Entry { key, value, revision, topic })))
            }
        }
    }

    fn apply(&mut self, difference: Difference<V>) {
        match difference {
            Difference::Update(row) => {
                let row = Arc::new(row);
                let before = self.copy.insert(row.clone());
                (self.on_update)(&row, before.as_deref());
            }
            Difference::Delete(key) => {
                if let Some(row) = self.copy.remove(&key) {
                    (self.on_delete)(&row);
                }
            }
        }
    }
}

struct RowSelection<V> {
    table: Table<V>,
    prefix: String,
    topic: Result<Option<Topic>, Refusal>,
}

impl<V: Row> RowSelection<V> {
    fn changes(&self) -> Result<Changes, Refusal> {
        let changes = self.table.changes().prefix(self.prefix.as_str());
        Ok(match self.topic.clone()? {
            Some(topic) => changes.topic(topic),
            None => changes,
        })
    }

    /// All rows. Repeated until the server answers.
    async fn list(&self) -> Result<(Vec<Entry<V>>, Cursor), Error> {
        let mut backoff = Backoff::default();
        loop {
            let retry_after = match self.list_once().await {
                Err(Error::Unavailable { retry_after, .. }) => retry_after,
                Err(Error::Refused(refusal)) if refusal.code == Code::Limit => {
                    refusal.retry_after.unwrap_or_default()
                }
                settled => return settled,
            };
            self.pause(&mut backoff, retry_after).await?;
        }
    }

    async fn pause(&self, backoff: &mut Backoff, retry_after: Duration) -> Result<(), Error> {
        self.table.client.sleep(backoff.next(retry_after, self.table.client.runtime.random())).await
    }

    async fn list_once(&self) -> Result<(Vec<Entry<V>>, Cursor), Error> {
        let mut rows = self.table.rows().prefix(&self.prefix);
        if let Some(topic) = self.topic.clone()? {
            rows = rows.topic(topic);
        }
        let mut all = Vec::new();
        while let Some(row) = rows.next().await {
            all.push(row?);
        }
        let from = rows.cursor().expect("a page was read").clone();
        Ok((all, from))
    }
}
