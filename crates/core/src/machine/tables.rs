//! Tables: rows in memory. [`WriteRow::rule`] decides on each write, and each write is a change in the feed.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::Machine;
use super::checks::{RuleResult, limit, refuse};
use super::state::tables::Table;
use crate::answer::Answer;
use crate::change::{Change, PreviousRow, RowAction, RowChange};
use crate::id::{Revision, SessionId};
use crate::limits;
use crate::row::{IdCounter, Put, Row, RowDecision, RowName, RowWritten, TakeIds, WriteRow};
use crate::text::{RowKey, TableName};
use crate::view::{RowView, RowsPage, RowsView, TableView, TablesView};

/// Most rows that are scanned for one page, because other readers and commands wait meanwhile.
const ROWS_SCANNED_MAX: usize = 10_000;

impl Machine {
    pub(super) fn write_row(&mut self, write: &WriteRow) -> RuleResult<Answer> {
        if let Put::Value { session: Some(handle), .. } = &write.put {
            self.check_session(handle)?;
        }
        let revision = Revision(self.state.revision + 1);
        let found = self.row_at(&write.name);
        let created = found.is_none();
        match write.rule(found, revision)? {
            RowDecision::Repeated(written) => Ok(Answer::Written(written)),
            RowDecision::Write(row) => {
                if let Some(row) = &row {
                    self.check_room(&write.name, row)?;
                }
                self.replace_row(&write.name, row);
                Ok(Answer::Written(RowWritten { revision, created }))
            }
        }
    }

    pub(super) fn row_at(&self, name: &RowName) -> Option<&Row> {
        self.tables.by_name.get(name.table())?.rows.get(name.key())
    }

    fn check_room(&self, name: &RowName, row: &Row) -> RuleResult<()> {
        if self.format.has_room_for_redis_port() && *name.table() == TableName::of_redis_port() {
            return Ok(());
        }
        let (before, used) = (self.row_at(name), self.table_usage());
        if before.is_none() {
            if used.rows >= limits::ROWS_MAX {
                return refuse(limit("rows", limits::ROWS_MAX as u64));
            }
            self.check_tables(name.table())?;
        }
        let bytes = used.bytes - before.map_or(0, Row::bytes) + row.bytes();
        if bytes > limits::ROWS_BYTES_MAX {
            return refuse(limit("row_bytes", limits::ROWS_BYTES_MAX as u64));
        }
        Ok(())
    }

    fn check_tables(&self, table: &TableName) -> RuleResult<()> {
        if !self.tables.by_name.contains_key(table)
            && self.table_usage().tables >= limits::TABLES_MAX
        {
            return refuse(limit("tables", limits::TABLES_MAX as u64));
        }
        Ok(())
    }

    /// Writes or deletes a row. All changes of rows go through this function, which updates the index and the
    /// feed.
    fn replace_row(&mut self, name: &RowName, after: Option<Row>) {
        self.state.revision += 1;
        let rows = &mut self.table_mut(name.table()).rows;
        let before = match &after {
            Some(row) => rows.insert(name.key().clone(), row.clone()),
            None => rows.remove(name.key()),
        };
        if let Some(row) = &before {
            self.index.rows.remove(name, row);
        }
        if let Some(row) = &after {
            self.index.rows.add(name, row);
        }
        let action = match (&before, &after) {
            (None, _) => RowAction::Created,
            (Some(_), Some(_)) => RowAction::Set,
            (Some(_), None) => RowAction::Deleted,
        };
        let revision = Revision(self.state.revision);
        let value = after.as_ref().map(|row| row.value.clone());
        let previous = before.as_ref().map(PreviousRow::from);
        let Row { topic, session, .. } =
            after.or(before).expect("the row existed before or exists now");
        self.remove_if_empty(name.table());
        let name = name.clone();
        let at = Some(self.state.wall);
        let change = RowChange { revision, name, action, value, topic, session, previous, at };
        self.applied.changes.push(Change::Row(change));
    }

    fn remove_if_empty(&mut self, name: &TableName) {
        let table = self.tables.by_name.get(name);
        if table.is_some_and(|table| !table.kept_when_empty && table.rows.is_empty()) {
            self.tables.by_name.remove(name);
        }
    }

    fn table_mut(&mut self, name: &TableName) -> &mut Table {
        let ids = self.ids_of(name);
        let new = || Table { ids, ..Table::default() };
        self.tables.by_name.entry(name.clone()).or_insert_with(new)
    }

    fn ids_of(&self, name: &TableName) -> IdCounter {
        let table = self.tables.by_name.get(name);
        table.map_or_else(|| IdCounter::after(self.tables.last_id), |table| table.ids)
    }

    pub(super) fn make_table(&mut self, table: &TableName) -> RuleResult<Answer> {
        self.check_tables(table)?;
        let created = !self.tables.by_name.contains_key(table);
        self.table_mut(table).kept_when_empty = true;
        Ok(Answer::TableMade { created })
    }

    pub(super) fn drop_table(&mut self, table: &TableName) -> Answer {
        let rows = self.tables.by_name.get(table).map(|table| table.rows.keys().cloned());
        let keys: Vec<RowKey> = rows.into_iter().flatten().collect();
        for key in &keys {
            let name = RowName::new(table.clone(), key.clone()).expect("the name was valid before");
            self.replace_row(&name, None);
        }
        if let Some(gone) = self.tables.by_name.remove(table) {
            self.tables.last_id = self.tables.last_id.max(gone.ids.last());
        }
        Answer::TableDropped { deleted: keys.len() }
    }

    pub(super) fn take_ids(&mut self, take: &TakeIds) -> RuleResult<Answer> {
        self.check_tables(&take.table)?;
        let mut ids = self.ids_of(&take.table);
        let taken = ids.take(take)?;
        let table = self.table_mut(&take.table);
        (table.ids, table.kept_when_empty) = (ids, true);
        Ok(Answer::Ids(taken))
    }

    /// Deletes the rows that end with a session. Returns their number.
    pub(super) fn delete_rows_of(&mut self, id: SessionId) -> usize {
        let names = self.index.rows.bound.get(&id).cloned().unwrap_or_default();
        for name in &names {
            self.replace_row(name, None);
        }
        names.len()
    }

    pub(super) fn index_rows(&mut self) {
        for (table, kept) in &self.tables.by_name {
            for (key, row) in &kept.rows {
                let name =
                    RowName::new(table.clone(), key.clone()).expect("the name was valid before");
                self.index.rows.add(&name, row);
            }
        }
    }

    /// Number of rows in all tables.
    pub fn row_count(&self) -> usize {
        self.index.rows.rows
    }

    pub(super) fn rows_of_clients(&self) -> usize {
        let rows_in = |name| self.table(&name).map_or(0, |table| table.rows);
        self.row_count() - rows_in(TableName::of_incidents()) - rows_in(TableName::of_redis_port())
    }

    /// Number of rows that end with a session.
    pub(super) fn rows_of(&self, id: SessionId) -> usize {
        self.index.rows.bound.get(&id).map_or(0, BTreeSet::len)
    }

    /// One row.
    pub fn row(&self, name: &RowName) -> Option<RowView> {
        self.row_at(name).map(|row| RowView::new(name.key().clone(), row))
    }

    /// A page of rows.
    pub fn rows(&self, page: &RowsPage<'_>) -> RowsView {
        let mut view = RowsView::default();
        let Some(table) = self.tables.by_name.get(page.table) else { return view };
        let from = match page.after >= page.prefix && !page.after.is_empty() {
            true => Bound::Excluded(page.after),
            false => Bound::Included(page.prefix),
        };
        let covered = table
            .rows
            .range::<str, _>((from, Bound::Unbounded))
            .take_while(|(key, _)| key.as_str().starts_with(page.prefix));
        let mut bytes = 0;
        for (looked_at, (key, row)) in covered.enumerate() {
            if page.topic.is_none_or(|topic| row.topic.as_ref() == Some(topic)) {
                bytes += row.bytes();
                view.rows.push(RowView::new(key.clone(), row));
            }
            let full = view.rows.len() >= page.limit.min(limits::PAGE_MAX);
            if full || bytes >= limits::PAGE_BYTES_MAX || looked_at + 1 >= ROWS_SCANNED_MAX {
                view.next = Some(key.clone());
                return view;
            }
        }
        view
    }

    /// A table, if it exists.
    pub fn table(&self, name: &TableName) -> Option<TableView> {
        let table = self.tables.by_name.get(name)?;
        Some(TableView { table: name.clone(), rows: table.rows.len() })
    }

    /// Tables of users after the name `after`, in order of name.
    pub fn tables(&self, after: Option<&TableName>, limit: usize) -> TablesView {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let names = self.tables.by_name.range::<TableName, _>((from, Bound::Unbounded));
        let of_users = names.take_while(|(name, _)| name.is_of_users());
        let limit = limit.min(limits::PAGE_MAX);
        let tables: Vec<TableView> =
            of_users.take(limit).filter_map(|(name, _)| self.table(name)).collect();
        let next = tables.last().filter(|_| tables.len() == limit).map(|last| last.table.clone());
        TablesView { tables, next }
    }

    /// The tables that clients cannot reach directly.
    pub fn internal_tables(&self) -> Vec<TableView> {
        let names = self.tables.by_name.keys().rev().take_while(|name| !name.is_of_users());
        names.filter_map(|name| self.table(name)).collect()
    }
}
