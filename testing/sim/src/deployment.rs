//! Servers, the network between them and their clients, and how a request is handled.

mod balancer;
mod connection;
mod host;
pub(crate) mod operation;
mod redis_keys;
mod resources;
pub(crate) mod table_state;
mod tables;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{Either, select};
use parking_lot::Mutex;
use tenure_core::{Answer, Caller, Command, KeyName, Role, SubmitError, Unready};
use tenure_service::{Backend, Host as _, Identity};
use tokio::sync::{oneshot, watch};

use crate::check::Checker;
use crate::rng::Rng;
use crate::wire::Wires;
use crate::world::{Node, World};
use balancer::Balancer;
use host::RequestHost;

pub use connection::Url;
pub(crate) use host::OUTER_OWNER_PREFIX;
pub use operation::{ResourceAction, ResourceOperation};
pub(crate) use redis_keys::{KeyAction, KeyCommand};

/// Connects clients and servers; clones share it.
#[derive(Clone)]
pub struct Deployment {
    /// The world that contains it.
    pub world: World,
    /// The checker, which gets every response.
    pub checker: Checker,
    /// Whether nodes are ever paused.
    pub has_pauses: bool,
    /// The connections of the library.
    pub(crate) client_wires: Arc<Wires>,
    servers: Arc<Vec<Mutex<Server>>>,
    /// How many of them have an address. The others, which come last, are programs with an engine of their own.
    shared_servers: usize,
    balancer: Arc<Balancer>,
    last_used: Arc<AtomicUsize>,
    /// The servers that no packet reaches or leaves.
    silent: watch::Sender<BTreeSet<usize>>,
    client_network: Arc<Mutex<ClientNetwork>>,
    /// Whether the remaining time in an answer is still correct when the server gets it.
    exact: bool,
}

/// A server, or a program with an engine of its own.
pub struct Server {
    /// The node that it runs on.
    pub node: Node,
    /// Its engine; `None` while it is down or starting.
    pub engine: Option<Arc<dyn Backend>>,
    /// Whether a task is restarting it, so that no other one may.
    pub is_restarting: bool,
}

/// How reliable the network between clients and servers is.
#[derive(Clone, Debug)]
pub struct ClientNetwork {
    /// The longest normal delay of a message.
    pub slow: Duration,
    /// Of a thousand messages, how many take up to a hundred times as long.
    pub crawl: u64,
    /// Of a thousand messages, how many are lost.
    pub lost: u64,
}

impl ClientNetwork {
    /// A fast network that loses nothing.
    pub fn good() -> Self {
        ClientNetwork { slow: Duration::from_millis(2), crawl: 0, lost: 0 }
    }

    /// A random network.
    pub fn draw(rng: &mut Rng) -> Self {
        ClientNetwork {
            slow: Duration::from_millis(rng.between(1, 40)),
            crawl: *rng.pick(&[0, 10, 40]),
            lost: *rng.pick(&[0, 10, 50]),
        }
    }

    fn delay(&self, rng: &mut Rng) -> (bool, Duration) {
        let delay = rng.span(Duration::from_micros(50), self.slow);
        let times = if rng.chance(self.crawl) { rng.between(2, 100) } else { 1 };
        (rng.chance(self.lost), delay * u32::try_from(times).expect("small"))
    }
}

/// Why there is no result from a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoResponse {
    /// The server is down: nothing was executed.
    ServerDown,
    /// It may have been executed.
    Unknown,
}

impl From<NoResponse> for SubmitError {
    fn from(why: NoResponse) -> Self {
        match why {
            NoResponse::ServerDown => SubmitError::Unavailable(Unready::Starting),
            NoResponse::Unknown => SubmitError::Unknown,
        }
    }
}

impl Deployment {
    /// Creates a deployment of these servers, of which the first `shared_servers` have an address.
    pub fn new(
        world: World,
        checker: Checker,
        nodes: Vec<Node>,
        shared_servers: usize,
        client_network: ClientNetwork,
    ) -> Self {
        let servers = nodes
            .into_iter()
            .map(|node| Mutex::new(Server { node, engine: None, is_restarting: false }));
        let servers = Arc::new(servers.collect());
        Deployment {
            client_wires: Wires::new(world.clone()),
            world,
            checker,
            has_pauses: true,
            servers,
            shared_servers,
            balancer: Arc::default(),
            last_used: Arc::default(),
            silent: watch::Sender::default(),
            client_network: Arc::new(Mutex::new(client_network)),
            exact: false,
        }
    }

    /// Tells it what the checks may assume in this run; see the fields.
    pub fn with(self, has_pauses: bool, exact: bool) -> Self {
        Deployment { has_pauses, exact, ..self }
    }

    /// The number of servers.
    pub fn servers(&self) -> usize {
        self.servers.len()
    }

    /// The number of servers that have an address. They come first.
    pub fn shared_servers(&self) -> usize {
        self.shared_servers
    }

    /// The server with this number.
    pub fn server(&self, number: usize) -> &Mutex<Server> {
        &self.servers[number]
    }

    /// Replaces the network.
    pub fn set_client_network(&self, client_network: ClientNetwork) {
        *self.client_network.lock() = client_network;
    }

    /// The engine of a server; `None` while it is down or starting.
    pub fn backend(&self, server: usize) -> Option<Arc<dyn Backend>> {
        self.server(server).lock().engine.clone()
    }

    /// The server at which the last request arrived.
    pub fn last_used(&self) -> usize {
        self.last_used.load(Ordering::Relaxed)
    }

    /// Whether a server would pass a health check.
    pub fn is_ready(&self, server: usize) -> bool {
        !self.is_silent(server) && self.backend(server).is_some_and(|it| it.status().ready)
    }

    /// From now on exactly these servers are silent for clients.
    pub fn silence(&self, servers: BTreeSet<usize>) {
        self.world.log(|| format!("silent servers: {servers:?}"));
        self.silent.send_replace(servers);
    }

    /// Sends a command that never waits to a server, and waits for the answer for `patience`.
    pub async fn ask(
        &self,
        from: &Node,
        to: usize,
        patience: Duration,
        command: Command,
    ) -> Result<Answer, SubmitError> {
        let deployment = self.clone();
        let answering = move |node: Node, backend: Arc<dyn Backend>| async move {
            let host = RequestHost::new(deployment, node);
            let number = host.submitting(&command);
            let reply = match command {
                Command::KeepAlive { session } => backend.keep_alive_periodically(session),
                command => backend.submit(command),
            };
            let answer = reply.await.map(|reply| reply.answer);
            host.answered(number, answer.as_ref());
            answer
        };
        self.visit(from, to, patience, answering).await?
    }

    /// Runs `work` at a server, over the network, and waits for its result, by the clock of `from`.
    pub async fn visit<T, F>(
        &self,
        from: &Node,
        to: usize,
        patience: Duration,
        work: impl FnOnce(Node, Arc<dyn Backend>) -> F + Send + 'static,
    ) -> Result<T, NoResponse>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let patience = from.sleep(patience);
        match select(pin!(self.exchange(from, to, work)), patience).await {
            Either::Left((done, _)) => done,
            Either::Right(_) => Err(NoResponse::Unknown),
        }
    }

    /// Like [`Self::visit`], without a time limit.
    async fn exchange<T, F>(
        &self,
        from: &Node,
        to: usize,
        work: impl FnOnce(Node, Arc<dyn Backend>) -> F + Send + 'static,
    ) -> Result<T, NoResponse>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        let deployment = self.clone();
        // A program uses its own engine without a network.
        if self.is_at(from, to) {
            deployment.arrive(to, work, sender, false);
        } else {
            self.world.spawn(async move {
                if deployment.travel(to).await {
                    deployment.arrive(to, work, sender, true);
                } else {
                    // Nothing comes back from a lost message, not even that the connection is closed.
                    deployment.world.sleep(Duration::from_secs(60)).await;
                    drop(sender);
                }
            });
        }
        receiver.await.unwrap_or(Err(NoResponse::Unknown))
    }

    fn is_silent(&self, server: usize) -> bool {
        self.silent.borrow().contains(&server)
    }

    /// Waits while a server is silent.
    async fn end_of_silence(&self, server: usize) {
        // The wait cannot fail: the sender is this deployment's own.
        let _ = self.silent.subscribe().wait_for(|silent| !silent.contains(&server)).await;
    }

    /// Whether a server runs on this node.
    fn is_at(&self, node: &Node, server: usize) -> bool {
        self.server(server).lock().node.id() == node.id()
    }

    /// Waits while a message travels to or from a server. Returns false if it is lost.
    async fn travel(&self, server: usize) -> bool {
        let client_network = self.client_network.lock().clone();
        let (lost, delay) = self.world.with_rng(|rng| client_network.delay(rng));
        self.world.sleep(delay).await;
        self.end_of_silence(server).await;
        if lost {
            self.world.count("messages lost");
        }
        !lost
    }

    fn arrive<T, F>(
        &self,
        to: usize,
        work: impl FnOnce(Node, Arc<dyn Backend>) -> F + Send + 'static,
        sender: oneshot::Sender<Result<T, NoResponse>>,
        far: bool,
    ) where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let server = self.server(to).lock();
        let Some(engine) = server.engine.clone() else {
            // The connection is refused. The caller may be gone, too.
            let _ = sender.send(Err(NoResponse::ServerDown));
            return;
        };
        let node = server.node.clone();
        drop(server);
        self.last_used.store(to, Ordering::Relaxed);
        let deployment = self.clone();
        node.clone().spawn(Box::pin(async move {
            let (mut back, came) = oneshot::channel();
            deployment.bring_back(to, came, sender, far);
            let attentive = deployment.world.with_rng(|rng| rng.chance(500));
            let working = work(node, engine);
            futures::pin_mut!(working);
            let done = if attentive {
                // Some servers stop working when they notice that the connection is closed.
                match select(working, Box::pin(back.closed())).await {
                    Either::Left((done, _)) => done,
                    Either::Right(_) => return,
                }
            } else {
                working.await
            };
            // The client may have disconnected.
            let _ = back.send(done);
        }));
    }

    /// Returns the result to the client, or that the connection is closed.
    fn bring_back<T: Send + 'static>(
        &self,
        server: usize,
        came: oneshot::Receiver<T>,
        mut sender: oneshot::Sender<Result<T, NoResponse>>,
        far: bool,
    ) {
        let deployment = self.clone();
        self.world.spawn(async move {
            let done = match select(came, Box::pin(sender.closed())).await {
                Either::Left((done, _)) => done,
                // The client disconnected. Dropping `came` informs the server.
                Either::Right((_, _came)) => return deployment.end_of_silence(server).await,
            };
            let arrives = !far || deployment.travel(server).await;
            if let (true, Ok(done)) = (arrives, done) {
                let _ = sender.send(Ok(done));
            } else if !arrives {
                deployment.world.sleep(Duration::from_secs(60)).await;
            }
        });
    }
}

/// The API key that all clients of a run use.
pub(crate) fn caller() -> Caller {
    Caller::new(KeyName::new("local").expect("is a key name"))
}

/// The key of [`caller`].
pub(crate) fn identity() -> Identity {
    Identity {
        name: caller().key,
        roles: vec![Role::Lock],
        prefixes: tenure_core::Prefixes::default(),
        ttl_max: None,
        quota: None,
        sha256: None,
        operators_elsewhere: false,
    }
}

/// The part of a duration that can be relied on, in microseconds.
pub(crate) fn sure(span: Duration) -> u64 {
    u64::try_from(span.as_micros() * 99 / 100).expect("a span of a run")
}
