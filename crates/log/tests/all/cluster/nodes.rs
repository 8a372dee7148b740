//! A few nodes that can be stopped, started and cut off one by one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tempfile::TempDir;
use tenure_core::{Acquire, Command, FormatVersion};
use tenure_log::{Cluster, Log, OpenError, Options, Program, Reply};
use tokio::time::{sleep, timeout};

use super::loopback::Loopback;
use crate::clock::{TIMEOUT, eventually};

/// Nodes with the ids 1, 2, 3 …
pub(super) struct Nodes {
    nodes: BTreeMap<u64, Node>,
    snapshot_log_bytes: u64,
}

pub(super) struct Node {
    pub(super) dir: TempDir,
    pub(super) transport: Arc<Loopback>,
    pub(super) program: Program,
    pub(super) format_version: Option<FormatVersion>,
    /// Whether its `peers` lack all other nodes.
    pub(super) lists_only_itself: bool,
    log: Option<Log>,
}

impl Nodes {
    /// This many nodes that have not been started.
    pub(super) fn new(count: u64) -> Self {
        let node = |_| Node {
            dir: tempfile::tempdir().unwrap(),
            transport: Arc::new(Loopback::new()),
            program: Program::default(),
            format_version: None,
            lists_only_itself: false,
            log: None,
        };
        let nodes = (1..=count).map(|id| (id, node(id))).collect();
        Nodes { nodes, snapshot_log_bytes: 64 << 20 }
    }

    /// Takes a snapshot after this many bytes of log.
    pub(super) fn with_snapshots(self, snapshot_log_bytes: u64) -> Self {
        Nodes { snapshot_log_bytes, ..self }
    }

    /// Starts a new cluster of this many nodes, and waits until it serves clients.
    pub(super) async fn start(count: u64) -> Self {
        let mut nodes = Self::new(count);
        nodes.open((1..=count).collect()).await;
        nodes
    }

    /// Starts some nodes concurrently and waits until they serve clients.
    pub(super) async fn open(&mut self, ids: Vec<u64>) {
        let open_blocking = ids.iter().map(|id| opened(self.options(*id)));
        let opened =
            timeout(TIMEOUT, join_all(open_blocking)).await.expect("the nodes find each other");
        for (id, log) in ids.iter().zip(opened) {
            self.nodes.get_mut(id).unwrap().log = Some(log);
        }
    }

    /// The options of a node.
    pub(super) fn options(&self, id: u64) -> Options {
        let peers = self.nodes.iter().map(|(id, node)| (*id, node.transport.address()));
        let node = &self.nodes[&id];
        let peers = peers.filter(|(peer, _)| *peer == id || !node.lists_only_itself);
        let cluster =
            Cluster { node: id, peers: peers.collect(), transport: node.transport.clone() };
        Options {
            snapshot_log_bytes: self.snapshot_log_bytes,
            cluster: Some(cluster),
            program: node.program.clone(),
            format_version: node.format_version,
            ..Options::disk(node.dir.path())
        }
    }

    pub(super) fn log(&self, id: u64) -> &Log {
        self.nodes[&id].log.as_ref().expect("the node runs")
    }

    pub(super) fn node(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    pub(super) fn address(&self, id: u64) -> String {
        self.nodes[&id].transport.address()
    }

    /// Simulates a crash: closes all connections of a node, then drops it.
    pub(super) fn kill(&mut self, id: u64) {
        let node = self.node(id);
        node.transport.cut(true);
        node.log = None;
        node.transport = Arc::new(node.transport.restarted());
    }

    /// Cuts a node off from all others, or reconnects it.
    pub(super) fn cut(&self, id: u64, cut: bool) {
        self.nodes[&id].transport.cut(cut);
    }

    /// The connections of a node.
    pub(super) fn transport(&self, id: u64) -> &Loopback {
        &self.nodes[&id].transport
    }

    /// Cuts the connection between two nodes. Both can still reach all others.
    pub(super) fn disconnect(&self, one: u64, other: u64) {
        self.nodes[&one].transport.block(&self.address(other));
        self.nodes[&other].transport.block(&self.address(one));
    }

    /// The leader, once the running nodes agree on it.
    pub(super) async fn leader(&self) -> u64 {
        self.leader_of(&self.running()).await
    }

    /// The leader, once these nodes agree on it.
    pub(super) async fn leader_of(&self, ids: &[u64]) -> u64 {
        eventually("there is a leader", async || {
            let leader_at = |id: &u64| self.log(*id).status().leader;
            let leader = leader_at(&ids[0]).filter(|leader| ids.contains(leader))?;
            ids.iter().all(|id| leader_at(id) == Some(leader)).then_some(leader)
        })
        .await
    }

    /// A node that does not lead.
    pub(super) async fn follower(&self) -> u64 {
        let leader = self.leader().await;
        self.running().into_iter().find(|id| *id != leader).unwrap()
    }

    pub(super) fn running(&self) -> Vec<u64> {
        let running = self.nodes.iter().filter(|(_, node)| node.log.is_some());
        running.map(|(id, _)| *id).collect()
    }

    /// Stops all nodes.
    pub(super) async fn stop(&self) {
        let running = self.nodes.values().filter_map(|node| node.log.as_ref());
        join_all(running.map(Log::stop)).await;
    }
}

/// Opens a node on a directory that its predecessor may not have released yet.
pub(super) async fn opened(options: Options) -> Log {
    eventually("the node starts", async move || match Log::open(options.clone()).await {
        Err(OpenError::InUse { .. }) => {
            // Paused clock. The attempt has blocked this thread for half a second, in which the predecessor had no time.
            sleep(Duration::from_millis(500)).await;
            None
        }
        opened => Some(opened.unwrap()),
    })
    .await
}

/// Repeats a request until there is a reply: it may be rejected during an election.
pub(super) async fn submit_until_answered(nodes: &Nodes, id: u64, request: Acquire) -> Reply {
    let command = Command::Acquire(Box::new(request));
    eventually("a majority serves", async || nodes.log(id).submit(command.clone()).await.ok()).await
}
