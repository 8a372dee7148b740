//! Scheduled jobs for programs without async.

use std::fmt::Display;
use std::time::Duration;

use tenure_core::Note;

use super::waiting::wait_for;
use crate::{Grant, IntoText, RunError, Turn};

/// A start of a scheduled job; see [`crate::Once`].
#[must_use = "nothing runs before `run`"]
#[derive(Debug, Clone)]
pub struct Once<'a> {
    pub(super) inner: crate::Once<'a>,
}

impl Once<'_> {
    /// See [`crate::Once::note`].
    pub fn note(self, text: impl IntoText<Note>) -> Self {
        Once { inner: self.inner.note(text) }
    }

    /// See [`crate::Once::time_zone`].
    pub fn time_zone(self, name: &str) -> Self {
        Once { inner: self.inner.time_zone(name) }
    }

    /// See [`crate::Once::retries`].
    pub fn retries(self, count: u32) -> Self {
        Once { inner: self.inner.retries(count) }
    }

    /// See [`crate::Once::hung_after`].
    pub fn hung_after(self, span: Duration) -> Self {
        Once { inner: self.inner.hung_after(span) }
    }

    /// See [`crate::Once::overdue_after`].
    pub fn overdue_after(self, span: Duration) -> Self {
        Once { inner: self.inner.overdue_after(span) }
    }

    /// See [`crate::Once::wait`].
    pub fn wait(self, limit: Duration) -> Self {
        Once { inner: self.inner.wait(limit) }
    }

    /// See [`crate::Once::rerun`].
    pub fn rerun(self) -> Self {
        Once { inner: self.inner.rerun() }
    }

    /// See [`crate::Once::ttl`].
    pub fn ttl(self, ttl: Duration) -> Self {
        Once { inner: self.inner.ttl(ttl) }
    }

    /// Runs `work` if the job is due; see [`crate::Once::run`]. Long work should call [`Grant::stop_notice`] now and then.
    pub fn run(self, work: impl FnOnce(&Grant)) -> Result<Turn<()>, RunError> {
        wait_for(self.inner.run(async |grant| work(grant)))
    }

    /// See [`crate::Once::try_run_with_detail`].
    pub fn try_run_with_detail<T, E: Display>(
        self,
        work: impl FnOnce(&Grant) -> Result<T, E>,
    ) -> Result<Turn<Result<T, E>>, RunError> {
        wait_for(self.inner.try_run_with_detail(async |grant| work(grant)))
    }

    /// See [`crate::Once::try_run`].
    pub fn try_run<T, E>(
        self,
        work: impl FnOnce(&Grant) -> Result<T, E>,
    ) -> Result<Turn<Result<T, E>>, RunError> {
        wait_for(self.inner.try_run(async |grant| work(grant)))
    }
}
