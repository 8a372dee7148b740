//! Handles events in parallel, but those of one lock, row or resource in their order.

use std::future::Future;

use futures::StreamExt;
use futures::stream::FuturesUnordered;

use super::keyed_queues::KeyedQueues;
use super::{Consumer, Event};
use crate::error::Error;

/// Why [`Consumer::dispatch`] has ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DispatchError<E> {
    /// A handler has failed. Its event and later ones are repeated after the next start.
    #[error(
        "a change could not be handled: {0} (your handler gets it again at the consumer's next start)"
    )]
    Handler(E),
    /// The feed has ended, or another program continues as this consumer.
    #[error(transparent)]
    Feed(#[from] Error),
}

impl Consumer {
    /// Calls `handle` with each event: up to `parallel` at once, but those of one lock, row or resource one after the
    /// other in their order. [`Event::Resync`] is handled alone. Events are committed when they and all earlier ones
    /// are handled.
    ///
    /// Runs until the connection is closed or a handler fails. Then it completes the handlers that have begun, and
    /// stores the position. The handlers run where this future runs; dropping it drops them.
    ///
    /// ```no_run
    /// # async fn wire(_event: tenure::Event) -> Result<(), std::io::Error> { Ok(()) }
    /// # async fn run(tenure: tenure::Tenure) -> Result<(), Box<dyn std::error::Error>> {
    /// let ports = tenure.changes().table("lport").consumer("wiring").await?;
    /// ports.dispatch(16, wire).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn dispatch<E, H>(
        mut self,
        parallel: usize,
        mut handle: impl FnMut(Event) -> H,
    ) -> Result<(), DispatchError<E>>
    where
        H: Future<Output = Result<(), E>>,
    {
        let (mut queues, mut running) = (KeyedQueues::default(), FuturesUnordered::new());
        let mut end: Option<Result<(), DispatchError<E>>> = None;
        loop {
            while end.is_none()
                && running.len() < parallel.max(1)
                && let Some((number, event)) = queues.begin()
            {
                let work = handle(event);
                running.push(async move { (number, work.await) });
            }
            if running.is_empty()
                && let Some(end) = end
            {
                // The reason of the end is more important than an error about the last position.
                let closed = self.close().await;
                return end.and(closed.map_err(DispatchError::Feed));
            }
            tokio::select! {
                Some((number, done)) = running.next() => match done {
                    Ok(()) => match queues.finish(number) {
                        Some(_) if queues.are_empty() => self.commit(),
                        Some(position) => self.commit_to(position),
                        None => {}
                    },
                    Err(error) => end = end.or(Some(Err(DispatchError::Handler(error)))),
                },
                event = self.next(), if end.is_none() && queues.have_room() => match event {
                    Some(Ok(event)) => queues.add(event),
                    Some(Err(error)) => end = Some(Err(error.into())),
                    None => end = Some(Ok(())),
                },
            }
        }
    }
}
