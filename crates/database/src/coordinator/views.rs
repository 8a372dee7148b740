//! Data for readers. A program that does not observe all records reads them first.

use tenure_core::{
    GrantView, KeyName, LockView, Page, SessionId, SessionView, Stats, SubmitError, Usage,
};

use crate::coordinator::Coordinator;
use crate::options::Scope;
use crate::sessions::SessionStatus;

impl Coordinator {
    pub(crate) async fn ensure_observed(&self) -> Result<(), SubmitError> {
        match self.context.scope {
            Scope::All => Ok(()),
            Scope::Own => self.watcher.catch_up().await,
        }
    }

    pub(crate) async fn lock_views(&self, page: &Page<'_>) -> Result<Vec<LockView>, SubmitError> {
        self.ensure_observed().await?;
        Ok(self.locks.lock_views(page))
    }

    pub(crate) async fn session_views(
        &self,
        after: Option<SessionId>,
        limit: usize,
    ) -> Result<Vec<SessionView>, SubmitError> {
        self.ensure_observed().await?;
        let ids = self.sessions.live.lock().page(after, limit);
        Ok(ids.into_iter().filter_map(|id| self.session_with_locks(id)).collect())
    }

    pub(crate) async fn session_view(
        &self,
        id: SessionId,
    ) -> Result<Option<SessionView>, SubmitError> {
        match self.sessions.status(id).await? {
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
        self.ensure_observed().await?;
        let (sessions, rows) = (self.sessions.count(), self.rows.count());
        Ok(Stats { sessions, rows, ..self.locks.index.lock().counts.stats(self.context.now()) })
    }

    pub(crate) async fn grants(&self) -> Result<Vec<GrantView>, SubmitError> {
        self.ensure_observed().await?;
        Ok(self.locks.grants())
    }

    pub(crate) async fn usage(&self, key: &KeyName) -> Result<Usage, SubmitError> {
        self.ensure_observed().await?;
        let sessions = self.sessions.count_of(key);
        let sessions = u32::try_from(sessions).unwrap_or(u32::MAX);
        Ok(Usage { sessions, ..self.locks.index.lock().usage(key) })
    }
}
