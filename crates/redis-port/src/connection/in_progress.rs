//! The commands of a connection that have no reply yet.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use futures::stream::FuturesOrdered;
use futures::{FutureExt, Stream, StreamExt};

/// Runs futures at the same time, and returns their results in order.
///
/// Most clients send one command at a time. It runs outside of the [`FuturesOrdered`], which would allocate for it and
/// wake the connection a second time.
pub(super) struct InProgress<F: Future> {
    /// The results that were ready [`during`](Self::during) other work.
    finished: VecDeque<F::Output>,
    /// Set only while `several` is empty.
    single: Option<F>,
    several: FuturesOrdered<F>,
    /// It begins when the others have ended. No future is added meanwhile.
    barrier: Option<F>,
}

impl<F: Future + Unpin> InProgress<F> {
    pub(super) fn new() -> Self {
        InProgress {
            finished: VecDeque::new(),
            single: None,
            several: FuturesOrdered::new(),
            barrier: None,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.finished.len() + self.several.len() + self.single.iter().chain(&self.barrier).count()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn push_back(&mut self, future: F) {
        if self.is_empty() {
            self.single = Some(future);
        } else {
            self.several.extend(self.single.take());
            self.several.push_back(future);
        }
    }

    pub(super) fn push_barrier(&mut self, future: F) {
        self.barrier = Some(future);
    }

    pub(super) fn has_barrier(&self) -> bool {
        self.barrier.is_some()
    }

    /// Keeps the futures running while the connection waits for something else, because other connections wait for them.
    pub(super) async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|context| {
            let polled = work.as_mut().poll(context);
            while polled.is_pending()
                && let Poll::Ready(Some(output)) = self.poll_running(context)
            {
                self.finished.push_back(output);
            }
            polled
        })
        .await
    }

    fn poll_running(&mut self, context: &mut Context<'_>) -> Poll<Option<F::Output>> {
        if !self.several.is_empty() {
            return self.several.poll_next_unpin(context);
        }
        let next = if self.single.is_some() { &mut self.single } else { &mut self.barrier };
        let Some(future) = next else { return Poll::Ready(None) };
        let output = ready!(future.poll_unpin(context));
        *next = None;
        Poll::Ready(Some(output))
    }
}

impl<F: Future<Output: Unpin> + Unpin> Stream for InProgress<F> {
    type Item = F::Output;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<F::Output>> {
        match self.finished.pop_front() {
            None => self.poll_running(context),
            finished => Poll::Ready(finished),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::channel;

    use super::*;

    #[test]
    fn a_future_that_began_alone_keeps_its_place() {
        let [(first, first_result), (second, second_result)] = [channel(), channel()];
        let mut futures = InProgress::new();
        futures.push_back(first_result);
        assert_eq!(futures.next().now_or_never(), None);
        futures.push_back(second_result);
        second.send(2).unwrap();
        assert_eq!((futures.next().now_or_never(), futures.len()), (None, 2));
        first.send(1).unwrap();
        assert_eq!(futures.collect().now_or_never(), Some(vec![Ok(1), Ok(2)]));
    }
}
