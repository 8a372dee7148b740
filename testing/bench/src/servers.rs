//! Starts the servers of a measurement, and returns how clients reach them. Their data is in temporary directories.

use std::io;
use std::path::{Path, PathBuf};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tempfile::TempDir;
use tenure_bench::process::Process;
use tenure_bench::tenure::Tenure;
use tenure_bench::{BenchError, Options};
use tenure_test_databases::tenure::{TenureServer, command, form_cluster};
use tenure_test_databases::{etcd, free_address, loopback, redis};

use crate::cluster::MEMBERS;
use crate::cluster::members::until_serving;
use crate::databases::failed;
use crate::delays::network::Network;
use crate::peers::etcd::Etcd;
use crate::peers::redis::Redis;

/// The server must allow ten thousand connections from one address.
const CONFIG: &str = "[limits]\nconnections = 19000\nconnections_per_address = 19000\n";
/// The API key of the server, which only lives for minutes on the loopback interface.
pub(crate) const KEY: &str = "bench-0123456789abcdef0123456789abcdef";
const STARTING: &str = "starting Tenure";

/// Our server. Dropping it kills the process, and then deletes the data.
pub(crate) struct OwnServer {
    server: TenureServer,
    program: PathBuf,
    store: Option<String>,
    directory: TempDir,
}

/// Starts the program, and returns how to reach it.
pub(crate) fn start(program: &Path) -> Result<(OwnServer, Options), BenchError> {
    let mut own = OwnServer::new(program, CONFIG)?;
    own.start()?;
    let options = own.options();
    Ok((own, options))
}

/// Starts the program with default settings, over the database at `url` if there is one, and waits until it grants locks.
pub(crate) async fn start_with_defaults(
    program: &Path,
    url: Option<&str>,
) -> Result<(OwnServer, Tenure), BenchError> {
    let mut own = OwnServer::new(program, "")?;
    own.store = url.map(str::to_owned);
    own.start()?;
    let tenure = Tenure::find(&own.options())?;
    until_serving(std::slice::from_ref(&tenure)).await?;
    Ok((own, tenure))
}

/// Starts the program with a Redis port, and waits until it grants locks.
pub(crate) async fn start_with_redis_port(
    program: &Path,
) -> Result<(OwnServer, Options, Redis), BenchError> {
    let (mut own, address) = (OwnServer::new(program, CONFIG)?, free_address());
    own.server.set_flag("--redis-listen", address);
    own.start()?;
    let (options, process) = (own.options(), own.process());
    let port = Redis { address, password: Some(KEY), process };
    until_serving(std::slice::from_ref(&port)).await?;
    Ok((own, options, port))
}

/// Starts the nodes of a cluster, in the order of their ids.
pub(crate) fn start_cluster(
    program: &Path,
    count: usize,
    network: &mut Network,
) -> Result<(Vec<OwnServer>, Vec<Tenure>), BenchError> {
    let nodes = (0..count).map(|_| OwnServer::new(program, CONFIG));
    let mut nodes = nodes.collect::<Result<Vec<_>, _>>()?;
    form_cluster(nodes.iter_mut().map(|node| &mut node.server), |node| network.route(node))
        .and_then(|()| nodes.iter_mut().try_for_each(OwnServer::spawn))
        .map_err(BenchError::io(STARTING))?;
    let mut members = Vec::new();
    for node in &mut nodes {
        node.server.await_serving().map_err(BenchError::io(STARTING))?;
        members.push(Tenure::find(&node.options())?);
    }
    Ok((nodes, members))
}

/// Starts a cluster, or as many servers over the database at `url`, and waits until each Redis port grants locks.
pub(crate) async fn start_redis_ports(
    program: &Path,
    url: Option<&str>,
    network: &mut Network,
) -> Result<(Vec<OwnServer>, Vec<Redis>), BenchError> {
    let nodes = (0..MEMBERS).map(|_| OwnServer::new(program, CONFIG));
    let (mut nodes, mut ports) = (nodes.collect::<Result<Vec<_>, _>>()?, Vec::new());
    if url.is_none() {
        form_cluster(nodes.iter_mut().map(|node| &mut node.server), |node| network.route(node))
            .map_err(BenchError::io(STARTING))?;
    }
    for node in &mut nodes {
        let address = free_address();
        node.store = url.map(str::to_owned);
        node.server.set_flag("--redis-listen", address);
        node.spawn().map_err(BenchError::io(STARTING))?;
        ports.push(Redis { address, password: Some(KEY), process: node.process() });
    }
    until_serving(&ports).await?;
    Ok((nodes, ports))
}

/// Starts a cluster of etcd, and waits until each member grants locks.
pub(crate) async fn start_etcd(
    members: usize,
    network: &mut Network,
) -> Result<(etcd::Etcd, Vec<Etcd>), BenchError> {
    let quiet = ["--logger", "zap", "--log-level", "error"];
    let cluster = etcd::Etcd::start_routed(members, &quiet, |member| network.route(member));
    let cluster = cluster.map_err(failed)?;
    let members = Vec::from_iter(cluster.members.iter().map(|member| Etcd {
        url: format!("http://{}", loopback(member.port)),
        process: member.server.process_id().map(Process),
    }));
    until_serving(&members).await?;
    Ok((cluster, members))
}

/// Starts a Redis that syncs every write.
pub(crate) fn start_redis() -> Result<(redis::Redis, Redis), BenchError> {
    start_redis_with(&[])
}

/// Starts a Redis with the persistence that it has by default: only snapshots.
pub(crate) fn start_default_redis() -> Result<(redis::Redis, Redis), BenchError> {
    start_redis_with(&[("appendonly", "no"), ("save", "3600 1 300 100 60 10000")])
}

fn start_redis_with(settings: &[(&str, &str)]) -> Result<(redis::Redis, Redis), BenchError> {
    let redis = redis::Redis::start(settings).map_err(failed)?;
    let process = Process(redis.server.process_id().expect("it was started"));
    let address = loopback(redis.port);
    Ok((redis, Redis { address, password: None, process }))
}

impl OwnServer {
    /// Starts a process, also after [`Self::kill`], and waits until it serves.
    pub(crate) fn start(&mut self) -> Result<(), BenchError> {
        let url = self.spawn().and_then(|()| self.server.await_serving());
        url.map(drop).map_err(BenchError::io(STARTING))
    }

    /// Kills the process without a shutdown. The data stays.
    pub(crate) fn kill(&mut self) {
        self.server.kill();
    }

    pub(crate) fn options(&self) -> Options {
        Options {
            api_key: Some(KEY.to_owned()),
            server_pid: Some(self.server.process_id()),
            ..Options::new(format!("http://{}", self.server.address))
        }
    }

    pub(crate) fn process(&self) -> Process {
        Process(self.server.process_id())
    }

    fn new(program: &Path, config: &str) -> Result<Self, BenchError> {
        raise_file_limit();
        let directory = TempDir::new().map_err(BenchError::io(STARTING))?;
        let server =
            TenureServer::new(directory.path(), config).map_err(BenchError::io(STARTING))?;
        Ok(OwnServer { server, program: program.to_owned(), store: None, directory })
    }

    fn spawn(&mut self) -> io::Result<()> {
        let mut tenure = command(&self.program);
        tenure.env("TENURE_API_KEY", KEY).env("TENURE_DATA", self.directory.path().join("data"));
        self.server.start(tenure.envs(self.store.iter().map(|url| ("TENURE_STORE", url))))
    }
}

/// Ten thousand connections need as many files, both here and in the server, which inherits the limit.
fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    // If the limit cannot be raised, a connection fails with an error that says so.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}
