//! Selects the changes that a reader requests, for the server and for the library.

use std::borrow::Cow;

use tenure_core::resource::Name;
use tenure_core::{Change, LockName, Prefix, RowChange, RowKey, TableName, Topic};

use crate::change::ChangeEvent;

/// The changes that a reader requests. `None`: no changes of this kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangeFilter {
    /// Locks whose names begin with this.
    pub locks: Option<Prefix>,
    /// Rows.
    pub rows: Option<RowFilter>,
    /// Resources.
    pub resources: Option<ResourceFilter>,
}

/// The rows whose changes a reader requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RowFilter {
    /// Only this table.
    pub table: Option<TableName>,
    /// Tables whose names begin with this.
    pub tables: Prefix,
    /// Rows whose keys begin with this.
    pub keys: Prefix,
    /// Only rows with this topic, now or before the change.
    pub topic: Option<Topic>,
    /// Whether changes include the value before.
    pub previous: bool,
}

/// The resources whose changes a reader requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ResourceFilter {
    /// Only this kind.
    pub kind: Option<TableName>,
    /// Kinds whose names begin with this.
    pub kinds: Prefix,
    /// Resources whose ids begin with this.
    pub ids: Prefix,
}

impl ChangeFilter {
    /// The change as the reader gets it; `None`: it is not requested.
    pub fn event(&self, change: &Change) -> Option<ChangeEvent> {
        match change {
            Change::Lock(change) => self.has_lock(&change.name).then(|| change.into()),
            Change::Row(change) => match Name::of_row(&change.name) {
                Some(name) => self.has_resource(name.kind(), name.id()).then(|| change.into()),
                None => self.row_event(change),
            },
            Change::SessionEnded { .. } => None,
        }
    }

    /// Whether an event is requested that a server selected by a wider filter. The server has compared the topic: a row
    /// that has lost it is reported as deleted, with its new topic.
    pub fn has(&self, event: &ChangeEvent) -> bool {
        match event {
            ChangeEvent::Lock { name, .. } => self.has_lock(name),
            ChangeEvent::Row { table, key, .. } => self.filter_of_row(table, key).is_some(),
            ChangeEvent::Resource { resource, id, .. } => self.has_resource(resource, id),
        }
    }

    fn has_lock(&self, name: &LockName) -> bool {
        self.locks.as_ref().is_some_and(|prefix| prefix.covers(name.as_str()))
    }

    fn row_event(&self, change: &RowChange) -> Option<ChangeEvent> {
        let wanted = self.filter_of_row(change.name.table(), change.name.key())?;
        let seen = match &wanted.topic {
            None => Cow::Borrowed(change),
            Some(topic) => Cow::Owned(change.about(topic)?),
        };
        let event = ChangeEvent::from(&*seen);
        Some(if wanted.previous { event.with_previous(&seen) } else { event })
    }

    /// The filter for rows, if it has this one. Topics are not compared.
    fn filter_of_row(&self, table: &TableName, key: &RowKey) -> Option<&RowFilter> {
        self.rows.as_ref().filter(|rows| {
            table.is_of_users()
                && rows.tables.covers(table.as_str())
                && rows.table.as_ref().is_none_or(|wanted| wanted == table)
                && rows.keys.covers(key.as_str())
        })
    }

    fn has_resource(&self, kind: &TableName, id: &RowKey) -> bool {
        self.resources.as_ref().is_some_and(|wanted| {
            wanted.kinds.covers(kind.as_str())
                && wanted.kind.as_ref().is_none_or(|wanted| wanted == kind)
                && wanted.ids.covers(id.as_str())
        })
    }
}

impl ResourceFilter {
    /// The resources whose names, `kind/id`, begin with this.
    pub fn of_names(prefix: &Prefix) -> Self {
        let of_one_kind = || {
            let (kind, ids) = prefix.as_str().split_once('/')?;
            Some((TableName::new(kind).ok()?, Prefix::new(ids).ok()?))
        };
        match of_one_kind() {
            Some((kind, ids)) => ResourceFilter { kind: Some(kind), ids, ..Default::default() },
            // With a slash it covers no kind, because kinds have none.
            None => ResourceFilter { kinds: prefix.clone(), ..Default::default() },
        }
    }

    /// What the names, `kind/id`, of all these resources begin with.
    pub fn names(&self) -> Prefix {
        let of_kind = |kind| Prefix::new(format!("{kind}/{}", self.ids.as_str())).ok();
        self.kind.as_ref().and_then(of_kind).unwrap_or_else(|| self.kinds.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has(prefix: &str, kind: &str, id: &str) -> bool {
        let filter = ResourceFilter::of_names(&Prefix::new(prefix).unwrap());
        let filter = ChangeFilter { locks: None, rows: None, resources: Some(filter) };
        filter.has_resource(&TableName::new(kind).unwrap(), &RowKey::new(id).unwrap())
    }

    #[test]
    fn resources_are_selected_by_the_beginning_of_their_names() {
        for prefix in ["", "po", "port", "port/", "port/a/1"] {
            assert!(has(prefix, "port", "a/1"), "{prefix}");
        }
        for prefix in ["/", "ports", "po/", "port/b", "no kind/a", "port/a/11"] {
            assert!(!has(prefix, "port", "a/1"), "{prefix}");
        }
    }

    #[test]
    fn names_of_resources_keep_their_prefix() {
        for prefix in ["", "po", "port/", "port/a/1"] {
            let prefix = Prefix::new(prefix).unwrap();
            assert_eq!(ResourceFilter::of_names(&prefix).names(), prefix);
        }
    }
}
