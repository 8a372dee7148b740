//! Compares three nodes over HTTP with three members of etcd.

use clap::ValueEnum;
use tenure_bench::BenchError;
use tenure_bench::tenure::Tenure;

use super::turns::{Compared, Named, Turns};
use crate::cluster::MEMBERS;
use crate::cluster::fail_over::agreed_leader;
use crate::cluster::members::{Together, until_serving};
use crate::delays::Delays;
use crate::delays::disk::with_sync_delay;
use crate::delays::network::Network;
use crate::peers::etcd::{self, Etcd};
use crate::servers::{start_cluster, start_etcd};

/// The nodes that the clients connect to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Target {
    Leader,
    Follower,
    All,
}

struct Clusters {
    etcd: Together<Etcd>,
    ours: Vec<(String, Together<Tenure>)>,
}

/// Measures etcd and each program, with each number of clients at its target.
pub(super) fn measure(
    turns: &Turns,
    delays: Delays,
    clients: &[(Target, usize)],
) -> Result<Vec<Compared>, BenchError> {
    with_sync_delay(delays.sync, async || {
        let mut network = Network::new(delays.round_trip);
        let (_servers, etcd) = start_etcd(MEMBERS, &mut network).await?;
        let (mut running, mut ours) = (Vec::new(), Vec::new());
        for (name, program) in turns.programs() {
            let (nodes, members) = start_cluster(program, MEMBERS, &mut network)?;
            until_serving(&members).await?;
            ours.push((name, Together::new(members)));
            running.push(nodes);
        }
        let mut clusters = Clusters { etcd: Together::new(etcd), ours };
        let mut loads = Vec::new();
        for &(target, clients) in clients {
            let Delays { sync, round_trip } = delays;
            eprintln!("three nodes, sync +{sync:?}, round trip {round_trip:?}, {}", target.name());
            let leaders = clusters.select(target).await?;
            let compared = turns.compare(delays, clients, &clusters.named()).await?;
            let is_stable = clusters.select(target).await? == leaders;
            let connection = Some(if is_stable { target.name() } else { "a leader changed" });
            loads.push(Compared { connection, ..compared });
        }
        Ok(loads)
    })
}

impl Target {
    fn name(self) -> &'static str {
        match self {
            Target::Leader => "leader",
            Target::Follower => "follower",
            Target::All => "all nodes",
        }
    }

    fn member(self, leader: usize) -> Option<usize> {
        match self {
            Target::Leader => Some(leader),
            Target::Follower => Some((leader + 1) % MEMBERS),
            Target::All => None,
        }
    }
}

impl Clusters {
    /// Sends new clients to the target, and returns the index of each cluster's leader.
    async fn select(&mut self, target: Target) -> Result<Vec<usize>, BenchError> {
        let mut leaders = vec![etcd::find_leader(self.etcd.members()).await?];
        self.etcd.select(target.member(leaders[0]));
        for (_, nodes) in &mut self.ours {
            let servers = Vec::from_iter(nodes.members().iter().map(|node| node.server.clone()));
            let leader = agreed_leader(&servers).await? - 1;
            nodes.select(target.member(leader));
            leaders.push(leader);
        }
        Ok(leaders)
    }

    fn named(&self) -> Vec<Named<'_>> {
        let mut servers: Vec<Named> = vec![("etcd", &self.etcd)];
        for (name, nodes) in &self.ours {
            servers.push((name, nodes));
        }
        servers
    }
}
