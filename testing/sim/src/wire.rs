//! Single connections of clients to servers, and of servers to the database. They can fall silent, close or stand still.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::world::World;

/// All connections of one kind of link.
pub(crate) struct Wires {
    world: World,
    all: Mutex<Vec<Weak<Wire>>>,
    /// In true time.
    stalled_until: AtomicU64,
}

/// One connection.
pub(crate) struct Wire {
    link: Arc<Wires>,
    state: Mutex<WireState>,
    changed: Notify,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WireState {
    Open,
    /// Nothing arrives, and neither end is told.
    Silent,
    Closed,
}

/// Which open connections of a link a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    One,
    All,
}

impl Extent {
    pub(crate) fn choose<T>(self, world: &World, mut all: Vec<T>) -> Vec<T> {
        if self == Extent::All || all.is_empty() {
            return all;
        }
        let index = world.with_rng(|rng| rng.below(all.len() as u64));
        vec![all.swap_remove(usize::try_from(index).expect("below a length"))]
    }
}

impl Wires {
    pub(crate) fn new(world: World) -> Arc<Self> {
        Arc::new(Wires { world, all: Mutex::default(), stalled_until: AtomicU64::new(0) })
    }

    pub(crate) fn connect(self: &Arc<Self>) -> Arc<Wire> {
        let state = Mutex::new(WireState::Open);
        let wire = Arc::new(Wire { link: self.clone(), state, changed: Notify::new() });
        let mut all = self.all.lock();
        all.retain(|wire| wire.strong_count() > 0);
        all.push(Arc::downgrade(&wire));
        wire
    }

    /// Lets open connections fall silent, or closes them. New ones work.
    pub(crate) fn fail(&self, extent: Extent, state: WireState) {
        let mut open = Vec::from_iter(self.all.lock().iter().filter_map(Weak::upgrade));
        open.retain(|wire| wire.state() == WireState::Open);
        extent.choose(&self.world, open).iter().for_each(|wire| wire.set(state));
    }

    /// Holds all bytes back for a while, also those of new connections.
    pub(crate) fn stall(&self, span: Duration) {
        let micros = u64::try_from(span.as_micros()).expect("a span of a run");
        self.stalled_until.store(self.world.now() + micros, Ordering::Relaxed);
    }

    pub(crate) async fn end_of_stall(&self) {
        let until = self.stalled_until.load(Ordering::Relaxed);
        if self.world.now() < until {
            self.world.sleep_until(until).await;
        }
    }
}

impl Wire {
    pub(crate) fn state(&self) -> WireState {
        *self.state.lock()
    }

    pub(crate) fn set(&self, state: WireState) {
        *self.state.lock() = state;
        self.changed.notify_waiters();
    }

    /// Carries a request and its response. `None`: the connection was closed. On a silent one, it waits for that.
    pub(crate) async fn carry<T>(&self, exchange: impl Future<Output = T>) -> Option<T> {
        let carried = async {
            self.pass().await;
            let response = exchange.await;
            self.pass().await;
            response
        };
        tokio::select! {
            biased;
            () = self.reached(WireState::Closed) => None,
            response = carried => Some(response),
        }
    }

    pub(crate) async fn reached(&self, state: WireState) {
        loop {
            let changed = self.changed.notified();
            if self.state() == state {
                return;
            }
            changed.await;
        }
    }

    async fn pass(&self) {
        self.link.end_of_stall().await;
        self.reached(WireState::Open).await;
    }
}
