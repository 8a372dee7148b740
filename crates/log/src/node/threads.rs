//! The main threads of a node: one for the log, and one that watches it.
//!
//! openraft, the state machine and the proposer run on the log's thread, so that a caller with a blocked executor
//! delays no other caller. The connections of a cluster node
//! run there, too, because their requests are for openraft. In a simulation both threads are tasks.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread::JoinHandle;

use tokio::sync::{oneshot, watch};

use super::{NodeParts, clustered, run_single_node};
use crate::cluster::handle::ClusterRequests;
use crate::error::OpenError;
use crate::monitor::Monitor;
use crate::runtime;

/// What the log's thread needs.
pub(super) struct LogThread {
    pub(super) parts: NodeParts,
    /// The requests to a cluster node. `None` on a single node.
    pub(super) requests: Option<ClusterRequests>,
    pub(super) stopping: Arc<AtomicBool>,
    pub(super) started: oneshot::Sender<Result<(), OpenError>>,
    /// Set to true at the end.
    pub(super) end: watch::Sender<bool>,
}

/// Starts both threads.
pub(super) fn start(thread: LogThread, monitor: Arc<Monitor>) -> io::Result<Vec<JoinHandle<()>>> {
    if runtime::is_simulated() {
        let end = thread.end.clone();
        drop(runtime::spawn(async move {
            thread.run().await;
            end.send_replace(true);
        }));
        drop(runtime::spawn(async move { monitor.watch_simulated().await }));
        return Ok(Vec::new());
    }
    let log = spawn("tenure-log", move || thread.run_on_this_thread())?;
    Ok(vec![log, spawn("tenure-watch", move || monitor.watch())?])
}

fn spawn(name: &str, thread: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    std::thread::Builder::new().name(name.into()).spawn(thread)
}

impl LogThread {
    fn run_on_this_thread(self) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time();
        if self.requests.is_some() {
            runtime.enable_io();
        }
        let end = self.end.clone();
        match runtime.build() {
            Ok(runtime) => {
                runtime.block_on(self.run());
                // A snapshot that is being written is not waited for: an incomplete one is ignored at the next start.
                runtime.shutdown_background();
            }
            Err(error) => {
                let failed = OpenError::Io { what: "start", path: self.parts.dir, error };
                // If the caller does not read this, it sees the dropped sender.
                drop(self.started.send(Err(failed)));
            }
        }
        // Only after everything is dropped that had the files open.
        end.send_replace(true);
    }

    async fn run(self) {
        let LogThread { parts, requests, stopping, started, .. } = self;
        match requests {
            Some(requests) => clustered::run(parts, requests, stopping, started).await,
            None => run_single_node(parts, stopping, started).await,
        }
    }
}
