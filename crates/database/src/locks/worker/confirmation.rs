//! A grant that is reported from a read must be as durable as one that is reported after its write.

use std::sync::Arc;

use tenure_core::{Answer, LockName, Settled, SubmitError, Unready};
use tenure_store::Expected;

use crate::dispatcher::Flows;
use crate::locks::Locks;
use crate::locks::cache::entry::LockEntry;
use crate::locks::stored::record::lock_key;
use crate::locks::worker::decide::BatchResult;

impl Locks {
    /// Confirms the record behind a decision without a write, if a client will rely on it. False: decide again.
    pub(crate) async fn confirm_decision(
        self: &Arc<Self>,
        flows: &Flows,
        entry: &Arc<LockEntry>,
        read: Expected,
        decision: &BatchResult,
    ) -> Result<bool, SubmitError> {
        if !has_promise(decision) {
            return Ok(true);
        }
        // The request has been executed, but a failover can undo that.
        let confirmed = self.context.confirm(flows, &lock_key(&entry.name), read).await;
        let is_confirmed = confirmed.map_err(|_| SubmitError::Unknown)?;
        if !is_confirmed {
            self.invalidate(entry);
        }
        Ok(is_confirmed)
    }

    /// Confirms the last known record of a lock, if it has holders.
    pub(crate) async fn confirm_holders(
        &self,
        flows: &Flows,
        name: &LockName,
    ) -> Result<(), SubmitError> {
        let read = self.known_entry(name).and_then(|entry| {
            let state = entry.state.lock();
            state.last_snapshot().filter(|_| state.summary.counts.is_held()).map(|it| it.expected)
        });
        match self.context.confirm(flows, &lock_key(name), read.unwrap_or(Expected::Absent)).await?
        {
            true => Ok(()),
            false => Err(SubmitError::Unavailable(Unready::StoreDown)),
        }
    }
}

/// Whether a client learns that it holds the lock, or that the end of its run is recorded.
fn has_promise(decision: &BatchResult) -> bool {
    let is_promise = |answer: &Answer| match answer {
        Answer::Granted(_) | Answer::Renewed(_) => true,
        Answer::Start(start) => start.result.is_ok(),
        Answer::JobChanged { is_accepted } => *is_accepted,
        _ => false,
    };
    decision.answers.iter().any(is_promise)
        || decision.settled.iter().any(|(_, settled)| matches!(settled, Settled::Granted(_)))
}
