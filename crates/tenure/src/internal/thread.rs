//! The library's own thread. It has all sockets and sends all renewals, so that a program which blocks its executor keeps its
//! session.

use std::io;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use tenure_runtime::{Runtime, SystemRuntime};
use tokio::sync::oneshot;

use super::Failure;
use crate::error::Error;

/// Longest wait at the end for work that cannot be stopped, such as a DNS lookup.
const SHUTDOWN_MAX: Duration = Duration::from_secs(1);

/// A thread with its own executor. It ends when this is dropped.
pub(crate) struct LibraryThread {
    stop: oneshot::Sender<()>,
    ended: oneshot::Receiver<()>,
}

impl LibraryThread {
    /// Starts the thread, and returns the runtime whose tasks run on it.
    pub(crate) fn start() -> io::Result<(Self, Arc<dyn Runtime>)> {
        let executor = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let runtime = Arc::new(SystemRuntime::on(executor.handle().clone()));
        let ((stop, stopped), (end, ended)) = (oneshot::channel(), oneshot::channel());
        std::thread::Builder::new().name("tenure".into()).spawn(move || {
            let _dropped = executor.block_on(stopped);
            // Drops the tasks that still run, before the end of the thread is reported.
            executor.shutdown_timeout(SHUTDOWN_MAX);
            drop(end);
        })?;
        Ok((LibraryThread { stop, ended }, runtime))
    }

    /// Ends the thread, and waits for that.
    pub(crate) async fn stop(self) {
        drop(self.stop);
        let _dropped = self.ended.await;
    }
}

/// The result of a task. An error: the runtime has ended first.
#[must_use = "the task stops when this is dropped"]
#[derive(Debug)]
pub(crate) struct Running<T>(oneshot::Receiver<std::thread::Result<T>>);

impl<T: Send + 'static> Running<T> {
    pub(crate) fn start(
        runtime: &dyn Runtime,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Self {
        let (mut sender, result) = oneshot::channel();
        // Boxed here, because an `async` block would keep room for two copies of it.
        let task = AssertUnwindSafe(Box::pin(task)).catch_unwind();
        runtime.spawn(Box::pin(async move {
            tokio::select! {
                biased;
                () = sender.closed() => {}
                done = task => drop(sender.send(done)),
            }
        }));
        Running(result)
    }
}

impl<T> Future for Running<T> {
    type Output = Result<T, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll_unpin(context).map(|result| match result {
            Ok(done) => Ok(done.unwrap_or_else(|panic| resume_unwind(panic))),
            Err(_) => Err(Failure::closed().into()),
        })
    }
}
