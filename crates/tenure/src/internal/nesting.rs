//! Grants inside the work of other grants, and the notices that pass from the outer to the inner ones.

use std::sync::Arc;

use futures::future::select_all;

use super::lease::{HeldGrant, Phase};
use crate::error::Loss;
use crate::stop::Stop;

tokio::task_local! {
    /// It is set only while a block is polled, so it works in any executor and reaches no other task.
    static BLOCKS: Vec<Arc<HeldGrant>>;
}

/// The grants of the blocks that the caller runs in.
pub(crate) fn enclosing_blocks() -> Vec<Arc<HeldGrant>> {
    BLOCKS.try_with(Vec::clone).unwrap_or_default()
}

/// The grants of the enclosing blocks, `under`, and their outer ones, each once. Released grants are left out, so that
/// the list does not grow in a program that always takes the next lock under the last one.
pub(crate) fn outer_grants(under: Option<Arc<HeldGrant>>) -> Vec<Arc<HeldGrant>> {
    let mut all: Vec<Arc<HeldGrant>> = Vec::new();
    for grant in enclosing_blocks().iter().chain(&under).flat_map(HeldGrant::and_outer) {
        let is_known = all.iter().any(|known| Arc::ptr_eq(known, &grant));
        if !is_known && grant.entry.phase() != Phase::Released {
            all.push(grant);
        }
    }
    all
}

impl HeldGrant {
    /// Runs `work` as a block of this grant, until this grant or an outer one is lost.
    pub(crate) async fn protect<F: Future>(self: &Arc<Self>, work: F) -> Result<F::Output, Loss> {
        let grants = self.and_outer();
        let lost = select_all(grants.iter().map(|grant| Box::pin(grant.entry.lost())));
        // Checked with each poll: after a pause of the program, `lost` may not have been woken yet.
        let checked = std::future::poll_fn(|_| match self.check() {
            Ok(()) => std::task::Poll::Pending,
            Err(loss) => std::task::Poll::Ready(loss),
        });
        tokio::select! {
            biased;
            loss = checked => Err(loss),
            (reason, at, _) = lost => Err(grants[at].loss(reason)),
            done = BLOCKS.scope(self.and_enclosing(), work) => Ok(done),
        }
    }

    /// Runs `work` as a block of this grant.
    #[cfg(feature = "blocking")]
    pub(crate) fn enclose<T>(self: &Arc<Self>, work: impl FnOnce() -> T) -> T {
        BLOCKS.sync_scope(self.and_enclosing(), work)
    }

    /// An error if this grant or an outer one is lost.
    pub(crate) fn check(&self) -> Result<(), Loss> {
        let check_one = |grant: &HeldGrant| match grant.entry.phase() {
            Phase::Lost(reason) => Err(grant.loss(reason)),
            _ => Ok(()),
        };
        check_one(self)?;
        self.outer.lock().iter().try_for_each(|outer| check_one(outer))
    }

    /// Its stop notice, which never changes once it was returned.
    pub(crate) fn stop_notice(&self) -> Option<Stop> {
        self.own_notice().or_else(|| {
            let outer = self.outer.lock().clone();
            let (name, stop) = outer.iter().find_map(|it| Some((it.name(), it.own_notice()?)))?;
            self.stop(Stop::Outer { name, stop: Box::new(stop) });
            self.own_notice()
        })
    }

    /// Resolves with its stop notice; never if it is released before.
    pub(crate) async fn stopped(self: Arc<Self>) -> Stop {
        if let Some(stop) = self.stop_notice() {
            return stop;
        }
        let grants = self.and_outer();
        select_all(grants.iter().map(|grant| Box::pin(grant.entry.stopped()))).await;
        match self.stop_notice() {
            Some(stop) => stop,
            None => std::future::pending().await,
        }
    }

    fn own_notice(&self) -> Option<Stop> {
        self.entry.lease.update(|lease, now| {
            lease.advance_grant(self.entry.id, now);
            lease.stop_notice(self.entry.id).cloned()
        })
    }

    fn and_outer(self: &Arc<Self>) -> Vec<Arc<HeldGrant>> {
        [std::slice::from_ref(self), &self.outer.lock()].concat()
    }

    fn and_enclosing(self: &Arc<Self>) -> Vec<Arc<HeldGrant>> {
        let mut blocks = enclosing_blocks();
        blocks.push(self.clone());
        blocks
    }
}
