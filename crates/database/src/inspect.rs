//! Decodes committed records for the checks of the simulation.

use std::collections::BTreeMap;
use std::sync::Arc;

use tenure_core::{Change, LockView, Revision, Row, SessionEnd, SessionId};
use tenure_store::Key;

use crate::locks::stored::content::{RecordContent, pages_of};
use crate::locks::stored::page::{PAGES, PageId, PageRecord, TicketPage};
use crate::locks::stored::record::{LockRecord, lock_of};
use crate::rows::record::row_written;
use crate::sessions::record::{SessionRecord, session_of};

/// A record as it was written.
#[derive(Clone, Debug)]
pub enum Inspected {
    /// The record of a lock.
    Lock {
        /// The lock as of the write. Grants of sessions have no time left in it, since that is not part of this
        /// record.
        view: Box<LockView>,
        /// What the write changed.
        changes: Vec<Change>,
        /// The pages that it refers to.
        pages: Vec<Key>,
    },
    /// The record of a session.
    Session {
        /// The session.
        id: SessionId,
        /// How it ended, if it did.
        ended: Option<SessionEnd>,
    },
    /// The record of a row.
    Row {
        /// The revision of the row, or of its deletion.
        revision: Revision,
        /// The row; `None`: it was deleted.
        row: Option<Row>,
    },
}

/// Gets each write in the order of the commits.
#[derive(Debug, Default)]
pub struct Inspector {
    /// Also the deleted ones.
    pages: BTreeMap<PageId, Arc<TicketPage>>,
}

impl Inspector {
    /// Decodes a value. `None`: it is not the record of a lock, session or row.
    pub fn inspect(
        &mut self,
        key: &Key,
        value: &[u8],
        revision: tenure_store::Revision,
    ) -> Option<Inspected> {
        if let Some(id) = session_of(key) {
            let record = SessionRecord::decode(value).ok()?;
            return Some(Inspected::Session { id, ended: record.ended });
        }
        if let Some((revision, row)) = row_written(key, value) {
            return Some(Inspected::Row { revision, row });
        }
        if key.as_str().starts_with(PAGES) {
            let record = PageRecord::decode(value).ok()?;
            self.pages.insert(record.id, Arc::new(TicketPage { record, revision }));
        }
        let name = lock_of(key)?;
        let record = LockRecord::decode(value).ok()?;
        let ids = pages_of(&record).ok()?;
        let pages = Vec::from_iter(ids.iter().filter_map(|id| self.pages.get(id).cloned()));
        let machine = RecordContent::decode(&record, &pages).ok()?.open(record.now, record.format);
        let pages = ids.into_iter().map(PageId::key).collect();
        Some(Inspected::Lock {
            view: Box::new(machine.lock(&name)),
            changes: record.changes,
            pages,
        })
    }
}
