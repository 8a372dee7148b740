//! The simulated world of one run: tasks, timers, nodes and random numbers, on one thread and without a real clock.
//!
//! One task runs at a time, chosen at random from those that are ready. When none is ready, time jumps to the next
//! timer. A task belongs to a node or to the world itself (the database, the network). A node can be paused: its tasks
//! stop while its clock continues, and afterwards everything runs that became ready meanwhile. It can crash: its tasks
//! are dropped.

mod clock;
mod node;
mod task;
mod timer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;

pub use clock::Clock;
pub use node::{Node, NodeId};
pub use timer::Sleep;

use crate::rng::Rng;
use node::NodeState;
use task::{Ready, Task, TaskId};
use timer::TimerKey;

/// The longest time that a step takes, in microseconds, so that two readings of a clock usually differ.
const STEP_MICROS_MAX: u64 = 20;
/// Steps of one run. More of them mean that tasks wake each other endlessly. Ten minutes of retries take a million.
const STEPS_MAX: u64 = 3_000_000;
/// Readings of a clock within one step. More of them mean that a task loops without ever waiting.
const CLOCK_READINGS_MAX: u64 = 1_000_000;
/// Lines of the trace that are kept.
const TRACE_MAX: usize = 4_000;

/// A handle of the world; clones share it.
#[derive(Clone)]
pub struct World(Arc<Inner>);

struct Inner {
    state: Mutex<State>,
    ready: Arc<Ready>,
}

struct State {
    now: u64,
    rng: Rng,
    made: u64,
    steps: u64,
    /// Readings of a clock since the last step began.
    clock_readings: u64,
    /// A hash of all choices so far. Two runs of a seed must have the same.
    fingerprint: u64,
    tasks: BTreeMap<TaskId, Task>,
    runnable: Vec<TaskId>,
    timers: BTreeMap<TimerKey, Waker>,
    nodes: Vec<NodeState>,
    /// The node of the running task; `None` for a task of the world itself.
    current_node: Option<NodeId>,
    pauses: Pauses,
    counts: BTreeMap<&'static str, u64>,
    trace: Option<Vec<String>>,
}

/// How often and how long nodes are paused, after any step.
#[derive(Clone, Debug, Default)]
pub struct Pauses {
    /// One of this many steps is followed by a pause; 0: none.
    pub one_in: u64,
    /// The longest pause.
    pub longest: Duration,
}

impl World {
    /// An empty world. With `traced` it records a trace.
    pub fn new(seed: u64, traced: bool) -> Self {
        let state = State {
            now: 0,
            rng: Rng::new(seed),
            made: 0,
            steps: 0,
            clock_readings: 0,
            fingerprint: 0,
            tasks: BTreeMap::new(),
            runnable: Vec::new(),
            timers: BTreeMap::new(),
            nodes: Vec::new(),
            current_node: None,
            pauses: Pauses::default(),
            counts: BTreeMap::new(),
            trace: traced.then(Vec::new),
        };
        World(Arc::new(Inner { state: Mutex::new(state), ready: Arc::default() }))
    }

    /// True time in microseconds since the world began. No node knows it.
    pub fn now(&self) -> u64 {
        let mut state = self.0.state.lock();
        state.note_clock_reading();
        state.now
    }

    /// Uses the random number generator.
    pub fn with_rng<T>(&self, how: impl FnOnce(&mut Rng) -> T) -> T {
        how(&mut self.0.state.lock().rng)
    }

    /// Sets how often and how long nodes are paused from now on.
    pub fn set_pauses(&self, pauses: Pauses) {
        self.0.state.lock().pauses = pauses;
    }

    /// Counts an event, so that a run can prove that it did something.
    pub fn count(&self, what: &'static str) {
        *self.0.state.lock().counts.entry(what).or_default() += 1;
    }

    /// How often each event was counted.
    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.0.state.lock().counts.clone()
    }

    /// Adds a line to the trace. Without a trace, the line is not even formatted.
    pub fn log(&self, line: impl FnOnce() -> String) {
        let (traced, now) = {
            let state = self.0.state.lock();
            (state.trace.is_some(), state.now)
        };
        if !traced {
            return;
        }
        let line = format!("{:>12.6} {}", Duration::from_micros(now).as_secs_f64(), line());
        let mut state = self.0.state.lock();
        let Some(trace) = &mut state.trace else { return };
        if trace.len() == 2 * TRACE_MAX {
            trace.drain(..TRACE_MAX);
        }
        trace.push(line);
    }

    /// The last lines of the trace.
    pub fn trace(&self) -> Vec<String> {
        let state = self.0.state.lock();
        let trace = state.trace.as_deref().unwrap_or_default();
        trace[trace.len().saturating_sub(TRACE_MAX)..].to_vec()
    }

    /// The number of steps so far, and a hash of all choices.
    pub fn fingerprint(&self) -> (u64, u64) {
        let state = self.0.state.lock();
        (state.steps, state.fingerprint)
    }

    /// Starts a task of the world itself, which is never paused and never crashes.
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        self.start(None, Box::pin(future));
    }

    /// Adds a node with its own clock.
    pub fn add_node(&self, name: &str, clock: Clock) -> Node {
        let mut state = self.0.state.lock();
        let id = NodeId(state.nodes.len());
        state.nodes.push(NodeState::new(name, clock));
        Node::new(self.clone(), id, clock)
    }

    /// The node of the running task, in its current life; `None` for a task of the world itself.
    pub fn current_node(&self) -> Option<Node> {
        let state = self.0.state.lock();
        let id = state.current_node?;
        let NodeState { life, clock, .. } = state.nodes[id.0];
        drop(state);
        Some(Node::living(self.clone(), id, life, clock))
    }

    /// What the clock of the running task's node shows; true time for a task of the world itself.
    pub fn clock(&self) -> u64 {
        let mut state = self.0.state.lock();
        state.note_clock_reading();
        state.current_node.map_or(state.now, |node| state.nodes[node.0].clock.shows(state.now))
    }

    /// Waits until a point of true time.
    pub fn sleep_until(&self, at: u64) -> Sleep {
        Sleep::new(self.clone(), at)
    }

    /// Waits for a span of true time.
    pub fn sleep(&self, span: Duration) -> Sleep {
        let micros = u64::try_from(span.as_micros()).expect("a span of a run");
        self.sleep_until(self.now() + micros)
    }

    /// Runs until this point of true time, until nothing can happen any more, or until `enough` returns true. That is
    /// called whenever no task is ready.
    pub fn run(&self, until: u64, enough: impl Fn() -> bool) {
        while self.step() || (!enough() && self.advance(until)) {}
    }

    /// Drops all tasks, because they and the world refer to each other.
    pub fn end(&self) {
        loop {
            let mut state = self.0.state.lock();
            let tasks = std::mem::take(&mut state.tasks);
            let timers = std::mem::take(&mut state.timers);
            drop(state);
            // Dropped outside of the lock. What destructors start is dropped in the next round.
            if tasks.is_empty() && timers.is_empty() {
                return;
            }
        }
    }

    fn start(&self, of: Option<(NodeId, u64)>, future: BoxFuture<'static, ()>) {
        let mut state = self.0.state.lock();
        // A node that has crashed starts nothing: only destructors of its tasks try to.
        if of.is_some_and(|(id, life)| state.nodes[id.0].life != life) {
            drop(state);
            return drop(future);
        }
        state.made += 1;
        let id = TaskId(state.made);
        state.tasks.insert(id, Task::new(id, of.map(|(node, _)| node), future, &self.0.ready));
        state.runnable.push(id);
    }

    /// Runs one task until it waits. Returns false if none is ready.
    fn step(&self) -> bool {
        let Some((id, mut future, waker)) = self.choose() else { return false };
        let pending = future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending();
        drop(self.put_back(id, pending.then_some(future)));
        true
    }

    fn choose(&self) -> Option<(TaskId, BoxFuture<'static, ()>, Waker)> {
        let mut state = self.0.state.lock();
        state.collect_ready(&self.0.ready);
        while !state.runnable.is_empty() {
            let bound = state.runnable.len() as u64;
            let place = usize::try_from(state.rng.below(bound)).expect("below a length");
            let id = state.runnable.swap_remove(place);
            let State { tasks, nodes, .. } = &mut *state;
            // It may have ended since it was woken.
            let Some(task) = tasks.get_mut(&id) else { continue };
            if let Some(node) = task.node
                && nodes[node.0].is_paused()
            {
                nodes[node.0].held.push(id);
                continue;
            }
            state.current_node = task.node;
            // Before the future is taken: after a panic it would be dropped under the lock, which its timers need.
            state.note_step(id);
            let (future, waker) = state.tasks.get_mut(&id).expect("it was found").take();
            return Some((id, future, waker));
        }
        None
    }

    /// Stores what is left of a task, and sometimes pauses its node. Returns what must be dropped outside of the lock.
    fn put_back(
        &self,
        id: TaskId,
        future: Option<BoxFuture<'static, ()>>,
    ) -> (Option<BoxFuture<'static, ()>>, Option<Task>) {
        let mut state = self.0.state.lock();
        if let Some(node) = state.current_node.take() {
            state.maybe_pause(node);
        }
        let Some(future) = future else { return (None, state.tasks.remove(&id)) };
        match state.tasks.get_mut(&id) {
            Some(task) => {
                task.put_back(future);
                (None, None)
            }
            // Its node crashed while it ran.
            None => (Some(future), None),
        }
    }

    /// Lets time jump to the next event. Returns false if there is none before `until`.
    fn advance(&self, until: u64) -> bool {
        let mut state = self.0.state.lock();
        let timer = state.timers.first_key_value().map(|(key, _)| key.at);
        let awake = state.nodes.iter().filter_map(|node| node.paused_until).min();
        let Some(next) = timer.into_iter().chain(awake).min().filter(|next| *next <= until) else {
            return false;
        };
        state.now = state.now.max(next);
        state.end_pauses();
        let due = state.take_due();
        drop(state);
        due.into_iter().for_each(Waker::wake);
        true
    }
}

impl State {
    fn note_clock_reading(&mut self) {
        self.clock_readings += 1;
        assert!(self.clock_readings <= CLOCK_READINGS_MAX, "a task loops and never waits");
    }

    fn note_step(&mut self, id: TaskId) {
        self.steps += 1;
        self.clock_readings = 0;
        assert!(self.steps <= STEPS_MAX, "tasks wake each other endlessly");
        self.now += self.rng.below(STEP_MICROS_MAX);
        let mixed = self.fingerprint ^ self.now ^ id.0.rotate_left(32);
        self.fingerprint = mixed.wrapping_mul(0x0000_0100_0000_01B3).rotate_left(7);
    }

    fn collect_ready(&mut self, ready: &Ready) {
        let mut woken = ready.take();
        // Some primitives wake many tasks at once, in a random order of their own.
        woken.sort_unstable();
        self.runnable.append(&mut woken);
    }

    fn maybe_pause(&mut self, node: NodeId) {
        if self.pauses.one_in == 0 || self.rng.below(self.pauses.one_in) > 0 {
            return;
        }
        let longest = u64::try_from(self.pauses.longest.as_micros()).expect("a span of a run");
        // Short pauses, some of about a TTL, and long ones.
        let most = longest >> (3 * self.rng.below(4));
        let span = self.rng.below(most.max(1));
        self.nodes[node.0].pause_until(self.now + span);
        *self.counts.entry("pauses").or_default() += 1;
    }

    fn end_pauses(&mut self) {
        for node in &mut self.nodes {
            if node.paused_until.is_some_and(|until| until <= self.now) {
                node.paused_until = None;
                self.runnable.append(&mut node.held);
            }
        }
    }

    fn take_due(&mut self) -> Vec<Waker> {
        let mut due = Vec::new();
        while let Some(first) = self.timers.first_entry().filter(|first| first.key().at <= self.now)
        {
            due.push(first.remove());
        }
        due
    }
}

#[cfg(test)]
mod tests;
