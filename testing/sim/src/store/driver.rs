//! The connections of one process to the database, as the real drivers keep them: a pool, or one that all calls share.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_store::PING_WAIT;

use super::table::Table;
use crate::wire::{Wire, WireState, Wires};
use crate::world::World;

/// The default of the option `timeout`.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long the new connection of a check takes.
const CONNECT_TIME: Duration = Duration::from_millis(300);

pub(super) struct Driver {
    world: World,
    link: Arc<Wires>,
    has_pool: bool,
    /// The idle connections of a pool, or the shared one.
    connections: Mutex<Vec<Arc<Wire>>>,
    /// The failover floor when a call last reached the database.
    pub(super) noticed_floor: Mutex<u64>,
    /// Set while its calls reach a former primary.
    pub(super) old_primary: Mutex<Option<Arc<Mutex<Table>>>>,
}

impl Driver {
    pub(super) fn new(world: World, link: Arc<Wires>, has_pool: bool) -> Self {
        Driver {
            world,
            link,
            has_pool,
            connections: Mutex::default(),
            noticed_floor: Mutex::default(),
            old_primary: Mutex::default(),
        }
    }

    /// Runs a call on a connection. `None`: that was closed, or was silent until the time limit.
    pub(super) async fn call<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        let deadline = self.world.now() + u64::try_from(TIMEOUT.as_micros()).expect("short");
        let wire = self.take();
        let timeout = async {
            wire.reached(WireState::Silent).await;
            self.world.sleep_until(deadline).await;
        };
        let response = tokio::select! {
            biased;
            response = wire.carry(call) => response,
            () = timeout => None,
        };
        match response {
            Some(_) if self.has_pool => self.connections.lock().push(wire),
            Some(_) => {}
            None if self.has_pool => self.connections.lock().clear(),
            None => wire.set(WireState::Closed),
        }
        response
    }

    /// See [`Store::check_connections`](tenure_store::Store::check_connections).
    pub(super) async fn check_connections(&self) -> bool {
        let mut silent = self.connections.lock().clone();
        silent.retain(|wire| wire.state() == WireState::Silent);
        if self.has_pool {
            self.connections.lock().retain(|wire| wire.state() == WireState::Open);
        }
        if !silent.is_empty() {
            self.world.sleep(PING_WAIT + CONNECT_TIME).await;
            self.world.count("silent connections replaced");
            silent.iter().for_each(|wire| wire.set(WireState::Closed));
        }
        self.has_pool
    }

    /// Waits until a change of a watch can arrive. A pool's watches have connections of their own.
    pub(super) async fn deliver(&self) {
        self.link.end_of_stall().await;
        if !self.has_pool {
            self.take().carry(async {}).await;
        }
    }

    fn take(&self) -> Arc<Wire> {
        let mut connections = self.connections.lock();
        if self.has_pool {
            return connections.pop().unwrap_or_else(|| self.link.connect());
        }
        connections.retain(|wire| wire.state() != WireState::Closed);
        if connections.is_empty() {
            connections.push(self.link.connect());
        }
        connections[0].clone()
    }
}
