//! Time, tasks and random numbers: of the system, or of a simulation.
//!
//! Nothing else in this crate reads the clock, starts a task or draws a random number. So a simulation can run a whole
//! cluster in one thread, in simulated time, and repeat a run exactly by its seed.

mod instant;
mod raft;
mod tasks;
mod worker;

use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::LazyLock;
use std::thread::available_parallelism;
use std::time::{Duration, SystemTime};

use futures::future::{BoxFuture, Either, select};
use tenure_core::{Change, Machine, WallTime};

pub(crate) use instant::Instant;
pub(crate) use raft::RaftRuntime;
pub(crate) use tasks::{Task, Tasks, spawn};
pub(crate) use worker::Worker;

/// A future that resolves at a certain time.
#[cfg_attr(
    not(feature = "simulated"),
    expect(unreachable_pub, reason = "only a simulation uses it")
)]
pub type Sleep = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

/// What a simulation provides in place of the system.
#[cfg_attr(
    not(feature = "simulated"),
    expect(unreachable_pub, reason = "only a simulation uses it")
)]
pub trait Simulation {
    /// The monotonic clock of the node whose task is running, from any start.
    fn now(&self) -> Duration;
    /// The wall-clock time. Used only for the history.
    fn wall(&self) -> WallTime;
    /// A random number.
    fn random(&self) -> u64;
    /// Starts a task on the node whose task is running.
    fn spawn(&self, task: BoxFuture<'static, ()>);
    /// Resolves when the clock of that node reaches `at`.
    fn sleep_until(&self, at: Duration) -> Sleep;
    /// Called after a batch was applied on that node, also while its log is replayed. `machine` is the state after it.
    fn on_apply(&self, machine: &Machine, changes: &[Change]);
    /// The bug that all nodes have, to prove that the checks find it.
    #[cfg(feature = "simulated")]
    fn has_bug(&self) -> Option<crate::InjectedBug> {
        None
    }
}

#[cfg(feature = "simulated")]
thread_local! {
    static SIMULATION: std::cell::RefCell<Option<Rc<dyn Simulation>>> =
        const { std::cell::RefCell::new(None) };
}

/// Runs the nodes of this thread in a simulation. `None`: on the system again.
#[cfg(feature = "simulated")]
pub fn simulate(simulation: Option<Rc<dyn Simulation>>) {
    SIMULATION.with(|current| *current.borrow_mut() = simulation);
}

#[cfg(feature = "simulated")]
pub(crate) fn simulation() -> Option<Rc<dyn Simulation>> {
    SIMULATION.with(|current| current.borrow().clone())
}

#[cfg(not(feature = "simulated"))]
fn simulation() -> Option<Rc<dyn Simulation>> {
    None
}

/// Whether this thread runs a simulation, where nothing can wait for another thread.
pub(crate) fn is_simulated() -> bool {
    simulation().is_some()
}

/// An unpredictable random number.
pub(crate) fn random() -> u64 {
    match simulation() {
        Some(simulation) => simulation.random(),
        None => getrandom::u64().expect("the system has random numbers"),
    }
}

/// The wall-clock time. Used only for the history, not by the lock rules.
pub(crate) fn wall_time() -> WallTime {
    if let Some(simulation) = simulation() {
        return simulation.wall();
    }
    WallTime::of(SystemTime::now())
}

/// Notifies a simulation of an applied batch.
pub(crate) fn on_apply(machine: &Machine, changes: &[Change]) {
    if let Some(simulation) = simulation() {
        simulation.on_apply(machine, changes);
    }
}

/// Waits for a time span.
pub(crate) fn sleep(span: Duration) -> Sleep {
    sleep_until(Instant::now() + span)
}

/// Waits until a certain time.
pub(crate) fn sleep_until(at: Instant) -> Sleep {
    match simulation() {
        Some(simulation) => simulation.sleep_until(at.simulated()),
        None => Box::pin(tokio::time::sleep_until(at.real().into())),
    }
}

/// Resolves once the tasks that are ready now have run, and those that they wake. In a simulation, after a random time
/// up to `simulated_max`.
pub(crate) async fn after_ready_tasks(simulated_max: Duration) {
    if is_simulated() {
        let micros = u64::try_from(simulated_max.as_micros()).expect("a short time");
        return sleep(Duration::from_micros(random() % micros)).await;
    }
    tokio::task::yield_now().await;
}

/// Checks a condition that another thread makes true, without sleeping, at most for `span`. Other tasks and threads that
/// are ready run first. Returns at once if that thread cannot run at the same time.
pub(crate) async fn poll_until(span: Duration, is_done: impl Fn() -> bool) {
    static HAS_SEVERAL_PROCESSORS: LazyLock<bool> =
        LazyLock::new(|| available_parallelism().is_ok_and(|count| count.get() > 1));
    if is_simulated() || !*HAS_SEVERAL_PROCESSORS {
        return;
    }
    let began = Instant::now();
    while !is_done() && began.elapsed() < span {
        tokio::task::yield_now().await;
        std::thread::yield_now();
    }
}

/// The time limit was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("timed out")]
pub(crate) struct Elapsed;

/// Waits for `work`, at most for `span`. If both end together, `work` counts.
pub(crate) async fn timeout<T>(
    span: Duration,
    work: impl Future<Output = T>,
) -> Result<T, Elapsed> {
    match select(pin!(work), sleep(span)).await {
        Either::Left((done, _)) => Ok(done),
        Either::Right(_) => Err(Elapsed),
    }
}

/// Runs work that may block, outside the tasks. `None`: it panicked.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    if is_simulated() {
        return Some(work());
    }
    tokio::task::spawn_blocking(work).await.ok()
}

/// Runs blocking file operations outside the log's thread, which has to send heartbeats and accept commands meanwhile.
pub(crate) async fn blocking_io<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    blocking(work).await.unwrap_or_else(|| Err(io::Error::other("it panicked")))
}
