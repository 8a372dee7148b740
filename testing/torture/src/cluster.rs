//! The cluster under test: real nodes on one machine, set up as an operator would. Over a database, the nodes are servers that
//! share it.

pub(crate) mod disk;
pub(crate) mod network;
pub(crate) mod node;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use reqwest::Method;
use serde_json::{Value, json};
use tenure_test_databases::tenure;
use tokio::runtime::Handle;

use crate::database::{Database, DatabaseKind};
use crate::error::Error;
use crate::history::Event;
use crate::http_client::HttpClient;
use crate::proxy::Proxies;
use disk::{Disk, Kind};
use network::{Cut, Network};
use node::Node;

/// How long nodes may take to become ready after a start or the end of a fault.
const READY_MAX: Duration = Duration::from_secs(30);
/// How long a change of members may take.
const CHANGE_MAX: Duration = Duration::from_secs(30);
/// Between two checks whether a node is ready.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How often the nodes are asked for the leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How the nodes are set up.
#[derive(Clone, Debug)]
pub(crate) struct Site {
    /// The program `tenure`.
    pub(crate) program: PathBuf,
    /// The program of every second start of a node.
    pub(crate) old_program: Option<PathBuf>,
    pub(crate) injected_bug: Option<String>,
    /// The directory for all files.
    pub(crate) work: PathBuf,
    /// Whether each node has its own network namespace. Otherwise all use the loopback interface.
    pub(crate) apart: bool,
    pub(crate) disks: Kind,
    /// Whether the wall clocks of the nodes can be changed.
    pub(crate) other_clocks: bool,
    /// Whether there is a proxy between clients and nodes.
    pub(crate) proxied: bool,
    /// `None`: the built-in storage.
    pub(crate) database: Option<DatabaseKind>,
    /// Whether the database has only one member.
    pub(crate) unreplicated: bool,
    /// Whether there are relays between the servers and the database.
    pub(crate) relayed: bool,
    /// Whether the Sentinels of Redis replace a failed master at once.
    pub(crate) fails_over: bool,
    /// Whether a SQL database has a replica that can lag.
    pub(crate) loses_writes: bool,
    /// Whether the servers grant at once after the database may have lost writes.
    pub(crate) skips_pauses: bool,
    /// How much longer a sync of the database takes while its disk is slow.
    pub(crate) sync_delay: Duration,
    /// What is added to the round trip between two nodes on the loopback interface.
    pub(crate) round_trip: Option<Duration>,
}

/// All nodes, and how to reach them.
pub(crate) struct Cluster {
    pub(crate) site: Site,
    network: Option<Network>,
    pub(crate) nodes: BTreeMap<u64, Node>,
    /// After the nodes, so that it ends later.
    pub(crate) database: Option<Arc<Database>>,
    /// The highest node id so far.
    last: u64,
    pub(crate) proxies: Option<Proxies>,
    pub(crate) http: Arc<HttpClient>,
    runtime: Handle,
}

impl Cluster {
    /// Starts `count` nodes and waits until all of them are ready.
    pub(crate) fn start(site: Site, count: u64, runtime: Handle) -> Result<Self, Error> {
        let network = if site.apart { Some(Network::build()?) } else { None };
        let proxies = site.proxied.then(Proxies::default);
        let database = site.database.map(|kind| Database::start(kind, &site));
        let database = database.transpose()?.map(Arc::new);
        let http = Arc::new(HttpClient::new(Vec::new()));
        let nodes = BTreeMap::new();
        let mut cluster =
            Cluster { site, network, nodes, database, last: 0, proxies, http, runtime };
        for _ in 0..count {
            cluster.prepare()?;
        }
        let numbers: Vec<u64> = cluster.nodes.keys().copied().collect();
        for number in &numbers {
            cluster.launch(*number)?;
        }
        cluster.publish_addresses();
        for number in numbers {
            cluster.await_ready(number)?;
        }
        Ok(cluster)
    }

    /// Creates a node without data, and does not start it.
    pub(crate) fn prepare(&mut self) -> Result<u64, Error> {
        self.last += 1;
        let number = self.last;
        let disk = Disk::make(self.site.disks, self.site.work.join(format!("node-{number}")))?;
        let mut node = Node::new(disk)?;
        match &self.database {
            Some(database) => node.server.set_flag("--store", &database.url),
            None => node.use_disk(),
        }
        if let Some(network) = &mut self.network {
            network.connect(number)?;
            let host = Network::address(number);
            (node.server.address, node.peer) = ((host, 7420).into(), (host, 7521).into());
        }
        if let Some(round_trip) = self.site.round_trip {
            node.move_away(round_trip);
        }
        if self.site.other_clocks {
            node.set_clock(0)?;
        }
        self.nodes.insert(number, node);
        Ok(number)
    }

    /// Starts the process of a node, and does not wait for it.
    pub(crate) fn launch(&mut self, number: u64) -> Result<(), Error> {
        let is_turn_of_old = !(number + self.nodes[&number].starts).is_multiple_of(2);
        let (program, format_version) = match &self.site.old_program {
            Some(old) if is_turn_of_old => (old, None),
            Some(old) => (&self.site.program, Some(highest_format_version(old)?)),
            None => (&self.site.program, None),
        };
        let mut command = match &self.network {
            Some(network) => network.within(number, &program.to_string_lossy()),
            None => tenure::command(program),
        };
        command.envs(format_version.map(|version| ("TENURE_FORMAT_VERSION", version.to_string())));
        command.envs(self.site.injected_bug.iter().map(|bug| ("TENURE_INJECTED_BUG", bug)));
        let peers = Vec::from_iter(self.nodes.iter().map(|(number, node)| (*number, node.route())));
        let node = self.nodes.get_mut(&number).expect("it was prepared");
        if self.database.is_none() {
            let joined = node.server.join(number, node.peer, &peers);
            joined.map_err(|error| Error::new("a secret", error))?;
        }
        node.start(command)
    }

    /// From now on, nodes start as the new program with its own format version.
    pub(crate) fn stop_using_old_program(&mut self) {
        self.site.old_program = None;
    }

    /// Waits until each node reports the format version of the new program.
    pub(crate) fn await_new_format(&self) -> Result<(), Error> {
        let newest = highest_format_version(&self.site.program)?;
        let is_raised = |node: &u64| {
            let status =
                self.block_on(self.http.look(*node, Method::GET, "/v1/cluster", Value::Null));
            status.and_then(|status| status["format_version"].as_u64()) == Some(newest)
        };
        let begun = Instant::now();
        while !self.nodes.keys().all(is_raised) {
            if begun.elapsed() > CHANGE_MAX {
                return Err(Error::new("the upgrade", "the format version did not rise in time"));
            }
            std::thread::sleep(LEADER_POLL_INTERVAL);
        }
        Ok(())
    }

    /// Updates the addresses that clients use.
    pub(crate) fn publish_addresses(&mut self) {
        let mut ways = Vec::new();
        for (number, node) in &self.nodes {
            let mut address = node.server.address;
            if let Some(proxies) = &mut self.proxies {
                address = proxies.before(*number, address);
            }
            ways.push((*number, format!("http://{address}")));
        }
        self.http.set_nodes(ways);
    }

    /// Waits until a node is ready.
    pub(crate) fn await_ready(&mut self, number: u64) -> Result<(), Error> {
        let begun = Instant::now();
        while !self.runtime.block_on(self.http.is_ready(number)) {
            let node = self.nodes.get_mut(&number).expect("it is one of ours");
            let ended = node.server.exit_status();
            if ended.is_some() || begun.elapsed() > READY_MAX {
                let why = ended.map_or("not ready in time".to_owned(), |status| status.to_string());
                return Err(Error::new(
                    format!("starting node {number}, see {}", node.server.log.display()),
                    why,
                ));
            }
            std::thread::sleep(READY_POLL_INTERVAL);
        }
        Ok(())
    }

    /// Waits until all nodes are ready.
    pub(crate) fn await_all_ready(&mut self) -> Result<(), Error> {
        let numbers: Vec<u64> = self.nodes.keys().copied().collect();
        numbers.into_iter().try_for_each(|number| self.await_ready(number))
    }

    /// Drops the packets of a node that `cut` names, and no others. The default drops none.
    pub(crate) fn cut(&self, node: u64, cut: &Cut) -> Result<(), Error> {
        let network =
            self.network.as_ref().ok_or(Error::new("partition", "the nodes share a network"))?;
        network.cut(node, cut)
    }

    /// Returns the leader of the latest term that a node knows.
    pub(crate) fn leader(&self) -> Option<u64> {
        let asked = self
            .http
            .nodes()
            .into_iter()
            .map(|node| self.runtime.block_on(leader(&self.http, node)));
        asked.flatten().max().map(|(_, leader)| leader)
    }

    /// Changes the members or the leader through any node that accepts the request.
    pub(crate) fn change(&self, method: &Method, path: &str, body: &Value) -> Result<(), Error> {
        let begun = Instant::now();
        loop {
            for node in self.http.nodes() {
                let asked = self.http.look(node, method.clone(), path, body.clone());
                if self.runtime.block_on(asked).is_some() {
                    return Ok(());
                }
            }
            if begun.elapsed() > CHANGE_MAX {
                return Err(Error::new(
                    format!("{method} {path} {body}"),
                    "no node accepted it in time",
                ));
            }
            std::thread::sleep(READY_POLL_INTERVAL);
        }
    }

    /// Starts a new node without data and adds it to the cluster.
    pub(crate) fn add(&mut self) -> Result<u64, Error> {
        let number = self.prepare()?;
        self.launch(number)?;
        let peer = self.nodes[&number].peer;
        self.change(&Method::POST, "/v1/cluster/members", &json!({"id": number, "peer": peer}))?;
        self.publish_addresses();
        self.await_ready(number)?;
        self.http.recorder.event(Event::Effect { what: format!("node {number} was added") });
        Ok(number)
    }

    /// Removes a node from the cluster and kills it.
    pub(crate) fn remove(&mut self, number: u64) -> Result<(), Error> {
        self.change(&Method::DELETE, &format!("/v1/cluster/members/{number}"), &Value::Null)?;
        self.nodes.remove(&number);
        self.publish_addresses();
        self.http.recorder.event(Event::Effect { what: format!("node {number} was removed") });
        Ok(())
    }

    /// Records changes of the leader until the history ends.
    pub(crate) fn watch(&self) {
        let http = self.http.clone();
        self.runtime.spawn(async move {
            let mut known = (0, 0);
            loop {
                for node in http.nodes() {
                    let seen =
                        tokio::time::timeout(LEADER_POLL_INTERVAL, leader(&http, node)).await;
                    if let Some((term, leader)) = seen.ok().flatten().filter(|seen| *seen > known) {
                        known = (term, leader);
                        http.recorder.event(Event::Leader { node: leader, term });
                    }
                }
                tokio::time::sleep(LEADER_POLL_INTERVAL).await;
            }
        });
    }

    /// Records each time that a server has logged this event, which the fault does not justify, as a broken promise.
    pub(crate) fn record_false_alerts(&self, event: &str, promise: &str) -> Result<(), Error> {
        for node in self.nodes.values() {
            let log =
                std::fs::read(&node.server.log).map_err(|error| Error::new("a log", error))?;
            for line in String::from_utf8_lossy(&log).lines().filter(|it| it.contains(event)) {
                let promise = promise.to_owned();
                self.http.recorder.event(Event::Unexpected { promise, what: line.to_owned() });
            }
        }
        Ok(())
    }

    /// Whether a server has logged this event.
    pub(crate) fn has_logged(&self, event: &str) -> bool {
        let has_it = |log: Vec<u8>| String::from_utf8_lossy(&log).contains(event);
        self.nodes.values().any(|node| std::fs::read(&node.server.log).is_ok_and(has_it))
    }

    /// Runs a future on the runtime of the clients.
    pub(crate) fn block_on<F: Future>(&self, future: F) -> F::Output {
        self.runtime.block_on(future)
    }
}

async fn leader(http: &HttpClient, node: u64) -> Option<(u64, u64)> {
    let status = http.look(node, Method::GET, "/v1/cluster", Value::Null).await?;
    Some((status["term"].as_u64()?, status["leader"].as_u64()?))
}

fn highest_format_version(program: &Path) -> Result<u64, Error> {
    let output = Command::new(program).args(["version", "--json"]).output();
    let output = output.map_err(|error| Error::new(program.display().to_string(), error))?;
    let version: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let highest = version["format_version_max"].as_u64();
    highest.ok_or_else(|| Error::new(program.display().to_string(), "it reports no format version"))
}
