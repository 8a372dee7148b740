//! Data for readers. A program that does not observe all records reads them first.

use tenure_core::{
    GrantView, KeyName, LockView, Page, RowsPage, RowsView, SessionId, SessionView, Stats,
    SubmitError, TableName, TableView, Usage,
};

use crate::coordinator::Coordinator;
use crate::dispatcher::Flows;
use crate::locks::stored::record::LOCKS;
use crate::options::Scope;
use crate::sessions::SessionStatus;
use crate::sessions::record::SESSIONS;

impl Coordinator {
    /// A program without a server reads the records with these prefixes.
    pub(crate) async fn ensure_observed(&self, prefixes: &[&str]) -> Result<(), SubmitError> {
        if self.context.scope == Scope::Own {
            for prefix in prefixes {
                self.watcher.read_prefix(prefix).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn row_views(
        &self,
        flows: &Flows,
        page: &RowsPage<'_>,
    ) -> Result<RowsView, SubmitError> {
        let is_rare = page.topic.is_some_and(|topic| self.rows.is_rare(page.table, topic));
        self.rows.row_views(flows, page, is_rare && self.update_row_index().await).await
    }

    pub(crate) async fn table_view(
        &self,
        flows: &Flows,
        table: &TableName,
    ) -> Result<Option<TableView>, SubmitError> {
        let by_index = self.rows.is_large(table) && self.update_row_index().await;
        self.rows.table_view(flows, table, by_index).await
    }

    /// Returns whether the index is current. A database that is full, or whose watch stalls, can still be listed.
    async fn update_row_index(&self) -> bool {
        self.locks.watch_progress.catch_up().await == Ok(true)
    }

    pub(crate) async fn lock_views(&self, page: &Page<'_>) -> Result<Vec<LockView>, SubmitError> {
        self.ensure_observed(&[&format!("{LOCKS}{}", page.prefix), SESSIONS]).await?;
        Ok(self.locks.lock_views(page))
    }

    pub(crate) async fn session_views(
        &self,
        after: Option<SessionId>,
        limit: usize,
    ) -> Result<Vec<SessionView>, SubmitError> {
        self.ensure_observed(&[""]).await?;
        let ids = self.sessions.live.lock().page(after, limit);
        Ok(ids.into_iter().filter_map(|id| self.session_with_locks(id)).collect())
    }

    pub(crate) async fn session_view(
        &self,
        flows: &Flows,
        id: SessionId,
    ) -> Result<Option<SessionView>, SubmitError> {
        match self.sessions.status(flows, id).await? {
            SessionStatus::Alive(_) => Ok(self.session_with_locks(id)),
            SessionStatus::Ended(..) => Ok(None),
        }
    }

    fn session_with_locks(&self, id: SessionId) -> Option<SessionView> {
        let mut view = self.sessions.view(id)?;
        view.rows = self.rows.count_of(id);
        self.locks.add_locks_of_session(&mut view);
        Some(view)
    }

    pub(crate) async fn stats(&self) -> Result<Stats, SubmitError> {
        self.ensure_observed(&[""]).await?;
        let (sessions, rows) = (self.sessions.count(), self.rows.count());
        Ok(Stats { sessions, rows, ..self.locks.index.lock().counts.stats(self.context.now()) })
    }

    pub(crate) async fn grants(&self) -> Result<Vec<GrantView>, SubmitError> {
        self.ensure_observed(&[LOCKS, SESSIONS]).await?;
        Ok(self.locks.grants())
    }

    pub(crate) async fn usage(&self, key: &KeyName) -> Result<Usage, SubmitError> {
        self.ensure_observed(&[LOCKS, SESSIONS]).await?;
        let sessions = self.sessions.count_of(key);
        let sessions = u32::try_from(sessions).unwrap_or(u32::MAX);
        Ok(Usage { sessions, ..self.locks.index.lock().usage(key) })
    }
}
