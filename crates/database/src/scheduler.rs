//! Decides which call of the database runs next.
//!
//! A driver runs only a limited number of calls at once, and treats all that wait alike. There, a renewal could wait
//! behind a flood of acquires until its lock has expired. So calls wait here instead. Each needs a *slot*, and there
//! are only as many slots as the driver serves calls. A fifth of them is reserved for essential work, such as renewals
//! and releases, even while there is none.
//!
//! The order is hierarchical weighted round robin (`queue.rs`). Each call belongs to a *flow*, which is one kind of
//! work ([`Activity`]), such as renewing or listing, of one API key. Each flow has one of four priorities, from the
//! highest: renewals and health checks, other essential work, new work such as acquires, and background work. A
//! priority takes a fixed number of turns, and then leaves one to those below it, so none starves. Within a priority,
//! the flows take equal turns. For example, while one API key has 10,000 acquires waiting, waiting renewals get the
//! reserve and seven of eight other slots that become free, and an acquire of another API key waits for at most one of
//! the 10,000 to start.
//!
//! One write of a lock can carry commands of several flows. It waits in all of them, and takes the first slot that it
//! is offered. This is priority inheritance: a renewal that arrives behind an acquire of the same lock speeds up that
//! acquire.
//!
//! If the database commits batches of writes in turn, they wait for another kind of slot, of which there is only one ([`Lane::Counters`]).
//!
//! A call fails without being sent if all its flows are full, or if it gets no slot within `WAIT_MAX`. Once it has a
//! slot, it runs to its end, even if its caller leaves. A driver closes the connection of an interrupted call, and a
//! new connection takes many round trips, so a few clients with short timeouts would slow down all others. `hedger.rs`
//! keeps a silent connection from occupying a slot until the driver's time limit.

mod batch_queue;
mod batchable;
mod batcher;
pub(crate) mod delays;
mod flow;
mod hedger;
mod queue;

use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::select_all;
use parking_lot::Mutex;
use tenure_core::ReachedLimits;
use tenure_runtime::{Moment, Runtime};
use tenure_store::StoreError;
use tokio::sync::oneshot;

use crate::error::{CallError, call_dropped};
pub(crate) use batchable::Writer;
pub(crate) use batcher::Batcher;
pub(crate) use flow::{Activity, Flow, Flows};
pub(crate) use hedger::{Hedger, WriteAttempt};
use queue::{CallOrder, CallQueue, QUEUED_MAX};

/// How long a call waits for its slot.
const WAIT_MAX: Duration = Duration::from_secs(5);

pub(crate) struct Scheduler {
    runtime: Arc<dyn Runtime>,
    reached: Arc<ReachedLimits>,
    calls_max: usize,
    /// For each [`Lane`].
    queues: [Mutex<CallQueue<oneshot::Sender<()>>>; 2],
    last_number: AtomicU64,
    successes: AtomicU64,
}

/// What limits the calls that run at once.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// The connections of the driver.
    Connections,
    /// The counters of an SQL database. A batch of writes locks most of them until it has committed, so further batches would
    /// only wait there, where priorities do not count. So one runs at a time, unless its connection may be silent.
    Counters,
}

/// A call that needs a slot.
struct Call<'a> {
    flows: &'a Flows,
    order: CallOrder,
    deadline: Moment,
    /// The scheduler's count of successful calls on arrival. If it is the same at the deadline, the database is
    /// reported as down, and not as overloaded.
    successes: u64,
}

/// A position in the queue of one flow, which becomes a slot when the call starts. Dropping it leaves the queue, or
/// passes the slot on to the next call.
struct CallSlot {
    scheduler: Arc<Scheduler>,
    lane: Lane,
    flow: Flow,
    order: CallOrder,
    /// After this time, the call goes on without its slot.
    time_max: Option<Duration>,
    is_passed_on: bool,
}

impl Scheduler {
    pub(crate) fn new(
        calls_max: usize,
        runtime: Arc<dyn Runtime>,
        reached: Arc<ReachedLimits>,
    ) -> Self {
        let queues = [calls_max, 1].map(|slots| Mutex::new(CallQueue::new(slots)));
        Scheduler {
            runtime,
            reached,
            calls_max,
            queues,
            last_number: 0.into(),
            successes: 0.into(),
        }
    }

    /// Waits for a slot, and runs the call in it. Reads and writes of single keys use a [`Batcher`] instead.
    pub(crate) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        flows: &Flows,
        call: impl Future<Output = Result<T, StoreError>> + Send + 'static,
    ) -> Result<T, CallError> {
        let mut slot = self.slot(Lane::Connections, &self.call(flows, false)).await?;
        run_detached(&*self.runtime, async move { slot.run(call).await }).await?
    }

    fn call<'a>(&self, flows: &'a Flows, is_write: bool) -> Call<'a> {
        let number = self.last_number.fetch_add(1, Relaxed);
        // Within a flow, calls start in order of arrival, but a write takes the place (rank) of the read before it.
        let order = (flows.rank(is_write, number), number);
        let successes = self.successes.load(Relaxed);
        Call { flows, order, deadline: self.runtime.now() + WAIT_MAX, successes }
    }

    async fn slot(self: &Arc<Self>, lane: Lane, call: &Call<'_>) -> Result<CallSlot, CallError> {
        match self.runtime.until(call.deadline, self.wait(lane, call.flows, call.order)).await {
            Some(Some(slot)) => return Ok(slot),
            Some(None) => self.reached.count("database_queue", QUEUED_MAX),
            None if self.successes.load(Relaxed) == call.successes => {
                let why = "it has not responded to earlier requests, so this one was not sent";
                return Err(StoreError::Unavailable(why.into()).into());
            }
            None => self.reached.count("database_calls", self.calls_max),
        }
        Err(CallError::Overloaded)
    }

    /// Queues the call in each of its flows, also in those that are added meanwhile, and returns the first slot.
    /// `None`: the queues of all these flows are full.
    async fn wait(
        self: &Arc<Self>,
        lane: Lane,
        flows: &Flows,
        order: CallOrder,
    ) -> Option<CallSlot> {
        let slot_in = |flow| CallSlot {
            scheduler: self.clone(),
            lane,
            flow,
            order,
            time_max: None,
            is_passed_on: false,
        };
        // `slots` holds only queue positions. The first to start becomes the slot, and the others are dropped.
        let (mut slots, mut starts, mut tried) = (Vec::new(), Vec::new(), 0);
        loop {
            let flow_added = flows.flow_added();
            while let Some(flow) = flows.flow(tried) {
                tried += 1;
                let mut queue = self.queues[lane as usize].lock();
                if queue.try_start(&flow) {
                    return Some(slot_in(flow));
                }
                let (sender, start) = oneshot::channel();
                if queue.push(&flow, order, sender) {
                    slots.push(slot_in(flow));
                    starts.push(start);
                }
            }
            if slots.is_empty() {
                return None;
            }
            tokio::select! {
                biased;
                (_, index, _) = select_all(&mut starts) => return Some(slots.swap_remove(index)),
                () = flow_added => {}
            }
        }
    }
}

/// Runs a call in a task, which continues if this future is dropped.
pub(crate) async fn run_detached<T: Send + 'static>(
    runtime: &dyn Runtime,
    call: impl Future<Output = T> + Send + 'static,
) -> Result<T, StoreError> {
    let (sender, result) = oneshot::channel();
    runtime.spawn(Box::pin(async move { drop(sender.send(call.await)) }));
    result.await.map_err(|_| call_dropped())
}

impl CallSlot {
    async fn run<T>(
        &mut self,
        call: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, CallError> {
        let mut call = pin!(call);
        let runtime = &self.scheduler.runtime;
        let in_time = match self.time_max {
            None => Some(call.as_mut().await),
            Some(time_max) => runtime.until(runtime.now() + time_max, call.as_mut()).await,
        };
        let result = match in_time {
            Some(result) => result,
            None => {
                self.pass_on();
                call.await
            }
        };
        self.scheduler.successes.fetch_add(u64::from(result.is_ok()), Relaxed);
        result.map_err(CallError::Store)
    }

    fn pass_on(&mut self) {
        if mem::replace(&mut self.is_passed_on, true) {
            return;
        }
        let next = self.scheduler.queues[self.lane as usize].lock().end(&self.flow, self.order);
        if let Some(start) = next {
            // If the next call has just been cancelled, dropping its `CallSlot` passes the slot on again.
            let _ = start.send(());
        }
    }
}

impl Drop for CallSlot {
    fn drop(&mut self) {
        self.pass_on();
    }
}
