//! Reads the rows of a table, page by page.

use std::fmt;

use futures::{Stream, stream};
use tenure_api::{RowSeen, RowsQuery};
use tenure_core::{Prefix, Revision, Topic};

use super::{Entry, Row, Table};
use crate::changes::Cursor;
use crate::error::{Error, Refusal};
use crate::internal::calls::ListRows;
use crate::text::IntoText;

/// The rows of a table, ordered by key and read page by page; see [`Table::rows`]. Rows that are written meanwhile may
/// be missing: read the changes after [`Rows::cursor`], and you miss none.
#[must_use = "nothing is read before `next`"]
pub struct Rows<V> {
    table: Table<V>,
    query: Result<RowsQuery, Refusal>,
    cursor: Option<Cursor>,
    page: std::vec::IntoIter<RowSeen>,
    is_last: bool,
}

impl<V> fmt::Debug for Rows<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rows").field("table", &self.table).finish_non_exhaustive()
    }
}

impl<V: Row> Rows<V> {
    pub(super) fn new(table: Table<V>) -> Self {
        let (query, page) = (Ok(RowsQuery::default()), Vec::new().into_iter());
        Rows { table, query, cursor: None, page, is_last: false }
    }

    /// Only rows whose keys begin with this.
    pub fn prefix(mut self, prefix: &str) -> Self {
        let prefix = Prefix::new(prefix).map_err(|why| Refusal::text("prefix", &why));
        self.query = self.query.and_then(|mut query| {
            query.prefix = Some(prefix?);
            Ok(query)
        });
        self
    }

    /// Only rows with this topic.
    pub fn topic(mut self, topic: impl IntoText<Topic>) -> Self {
        let topic = topic.into_text().map_err(|why| Refusal::text("topic", &why));
        self.query = self.query.and_then(|mut query| {
            query.topic = Some(topic?);
            Ok(query)
        });
        self
    }

    /// The next row; `None`: there are no more.
    pub async fn next(&mut self) -> Option<Result<Entry<V>, Error>> {
        while self.page.as_slice().is_empty() {
            if self.is_last {
                return None;
            }
            if let Err(error) = self.read_page().await {
                self.is_last = true;
                return Some(Err(error));
            }
        }
        self.page.next().map(|row| self.entry(row))
    }

    /// All remaining rows.
    pub async fn all(mut self) -> Result<Vec<Entry<V>>, Error> {
        let mut all = Vec::new();
        while let Some(entry) = self.next().await {
            all.push(entry?);
        }
        Ok(all)
    }

    /// The remaining rows as a stream.
    pub fn stream(self) -> impl Stream<Item = Result<Entry<V>, Error>> + Send {
        stream::unfold(self, |mut rows| async move { Some((rows.next().await?, rows)) })
    }

    /// The cursor of the change feed before the first row was read; `None`: none was read yet.
    pub fn cursor(&self) -> Option<&Cursor> {
        self.cursor.as_ref()
    }

    async fn read_page(&mut self) -> Result<(), Error> {
        let mut query = self.query.clone()?;
        let call = ListRows { table: self.table.full_name()?, query: query.clone() };
        let page = self.table.client.call(call).await?;
        self.cursor.get_or_insert_with(|| page.cursor.into());
        (self.page, self.is_last) = (page.rows.into_iter(), page.next.is_none());
        query.after = page.next;
        self.query = Ok(query);
        Ok(())
    }

    fn entry(&self, row: RowSeen) -> Result<Entry<V>, Error> {
        let value = self.table.read(&row.key, row.value.as_str())?;
        Ok(Entry { key: row.key, value, revision: Revision(row.revision), topic: row.topic })
    }
}
