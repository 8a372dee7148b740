//! The task that gives the dispatcher its inputs and the time, and performs its actions.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt, TryFutureExt};
use tenure_core::ReachedLimits;
use tenure_runtime::{Moment, Runtime};
use tenure_store::{CallLimits, Found, Key, KeyWrite, Store, StoreError, Topic, Written};
use tokio::sync::{mpsc, oneshot};

use super::queue::Place;
use super::request::{self, Request, Response, Responses};
use super::{Action, Attempt, Dispatcher, Flow, Flows};
use crate::error::{CallError, call_dropped};

type Caller = oneshot::Sender<Result<Response, CallError>>;

/// Makes requests of the database. Dropping the future of a request withdraws it, unless it was sent.
pub(crate) struct DispatcherHandle {
    /// It needs no bound, because the task moves each request to the dispatcher's queue, or refuses it.
    inputs: mpsc::UnboundedSender<Input>,
    last_id: AtomicU64,
}

enum Input {
    Submit(Place, Vec<Flow>, Request, Caller),
    AddFlow(u64, Flow),
    Withdraw(u64),
    Finish(Attempt, Responses),
    FinishCheck { needs_copy: bool },
}

/// Withdraws the request with this ID when it is dropped.
struct Withdrawal<'a>(&'a DispatcherHandle, u64);

struct Runner {
    dispatcher: Dispatcher<Caller>,
    store: Arc<dyn Store>,
    runtime: Arc<dyn Runtime>,
    reached: Arc<ReachedLimits>,
    calls: FuturesUnordered<BoxFuture<'static, Input>>,
}

impl DispatcherHandle {
    /// The task ends when this handle is dropped and all calls have ended.
    pub(crate) fn start(
        store: Arc<dyn Store>,
        limits: CallLimits,
        runtime: Arc<dyn Runtime>,
        reached: Arc<ReachedLimits>,
    ) -> Self {
        let (inputs, receiver) = mpsc::unbounded_channel();
        let (dispatcher, calls) = (Dispatcher::new(limits), FuturesUnordered::new());
        let runner = Runner { dispatcher, store, runtime: runtime.clone(), reached, calls };
        runtime.spawn(Box::pin(runner.run(receiver)));
        DispatcherHandle { inputs, last_id: AtomicU64::new(0) }
    }

    pub(crate) async fn get(&self, flows: &Flows, key: Key) -> Result<Found, CallError> {
        match self.request(flows, Request::Get(key)).await? {
            Response::Found(found) => Ok(found),
            _ => unreachable!("the response fits its request"),
        }
    }

    /// Sends a write once. If its row is locked, it waits or is refused.
    pub(crate) async fn write(
        &self,
        flows: &Flows,
        write: KeyWrite,
        waits_for_row: bool,
    ) -> Result<Written, CallError> {
        match self.request(flows, Request::Write { write, waits_for_row }).await? {
            Response::Written(written) => Ok(written),
            _ => unreachable!("the response fits its request"),
        }
    }

    /// Makes a call that changes nothing, and is not part of a batch.
    pub(crate) async fn query<R, T, F>(
        &self,
        flows: &Flows,
        argument: R,
        call: fn(Arc<dyn Store>, R) -> F,
    ) -> Result<T, CallError>
    where
        R: Clone + Send + Sync + 'static,
        T: Send + 'static,
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        let query =
            move |store| call(store, argument.clone()).map_ok(|it| Box::new(it) as _).boxed();
        match self.request(flows, Request::Query(Arc::new(query))).await? {
            Response::Other(any) => Ok(*any.downcast().expect("the response fits its request")),
            _ => unreachable!("the response fits its request"),
        }
    }

    pub(crate) async fn publish(
        &self,
        flows: &Flows,
        topic: Topic,
        message: Bytes,
    ) -> Result<(), CallError> {
        self.request(flows, Request::Publish(topic, message)).await.map(drop)
    }

    async fn request(&self, flows: &Flows, request: Request) -> Result<Response, CallError> {
        let id = self.last_id.fetch_add(1, Relaxed);
        let place = Place { rank: flows.rank(request.written_key().is_some(), id), id };
        let (caller, mut reply) = oneshot::channel();
        let known = flows.all();
        let mut count = known.len();
        self.send(Input::Submit(place, known, request, caller));
        let withdrawal = Withdrawal(self, id);
        loop {
            tokio::select! {
                biased;
                reply = &mut reply => {
                    std::mem::forget(withdrawal);
                    return reply?;
                }
                flow = flows.wait_for(count) => self.send(Input::AddFlow(id, flow)),
            }
            count += 1;
        }
    }

    fn send(&self, input: Input) {
        // If the runtime has dropped the task, the caller notices that its reply is dropped, too.
        let _ = self.inputs.send(input);
    }
}

impl Drop for Withdrawal<'_> {
    fn drop(&mut self) {
        self.0.send(Input::Withdraw(self.1));
    }
}

impl Runner {
    async fn run(mut self, mut inputs: mpsc::UnboundedReceiver<Input>) {
        // A timer costs more than a needless poll, so it is replaced only by an earlier one.
        let mut timer: Option<(Moment, BoxFuture<'static, ()>)> = None;
        loop {
            tokio::select! {
                biased;
                Some(input) = self.calls.next() => self.apply(input),
                input = inputs.recv() => {
                    let Some(input) = input else { break };
                    self.apply(input);
                    // The tasks that are ready may add to the batch.
                    tokio::task::yield_now().await;
                }
                Some(()) = OptionFuture::from(timer.as_mut().map(|(_, sleep)| sleep)) => timer = None,
            }
            for _ in 0..inputs.len() {
                inputs.try_recv().into_iter().for_each(|input| self.apply(input));
            }
            let now = self.runtime.now();
            self.dispatcher.poll(now).into_iter().for_each(|action| self.perform(action));
            if let Some(deadline) = self.dispatcher.deadline(now)
                && timer.as_ref().is_none_or(|(at, _)| deadline < *at)
            {
                timer = Some((deadline, self.runtime.sleep_until(deadline)));
            }
        }
        self.calls.count().await;
    }

    fn apply(&mut self, input: Input) {
        let (dispatcher, now) = (&mut self.dispatcher, self.runtime.now());
        match input {
            Input::Submit(place, flows, request, caller) => {
                dispatcher.submit(place, flows, request, caller, now);
            }
            Input::AddFlow(id, flow) => dispatcher.add_flow(id, flow),
            Input::Withdraw(id) => drop(dispatcher.remove(id)),
            Input::Finish(attempt, result) => dispatcher.finish(attempt, result, now),
            Input::FinishCheck { needs_copy } => dispatcher.finish_check(needs_copy, now),
        }
    }

    fn perform(&self, action: Action<Caller>) {
        let (store, limits) = (self.store.clone(), self.dispatcher.limits);
        match action {
            Action::Send(attempt, requests) => self.calls.push(Box::pin(async move {
                let call = request::send(&store, &limits, &requests, attempt.copy > 0);
                // A panic of the driver must not end the task that all calls need.
                let result = AssertUnwindSafe(call).catch_unwind().await;
                Input::Finish(attempt, result.unwrap_or_else(|_| Err(call_dropped())))
            })),
            Action::CheckConnections => self.calls.push(Box::pin(async move {
                Input::FinishCheck { needs_copy: store.check_connections().await }
            })),
            // The caller may have left.
            Action::Reply(caller, result) => drop(caller.send(result)),
            Action::CountLimit(name, max) => self.reached.count(name, max),
        }
    }
}
