//! How the rest of the process reaches the tasks of its node: for linearizable reads, for operators, and for messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_core::{SubmitError, Unready};
use tokio::sync::{mpsc, oneshot};

use super::broadcast::Broadcaster;
use super::change::{ChangeError, ChangeResult, ClusterChange};
use super::report::Report;
use crate::clock::ClockReading;
use crate::runtime::{sleep, timeout};

/// Reads that wait for the next read index.
pub(super) const WAITING_READS_MAX: usize = 100_000;
/// Requests of operators that wait.
const ADMIN_REQUESTS_MAX: usize = 16;
/// How long a read waits for the log's thread, which may be blocked by the disk.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a node stays in the cluster after it has learned that all nodes stop.
const LINGER_TIME: Duration = Duration::from_millis(400);

/// Receives the result of a read's wait.
pub(super) type ReadSender = oneshot::Sender<Result<Option<ClockReading>, SubmitError>>;

/// A request of an operator, with the sender for its result.
pub(super) enum AdminRequest {
    Report(oneshot::Sender<Report>),
    Change(ClusterChange, oneshot::Sender<ChangeResult>),
    AnnounceStop(oneshot::Sender<()>),
}

/// Sends requests to the node's tasks.
#[derive(Clone)]
pub(crate) struct ClusterHandle {
    reads: mpsc::Sender<ReadSender>,
    admin_requests: mpsc::Sender<AdminRequest>,
    do_all_stop: Arc<AtomicBool>,
    /// Sends topic messages to the other nodes.
    pub(crate) broadcaster: Arc<Broadcaster>,
}

/// The receiving side of a [`ClusterHandle`].
pub(crate) struct ClusterRequests {
    pub(super) reads: mpsc::Receiver<ReadSender>,
    pub(super) admin_requests: mpsc::Receiver<AdminRequest>,
    pub(crate) broadcaster: Arc<Broadcaster>,
}

impl ClusterHandle {
    /// A handle, and the requests that come through it.
    pub(crate) fn new() -> (Self, ClusterRequests) {
        let (reads, waiting_reads) = mpsc::channel(WAITING_READS_MAX);
        let (admin_requests, waiting_requests) = mpsc::channel(ADMIN_REQUESTS_MAX);
        let broadcaster = Arc::new(Broadcaster::new());
        let requests = ClusterRequests {
            reads: waiting_reads,
            admin_requests: waiting_requests,
            broadcaster: broadcaster.clone(),
        };
        (
            ClusterHandle { reads, admin_requests, do_all_stop: Arc::default(), broadcaster },
            requests,
        )
    }

    /// Waits until this node has applied everything that was acknowledged before the call.
    pub(crate) fn catch_up(&self) -> BoxFuture<'_, Result<Option<ClockReading>, SubmitError>> {
        Box::pin(async move {
            let (sender, result) = oneshot::channel();
            let waiting = async {
                self.reads.send(sender).await.ok()?;
                result.await.ok()
            };
            let caught_up = timeout(READ_TIMEOUT, waiting).await.ok().flatten();
            caught_up.unwrap_or(Err(SubmitError::Unavailable(Unready::NoQuorum)))
        })
    }

    /// The state of the cluster. `None`: the node is stopping.
    pub(crate) async fn report(&self) -> Option<Report> {
        let (sender, report) = oneshot::channel();
        self.admin_requests.send(AdminRequest::Report(sender)).await.ok()?;
        report.await.ok()
    }

    /// Resolves once all other nodes are about to stop, too, or this one has ended.
    pub(crate) async fn announce_stop(&self) {
        let (sender, all_stop) = oneshot::channel();
        if self.admin_requests.send(AdminRequest::AnnounceStop(sender)).await.is_ok() {
            self.do_all_stop.store(all_stop.await.is_ok(), Ordering::Relaxed);
        }
    }

    /// If all nodes stop, gives the others time to learn that, and to commit the last commands of their clients.
    pub(crate) async fn linger(&self) {
        if self.do_all_stop.swap(false, Ordering::Relaxed) {
            sleep(LINGER_TIME).await;
        }
    }

    /// Changes the cluster.
    pub(crate) async fn change(&self, change: ClusterChange) -> ChangeResult {
        let (sender, result) = oneshot::channel();
        let sent = self.admin_requests.send(AdminRequest::Change(change, sender)).await;
        sent.map_err(|_| ChangeError::NoLeader)?;
        result.await.unwrap_or(Err(ChangeError::Unknown))
    }
}
