//! The servers with which the libraries are measured.

use std::any::Any;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;
use tenure_bench::BenchError;
use tenure_bench::process::Process;
use tenure_test_databases::postgres::Postgres;
use tenure_test_databases::{Database, loopback};

use super::program::Language;
use crate::cluster::MEMBERS;
use crate::cluster::fail_over::agreed_leader;
use crate::cluster::members::until_serving;
use crate::cycles::manual::ZONES;
use crate::databases::failed;
use crate::delays::network::Network;
use crate::peers::etcd::find_leader;
use crate::peers::redis::Redis;
use crate::servers::{
    start_cluster, start_default_redis, start_etcd, start_redis, start_with_defaults,
};

pub(super) const ETCD: &str = "etcd";
pub(super) const REDIS: &str = "Redis";
/// The plain lock table in PostgreSQL.
pub(super) const TABLE: &str = "table";
pub(super) const TENURE: &str = "Tenure";

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Setup {
    OneNode,
    ThreeNodes,
    Postgres,
    /// One node, beside a Redis that syncs nothing
    DefaultRedis,
    Mariadb,
}

#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) library: &'static str,
    pub(super) url: String,
    /// Only of a single Tenure server.
    pub(super) server: Option<Process>,
}

/// Dropping this ends them.
pub(super) struct Servers {
    pub(super) own: Endpoint,
    pub(super) peers: Vec<Endpoint>,
    running: Vec<Box<dyn Any>>,
}

impl Setup {
    /// Those whose figures the manual has.
    pub(super) const USUAL: [Setup; 4] =
        [Setup::OneNode, Setup::ThreeNodes, Setup::Postgres, Setup::DefaultRedis];

    pub(super) fn name(self) -> &'static str {
        match self {
            Setup::OneNode => "One node",
            Setup::ThreeNodes => "Three nodes",
            Setup::Postgres => "Over PostgreSQL",
            Setup::DefaultRedis => "Default Redis",
            Setup::Mariadb => "Over MariaDB",
        }
    }

    /// The times that are added to each sync, one for each measurement.
    pub(super) fn sync_delays(self) -> &'static [Duration] {
        match self {
            Setup::Postgres | Setup::DefaultRedis => &[Duration::ZERO, ZONES.sync],
            Setup::OneNode | Setup::ThreeNodes | Setup::Mariadb => &[ZONES.sync],
        }
    }

    pub(super) fn languages(self) -> &'static [Language] {
        if self == Setup::OneNode { Language::value_variants() } else { &[Language::Go] }
    }

    /// Only the program for Go has etcd's library and the plain table. All others are compared with one Redis.
    pub(super) async fn start(
        self,
        program: &Path,
        other_build: Option<&Path>,
        language: Language,
        round_trip: Duration,
    ) -> Result<Servers, BenchError> {
        let postgres = (self == Setup::Postgres).then(|| Postgres::start(&[]));
        let postgres = postgres.transpose().map_err(failed)?;
        let postgres = postgres.map(|server| DistantPostgres::new(server, round_trip));
        let mut servers = self.start_tenure(program, postgres.as_ref()).await?;
        match (self, language, &postgres) {
            (Setup::OneNode, Language::Go, _) => {
                servers.add_redis(start_redis()?);
                servers.add_etcd(1).await?;
            }
            (Setup::ThreeNodes, Language::Go, _) => servers.add_etcd(MEMBERS).await?,
            (_, Language::Go, Some(postgres)) => {
                let url = postgres.create_database()?;
                servers.peers.push(Endpoint { library: TABLE, url, server: None });
            }
            (Setup::DefaultRedis, ..) => servers.add_redis(start_default_redis()?),
            _ => servers.add_redis(start_redis()?),
        }
        if let Some(program) = other_build {
            let other = self.start_tenure(program, postgres.as_ref()).await?;
            servers.peers.push(other.own);
            servers.running.extend(other.running);
        }
        servers.running.push(Box::new(postgres));
        Ok(servers)
    }

    async fn start_tenure(
        self,
        program: &Path,
        postgres: Option<&DistantPostgres>,
    ) -> Result<Servers, BenchError> {
        if self == Setup::ThreeNodes {
            return Servers::of_cluster(program).await;
        }
        let mariadb = Database::named("mysql").filter(|_| self == Setup::Mariadb);
        let mariadb = mariadb.map(Database::start).transpose().map_err(failed)?;
        let store = postgres.map(DistantPostgres::create_database).transpose()?;
        let store = store.or_else(|| mariadb.as_ref().map(|it| it.url.clone()));
        let (server, _) = start_with_defaults(program, store.as_deref()).await?;
        Ok(Servers::new(server.options().url, Some(server.process()), (server, mariadb)))
    }
}

impl Servers {
    fn new(url: String, server: Option<Process>, running: impl Any) -> Self {
        let own = Endpoint { library: TENURE, url, server };
        Servers { own, peers: Vec::new(), running: vec![Box::new(running)] }
    }

    async fn of_cluster(program: &Path) -> Result<Self, BenchError> {
        let mut network = Network::new(ZONES.round_trip);
        let (nodes, members) = start_cluster(program, MEMBERS, &mut network)?;
        until_serving(&members).await?;
        let members = Vec::from_iter(members.iter().map(|node| node.server.clone()));
        let url = nodes[agreed_leader(&members).await? - 1].options().url;
        Ok(Servers::new(url, None, (nodes, network)))
    }

    fn add_redis(&mut self, (server, redis): (impl Any, Redis)) {
        let url = format!("redis://{}", redis.address);
        self.peers.push(Endpoint { library: REDIS, url, server: None });
        self.running.push(Box::new(server));
    }

    async fn add_etcd(&mut self, count: usize) -> Result<(), BenchError> {
        let mut network = Network::new(ZONES.round_trip);
        let (cluster, members) = start_etcd(count, &mut network).await?;
        let url = members[find_leader(&members).await?].url.clone();
        self.peers.push(Endpoint { library: ETCD, url, server: None });
        self.running.push(Box::new((cluster, network)));
        Ok(())
    }
}

/// PostgreSQL behind a network.
struct DistantPostgres {
    server: Postgres,
    address: SocketAddr,
    _network: Network,
}

impl DistantPostgres {
    fn new(server: Postgres, round_trip: Duration) -> Self {
        let mut network = Network::new(round_trip);
        let address = network.route(loopback(server.port));
        DistantPostgres { server, address, _network: network }
    }

    /// Returns its URL. Two builds of Tenure in one database would act as two servers of one service.
    fn create_database(&self) -> Result<String, BenchError> {
        let database = self.server.fresh_database().map_err(failed)?;
        Ok(format!("postgres://{}@{}/{database}", self.server.login(), self.address))
    }
}
