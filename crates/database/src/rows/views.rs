//! Reads rows and tables. A row whose session has ended is deleted by its first reader.

use futures::future::try_join_all;
use tenure_core::{
    Row, RowName, RowView, RowsPage, RowsView, SubmitError, TableName, TableView, TablesView,
    Topic, Unready, limits,
};
use tenure_store::{Found, Key, Page, Prefix, Versioned};

use crate::context::{read_error, unreadable_record};
use crate::dispatcher::Flows;
use crate::options::Scope;
use crate::rows::Rows;
use crate::rows::index::TopicHash;
use crate::rows::record::{
    RowContent, RowRecord, TableRecord, after_table, all_tables, parts_of, row_key, row_of,
    table_key,
};
use crate::sessions::SessionStatus;

/// Records read at once.
const ROWS_MAX: usize = 200;
/// Rows of a topic that are read at once, each by its key.
const INDEXED_ROWS_MAX: usize = 50;
/// A topic is rare if fewer than one in this many rows have it. A listed row costs less than one that is read by its key.
const RARE_TOPIC_DIVISOR: usize = 8;
/// Attempts to read a row that others write while its session ends.
const READS_MAX: usize = 20;
/// Most records scanned for one page. A reader of a rare topic continues from there.
const SCANNED_MAX: usize = 10_000;

impl Rows {
    pub(crate) async fn row_view(
        &self,
        flows: &Flows,
        name: &RowName,
    ) -> Result<Option<RowView>, SubmitError> {
        let row = self.live_row(flows, &row_key(name)).await?;
        Ok(row.map(|row| RowView::new(name.key().clone(), &row)))
    }

    /// The row, unless its session has ended.
    async fn live_row(&self, flows: &Flows, key: &Key) -> Result<Option<Row>, SubmitError> {
        for _ in 0..READS_MAX {
            let seen = self.read_row(flows, key).await?;
            match self.ended_session_of(flows, seen.row()).await? {
                None => return Ok(seen.row().cloned()),
                Some(id) if self.end_row(flows, key, id).await? => return Ok(None),
                // The row was written again and remains.
                Some(_) => {}
            }
        }
        Err(SubmitError::Unavailable(Unready::Overloaded))
    }

    /// Whether a list of the table takes several calls, as far as its rows were observed.
    pub(crate) fn is_large(&self, table: &TableName) -> bool {
        self.index.count_in(table) > ROWS_MAX
    }

    /// Whether the rows of a topic cost less by the index than by a list of the table.
    pub(crate) fn is_rare(&self, table: &TableName, topic: &Topic) -> bool {
        let rows = self.index.count_with(TopicHash::of(table, topic));
        self.is_large(table) && rows * RARE_TOPIC_DIVISOR < self.index.count_in(table)
    }

    /// With `by_index`, reads only the rows that were observed with the page's topic.
    pub(crate) async fn row_views(
        &self,
        flows: &Flows,
        page: &RowsPage<'_>,
        by_index: bool,
    ) -> Result<RowsView, SubmitError> {
        let source = page.topic.filter(|_| by_index).map_or(RecordSource::List, |topic| {
            let limit = page.limit.clamp(1, INDEXED_ROWS_MAX);
            RecordSource::Index { topic: TopicHash::of(page.table, topic), limit }
        });
        let table_prefix = table_key(page.table);
        let prefix = Prefix::new(&format!("{}{}", table_prefix.as_str(), page.prefix));
        // No key is that long.
        let Ok(prefix) = prefix else { return Ok(RowsView::default()) };
        let continues = page.after >= page.prefix && !page.after.is_empty();
        let after = format!("{}{}", table_prefix.as_str(), page.after);
        let after = Key::new(&after).ok().filter(|_| continues);
        let mut records = Records { source, ..self.records(prefix, after) };
        let (mut view, mut bytes, mut scanned) = (RowsView::default(), 0, 0);
        while let Some((key, record)) = records.next(flows).await? {
            let Some(name) = row_of(&key) else { continue };
            scanned += 1;
            let row = self.row_of_record(flows, &key, &record).await?;
            let is_wanted = |row: &Row| page.topic.is_none_or(|t| row.topic.as_ref() == Some(t));
            if let Some(row) = row.filter(is_wanted) {
                bytes += row.value.as_str().len();
                view.rows.push(RowView::new(name.key().clone(), &row));
            }
            let full = view.rows.len() >= page.limit.min(limits::PAGE_MAX);
            if full || bytes >= limits::PAGE_BYTES_MAX || scanned >= SCANNED_MAX {
                view.next = Some(name.key().clone());
                break;
            }
        }
        Ok(view)
    }

    async fn row_of_record(
        &self,
        flows: &Flows,
        key: &Key,
        record: &Versioned,
    ) -> Result<Option<Row>, SubmitError> {
        let record =
            RowRecord::decode(&record.value).map_err(|e| read_error(unreadable_record(e)))?;
        let RowContent::Row(row) = record.content else { return Ok(None) };
        // Uses the known state of the session: a list does not read a session's record for each row.
        if let Some(id) = row.session
            && let SessionStatus::Ended(..) = self.sessions.status(flows, id).await?
        {
            return match self.end_row(flows, key, id).await? {
                true => Ok(None),
                false => self.live_row(flows, key).await,
            };
        }
        Ok(Some(row))
    }

    /// A table that was created explicitly or has rows. With `by_index`, it is read only if no row was observed.
    pub(crate) async fn table_view(
        &self,
        flows: &Flows,
        table: &TableName,
        by_index: bool,
    ) -> Result<Option<TableView>, SubmitError> {
        match self.index.count_in(table) {
            rows @ 1.. if by_index => Ok(Some(TableView { table: table.clone(), rows })),
            _ => self.count_rows(flows, table, usize::MAX).await,
        }
    }

    /// Like [`Self::table_view`], but stops at `rows_max` rows.
    pub(super) async fn count_rows(
        &self,
        flows: &Flows,
        table: &TableName,
        rows_max: usize,
    ) -> Result<Option<TableView>, SubmitError> {
        let prefix = Prefix::new(table_key(table).as_str()).expect("a key is a prefix");
        let (mut records, mut rows, mut is_made) = (self.records(prefix, None), 0, false);
        while rows < rows_max
            && let Some((key, record)) = records.next(flows).await?
        {
            if row_of(&key).is_some() {
                rows += usize::from(self.row_of_record(flows, &key, &record).await?.is_some());
                continue;
            }
            let record =
                TableRecord::decode(&record.value).map_err(|e| read_error(unreadable_record(e)))?;
            is_made = record.made;
        }
        Ok((is_made || rows > 0).then(|| TableView { table: table.clone(), rows }))
    }

    pub(crate) async fn table_views(
        &self,
        flows: &Flows,
        after: Option<&TableName>,
        limit: usize,
    ) -> Result<TablesView, SubmitError> {
        let (mut view, mut last) = (TablesView::default(), after.cloned());
        while let Some(table) = self.table_after(flows, last.as_ref()).await? {
            view.tables
                .extend(self.table_view(flows, &table, self.context.scope == Scope::All).await?);
            if view.tables.len() >= limit.min(limits::PAGE_MAX) {
                view.next = Some(table);
                break;
            }
            last = Some(table);
        }
        Ok(view)
    }

    /// The next table of a user that has any record.
    async fn table_after(
        &self,
        flows: &Flows,
        last: Option<&TableName>,
    ) -> Result<Option<TableName>, SubmitError> {
        let page = Page { after: last.map(after_table), limit: 1 };
        let listed = self.context.list(flows, &all_tables(), page).await;
        let first = listed.map_err(read_error)?.rows.into_iter().next();
        let table = first.and_then(|(key, _)| parts_of(&key).map(|(table, _)| table));
        Ok(table.filter(TableName::is_of_users))
    }

    /// All records under a prefix, read in pages.
    pub(super) fn records(&self, prefix: Prefix, after: Option<Key>) -> Records<'_> {
        let (source, page) = (RecordSource::List, Vec::new().into_iter());
        Records { rows: self, source, prefix, after, page, more: true }
    }
}

enum RecordSource {
    List,
    Index { topic: TopicHash, limit: usize },
}

pub(super) struct Records<'a> {
    rows: &'a Rows,
    source: RecordSource,
    prefix: Prefix,
    after: Option<Key>,
    page: std::vec::IntoIter<(Key, Versioned)>,
    more: bool,
}

impl Records<'_> {
    pub(super) async fn next(
        &mut self,
        flows: &Flows,
    ) -> Result<Option<(Key, Versioned)>, SubmitError> {
        loop {
            if let Some(record) = self.page.next() {
                return Ok(Some(record));
            }
            if !self.more {
                return Ok(None);
            }
            match self.source {
                RecordSource::List => self.list_page(flows).await?,
                RecordSource::Index { topic, limit } => self.read_page(flows, topic, limit).await?,
            }
        }
    }

    async fn list_page(&mut self, flows: &Flows) -> Result<(), SubmitError> {
        let page = Page { after: self.after.clone(), limit: ROWS_MAX };
        let listed = self.rows.context.list(flows, &self.prefix, page).await;
        let listed = listed.map_err(read_error)?;
        self.after = listed.rows.last().map(|(key, _)| key.clone()).or(self.after.take());
        (self.page, self.more) = (listed.rows.into_iter(), listed.more);
        Ok(())
    }

    async fn read_page(
        &mut self,
        flows: &Flows,
        topic: TopicHash,
        limit: usize,
    ) -> Result<(), SubmitError> {
        let page = Page { after: self.after.take(), limit };
        let keys = self.rows.index.keys_with(topic, &self.prefix, &page);
        (self.after, self.more) = (keys.last().cloned(), keys.len() == limit);
        let reads = keys.iter().map(|key| self.rows.context.get(flows, key));
        let found = try_join_all(reads).await.map_err(read_error)?;
        let records = keys.into_iter().zip(found).filter_map(|(key, found)| match found {
            Found::Row(record) => Some((key, record)),
            Found::Absent { .. } => None,
        });
        self.page = records.collect::<Vec<_>>().into_iter();
        Ok(())
    }
}
