//! The connections of the library. A connection stays with the server that it reached first, until that server closes it.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tenure::Tenure;
use tenure::simulation::{self, InjectedBug, Link, LinkError, Network, ServerTask};
use tenure_service::{Backend, Service};

use super::host::RequestHost;
use super::{Deployment, NoResponse};
use crate::wire::{Wire, WireState};
use crate::world::Node;

/// Between two attempts of a client to start.
const CONNECT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// What the URL of a client names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Url {
    /// Each server, in order.
    All,
    /// The load balancer.
    Balancer,
    /// One server, which may be the engine of its own program.
    One(usize),
}

/// The servers as one client sees them.
#[derive(Clone)]
struct Addresses {
    deployment: Deployment,
    client: Node,
    url: Url,
}

#[derive(Clone)]
struct Connection {
    addresses: Addresses,
    /// Its place in the URL.
    address: usize,
    peer: Arc<Mutex<Option<Peer>>>,
}

/// The other end of a connection.
#[derive(Clone)]
struct Peer {
    server: usize,
    /// The life of its node that accepted the connection.
    life: Node,
    wire: Arc<Wire>,
}

impl Deployment {
    /// Connects the library on a node, and repeats that until a server answers.
    pub(crate) async fn connect(
        &self,
        client: &Node,
        url: Url,
        session_ttl: Duration,
        has_grace: bool,
        bug: Option<InjectedBug>,
    ) -> Tenure {
        let addresses = Addresses { deployment: self.clone(), client: client.clone(), url };
        let (runtime, network) = (Arc::new(client.clone()), Arc::new(addresses));
        loop {
            // The default note names the real process, which differs between two runs of a seed.
            let settings = Tenure::at("").session_ttl(session_ttl).note("simulated");
            let settings = if has_grace { settings } else { settings.grace(Duration::ZERO) };
            // With the allowance, a short wait outlasts an election.
            let settings = settings.wait_allowance(tenure::RETRY_DEFAULT);
            match simulation::connect(settings, runtime.clone(), network.clone(), bug).await {
                Ok(tenure) => return tenure,
                Err(_) => client.sleep(CONNECT_RETRY_DELAY).await,
            }
        }
    }

    /// Whether a client has learned that its connection is closed. A server closes its connections when it is not ready.
    fn has_closed(&self, peer: &Peer) -> bool {
        let is_unready = |backend: Arc<dyn Backend>| !backend.status().ready;
        let has_ended = peer.life.is_dead() || self.backend(peer.server).is_none_or(is_unready);
        match peer.wire.state() {
            WireState::Open => has_ended && !self.is_silent(peer.server),
            WireState::Silent => false,
            WireState::Closed => true,
        }
    }
}

impl Network for Addresses {
    fn servers(&self) -> usize {
        match self.url {
            Url::All => self.deployment.shared_servers,
            Url::Balancer | Url::One(_) => 1,
        }
    }

    fn connect(&self, address: usize) -> Box<dyn Link> {
        Box::new(Connection { addresses: self.clone(), address, peer: Arc::default() })
    }
}

impl Link for Connection {
    fn exchange(&self, work: ServerTask) -> BoxFuture<'static, Result<(), LinkError>> {
        let connection = self.clone();
        Box::pin(async move {
            let peer = connection.peer().ok_or(LinkError::Refused)?;
            let Addresses { deployment, client, .. } = connection.addresses;
            let at_server = deployment.clone();
            let serve = move |node: Node, backend: Arc<dyn Backend>| {
                let host = Arc::new(RequestHost::new(at_server, node.clone()));
                work(Service::with_runtime(backend, host, Arc::new(node)))
            };
            let exchange = deployment.exchange(&client, peer.server, serve);
            let response = match deployment.is_at(&client, peer.server) {
                true => exchange.await,
                false => peer.wire.carry(exchange).await.unwrap_or(Err(NoResponse::Unknown)),
            };
            response.map_err(|why| match why {
                NoResponse::ServerDown => LinkError::Refused,
                NoResponse::Unknown => LinkError::Broken,
            })
        })
    }
}

impl Connection {
    /// Connects if necessary; `None` if the load balancer has no server.
    fn peer(&self) -> Option<Peer> {
        let Addresses { deployment, client, url } = &self.addresses;
        let mut peer = self.peer.lock();
        if let Some(peer) = peer.as_ref().filter(|peer| !deployment.has_closed(peer)) {
            return Some(peer.clone());
        }
        let server = match url {
            Url::All => self.address,
            Url::One(server) => *server,
            Url::Balancer => {
                deployment.world.count("connections through the load balancer");
                deployment.balancer.next_server()?
            }
        };
        deployment.world.log(|| format!("node {} connects to server {server}", client.id().0));
        let life = deployment.server(server).lock().node.clone();
        *peer = Some(Peer { server, life, wire: deployment.client_wires.connect() });
        peer.clone()
    }
}
