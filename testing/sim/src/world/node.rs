//! A node: its tasks are paused and crash together.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::BoxFuture;
use tenure_runtime::{Moment, Runtime};

use super::clock::Clock;
use super::task::TaskId;
use super::timer::Sleep;
use super::{Task, World};

/// A node's number, in the order they were added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub usize);

/// The state of a node.
pub(super) struct NodeState {
    name: String,
    pub(super) clock: Clock,
    /// Incremented by each crash. Tasks of an earlier life cannot use the node any more.
    pub(super) life: u64,
    pub(super) paused_until: Option<u64>,
    /// Tasks that became ready while it was paused.
    pub(super) held: Vec<TaskId>,
}

impl NodeState {
    pub(super) fn new(name: &str, clock: Clock) -> Self {
        NodeState { name: name.to_owned(), clock, life: 0, paused_until: None, held: Vec::new() }
    }

    pub(super) fn is_paused(&self) -> bool {
        self.paused_until.is_some()
    }

    pub(super) fn pause_until(&mut self, until: u64) {
        self.paused_until = self.paused_until.max(Some(until));
    }
}

/// One life of a node, between two crashes, as its tasks see it.
#[derive(Clone)]
pub struct Node {
    world: World,
    id: NodeId,
    life: u64,
    clock: Clock,
}

impl Node {
    pub(super) fn new(world: World, id: NodeId, clock: Clock) -> Self {
        Node::living(world, id, 0, clock)
    }

    pub(super) fn living(world: World, id: NodeId, life: u64, clock: Clock) -> Self {
        Node { world, id, life, clock }
    }

    /// Its id.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// The world that it belongs to.
    pub fn world(&self) -> &World {
        &self.world
    }

    /// Its clock.
    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// What its clock shows, in microseconds.
    pub fn now(&self) -> u64 {
        self.clock.shows(self.world.now())
    }

    /// Starts a task on it. Does nothing if this life is over.
    pub fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.world.start(Some((self.id, self.life)), task);
    }

    /// Waits until its clock shows `local`.
    pub fn sleep_until(&self, local: u64) -> Sleep {
        self.world.sleep_until(self.clock.true_time(local))
    }

    /// Waits for a duration by its clock.
    pub fn sleep(&self, span: Duration) -> Sleep {
        let micros = u64::try_from(span.as_micros()).expect("a span of a run");
        self.sleep_until(self.now() + micros)
    }

    /// Whether this life is over.
    pub fn is_dead(&self) -> bool {
        self.world.0.state.lock().nodes[self.id.0].life != self.life
    }

    /// Stops all its tasks for this much true time.
    pub fn pause(&self, span: Duration) {
        let until = self.world.now() + u64::try_from(span.as_micros()).expect("a span of a run");
        self.world.0.state.lock().nodes[self.id.0].pause_until(until);
    }

    /// Crashes the node, at whatever step it is. Returns its next life, which has no tasks yet.
    pub fn crash(&self) -> Node {
        let mut state = self.world.0.state.lock();
        let node = &mut state.nodes[self.id.0];
        node.life += 1;
        node.paused_until = None;
        node.held.clear();
        let next = Node { life: node.life, ..self.clone() };
        let name = node.name.clone();
        let of_it: Vec<TaskId> = state
            .tasks
            .iter()
            .filter(|(_, task)| task.node == Some(self.id))
            .map(|(id, _)| *id)
            .collect();
        let dead: Vec<Task> = of_it.iter().filter_map(|id| state.tasks.remove(id)).collect();
        drop(state);
        self.world.log(|| format!("{name} crashes with {} tasks", dead.len()));
        // Outside of the lock, because destructors wake other tasks.
        drop(dead);
        next
    }
}

impl Runtime for Node {
    fn now(&self) -> Moment {
        Moment::from_micros(Node::now(self))
    }

    fn date(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_micros(Node::now(self))
    }

    fn random(&self) -> u64 {
        self.world.with_rng(|rng| rng.next_u64())
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        Node::spawn(self, task);
    }

    fn sleep_until(&self, at: Moment) -> BoxFuture<'static, ()> {
        Box::pin(Node::sleep_until(self, at.as_micros()))
    }
}
