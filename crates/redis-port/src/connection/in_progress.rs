//! The commands of a connection that have no reply yet.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::stream::FuturesOrdered;
use futures::{FutureExt, Stream, StreamExt};

/// Runs futures at the same time, and returns their results in order.
///
/// Most clients send one command at a time. It runs outside of the [`FuturesOrdered`], which would allocate for it and
/// wake the connection a second time.
pub(super) struct InProgress<F: Future> {
    /// Set only while `several` is empty.
    single: Option<F>,
    several: FuturesOrdered<F>,
}

impl<F: Future> InProgress<F> {
    pub(super) fn new() -> Self {
        InProgress { single: None, several: FuturesOrdered::new() }
    }

    pub(super) fn len(&self) -> usize {
        usize::from(self.single.is_some()) + self.several.len()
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
}

impl<F: Future + Unpin> Stream for InProgress<F> {
    type Item = F::Output;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<F::Output>> {
        if !self.several.is_empty() {
            return self.several.poll_next_unpin(context);
        }
        let Some(single) = &mut self.single else { return Poll::Ready(None) };
        let output = ready!(single.poll_unpin(context));
        self.single = None;
        Poll::Ready(Some(output))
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
