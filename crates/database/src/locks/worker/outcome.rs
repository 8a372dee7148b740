//! Answers to commands, and the later outcome of queued requests.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::{LockName, Queued, Refusal, Settled, SubmitError, Superseded, TicketId};
use tokio::sync::oneshot;

use crate::locks::Locks;
use crate::locks::cache::entry::Disconnect;

/// Reads of the queue position of a multi-lock request while it moves from one lock to the next.
const POSITION_READS_MAX: u32 = 10;
const POSITION_READ_INTERVAL: Duration = Duration::from_millis(5);

/// The reply to a command.
pub type Reply = tenure_core::Reply<Outcome>;

/// The outcome of a queued request: a future. It never resolves once the backend has stopped.
///
/// If it is dropped before it has resolved, the request leaves the queue, or its client has some seconds to return
/// (see [`Outcome::returning`]).
pub struct Outcome {
    locks: Arc<Locks>,
    target: WaitTarget,
    /// `None`: the backend has stopped. The record keeps the queue position.
    receiver: Option<Receiver>,
    may_return: bool,
    asked_to_retry: bool,
    resolved: bool,
}

pub(crate) type Receiver = oneshot::Receiver<Result<Settled, Superseded>>;

#[derive(Clone)]
pub(crate) enum WaitTarget {
    /// A request in one queue. `is_named`: the client chose the request id, so it can always return.
    Lock { name: LockName, ticket: TicketId, generation: u64, is_named: bool },
    /// A request for several locks, which a task acquires.
    Several(Arc<MultiLockProgress>),
}

/// The state of a request for several locks.
pub(crate) struct MultiLockProgress {
    /// The lock that it waits for, and its ticket there.
    pub(crate) at: Mutex<(LockName, TicketId)>,
    /// Whether the client may return for the result.
    pub(crate) may_return: AtomicBool,
}

impl MultiLockProgress {
    /// Between two locks the request is in no queue for a moment.
    async fn queue_position(&self, locks: &Arc<Locks>) -> Result<Option<Queued>, SubmitError> {
        for _ in 0..POSITION_READS_MAX {
            let (name, ticket) = self.at.lock().clone();
            if let Some(queued) = locks.queue_position(&name, ticket).await? {
                return Ok(Some(queued));
            }
            locks.context.sleep(POSITION_READ_INTERVAL).await;
        }
        Ok(None)
    }
}

impl Outcome {
    pub(crate) fn new(locks: Arc<Locks>, target: WaitTarget, receiver: Receiver) -> Self {
        let receiver = Some(receiver);
        Outcome {
            locks,
            target,
            receiver,
            may_return: false,
            asked_to_retry: false,
            resolved: false,
        }
    }

    /// Sets whether the client can return for its queue position: it chose the request id or received it. Initially
    /// false.
    pub fn returning(&mut self, returning: bool) {
        self.may_return = returning;
    }

    /// Stops waiting; see [`Outcome::returning`]. A client that can return was asked to.
    pub fn leave(mut self, returning: bool) {
        (self.may_return, self.asked_to_retry) = (returning, returning);
    }

    /// The current queue position. `None`: the request is settled, and the outcome is about to resolve.
    pub fn queue_position(
        &self,
    ) -> impl Future<Output = Result<Option<Queued>, SubmitError>> + use<> {
        let (locks, target) = (self.locks.clone(), self.target.clone());
        async move {
            match target {
                WaitTarget::Lock { name, ticket, .. } => locks.queue_position(&name, ticket).await,
                WaitTarget::Several(progress) => progress.queue_position(&locks).await,
            }
        }
    }

    /// Waits until the request is settled, and returns the refusal if it is a deadlock. The outcome still resolves. If it
    /// is dropped meanwhile, a client that chose the request id can return.
    pub(crate) async fn peek_deadlock(&mut self) -> Option<Refusal> {
        self.may_return = matches!(self.target, WaitTarget::Lock { is_named: true, .. });
        let result = self.receiver.as_mut()?.await;
        self.receiver = None;
        let settled = result.ok()?;
        let deadlock = match &settled {
            Ok(Settled::Refused(it)) if matches!(**it, Refusal::Deadlock(_)) => Some(*it.clone()),
            _ => None,
        };
        let (sender, receiver) = oneshot::channel();
        drop(sender.send(settled));
        self.receiver = Some(receiver);
        deadlock
    }

    /// Discards a grant of which no time is left. It is released if the client has no request id to return with. Only
    /// this side knows whether the client received one.
    fn discard_expired(&mut self) -> Superseded {
        self.may_return |= matches!(self.target, WaitTarget::Lock { is_named: true, .. });
        self.disconnect();
        Superseded
    }

    fn disconnect(&self) {
        match &self.target {
            WaitTarget::Lock { name, ticket, generation, .. } => {
                let (ticket, generation) = (*ticket, *generation);
                let (may_return, asked_to_retry) = (self.may_return, self.asked_to_retry);
                let disconnect = Disconnect { ticket, generation, may_return, asked_to_retry };
                self.locks.disconnect(name, disconnect);
            }
            WaitTarget::Several(progress) => {
                progress.may_return.store(self.may_return, Ordering::Relaxed)
            }
        }
    }
}

impl Future for Outcome {
    type Output = Result<Settled, Superseded>;

    fn poll(mut self: Pin<&mut Self>, context: &mut std::task::Context<'_>) -> Poll<Self::Output> {
        let Some(receiver) = &mut self.receiver else { return Poll::Pending };
        match Pin::new(receiver).poll(context) {
            Poll::Ready(Ok(settled)) => {
                self.resolved = true;
                match settled {
                    Ok(Settled::Granted(granted)) if granted.expires_in().is_zero() => {
                        Poll::Ready(Err(self.discard_expired()))
                    }
                    settled => Poll::Ready(settled),
                }
            }
            Poll::Ready(Err(_)) => {
                self.receiver = None;
                Poll::Pending
            }
            Poll::Pending => Poll::Pending,
        }
    }
}

impl Drop for Outcome {
    fn drop(&mut self) {
        let Some(receiver) = self.receiver.as_mut().filter(|_| !self.resolved) else { return };
        match receiver.try_recv() {
            // It has ended, or another connection waits for it.
            Ok(Err(Superseded) | Ok(Settled::Refused(_))) => {}
            // A grant that was not delivered counts as a disconnect, too.
            Ok(Ok(Settled::Granted(_))) | Err(oneshot::error::TryRecvError::Empty) => {
                self.disconnect()
            }
            Err(oneshot::error::TryRecvError::Closed) => {}
        }
    }
}

impl fmt::Debug for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outcome").field("returning", &self.may_return).finish_non_exhaustive()
    }
}
