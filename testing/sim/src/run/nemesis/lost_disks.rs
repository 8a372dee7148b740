//! Nodes lose their disks, and an operator adds them again under the same id and address. Meanwhile another node lags
//! behind, the request is interrupted and repeated, and the old disk or process comes back.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tenure_log::{ClusterChange, FaultDisk, Log};

use super::members::ask;
use super::{Drawn, RunState, crash, rest, start_server};
use crate::deployment::Deployment;
use crate::engine::{Clusters, EngineFactory, Scope};
use crate::store::SimStore;
use crate::world::World;

/// Between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The longest time in one situation: enough for an election and some grants.
const SITUATION_MAX: Duration = Duration::from_secs(8);
/// About the time that adding a node takes.
const ADDING_MAX: Duration = Duration::from_millis(700);
/// Failed requests after which the lagging node is connected again: the majority may need it.
const ATTEMPTS_WITH_LAG_MAX: usize = 8;

/// Lets one node after the other lose its disk.
pub(super) fn repeat(state: &RunState, drawn: Drawn, longest: Duration) {
    let (faults_enabled, is_healed) = (state.faults_enabled.clone(), state.is_healed.clone());
    let (world, servers) = (state.world.clone(), state.deployment.servers());
    let mut loss = DiskLoss {
        world: world.clone(),
        deployment: state.deployment.clone(),
        store: state.store.clone(),
        factory: state.factory.clone(),
        lost: 0,
        lagging: 0,
        has_grown: drawn.founder.is_some(),
    };
    state.world.spawn(async move {
        while (0..servers).any(|server| loss.deployment.backend(server).is_none())
            || *is_healed.lock() == Some(false)
        {
            world.sleep(RETRY_DELAY).await;
        }
        loop {
            rest(&world, &drawn, longest).await;
            if !*faults_enabled.lock() {
                return;
            }
            loss.lost = if loss.has_grown && loss.one_in(2) { 0 } else { loss.below(servers) };
            loss.lagging = (loss.lost + 1 + loss.below(servers - 1)) % servers;
            *is_healed.lock() = Some(false);
            loss.run().await;
            *is_healed.lock() = Some(true);
        }
    });
}

struct DiskLoss {
    world: World,
    deployment: Deployment,
    store: SimStore,
    factory: Arc<dyn EngineFactory>,
    /// The server that loses its disk.
    lost: usize,
    /// The server that misses entries before that, and among five also the new list of members.
    lagging: usize,
    /// Whether the log begins with member lists in which node 1 is alone.
    has_grown: bool,
}

impl DiskLoss {
    async fn run(&self) {
        self.cut_off([self.lagging]);
        self.wait_up_to(SITUATION_MAX).await;
        let old_disk = self.lose_disk().await;
        if self.has_grown {
            self.cluster().cut_off_replay(self.deployment.server(self.lost).lock().node.id());
        }
        if self.one_in(2) {
            self.leave_with_lagging_node().await;
        }
        let can_lag = self.deployment.servers() > 3;
        self.cut_off(can_lag.then_some(self.lagging));
        let old_disk = self.interrupt_requests(old_disk).await;
        self.add().await;
        if self.one_in(3) {
            self.world.count("old disks back after the replacement");
            let new_disk = self.restart_with(old_disk).await;
            self.request_in_background();
            self.leave_with_lagging_node().await;
            self.restart_with(new_disk).await;
        } else {
            let transfer = ClusterChange::TransferLeadership { to: Some(id(self.lost)) };
            if ask(&self.deployment, transfer).await {
                self.world.count("replacements that lead");
            }
            self.request_in_background();
        }
        self.cut_off([]);
    }

    /// Starts the node with an empty disk, and returns the old one.
    async fn lose_disk(&self) -> FaultDisk {
        self.world.count(if self.lost == 0 { "disks of node 1 lost" } else { "other disks lost" });
        let Some(log) = self.log(self.lost).filter(|_| self.one_in(4)) else {
            return self.restart_with(FaultDisk::default()).await;
        };
        // It loses its address, but keeps its connections.
        self.world.count("old processes that keep running");
        let node = self.deployment.server(self.lost).lock().node.clone();
        self.deployment.server(self.lost).lock().engine = None;
        let old_disk = self.cluster().swap_disk(node.id(), FaultDisk::default());
        node.clone().spawn(Box::pin(async move {
            node.sleep(2 * SITUATION_MAX).await;
            log.stop().await;
        }));
        self.start(self.lost);
        old_disk
    }

    /// Cuts off all other nodes for a while. Of three, these two would be a majority that lacks entries.
    async fn leave_with_lagging_node(&self) {
        let servers = 0..self.deployment.servers();
        self.cut_off(servers.filter(|server| ![self.lost, self.lagging].contains(server)));
        self.wait_up_to(SITUATION_MAX).await;
    }

    /// Begins two requests, and causes a fault at any of their steps. Returns the old disk as it is afterwards.
    async fn interrupt_requests(&self, old_disk: FaultDisk) -> FaultDisk {
        self.wait_up_to(SITUATION_MAX).await;
        for _ in 0..2 {
            self.request_in_background();
            self.wait_up_to(ADDING_MAX / 2).await;
        }
        match (self.below(5), self.leader()) {
            (0 | 1, Some(leader)) => {
                self.world.count("leaders crashed during a replacement");
                self.stop(leader).await;
                self.start(leader);
            }
            (2, _) => {
                self.world.count("disks lost again during a replacement");
                self.restart_with(FaultDisk::default()).await;
            }
            (3, _) => {
                self.world.count("old disks back during the replacement");
                self.restart_with(old_disk).await;
                self.request_in_background();
                self.wait_up_to(SITUATION_MAX).await;
                return self.restart_with(FaultDisk::default()).await;
            }
            _ => {
                self.stop(self.lost).await;
                self.start(self.lost);
            }
        }
        old_disk
    }

    /// Repeats the request until the node votes and has started.
    async fn add(&self) {
        let mut attempts = 0;
        while !ask(&self.deployment, self.request()).await || self.log(self.lost).is_none() {
            attempts += 1;
            if attempts == ATTEMPTS_WITH_LAG_MAX {
                self.cut_off([]);
            }
            self.world.sleep(RETRY_DELAY).await;
        }
    }

    fn request(&self) -> ClusterChange {
        ClusterChange::Add { id: id(self.lost), peer: id(self.lost).to_string() }
    }

    fn request_in_background(&self) {
        let (deployment, request) = (self.deployment.clone(), self.request());
        self.world.spawn(async move {
            ask(&deployment, request).await;
        });
    }

    /// Returns the disk that the node had.
    async fn restart_with(&self, disk: FaultDisk) -> FaultDisk {
        self.stop(self.lost).await;
        self.world.log(|| format!("node {} gets another disk", id(self.lost)));
        let node = self.deployment.server(self.lost).lock().node.id();
        let before = self.cluster().swap_disk(node, disk);
        self.start(self.lost);
        before
    }

    async fn stop(&self, server: usize) {
        while !crash(&self.deployment, server) {
            self.world.sleep(RETRY_DELAY).await;
        }
    }

    fn start(&self, server: usize) {
        start_server(&self.deployment, &self.store, &self.factory, server, Scope::All);
        self.deployment.server(server).lock().is_restarting = false;
    }

    /// From now on exactly these servers reach no other one. Clients reach them.
    fn cut_off(&self, servers: impl IntoIterator<Item = usize>) {
        let nodes: BTreeSet<u64> = servers.into_iter().map(id).collect();
        self.world.log(|| format!("nodes cut off: {nodes:?}"));
        self.cluster().network().silence(nodes);
    }

    fn leader(&self) -> Option<usize> {
        (0..self.deployment.servers()).find(|server| {
            self.log(*server).is_some_and(|log| log.status().leader == Some(id(*server)))
        })
    }

    fn log(&self, server: usize) -> Option<Log> {
        self.deployment.backend(server)?.downcast_ref::<Log>().cloned()
    }

    fn cluster(&self) -> &Clusters {
        self.factory.cluster().expect("only its nodes have disks")
    }

    async fn wait_up_to(&self, longest: Duration) {
        self.world.sleep(self.world.with_rng(|rng| rng.span(Duration::ZERO, longest))).await;
    }

    fn one_in(&self, count: usize) -> bool {
        self.below(count) == 0
    }

    fn below(&self, end: usize) -> usize {
        usize::try_from(self.world.with_rng(|rng| rng.below(end as u64))).expect("a few")
    }
}

/// The node id of a server.
fn id(server: usize) -> u64 {
    server as u64 + 1
}
