//! Lets a request finish after its client has left. hyper drops the handler of a request when it reads the end of the connection.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use tokio::runtime::Handle;

/// A future that goes on as a task if it is dropped unfinished.
pub(super) struct Detaching<T: Send + 'static>(Option<BoxFuture<'static, T>>);

impl<T: Send + 'static> Detaching<T> {
    pub(super) fn new(future: BoxFuture<'static, T>) -> Self {
        Detaching(Some(future))
    }
}

impl<T: Send + 'static> Future for Detaching<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let output = ready!(self.0.as_mut().expect("it has not finished").as_mut().poll(context));
        self.0 = None;
        Poll::Ready(output)
    }
}

impl<T: Send + 'static> Drop for Detaching<T> {
    fn drop(&mut self) {
        if let Some(future) = self.0.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(future);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn dropped_future_finishes() {
        let (sender, finished) = oneshot::channel();
        let work = async {
            tokio::task::yield_now().await;
            sender.send(())
        };
        assert!(Detaching::new(work.boxed()).now_or_never().is_none());
        assert_eq!(finished.await, Ok(()));
    }
}
