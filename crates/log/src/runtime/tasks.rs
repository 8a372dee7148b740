//! Tasks, and groups of tasks that end with their owner.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::{AbortHandle, abortable};
use tokio::sync::oneshot;

use super::simulation;

/// A task ended without a result: it panicked, or its node ended first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the task ended without a result")]
pub(crate) struct TaskFailed;

/// A running task. Awaiting it returns its result.
#[derive(Debug)]
pub(crate) struct Task<T>(oneshot::Receiver<T>);

impl<T> Future for Task<T> {
    type Output = Result<T, TaskFailed>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map_err(|_| TaskFailed)
    }
}

/// Starts a task on this node.
pub(crate) fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> Task<T> {
    let (done, result) = oneshot::channel();
    // The result may not be needed any more. Boxed, so that tokio's code for a task is compiled only once.
    let work = work.map(|result| drop(done.send(result))).boxed();
    match simulation() {
        Some(simulation) => simulation.spawn(work),
        None => drop(tokio::spawn(work)),
    }
    Task(result)
}

/// Tasks that end when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Tasks(Vec<(AbortHandle, Weak<()>)>);

impl Tasks {
    /// Runs work now until it first has to wait, and the rest in a task. So calls begin in their order.
    pub(crate) fn begin(&mut self, work: impl Future<Output = ()> + Send + 'static) {
        let mut work = work.boxed();
        // Otherwise tokio makes it wait when the caller has run for long.
        if tokio::task::unconstrained(&mut work).now_or_never().is_none() {
            self.spawn(work);
        }
    }

    /// Starts another task.
    pub(crate) fn spawn(&mut self, work: impl Future<Output = ()> + Send + 'static) {
        self.0.retain(|(_, running)| running.strong_count() > 0);
        let running = Arc::new(());
        let runs = Arc::downgrade(&running);
        // Boxed first: some futures are large, and each wrapper would move them again.
        let (work, abort) = abortable(work.boxed());
        self.0.push((abort, runs));
        drop(spawn(async move {
            // The task has finished, or was aborted with its owner.
            let _ = work.await;
            drop(running);
        }));
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        for (abort, _) in &self.0 {
            abort.abort();
        }
    }
}
