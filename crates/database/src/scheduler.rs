//! Decides which call of the database runs next. All calls of a coordinator pass through here, and no more run at once than the
//! driver can serve, so that none waits in the driver, where all are equal.

mod batch_queue;
mod batchable;
mod batcher;
mod lane;
mod queue;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::select_all;
use parking_lot::Mutex;
use tenure_core::ReachedLimits;
use tenure_runtime::{Moment, Runtime};
use tenure_store::{Interceptor, Request, StoreError};
use tokio::sync::oneshot;

pub(crate) use batcher::Batcher;
pub use lane::on_behalf_of;
pub(crate) use lane::{Activity, Lane, Work};
use queue::{CallQueue, Place, QUEUED_MAX};

/// How long a call waits for its turn.
const WAIT_MAX: Duration = Duration::from_secs(5);
const OVERLOADED: &str = "too many requests wait for it";

/// Whether the scheduler has refused a call. That says nothing about the health of the database.
pub fn is_overload(error: &StoreError) -> bool {
    matches!(error, StoreError::Unavailable(why) if why == OVERLOADED)
}

pub(crate) struct Scheduler {
    runtime: Arc<dyn Runtime>,
    reached: Arc<ReachedLimits>,
    calls_max: usize,
    queue: Mutex<CallQueue<oneshot::Sender<()>>>,
    last_number: AtomicU64,
    successes: AtomicU64,
}

/// Makes each request of a store wait for its turn.
pub(crate) struct Scheduled(pub(crate) Arc<Scheduler>);

/// A call that needs a turn.
struct Call {
    work: Arc<Work>,
    place: Place,
    deadline: Moment,
    /// Of all calls, when this one arrived.
    successes: u64,
}

/// A call that waits in one lane, or runs. Dropping it ends either.
struct Turn {
    scheduler: Arc<Scheduler>,
    lane: Lane,
    place: Place,
}

impl Scheduler {
    pub(crate) fn new(
        calls_max: usize,
        runtime: Arc<dyn Runtime>,
        reached: Arc<ReachedLimits>,
    ) -> Self {
        let queue = Mutex::new(CallQueue::new(calls_max));
        Scheduler { runtime, reached, calls_max, queue, last_number: 0.into(), successes: 0.into() }
    }

    fn call(&self, request: Request<'_>) -> Call {
        let work = Work::current().unwrap_or_else(|| Work::new(vec![Lane::of_request(request)]));
        let number = self.last_number.fetch_add(1, Relaxed);
        let place = (work.rank(request, number), number);
        let successes = self.successes.load(Relaxed);
        Call { work, place, deadline: self.runtime.now() + WAIT_MAX, successes }
    }

    async fn turn(self: &Arc<Self>, call: &Call) -> Result<Turn, StoreError> {
        match self.runtime.until(call.deadline, self.wait(&call.work, call.place)).await {
            Some(Some(turn)) => return Ok(turn),
            Some(None) => self.reached.count("database_queue", QUEUED_MAX),
            None if self.successes.load(Relaxed) == call.successes => {
                return Err(StoreError::Unavailable("earlier requests get no response".into()));
            }
            None => self.reached.count("database_calls", self.calls_max),
        }
        Err(StoreError::Unavailable(OVERLOADED.into()))
    }

    /// Waits in all lanes of the work, for the first turn. `None`: all are full.
    async fn wait(self: &Arc<Self>, work: &Work, place: Place) -> Option<Turn> {
        let (mut turns, mut starts, mut tried) = (Vec::new(), Vec::new(), 0);
        loop {
            let lane_added = work.lane_added();
            while let Some(lane) = work.lane(tried) {
                tried += 1;
                let mut queue = self.queue.lock();
                if queue.try_start(&lane) {
                    return Some(Turn { scheduler: self.clone(), lane, place });
                }
                let (sender, start) = oneshot::channel();
                if queue.push(&lane, place, sender) {
                    turns.push(Turn { scheduler: self.clone(), lane, place });
                    starts.push(start);
                }
            }
            if turns.is_empty() {
                return None;
            }
            tokio::select! {
                biased;
                (_, index, _) = select_all(&mut starts) => return Some(turns.swap_remove(index)),
                () = lane_added => {}
            }
        }
    }
}

impl Interceptor for Scheduled {
    async fn execute<T: Send, F: Future<Output = Result<T, StoreError>> + Send>(
        &self,
        request: Request<'_>,
        send: impl Fn() -> F + Send,
    ) -> Result<T, StoreError> {
        let turn = self.0.turn(&self.0.call(request)).await?;
        turn.run(send()).await
    }
}

impl Turn {
    async fn run<T>(
        &self,
        call: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let result = call.await;
        self.scheduler.successes.fetch_add(u64::from(result.is_ok()), Relaxed);
        result
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let next = self.scheduler.queue.lock().end(&self.lane, self.place);
        if let Some(start) = next {
            // If that caller is leaving, its own turn starts the next call.
            let _ = start.send(());
        }
    }
}
