//! Tables, rows and ids.

use super::*;

/// A request id with its API key.
type Request = Option<(KeyName, RequestId)>;

pub(super) struct Table {
    name: TableName,
    rows: Vec<Row>,
    /// Whether it stays without rows.
    is_kept: bool,
    last_id: u64,
    /// The last request for ids, and their number.
    taken: (Request, u64),
}

#[derive(Clone)]
struct Row {
    view: RowView,
    request: Request,
    created: bool,
}

impl Naive {
    pub(super) fn write_row(&mut self, write: &WriteRow) -> ModelAnswer {
        if let Put::Value { session: Some(handle), .. } = &write.put {
            self.check_session(handle)?;
        }
        let request = write.request.clone().map(|id| (write.caller.key.clone(), id));
        let found = self.row(&write.name);
        let before = found.as_ref().map(|row| &row.view);
        let after = match write.put.clone() {
            Put::Value { value, topic, session } => Some(RowView {
                key: write.name.key().clone(),
                value,
                revision: before.map_or(Revision(0), |row| row.revision),
                topic: topic.or(before.and_then(|row| row.topic.clone())),
                session: session.map(|handle| handle.id).or(before.and_then(|row| row.session)),
            }),
            Put::Nothing => None,
        };
        if let Some(row) = found.as_ref().filter(|row| request.is_some() && row.request == request)
        {
            let again = format!("written {} created {}", row.view.revision.0, row.created);
            return if after.as_ref() == before {
                Ok(again)
            } else {
                Err("request id reused".into())
            };
        }
        match (write.condition, before.map(|row| row.revision)) {
            (Condition::Absent, None) if after.is_some() => {}
            (_, None) => return Err("row absent".into()),
            (Condition::Absent, Some(at)) => return Err(format!("row exists {}", at.0)),
            (Condition::At(expected), Some(at)) if expected != at => {
                return Err(format!("row conflict {}", at.0));
            }
            (Condition::Present | Condition::At(_), Some(_)) => {}
        }
        let created = found.is_none();
        self.set_row(&write.name, after.map(|view| Row { view, request, created }));
        Ok(format!("written {} created {created}", self.revision))
    }

    pub(super) fn make_table(&mut self, name: &TableName) -> String {
        let created = self.table(name).is_none();
        self.table_or_new(name).is_kept = true;
        format!("table made {created}")
    }

    /// A later table continues after its ids.
    pub(super) fn drop_table(&mut self, name: &TableName) -> String {
        let last_id = self.table(name).map_or(0, |table| table.last_id);
        self.last_dropped_id = self.last_dropped_id.max(last_id);
        let deleted = self.delete_rows(|table, _| table == name);
        self.tables.retain(|table| table.name != *name);
        format!("table dropped {deleted}")
    }

    pub(super) fn take_ids(&mut self, take: &TakeIds) -> ModelAnswer {
        let request = take.request.clone().map(|id| (take.caller.key.clone(), id));
        let last = self.table(&take.table).map(|table| table.taken.clone());
        match last.filter(|(last, _)| request.is_some() && *last == request) {
            Some((_, count)) if count == take.count => {}
            Some(_) => return Err("request id reused".into()),
            None if !(1..=limits::IDS_MAX).contains(&take.count) => {
                return Err("invalid count".into());
            }
            None => {
                let table = self.table_or_new(&take.table);
                table.last_id += take.count;
                (table.is_kept, table.taken) = (true, (request, take.count));
            }
        }
        let first = self.table_or_new(&take.table).last_id + 1 - take.count;
        Ok(format!("ids {} from {first}", take.count))
    }

    /// In order of name. Returns their number.
    pub(super) fn delete_rows(&mut self, is_meant: impl Fn(&TableName, &RowView) -> bool) -> usize {
        let mut names = vec![];
        for (table, rows) in self.shown_tables() {
            let meant = rows.into_iter().filter(|row| is_meant(&table, row));
            names
                .extend(meant.map(|row| RowName::new(table.clone(), row.key).expect("valid name")));
        }
        names.iter().for_each(|name| self.set_row(name, None));
        names.len()
    }

    pub(super) fn shown_tables(&self) -> Vec<(TableName, Vec<RowView>)> {
        let rows = |table: &Table| table.rows.iter().map(|row| row.view.clone()).collect();
        self.tables.iter().map(|table| (table.name.clone(), rows(table))).collect()
    }

    fn set_row(&mut self, name: &RowName, mut after: Option<Row>) {
        let (revision, before) = (self.next_revision(), self.row(name));
        after.iter_mut().for_each(|row| row.view.revision = revision);
        let rows = &mut self.table_or_new(name.table()).rows;
        rows.retain(|row| row.view.key != *name.key());
        rows.extend(after.clone());
        rows.sort_by_key(|row| row.view.key.clone());
        self.tables.retain(|table| table.is_kept || !table.rows.is_empty());
        let (action, latest) = match (&before, &after) {
            (Some(_), Some(row)) => (RowAction::Set, row),
            (None, Some(row)) => (RowAction::Created, row),
            (Some(row), None) => (RowAction::Deleted, row),
            (None, None) => unreachable!("only a row that exists is deleted"),
        };
        let RowView { topic, session, .. } = latest.view.clone();
        self.changes.push(Change::Row(RowChange {
            revision,
            name: name.clone(),
            action,
            value: after.map(|row| row.view.value),
            topic,
            session,
            previous: before
                .map(|Row { view, .. }| PreviousRow { value: Some(view.value), topic: view.topic }),
            at: Some(self.date),
        }));
    }

    fn row(&self, name: &RowName) -> Option<Row> {
        self.table(name.table())?.rows.iter().find(|row| row.view.key == *name.key()).cloned()
    }

    fn table(&self, name: &TableName) -> Option<&Table> {
        self.tables.iter().find(|table| table.name == *name)
    }

    fn table_or_new(&mut self, name: &TableName) -> &mut Table {
        if self.table(name).is_none() {
            let (name, last_id) = (name.clone(), self.last_dropped_id);
            self.tables.push(Table {
                name,
                rows: vec![],
                is_kept: false,
                last_id,
                taken: (None, 0),
            });
            self.tables.sort_by_key(|table| table.name.clone());
        }
        self.tables.iter_mut().find(|table| table.name == *name).expect("it exists now")
    }
}
