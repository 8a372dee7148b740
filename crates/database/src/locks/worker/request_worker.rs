//! A lock's worker that runs within the request which started it. This saves a program without a server a task for each
//! request.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;

use futures::future::BoxFuture;

use crate::context::Context;

pub(crate) struct RequestWorker {
    context: Arc<Context>,
    /// `None`: the worker has ended.
    worker: Option<BoxFuture<'static, ()>>,
}

impl RequestWorker {
    pub(crate) fn new(context: Arc<Context>, worker: BoxFuture<'static, ()>) -> Self {
        RequestWorker { context, worker: Some(worker) }
    }

    /// Works until the request has its reply.
    pub(crate) async fn run_until<T>(mut self, mut reply: impl Future<Output = T> + Unpin) -> T {
        let step = |context: &mut std::task::Context<'_>| {
            if let Some(worker) = &mut self.worker
                && worker.as_mut().poll(context).is_ready()
            {
                self.worker = None;
            }
            Pin::new(&mut reply).poll(context)
        };
        poll_fn(step).await
    }
}

impl Drop for RequestWorker {
    /// The request may have been dropped before its write was finished, and the worker may have commands of other
    /// requests.
    fn drop(&mut self) {
        if let Some(worker) = self.worker.take() {
            self.context.runtime.spawn(worker);
        }
    }
}
