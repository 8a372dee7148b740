//! Reads rows and tables. A row whose session has ended is deleted by its first reader.

use tenure_core::{
    Row, RowName, RowView, RowsPage, RowsView, SubmitError, TableName, TableView, TablesView,
    Unready, limits,
};
use tenure_store::{Key, Page, Prefix, Versioned};

use crate::context::{Context, read_error, unreadable_record};
use crate::options::Scope;
use crate::rows::Rows;
use crate::rows::record::{
    RowContent, RowRecord, TableRecord, after_table, all_tables, parts_of, row_key, row_of,
    table_key,
};
use crate::sessions::SessionStatus;

/// Records read at once.
const ROWS_MAX: usize = 200;
/// Attempts to read a row that others write while its session ends.
const READS_MAX: usize = 20;
/// Most records scanned for one page. A reader of a rare topic continues from there.
const SCANNED_MAX: usize = 10_000;

impl Rows {
    pub(crate) async fn row_view(&self, name: &RowName) -> Result<Option<RowView>, SubmitError> {
        let row = self.live_row(&row_key(name)).await?;
        Ok(row.map(|row| RowView::new(name.key().clone(), &row)))
    }

    /// The row, unless its session has ended.
    async fn live_row(&self, key: &Key) -> Result<Option<Row>, SubmitError> {
        for _ in 0..READS_MAX {
            let seen = self.read_row(key).await?;
            match self.ended_session_of(seen.row()).await? {
                None => return Ok(seen.row().cloned()),
                Some(id) if self.end_row(key, id).await? => return Ok(None),
                // The row was written again and remains.
                Some(_) => {}
            }
        }
        Err(SubmitError::Unavailable(Unready::Overloaded))
    }

    pub(crate) async fn row_views(&self, page: &RowsPage<'_>) -> Result<RowsView, SubmitError> {
        let table_prefix = table_key(page.table);
        let prefix = Prefix::new(&format!("{}{}", table_prefix.as_str(), page.prefix));
        // No key is that long.
        let Ok(prefix) = prefix else { return Ok(RowsView::default()) };
        let continues = page.after >= page.prefix && !page.after.is_empty();
        let after = format!("{}{}", table_prefix.as_str(), page.after);
        let mut records = self.records(prefix, Key::new(&after).ok().filter(|_| continues));
        let (mut view, mut bytes, mut scanned) = (RowsView::default(), 0, 0);
        while let Some((key, record)) = records.next().await? {
            let Some(name) = row_of(&key) else { continue };
            scanned += 1;
            let row = self.row_of_record(&key, &record).await?;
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
        key: &Key,
        record: &Versioned,
    ) -> Result<Option<Row>, SubmitError> {
        let record =
            RowRecord::decode(&record.value).map_err(|e| read_error(unreadable_record(e)))?;
        let RowContent::Row(row) = record.content else { return Ok(None) };
        // Uses the known state of the session: a list does not read a session's record for each row.
        if let Some(id) = row.session
            && let SessionStatus::Ended(..) = self.sessions.status(id).await?
        {
            return match self.end_row(key, id).await? {
                true => Ok(None),
                false => self.live_row(key).await,
            };
        }
        Ok(Some(row))
    }

    /// A table that was created explicitly or has rows.
    pub(crate) async fn table_view(
        &self,
        table: &TableName,
    ) -> Result<Option<TableView>, SubmitError> {
        let prefix = Prefix::new(table_key(table).as_str()).expect("a key is a prefix");
        let (mut records, mut rows, mut is_made) = (self.records(prefix, None), 0, false);
        while let Some((key, record)) = records.next().await? {
            if row_of(&key).is_some() {
                rows += usize::from(self.row_of_record(&key, &record).await?.is_some());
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
        after: Option<&TableName>,
        limit: usize,
    ) -> Result<TablesView, SubmitError> {
        let (mut view, mut last) = (TablesView::default(), after.cloned());
        while let Some(table) = self.table_after(last.as_ref()).await? {
            // A server observes all rows. The table is read only to learn whether it exists without any.
            let rows = self.index.count_in(&table);
            match self.context.scope {
                Scope::All if rows > 0 => {
                    view.tables.push(TableView { table: table.clone(), rows })
                }
                _ => view.tables.extend(self.table_view(&table).await?),
            }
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
        last: Option<&TableName>,
    ) -> Result<Option<TableName>, SubmitError> {
        let page = Page { after: last.map(after_table), limit: 1 };
        let listed = self.context.store.list(&all_tables(), page).await;
        self.context.note_response(&listed);
        let first = listed.map_err(read_error)?.rows.into_iter().next();
        let table = first.and_then(|(key, _)| parts_of(&key).map(|(table, _)| table));
        Ok(table.filter(TableName::is_of_users))
    }

    /// All records under a prefix, read in pages.
    pub(super) fn records(&self, prefix: Prefix, after: Option<Key>) -> Records<'_> {
        Records { context: &self.context, prefix, after, page: Vec::new().into_iter(), more: true }
    }
}

pub(super) struct Records<'a> {
    context: &'a Context,
    prefix: Prefix,
    after: Option<Key>,
    page: std::vec::IntoIter<(Key, Versioned)>,
    more: bool,
}

impl Records<'_> {
    pub(super) async fn next(&mut self) -> Result<Option<(Key, Versioned)>, SubmitError> {
        loop {
            if let Some(record) = self.page.next() {
                self.after = Some(record.0.clone());
                return Ok(Some(record));
            }
            if !self.more {
                return Ok(None);
            }
            let page = Page { after: self.after.clone(), limit: ROWS_MAX };
            let listed = self.context.store.list(&self.prefix, page).await;
            self.context.note_response(&listed);
            let listed = listed.map_err(read_error)?;
            (self.page, self.more) = (listed.rows.into_iter(), listed.more);
        }
    }
}
