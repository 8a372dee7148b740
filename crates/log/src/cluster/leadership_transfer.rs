//! Leadership transfer. The successor gets openraft's request, and the other nodes then vote for it at once.
//!
//! The leader does not start openraft's own part, after which it could not continue if the successor failed.

use std::time::Duration;

use openraft::raft::TransferLeaderRequest;

use super::change::{ChangeError, ChangeResult};
use super::context::ClusterContext;
use super::membership_change::READY_WAIT_MAX;
use super::message::Request;
use super::peer_connection::PeerConnection;
use crate::raft::types::{log_id, stored_vote, vote};
use crate::runtime::{sleep, timeout};
use crate::wal::record::{EntryId, StoredVote};

/// How long a leader waits for a ready successor to take over. It accepts no commands meanwhile.
const TAKE_OVER_MAX: Duration = Duration::from_secs(3);
/// Pause between two checks.
const TRANSFER_CHECK_INTERVAL: Duration = Duration::from_millis(10);

impl ClusterContext {
    /// Has the successor start an election that only it can win.
    pub(super) async fn transfer_leadership(&self, to: Option<u64>) -> ChangeResult {
        let successor = self.successor(to)?;
        let Some(connection) = self.connection(successor) else {
            return Err(ChangeError::NoMember(successor));
        };
        let getting_ready = async {
            while self.membership.leading_term().is_some() && !self.is_ready(successor) {
                sleep(TRANSFER_CHECK_INTERVAL).await;
            }
        };
        let transferring = async {
            timeout(READY_WAIT_MAX, getting_ready).await?;
            timeout(TAKE_OVER_MAX, self.transfer_to(successor, &connection)).await
        };
        let refused = || {
            ChangeError::Refused(format!(
                "node {successor} did not take over as the leader: check it with `tenure cluster status`, and try again"
            ))
        };
        transferring.await.map_err(|_| refused())?;
        let leader = self.membership.leadership().leader;
        let took_over = leader.is_some_and(|leader| to.is_none_or(|to| to == leader));
        if took_over { Ok(()) } else { Err(refused()) }
    }

    async fn transfer_to(&self, successor: u64, connection: &PeerConnection) {
        let _guard = TransferGuard::begin(self);
        while self.membership.leading_term().is_some() && !self.is_fully_replicated_to(successor) {
            sleep(TRANSFER_CHECK_INTERVAL).await;
        }
        if self.membership.leading_term().is_none() {
            return;
        }
        let from = Some(self.raft_metrics(|metrics| stored_vote(&metrics.vote)));
        // Whether the request arrived shows in what happens next.
        let _ = connection.call::<()>(&Request::TransferLeadership { from, last: None }).await;
        while [None, Some(self.membership.node)].contains(&self.membership.leadership().leader) {
            sleep(TRANSFER_CHECK_INTERVAL).await;
        }
    }

    /// Starts an election if this node still follows that leader.
    pub(super) async fn take_over(&self, from: Option<StoredVote>, last: Option<EntryId>) {
        let Some(from) = from else { return };
        if from.committed && from.node != self.membership.node && self.may_lead() {
            let request =
                TransferLeaderRequest::new(vote(from), self.membership.node, last.map(log_id));
            // After a refusal the leader continues. If openraft has ended, the proposer notices.
            drop(self.raft.handle_transfer_leader(request).await);
        }
    }

    // A batch in the inbox would become an entry that the successor lacks.
    fn is_fully_replicated_to(&self, successor: u64) -> bool {
        let metrics = self.raft_metrics(Clone::clone);
        let is_all_applied = metrics.last_applied.map(|last| last.index) == metrics.last_log_index;
        self.inbox.is_empty() && is_all_applied && self.entries_missing(successor) == Some(0)
    }

    fn successor(&self, to: Option<u64>) -> Result<u64, ChangeError> {
        let own_id = self.membership.node;
        let voters = self.other_voters();
        match to {
            Some(to) if to == own_id => {
                Err(ChangeError::Refused(format!("node {to} is already the leader")))
            }
            Some(to) if voters.contains(&to) => Ok(to),
            Some(to) => Err(ChangeError::NoMember(to)),
            None => {
                let matched =
                    self.raft_metrics(|metrics| metrics.replication.clone()).unwrap_or_default();
                let best = voters.into_iter().max_by_key(|voter| {
                    (
                        self.is_responsive(*voter),
                        self.is_nearly_current(*voter),
                        matched.get(voter).copied(),
                    )
                });
                best.ok_or_else(|| {
                    ChangeError::Refused(
                        "there is no other node that could become the leader: add one with `tenure cluster add`".to_owned(),
                    )
                })
            }
        }
    }
}

/// Closes the inbox during a transfer. However the transfer ends, also if its caller gives up, a node that still leads
/// then accepts commands again.
struct TransferGuard<'a>(&'a ClusterContext);

impl<'a> TransferGuard<'a> {
    fn begin(context: &'a ClusterContext) -> Self {
        // Commands that are not proposed yet wait for the next leader, so that the successor can catch up.
        context.inbox.close();
        TransferGuard(context)
    }
}

impl Drop for TransferGuard<'_> {
    fn drop(&mut self) {
        if let Some(term) = self.0.membership.leading_term() {
            self.0.inbox.open(term);
        }
    }
}
