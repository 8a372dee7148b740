//! Lets requests that wait together share a call. Each waits for a slot of its own, and the first that gets one sends the
//! others, too. So no flow gets fewer slots than without batches.

use std::sync::Arc;

use parking_lot::Mutex;
use tenure_runtime::Moment;
use tokio::sync::{Notify, oneshot};

use crate::error::CallError;
use crate::scheduler::batch_queue::{BatchQueue, MemberId};
use crate::scheduler::batchable::Batchable;
use crate::scheduler::delays::BATCH_DELAY_MAX;
use crate::scheduler::flow::{Activity, Flows};
use crate::scheduler::{Call, CallSlot, Lane, Scheduler, run_detached};

type SharedQueue<R> = Arc<Mutex<BatchQueue<Member<R>>>>;
/// `None`: the request was not sent, or was skipped.
type MemberResult<R> = Result<Option<<R as Batchable>::Response>, CallError>;

pub(crate) struct Batcher<R: Batchable> {
    target: Arc<R::Target>,
    scheduler: Arc<Scheduler>,
    /// Where batches wait.
    lane: Lane,
    /// Renewals have batches of their own, so that a slow batch of other work does not delay them. With [`Lane::Counters`]
    /// it would anyway, so both are one queue.
    renewals: SharedQueue<R>,
    others: SharedQueue<R>,
}

struct Member<R: Batchable> {
    request: R,
    signals: Arc<Signals>,
    reply: oneshot::Sender<MemberResult<R>>,
}

/// They are separate so that a delayed request, which is the usual one, is woken only by its reply.
#[derive(Default)]
struct Signals {
    /// The request should start a batch.
    due: Notify,
    /// A batch has taken the request, so it needs no slot.
    taken: Notify,
}

/// The caller's side of a [`Member`]. Dropping it withdraws a request that still waits.
struct Membership<'a, R: Batchable> {
    queue: &'a SharedQueue<R>,
    id: MemberId,
    signals: Arc<Signals>,
    delayed_until: Option<Moment>,
}

/// The slot of a batch. Dropping it starts the next batch.
struct BatchSlot<R: Batchable> {
    queue: SharedQueue<R>,
    first: MemberId,
    slot: CallSlot,
}

impl<R: Batchable> Batcher<R> {
    pub(crate) fn new(target: Arc<R::Target>, scheduler: Arc<Scheduler>, lane: Lane) -> Self {
        let queue = || Arc::new(Mutex::new(BatchQueue::new(lane)));
        let others = queue();
        let renewals = if lane == Lane::Counters { others.clone() } else { queue() };
        Batcher { target, scheduler, lane, renewals, others }
    }

    /// Executes a request in a batch of at most `keys_max`.
    pub(crate) async fn execute(
        &self,
        flows: &Flows,
        request: &R,
        keys_max: usize,
    ) -> Result<R::Response, CallError> {
        let call = self.scheduler.call(flows, R::IS_WRITE);
        if keys_max > 1
            && let Some(response) = self.execute_in_batch(&call, request, keys_max).await?
        {
            return Ok(response);
        }
        self.send_alone(self.scheduler.slot(Lane::Connections, &call).await?, request).await
    }

    async fn send_alone(
        &self,
        mut slot: impl AsMut<CallSlot> + Send + 'static,
        request: &R,
    ) -> Result<R::Response, CallError> {
        let request = request.clone();
        let target = self.target.clone();
        let call = async move { slot.as_mut().run(request.send(&target)).await };
        run_detached(&*self.scheduler.runtime, call).await?
    }

    async fn execute_in_batch(
        &self,
        call: &Call<'_>,
        request: &R,
        keys_max: usize,
    ) -> MemberResult<R> {
        let runtime = &self.scheduler.runtime;
        let (sender, mut reply) = oneshot::channel();
        let member = self.join(call, request, sender);
        // Another request of the batch may be the cause of an error.
        let result_of = |result: MemberResult<R>| match result {
            Err(error) if !error.is_unknown() && runtime.now() < call.deadline => Ok(None),
            result => result,
        };
        let slot = tokio::select! {
            biased;
            slot = self.wait_for_slot(call, &member) => slot?,
            result = &mut reply => return result_of(result?),
        };
        if let Some(mut slot) = slot {
            let batch = member.queue.lock().start(&member.id, keys_max, runtime.now());
            match self.lane {
                Lane::Connections => {}
                Lane::Counters if member.queue.lock().delays_others() => {
                    slot.time_max = Some(R::silence_max(&self.target));
                }
                Lane::Counters => slot.pass_on(),
            }
            let slot = BatchSlot { queue: member.queue.clone(), first: member.id.clone(), slot };
            match batch.len() {
                0 => {}
                1 => return self.send_alone(slot, request).await.map(Some),
                _ => runtime.spawn(Box::pin(slot.send(batch, self.target.clone()))),
            }
        }
        result_of(reply.await?)
    }

    fn join(
        &self,
        call: &Call<'_>,
        request: &R,
        reply: oneshot::Sender<MemberResult<R>>,
    ) -> Membership<'_, R> {
        let flow = call.flows.most_urgent();
        let expects_others = flow.activity == Activity::KeepAliveRound;
        let id = MemberId::new(flow, call.order.1);
        let queue = if id.has_top_priority() { &self.renewals } else { &self.others };
        let signals = Arc::<Signals>::default();
        let member = Member { request: request.clone(), signals: signals.clone(), reply };
        let now = self.scheduler.runtime.now();
        let mut locked = queue.lock();
        locked.push(id.clone(), request.value_bytes(), member);
        let delayed_until =
            if expects_others { Some(now + BATCH_DELAY_MAX) } else { locked.busy_until(now) };
        Membership { queue, id, signals, delayed_until }
    }

    /// `None`: a batch has taken the request. After an error none will.
    async fn wait_for_slot(
        &self,
        call: &Call<'_>,
        member: &Membership<'_, R>,
    ) -> Result<Option<CallSlot>, CallError> {
        if let Some(until) = member.delayed_until {
            self.scheduler.runtime.until(until, member.signals.due.notified()).await;
        }
        let taken = async {
            if member.queue.lock().is_waiting(&member.id) {
                member.signals.taken.notified().await;
            }
        };
        tokio::select! {
            biased;
            () = taken => Ok(None),
            slot = self.scheduler.slot(self.lane, call) => match slot {
                Err(_) if !member.queue.lock().remove(&member.id) => Ok(None),
                slot => slot.map(Some),
            },
        }
    }
}

impl<R: Batchable> BatchSlot<R> {
    async fn send(mut self, batch: Vec<Member<R>>, target: Arc<R::Target>) {
        batch.iter().for_each(|member| member.signals.taken.notify_one());
        let (requests, replies): (Vec<_>, Vec<_>) =
            batch.into_iter().map(|member| (member.request, member.reply)).unzip();
        let results = self.slot.run(R::send_all(requests, &target)).await;
        // Before the replies: a skipped request waits for another slot in its old order.
        drop(self);
        let results: Vec<_> = match results {
            Ok(results) => results.into_iter().map(Ok).collect(),
            Err(error) => replies.iter().map(|_| Err(error.clone())).collect(),
        };
        for (reply, result) in replies.into_iter().zip(results) {
            // Its caller may have left.
            let _ = reply.send(result);
        }
    }
}

impl AsMut<CallSlot> for CallSlot {
    fn as_mut(&mut self) -> &mut CallSlot {
        self
    }
}

impl<R: Batchable> AsMut<CallSlot> for BatchSlot<R> {
    fn as_mut(&mut self) -> &mut CallSlot {
        &mut self.slot
    }
}

impl<R: Batchable> Drop for BatchSlot<R> {
    fn drop(&mut self) {
        let now = self.slot.scheduler.runtime.now();
        if let Some(next) = self.queue.lock().end(&self.first, now) {
            next.signals.due.notify_one();
        }
    }
}

impl<R: Batchable> Drop for Membership<'_, R> {
    fn drop(&mut self) {
        self.queue.lock().remove(&self.id);
    }
}
