//! The tasks of a cluster node, from its start to its end.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tokio::sync::mpsc;

use super::context::ClusterContext;
use super::handle::{AdminRequest, ClusterRequests, ReadSender, WAITING_READS_MAX};
use super::{acceptor, bootstrap, broadcast, failure_detector, forwarder, pre_vote, slow_leader};
use crate::proposer::Proposer;
use crate::runtime::{Tasks, timeout};

/// How long a leader that stops tries to transfer its leadership.
const STOP_TRANSFER_MAX: Duration = Duration::from_secs(1);

/// Runs a node until it is stopped or openraft ends. A leader transfers its leadership first, so that clients need not wait
/// for an election.
pub(crate) async fn run(
    context: ClusterContext,
    requests: ClusterRequests,
    proposer: Proposer,
    stopping: Arc<AtomicBool>,
) {
    let context = Arc::new(context);
    let mut tasks = Tasks::default();
    tasks.spawn(context.membership.clone().report_changes());
    tasks.spawn(acceptor::run(context.clone()));
    tasks.spawn(failure_detector::run(context.clone()));
    tasks.spawn(pre_vote::run(context.clone()));
    tasks.spawn(slow_leader::run(context.clone()));
    let changes = context.clone();
    tasks.spawn(async move { changes.finish_changes().await });
    tasks.spawn(bootstrap::run(context.clone()));
    tasks.spawn(broadcast::run(
        context.membership.clone(),
        context.connections.clone(),
        requests.broadcaster,
    ));
    tasks.spawn(serve_reads(context.clone(), requests.reads));
    tasks.spawn(serve_admin_requests(context.clone(), requests.admin_requests));
    let until_stopped = async {
        forwarder::run(&context, &stopping).await;
        if context.membership.leading_term().is_some() {
            // If no node takes over in time, the others hold an election.
            drop(timeout(STOP_TRANSFER_MAX, context.transfer_leadership(None)).await);
        }
    };
    tokio::select! {
        biased;
        () = proposer.run_clustered(context.clone()) => {}
        () = until_stopped => {}
    }
}

// A read needs a read index that was requested after the read began. Reads that arrive during one request share the next.
async fn serve_reads(context: Arc<ClusterContext>, mut reads: mpsc::Receiver<ReadSender>) {
    let mut waiting = Vec::new();
    while reads.recv_many(&mut waiting, WAITING_READS_MAX).await > 0 {
        let caught_up = context.catch_up().await;
        for sender in waiting.drain(..) {
            // The reader may have stopped waiting.
            let _ = sender.send(caught_up);
        }
    }
}

async fn serve_admin_requests(
    context: Arc<ClusterContext>,
    mut requests: mpsc::Receiver<AdminRequest>,
) {
    let mut tasks = Tasks::default();
    while let Some(request) = requests.recv().await {
        let context = context.clone();
        tasks.spawn(async move {
            match request {
                AdminRequest::Report(sender) => drop(sender.send(context.full_report().await)),
                AdminRequest::Change(change, sender) => {
                    drop(sender.send(context.change(change).await));
                }
                AdminRequest::AnnounceStop(sender) => {
                    context.announce_stop().await;
                    let _ = sender.send(());
                }
            }
        });
    }
}
