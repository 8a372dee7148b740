//! Tables: rows of one type, which are written only if a condition holds.

mod copy;
mod error;
mod rows;
mod sync;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_api::{Code, IdsRequest, TableSeen, TablesQuery};
use tenure_core::{
    Condition, Revision, RowKey, RowName, RowValue, SessionHandle, TableName, Topic,
};

pub use copy::TableCopy;
pub use error::WriteError;
pub use rows::Rows;
pub use sync::Sync;

use crate::changes::Changes;
use crate::error::{Error, Refusal};
use crate::internal::ClientHandle;
use crate::internal::Failure;
use crate::internal::answer::RowFound;
use crate::internal::calls::{
    DeleteRow, DropTable, GetRow, ListTables, MakeTable, PutRow, TakeIds,
};
use crate::internal::cleanup::CleanupTask;
use crate::internal::cleanup::row::UncertainRow;
use crate::internal::random;
use crate::internal::retry::conflict_delay;
use crate::internal::retry::rule::RetryRule;
use crate::session::Session;
use crate::text::IntoText;

/// How often [`Table::update`] repeats after a conflict.
const UPDATE_TRIES_MAX: u64 = 1_000;

/// The type of a row or resource: anything that serde can write as JSON and read from it.
pub trait Row: Serialize + DeserializeOwned + Send + 'static {}

impl<T: Serialize + DeserializeOwned + Send + 'static> Row for T {}

/// A row.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry<V> {
    /// Its key.
    pub key: RowKey,
    /// Its value.
    pub value: V,
    /// The revision of its last write, for [`Table::swap`].
    pub revision: Revision,
    /// Its topic, if it has one.
    pub topic: Option<Topic>,
}

/// The condition of a deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expected {
    /// The row exists.
    Any,
    /// The row still has this revision.
    Revision(Revision),
}

/// A table whose rows have values of one type; see [`Tenure::table`](crate::Tenure::table). Each write has a condition,
/// so that no program overwrites a change that it has not seen.
///
/// ```
/// # use tenure::{Tenure, WriteError};
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let tenure = Tenure::connect("memory:").await?;
/// let ports = tenure.table::<Vec<String>>("lport");
/// let first = ports.create("p1", &vec!["10.0.0.1".into()]).await?;
/// ports.update("p1", |mut ips| { ips.push("10.0.0.2".into()); ips }).await?;
/// // A program that has read the first revision cannot overwrite the second.
/// let late = ports.swap("p1", &vec![], first).await;
/// assert!(matches!(late, Err(WriteError::Conflict { .. })));
/// # Ok(())
/// # }
/// ```
pub struct Table<V> {
    client: Arc<ClientHandle>,
    name: String,
    topic: Result<Option<Topic>, Refusal>,
    session: Option<SessionHandle>,
    _rows: PhantomData<fn() -> V>,
}

impl<V> Clone for Table<V> {
    fn clone(&self) -> Self {
        Table {
            client: self.client.clone(),
            name: self.name.clone(),
            topic: self.topic.clone(),
            session: self.session,
            _rows: PhantomData,
        }
    }
}

impl<V> fmt::Debug for Table<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Table").field("name", &self.name).finish_non_exhaustive()
    }
}

impl<V: Row> Table<V> {
    pub(crate) fn new(client: Arc<ClientHandle>, name: String) -> Self {
        Table { client, name, topic: Ok(None), session: None, _rows: PhantomData }
    }

    /// Writes rows with this topic. Without it, a row keeps its topic.
    pub fn topic(mut self, topic: impl IntoText<Topic>) -> Self {
        let topic = topic.into_text().map(Some);
        self.topic = topic.map_err(|why| Refusal::text("topic", &why));
        self
    }

    /// Binds the rows that it writes to a session: they are deleted when the session ends. Use it for lists of members.
    pub fn bound_to(self, session: &Session) -> Self {
        self.bound_to_handle(session.state().handle)
    }

    /// Binds the rows that it writes to a session that another program keeps alive.
    pub fn bound_to_handle(mut self, session: SessionHandle) -> Self {
        self.session = Some(session);
        self
    }

    /// Creates a row that must not exist yet. If the outcome is unknown ([`Error::Unknown`]), the library deletes the
    /// row in the background as soon as the server can be reached, unless others have written it since.
    pub async fn create(&self, key: &str, value: &V) -> Result<Revision, WriteError> {
        self.put(key, value, Condition::Absent).await
    }

    /// Replaces the value of a row that must exist.
    pub async fn set(&self, key: &str, value: &V) -> Result<Revision, WriteError> {
        self.put(key, value, Condition::Present).await
    }

    /// Replaces the value of a row that must still have this revision (compare-and-swap).
    pub async fn swap(
        &self,
        key: &str,
        value: &V,
        expected: Revision,
    ) -> Result<Revision, WriteError> {
        self.put(key, value, Condition::At(expected)).await
    }

    /// Replaces the value of a row by `change(value)`. After a conflict with another writer it pauses for up to 20 ms,
    /// reads the row and calls `change` again, up to 1,000 times; then it fails with [`WriteError::Conflict`]. At most
    /// one result of `change` is written; if that is uncertain, the error is [`Error::Unknown`].
    pub async fn update(
        &self,
        key: &str,
        mut change: impl FnMut(V) -> V,
    ) -> Result<Revision, WriteError> {
        let mut tries = 0;
        loop {
            tries += 1;
            let entry = self.get(key).await?.ok_or(WriteError::Absent)?;
            match self.swap(key, &change(entry.value), entry.revision).await {
                Err(WriteError::Conflict { .. }) if tries < UPDATE_TRIES_MAX => {}
                settled => return settled,
            }
            self.client.sleep(conflict_delay(tries, self.client.runtime.random())).await?;
        }
    }

    /// A row; `None`: there is none with this key.
    pub async fn get(&self, key: &str) -> Result<Option<Entry<V>>, Error> {
        let name = self.row_name(key)?;
        match self.client.call(GetRow(name.clone())).await {
            Ok(RowFound { value, revision, topic }) => {
                let value = self.read(name.key(), value.as_str())?;
                Ok(Some(Entry { key: name.key().clone(), value, revision, topic }))
            }
            Err(Error::Refused(refusal)) if refusal.code == Code::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Deletes a row that must exist. Not repeated if the outcome is unknown ([`Error::Unknown`]).
    pub async fn delete(&self, key: &str, expected: Expected) -> Result<Revision, WriteError> {
        let condition = match expected {
            Expected::Any => Condition::Present,
            Expected::Revision(revision) => Condition::At(revision),
        };
        let call = DeleteRow { name: self.row_name(key)?, condition };
        let written = self.client.retry(call, RetryRule::DuringOutage).await?;
        Ok(Revision(written.revision))
    }

    /// The rows, ordered by key.
    pub fn rows(&self) -> Rows<V> {
        Rows::new(self.clone())
    }

    /// A local copy of the table that follows each change.
    pub fn sync(&self) -> Sync<V> {
        Sync::new(self.clone())
    }

    /// A number that no other call returns for this table, not even after a crash or if the table is deleted and
    /// created again. Numbers may be skipped.
    pub async fn next_id(&self) -> Result<u64, Error> {
        let mut body = IdsRequest::default();
        body.request_id = Some(random::request_id(&*self.client.runtime));
        Ok(self.client.call(TakeIds { table: self.full_name()?, body }).await?.id)
    }

    /// The changes of this table.
    pub fn changes(&self) -> Changes {
        Changes::new(self.client.clone()).table(self.name.clone())
    }

    async fn put(
        &self,
        key: &str,
        value: &V,
        condition: Condition,
    ) -> Result<Revision, WriteError> {
        let json = serde_json::to_string(value);
        let json = json.map_err(|why| Refusal::field("value", why.to_string()))?;
        let call = PutRow {
            name: self.row_name(key)?,
            condition,
            value: RowValue::new(json).map_err(|why| Refusal::text("value", &why))?,
            topic: self.topic.clone()?,
            session: self.session,
            request: random::request_id(&*self.client.runtime),
        };
        let written = self.client.start(|client| async move {
            let written = client.retry(&call, RetryRule::DuringOutage).await;
            // After an unknown outcome the row must not appear later.
            if matches!(written, Err(Failure::Unknown(_))) && condition == Condition::Absent {
                client.cleanup.add(CleanupTask::DeleteRow(UncertainRow::new(call, client.now())));
            }
            written
        });
        Ok(Revision(written.await??.revision))
    }

    fn full_name(&self) -> Result<TableName, Refusal> {
        self.client.namespace.full_table(&self.name)
    }

    fn row_name(&self, key: &str) -> Result<RowName, Refusal> {
        let bad = |why| Refusal::text("key", &why);
        RowName::new(self.full_name()?, RowKey::new(key).map_err(bad)?).map_err(bad)
    }

    fn read(&self, key: &RowKey, json: &str) -> Result<V, Error> {
        let strange = |why| Error::NotUnderstood {
            why: format!("cannot deserialize row {key} of {}: {why}", self.name),
        };
        serde_json::from_str(json).map_err(strange)
    }
}

/// Lists, creates and deletes tables; see [`Tenure::tables`](crate::Tenure::tables).
#[derive(Debug, Clone, Copy)]
pub struct Tables<'a> {
    client: &'a Arc<ClientHandle>,
}

impl<'a> Tables<'a> {
    pub(crate) fn new(client: &'a Arc<ClientHandle>) -> Self {
        Tables { client }
    }

    /// All tables and their numbers of rows.
    pub async fn list(&self) -> Result<Vec<TableSeen>, Error> {
        let (mut all, mut after) = (Vec::new(), None);
        loop {
            let mut query = TablesQuery::default();
            query.after = after;
            let page = self.client.call(ListTables(query)).await?;
            all.extend(page.tables);
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        let namespace = &self.client.namespace;
        Ok(all.into_iter().filter_map(|table| namespace.own_table(table)).collect())
    }

    /// Creates an empty table. This is optional: the first row creates its table, too.
    pub async fn create(&self, name: &str) -> Result<(), Error> {
        let table = self.client.namespace.full_table(name)?;
        self.client.call(MakeTable(table)).await.map(drop)
    }

    /// Deletes a table, and returns how many rows this call has deleted.
    pub async fn delete(&self, name: &str) -> Result<usize, Error> {
        let table = self.client.namespace.full_table(name)?;
        Ok(self.client.call(DropTable(table)).await?.deleted)
    }
}
