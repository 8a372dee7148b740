//! Reads, writes and deletes the pages of locks.
//!
//! Each write replaces a lock's whole record, so a long queue would make every write large. Most *tickets* (waiters and
//! shared holders) of such a lock are therefore stored in separate records, its *pages*. But a write is atomic for only
//! one key. The solution is shadow paging (copy-on-write): a page is written first, never changes, and counts only
//! while the record refers to it. So the conditional write of the record still decides everything. When a ticket in a
//! page ends or changes, the record marks it as removed in its reference. A changed ticket moves back into the record.
//!
//! ```text
//! locks/deploy   holder 7; waiters 162 to 165
//!                ├─ pages/9f…-17   tickets 6 to 109, without 6 and 7
//!                └─ pages/9f…-40   tickets 110 to 161, without 140
//! ```
//!
//! A page may be deleted only if the record does not refer to it, and no write that is under way can add a reference.
//! Writers delete the pages that they no longer need, and servers look for those that a crashed writer has left. Each
//! page names its `base`, the revision of the record that its writer wanted to replace. If the record still has that
//! revision, the writer may only be slow. The server then rewrites the record first, so that the delayed write
//! conflicts.

use std::sync::Arc;

use futures::future::{join_all, try_join_all};
use tenure_core::{LockName, long_timer};
use tenure_store::{Expected, Found, Key, KeyWrite, Written};

use crate::conditional_write::ConditionalWrite;
use crate::context::{Context, unreadable_record};
use crate::dispatcher::{Flow, Flows};
use crate::error::CallError;
use crate::injected_bug::InjectedBug;
use crate::locks::Locks;
use crate::locks::cache::snapshot::RecordSnapshot;
use crate::locks::stored::content::{RecordContent, has_page, pages_of};
use crate::locks::stored::layout::TicketLayout;
use crate::locks::stored::page::{PageId, PageRecord, TicketPage};
use crate::locks::stored::record::{LockRecord, lock_key};
use crate::options::Scope;

impl Locks {
    /// Adds the pages of a record to `known`. Returns those that are absent.
    pub(crate) async fn read_pages(
        &self,
        flows: &Flows,
        mut ids: Vec<PageId>,
        known: &mut Vec<Arc<TicketPage>>,
    ) -> Result<Vec<PageId>, CallError> {
        ids.retain(|id| !has_page(known, *id));
        let keys = Vec::from_iter(ids.iter().map(|id| id.key()));
        let read = try_join_all(keys.iter().map(|key| self.context.read_page(flows, key))).await?;
        known.extend(read.into_iter().flatten());
        ids.retain(|id| !has_page(known, *id));
        Ok(ids)
    }

    /// Moves tickets of `content`, which will replace `before`, to new pages if the record would have too many. If a
    /// page cannot be written, its tickets stay where they are, so a database that accepts no new keys still accepts a
    /// release.
    pub(crate) async fn write_pages(
        &self,
        flows: &Flows,
        name: &LockName,
        before: &RecordSnapshot,
        content: &mut RecordContent,
    ) -> TicketLayout {
        let layout = content.layout();
        // The write that creates a record gets no pages. Its condition "absent" becomes true again after a deletion, so
        // `check_page` could never rule out that it still succeeds.
        if before.expected == Expected::Absent {
            return layout;
        }
        let pages = layout.new_pages(self.context.inline_tickets_max);
        if pages.is_empty() {
            return layout;
        }
        let ids = PageId::new_ids(name, &content.pages, pages.len(), self.context.runtime.random());
        let pages = ids.zip(pages).map(|(id, tickets)| PageRecord {
            id,
            lock: name.clone(),
            base: before.order(),
            tickets,
        });
        let writes = Vec::from_iter(pages.map(|page| self.context.write_page(flows, page)));
        let written = join_all(writes).await;
        content.pages.splice(..0, written.into_iter().flatten());
        content.layout()
    }

    /// Deletes pages that no record can refer to any more.
    pub(crate) async fn delete_pages(&self, pages: Vec<Arc<TicketPage>>) {
        if pages.is_empty() {
            return;
        }
        let context = self.context.clone();
        let deletions = async move {
            join_all(pages.iter().map(|page| context.delete_page(page))).await;
        };
        match self.context.scope {
            Scope::All => self.context.spawn_until_stopped(deletions),
            // The program may exit after its reply.
            Scope::Own => deletions.await,
        }
    }

    /// Repairs a record whose pages the database has lost, by writing it without their tickets. If a writer has deleted
    /// the pages on purpose, the record has changed, and this write conflicts.
    pub(crate) async fn drop_lost_pages(
        &self,
        flows: &Flows,
        name: &LockName,
        partial: RecordSnapshot,
        absent: &[PageId],
    ) -> Result<(), CallError> {
        // A stale read can miss a page. Deleting it "if absent" changes nothing, but conflicts if the page exists.
        for id in absent.iter().filter(|_| self.context.reads_may_be_stale) {
            if self.context.write_once(flows, &id.key(), None, Expected::Absent).await?
                == Written::Conflict
            {
                return Ok(());
            }
        }
        let RecordSnapshot { record: Some(record), mut content, expected, floor, .. } =
            self.above_lost_writes(name, partial)
        else {
            return Ok(());
        };
        let (metadata, body) = content.encode(content.layout());
        // Keep the list of recent writers: one whose write got no response looks for itself there.
        let record = LockRecord { changes: Vec::new(), metadata, body, ..(*record).clone() };
        let (key, value) = (&lock_key(name), Some(record.encode()));
        let write = ConditionalWrite::new(key, value, expected, Some(floor));
        if let Written::At(_) = self.context.send(flows, &write).await? {
            tracing::error!(
                event = "pages_lost",
                lock = %name,
                pages = absent.len(),
                "the database has lost waiters or shared holders of this lock, as after a \
                 failover or restore; the lock continues without them"
            );
        }
        Ok(())
    }

    /// Deletes a page if it is unused, as after the crash of its writer. Otherwise it is checked again later.
    pub(crate) async fn check_page(self: &Arc<Self>, key: &Key) -> Result<(), CallError> {
        let flows = &Flow::MAINTENANCE.into();
        let Some(page) = self.context.read_page(flows, key).await? else {
            return Ok(());
        };
        self.context.schedule_page_check(key);
        let mut is_used = self.is_page_used(flows, &page.record).await?;
        if is_used.is_none() {
            // Raise the record's revision, so that a delayed write which refers to the page conflicts.
            self.write_checkpoint(&page.record.lock).await;
            is_used = self.is_page_used(flows, &page.record).await?;
        }
        if is_used == Some(false) {
            self.context.delete_page(&page).await;
        }
        Ok(())
    }

    /// Whether the lock's record refers to the page. `None`: a write that adds the reference may still arrive. The
    /// cache is not used, because a failover of the database may have brought back an older record.
    async fn is_page_used(
        &self,
        flows: &Flows,
        page: &PageRecord,
    ) -> Result<Option<bool>, CallError> {
        let Found::Row(row) = self.context.get(flows, &lock_key(&page.lock)).await? else {
            return Ok(None);
        };
        let is_final =
            row.revision.order() > page.base || self.context.has(InjectedBug::DeletesPagesEarly);
        let used = LockRecord::decode(&row.value).and_then(|record| pages_of(&record));
        Ok(is_final.then_some(used.map_err(unreadable_record)?.contains(&page.id)))
    }
}

impl Context {
    pub(crate) fn schedule_page_check(&self, key: &Key) {
        if self.scope == Scope::All {
            let at = self.now() + self.jitter(long_timer(self.page_check_interval));
            self.maintenance.pages.update(key.clone(), |timer| timer.or(Some((at, ()))));
        }
    }

    async fn read_page(
        &self,
        flows: &Flows,
        key: &Key,
    ) -> Result<Option<Arc<TicketPage>>, CallError> {
        let Found::Row(row) = self.get(flows, key).await? else { return Ok(None) };
        let record =
            PageRecord::decode(&row.value).map_err(|error| unreadable_record(error.at(key)))?;
        Ok(Some(Arc::new(TicketPage { record, revision: row.revision })))
    }

    async fn write_page(&self, flows: &Flows, record: PageRecord) -> Option<Arc<TicketPage>> {
        // Not by `send`, where a failure counts against readiness: clients are served as long as the record can be
        // written.
        let (key, value) = (record.id.key(), Some(record.encode()));
        let write = KeyWrite { key, value, expected: Expected::Absent, floor: None };
        let written = self.dispatcher.write(flows, write, true).await;
        self.metrics.wrote(&written);
        let Ok(Written::At(revision)) = written else { return None };
        Some(Arc::new(TicketPage { record, revision }))
    }

    /// Not repeated: after a failure, a failover may have brought back a record that refers to the page.
    async fn delete_page(&self, page: &TicketPage) {
        let (key, expected) = (page.record.id.key(), Expected::Revision(page.revision));
        let _ = self.write_once(&Flow::MAINTENANCE.into(), &key, None, expected).await;
    }
}
