//! Follows the waits of a lock's holders to the holders that wait for nothing.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use tenure_api::{ChainStep, ChainWaiter, StepState, WaitChain};
use tenure_core::{Claim, HolderView, HolderWait, LockName, LockView, PoolRequest, WaitLink};

use crate::{Error, Identity, Service};

/// Holders of one lock that are followed.
const HOLDERS_MAX: usize = 5;
/// Locks that are read for one chain.
const LOCKS_MAX: usize = 30;

struct ChainSearch<'a> {
    service: &'a Service,
    identity: &'a Identity,
    steps: Vec<ChainStep>,
    followed: BTreeSet<LockName>,
    locks_read: usize,
}

impl Service {
    /// The wait chain of a lock. Its locks are read one after the other, so they may change meanwhile.
    pub fn wait_chain<'a>(
        &'a self,
        identity: &'a Identity,
        name: &'a LockName,
    ) -> BoxFuture<'a, Result<WaitChain, Error>> {
        Box::pin(async move {
            let lock = self.backend.lock(name).await?;
            // A holder may have begun to wait at another server. If this fails, the chain shows what is known here.
            let _ = self.backend.catch_up().await;
            self.observed_wait_chain(identity, lock).await
        })
    }

    /// The wait chain by the waits that this server has observed so far. That costs a database much less than catching up.
    pub(crate) async fn observed_wait_chain(
        &self,
        identity: &Identity,
        lock: LockView,
    ) -> Result<WaitChain, Error> {
        let (steps, followed) = (Vec::new(), BTreeSet::new());
        let mut search = ChainSearch { service: self, identity, steps, followed, locks_read: 1 };
        search.follow_lock(lock, 0, None).await?;
        Ok(WaitChain::builder().steps(search.steps).build())
    }
}

impl ChainSearch<'_> {
    fn follow_lock(
        &mut self,
        lock: LockView,
        depth: usize,
        waiter: Option<ChainWaiter>,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let (name, holders) = (lock.name, lock.holders.len());
            let state = if holders == 0 { StepState::Free } else { StepState::Repeated };
            let step = ChainStep::builder()
                .depth(depth)
                .lock(name)
                .holder(None)
                .waiter(waiter)
                .state(state)
                .more_holders(None)
                .build();
            if holders == 0 || !self.followed.insert(step.lock.clone()) {
                self.steps.push(step);
                return Ok(());
            }
            for (count, holder) in (1..=HOLDERS_MAX).zip(lock.holders) {
                let mut step = step.clone();
                step.more_holders =
                    (count == HOLDERS_MAX && holders > count).then(|| holders - count);
                self.follow_holder(holder, step).await?;
            }
            Ok(())
        })
    }

    async fn follow_holder(
        &mut self,
        holder: HolderView,
        mut step: ChainStep,
    ) -> Result<(), Error> {
        let backend = &self.service.backend;
        let mut waits = backend.waits_of_holder(&step.lock, holder.holder.token).await?;
        // A holder that has just got a member of a pool is about to leave the other queues.
        waits.retain(|wait| !PoolRequest::is_same_call(&wait.owner, &holder.holder.owner));
        let mut seen = BTreeSet::new();
        waits.retain(|wait| !is_standby_of_session(wait) && seen.insert(wait.lock.clone()));
        let (index, depth, mut state) = (self.steps.len(), step.depth, StepState::Root);
        step.holder = Some(holder.into());
        self.steps.push(step);
        for wait in waits {
            if !self.identity.covers(wait.lock.as_str()) || self.locks_read == LOCKS_MAX {
                state = if state == StepState::Root { StepState::Unknown } else { state };
                continue;
            }
            self.locks_read += 1;
            let lock = backend.lock(&wait.lock).await?;
            if !is_within_session(&wait, &lock) && !can_share(&wait, &lock) {
                state = StepState::Waits;
                self.follow_lock(lock, depth + 1, Some(wait.into())).await?;
            }
        }
        self.steps[index].state = state;
        Ok(())
    }
}

/// A program can stand by in an election while it works under other locks.
fn is_standby_of_session(wait: &HolderWait) -> bool {
    wait.link == WaitLink::Session && wait.is_standby
}

/// A request for several locks is in the queue of each, also of one whose holders it could join.
fn can_share(wait: &HolderWait, lock: &LockView) -> bool {
    let is_next =
        lock.queue.first().is_some_and(|it| it.owner == wait.owner && it.claim == Claim::Shared);
    is_next && lock.holders.first().is_some_and(|held| held.holder.claim == Claim::Shared)
}

/// Tasks of one program often wait for each other's locks. That does not delay the holder.
fn is_within_session(wait: &HolderWait, lock: &LockView) -> bool {
    wait.link == WaitLink::Session
        && lock.holders.iter().any(|held| held.holder.session == wait.session)
}

#[cfg(all(test, feature = "database", feature = "log"))]
mod tests;
