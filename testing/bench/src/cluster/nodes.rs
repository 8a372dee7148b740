//! Our own nodes: started together, killed, and restarted with their data.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tenure_bench::BenchError;
use tenure_bench::tenure::Tenure;

use crate::delays::network::Link;
use crate::own_server;
use crate::peers::launch::{Launched, links, place};

/// The secret that the nodes of a cluster share. It only lives for minutes, on the loopback interface.
const SECRET: &str = "bench-of-all-nodes-and-only-of-them";

/// The nodes of one cluster; dropping them ends them.
pub(crate) struct Nodes {
    disk: PathBuf,
    nodes: Vec<(SocketAddr, Launched)>,
}

impl Nodes {
    /// Starts this many nodes, and waits until all of them listen.
    pub(crate) async fn start(
        program: &Path,
        disk: &Path,
        count: usize,
    ) -> Result<Self, BenchError> {
        Self::start_linked(program, disk, &links(count, Duration::ZERO)?).await
    }

    /// The same with one node for each link.
    pub(crate) async fn start_linked(
        program: &Path,
        disk: &Path,
        links: &[Link],
    ) -> Result<Self, BenchError> {
        let pairs =
            links.iter().zip(1..).map(|(link, number)| format!("{number}={}", link.advertised));
        let all = pairs.collect::<Vec<_>>().join(",");
        let mut nodes = Vec::new();
        for (link, number) in links.iter().zip(1..) {
            let (address, data) = place(disk)?;
            let secret = data.path().join("secret");
            std::fs::write(&secret, SECRET).map_err(BenchError::io("writing the secret"))?;
            let mut command = own_server::serve(program, address, data.path())?;
            command.args(["--node-id", &format!("{number}"), "--peers", &all]);
            command.arg("--peer-listen").arg(link.node.to_string());
            command.arg("--peer-secret-file").arg(secret);
            nodes.push((address, Launched::begin(command, address, data)?));
        }
        // Only now, because the nodes wait for each other.
        for (_, node) in &mut nodes {
            node.listening().await?;
        }
        Ok(Nodes { disk: disk.to_owned(), nodes })
    }

    /// The address of each node, and its current process.
    pub(crate) fn members(&self) -> Result<Vec<Tenure>, BenchError> {
        let options = self
            .nodes
            .iter()
            .map(|(address, node)| own_server::reached(*address, node, &self.disk));
        options.map(|options| Tenure::find(&options)).collect()
    }

    /// Kills a node without a shutdown. Numbers begin at 1.
    pub(super) fn kill(&mut self, number: usize) -> Result<(), BenchError> {
        self.node(number).kill()
    }

    /// Restarts a node that was killed, and waits until it listens.
    pub(super) async fn start_again(&mut self, number: usize) -> Result<(), BenchError> {
        self.node(number).start_again().await
    }

    fn node(&mut self, number: usize) -> &mut Launched {
        &mut self.nodes[number - 1].1
    }
}
