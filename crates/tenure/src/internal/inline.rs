//! Calls that begin on their caller's task. That saves a task on the library's thread and the wake-up of that thread,
//! which cost more than the rest of a call. A caller may block its executor, so the library's thread takes over all
//! calls that are still open after a moment.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tenure_runtime::Runtime;
use tokio::sync::Notify;

use super::thread::Running;
use super::weak_list::WeakList;
use crate::error::Error;

/// Longest time that a call depends on its caller's executor. It is well below the shortest TTL.
const INLINE_MAX: Duration = Duration::from_millis(30);

/// The result of a call. An error: the runtime has ended first.
#[must_use = "the call stops when this is dropped"]
pub(crate) struct InlineCall<T>(Arc<Mutex<Place<T>>>);

/// Where a call runs.
enum Place<T> {
    Caller(BoxFuture<'static, T>, Waker),
    Thread(Running<T>),
    Done,
}

/// A [`Place`] of any type.
trait Movable: Send + Sync {
    fn move_to(&self, runtime: &dyn Runtime);
}

/// The calls of a client that may still be on their callers' tasks.
#[derive(Default)]
pub(crate) struct InlineCalls {
    open: WeakList<dyn Movable>,
    first_added: Notify,
}

impl InlineCalls {
    /// `call` must work in any executor: it leaves sockets to tasks of the runtime.
    pub(crate) fn add<T: Send + 'static>(&self, call: BoxFuture<'static, T>) -> InlineCall<T> {
        let place = Arc::new(Mutex::new(Place::Caller(call, Waker::noop().clone())));
        if self.open.add(&(place.clone() as Arc<dyn Movable>)) {
            self.first_added.notify_one();
        }
        InlineCall(place)
    }

    /// Moves each call to the runtime within [`INLINE_MAX`]. Never ends.
    pub(crate) async fn move_when_due(&self, runtime: &dyn Runtime) {
        loop {
            self.first_added.notified().await;
            runtime.sleep(INLINE_MAX).await;
            self.move_all(runtime);
        }
    }

    pub(crate) fn move_all(&self, runtime: &dyn Runtime) {
        self.open.take().iter().for_each(|call| call.move_to(runtime));
    }
}

impl<T> From<Running<T>> for InlineCall<T> {
    fn from(running: Running<T>) -> Self {
        InlineCall(Arc::new(Mutex::new(Place::Thread(running))))
    }
}

impl<T: Send + 'static> Movable for Mutex<Place<T>> {
    fn move_to(&self, runtime: &dyn Runtime) {
        let mut place = self.lock();
        let Place::Caller(call, waker) = std::mem::replace(&mut *place, Place::Done) else {
            return;
        };
        *place = Place::Thread(Running::start(runtime, call));
        drop(place);
        // The caller has to wait for the task from now on.
        waker.wake();
    }
}

impl<T> Future for InlineCall<T> {
    type Output = Result<T, Error>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut place = self.0.lock();
        let (call, waker) = match &mut *place {
            Place::Caller(call, waker) => (call, waker),
            Place::Thread(running) => return running.poll_unpin(context),
            Place::Done => panic!("a call is polled after its end"),
        };
        waker.clone_from(context.waker());
        let done = ready!(call.poll_unpin(context));
        *place = Place::Done;
        Poll::Ready(Ok(done))
    }
}
