//! The servers with which the libraries are measured.

use std::any::Any;
use std::path::Path;

use clap::ValueEnum;
use tenure_bench::BenchError;
use tenure_test_databases::Database;

use super::program::Language;
use crate::cluster::MEMBERS;
use crate::cluster::fail_over::agreed_leader;
use crate::cluster::members::until_serving;
use crate::cycles::manual::ZONES;
use crate::databases::failed;
use crate::delays::network::Network;
use crate::peers::etcd::find_leader;
use crate::servers::{start_cluster, start_etcd, start_redis, start_with_defaults};

pub(super) const ETCD: &str = "etcd";
pub(super) const REDIS: &str = "Redis";
pub(super) const TENURE: &str = "Tenure";

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Setup {
    OneNode,
    ThreeNodes,
    Postgres,
}

#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) library: &'static str,
    pub(super) url: String,
}

/// Dropping this ends them.
pub(super) struct Servers {
    pub(super) own: Endpoint,
    pub(super) peers: Vec<Endpoint>,
    running: Vec<Box<dyn Any>>,
}

impl Setup {
    pub(super) fn name(self) -> &'static str {
        match self {
            Setup::OneNode => "One node",
            Setup::ThreeNodes => "Three nodes",
            Setup::Postgres => "Over PostgreSQL",
        }
    }

    pub(super) fn languages(self) -> &'static [Language] {
        if self == Setup::OneNode { Language::value_variants() } else { &[Language::Go] }
    }

    /// Only the program for Go has etcd's library. All others are compared with one Redis.
    pub(super) async fn start(
        self,
        program: &Path,
        language: Language,
    ) -> Result<Servers, BenchError> {
        let mut servers = match self {
            Setup::OneNode => Servers::of_one(program, None).await?,
            Setup::ThreeNodes => Servers::of_cluster(program).await?,
            Setup::Postgres => Servers::of_one(program, Some("postgres")).await?,
        };
        match (self, language) {
            (Setup::OneNode, Language::Go) => {
                servers.add_redis()?;
                servers.add_etcd(1).await?;
            }
            (Setup::ThreeNodes, Language::Go) => servers.add_etcd(MEMBERS).await?,
            _ => servers.add_redis()?,
        }
        Ok(servers)
    }
}

impl Servers {
    fn new(url: String, running: impl Any) -> Self {
        let own = Endpoint { library: TENURE, url };
        Servers { own, peers: Vec::new(), running: vec![Box::new(running)] }
    }

    async fn of_one(program: &Path, database: Option<&str>) -> Result<Self, BenchError> {
        let database = database.map(|name| Database::named(name).expect("it is known").start());
        let database = database.transpose().map_err(failed)?;
        let (server, _) =
            start_with_defaults(program, database.as_ref().map(|it| &*it.url)).await?;
        Ok(Servers::new(server.options().url, (server, database)))
    }

    async fn of_cluster(program: &Path) -> Result<Self, BenchError> {
        let mut network = Network::new(ZONES.round_trip);
        let (nodes, members) = start_cluster(program, MEMBERS, &mut network)?;
        until_serving(&members).await?;
        let members = Vec::from_iter(members.iter().map(|node| node.server.clone()));
        let url = nodes[agreed_leader(&members).await? - 1].options().url;
        Ok(Servers::new(url, (nodes, network)))
    }

    fn add_redis(&mut self) -> Result<(), BenchError> {
        let (server, redis) = start_redis()?;
        self.peers.push(Endpoint { library: REDIS, url: format!("redis://{}", redis.address) });
        self.running.push(Box::new(server));
        Ok(())
    }

    async fn add_etcd(&mut self, count: usize) -> Result<(), BenchError> {
        let mut network = Network::new(ZONES.round_trip);
        let (cluster, members) = start_etcd(count, &mut network).await?;
        let url = members[find_leader(&members).await?].url.clone();
        self.peers.push(Endpoint { library: ETCD, url });
        self.running.push(Box::new((cluster, network)));
        Ok(())
    }
}
