//! The entries that a leader has appended to its log and not applied yet.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::proposal::Proposal;
use crate::raft::applier::Raft;
use crate::raft::types::Types;
use crate::runtime::sleep;

/// Pause before a proposal that openraft has rejected is made again.
const REJECTION_RETRY_DELAY: Duration = Duration::from_millis(5);

/// openraft has ended: nothing can be proposed any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RaftStopped;

/// Tracks entries until they are applied, or are removed by another leader. Their results come from the state machine.
#[derive(Default)]
pub(super) struct Pipeline {
    unapplied: VecDeque<oneshot::Receiver<ClientWriteResult<Types>>>,
}

impl Pipeline {
    /// Resolves once the log has the proposal, at least in memory. That takes for ever unless this node leads.
    ///
    /// openraft rejects proposals while no majority has responded lately. The next one must not overtake a rejected one,
    /// because timestamps and the batches of a node have an order.
    pub(super) async fn append(
        &mut self,
        raft: &Raft,
        proposal: Proposal,
    ) -> Result<(), RaftStopped> {
        let proposal = Arc::new(proposal);
        loop {
            let (responder, mut result) = ProgressResponder::complete_only();
            raft.client_write_ff(proposal.clone(), Some(responder))
                .await
                .map_err(|_| RaftStopped)?;
            // openraft handles requests in order, so a rejection comes before this reply.
            raft.with_raft_state(|_| ()).await.map_err(|_| RaftStopped)?;
            match result.try_recv() {
                Ok(Err(ClientWriteError::ForwardToLeader(_))) => sleep(REJECTION_RETRY_DELAY).await,
                Ok(_) => return Ok(()),
                Err(TryRecvError::Empty) => {
                    self.unapplied.push_back(result);
                    return Ok(());
                }
                Err(TryRecvError::Closed) => return Err(RaftStopped),
            }
        }
    }

    /// Resolves once at most so many entries are not applied. Cancel-safe.
    pub(super) async fn drain_to(&mut self, entries: usize) -> Result<(), RaftStopped> {
        while self.unapplied.len() > entries {
            let result = (&mut self.unapplied[0]).await;
            self.unapplied.pop_front();
            result.map(drop).map_err(|_| RaftStopped)?;
        }
        Ok(())
    }

    /// Resolves once all entries are applied. Cancel-safe.
    pub(super) async fn drain(&mut self) -> Result<(), RaftStopped> {
        self.drain_to(0).await
    }

    /// Whether all entries are known to be applied.
    pub(super) fn is_empty(&self) -> bool {
        self.unapplied.is_empty()
    }
}
