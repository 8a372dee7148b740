//! Reads changes that a server does not keep from the database. Each such reader needs a watch of its own, so they take turns.

use std::sync::Arc;
use std::time::Duration;

use tenure_store::Cursor;
use tokio::sync::Semaphore;

use super::direct_reader::{DirectReader, EventSender};
use crate::context::Context;

/// Watches of the database for such readers at once.
const REPLAYS_MAX: usize = 2;
/// After this time a reader closes its watch, and queues again.
const TURN_MAX: Duration = Duration::from_secs(5);

/// The queue for turns.
#[derive(Clone)]
pub(super) struct Replays(Arc<Semaphore>);

impl Replays {
    pub(super) fn new() -> Self {
        Replays(Arc::new(Semaphore::new(REPLAYS_MAX)))
    }

    /// Reads in turns until the result is dropped.
    pub(super) fn start(
        &self,
        context: &Arc<Context>,
        from: Cursor,
        open: impl Fn(Cursor) -> DirectReader + Send + 'static,
    ) -> DirectReader {
        DirectReader::in_task(context, from.clone(), |events| {
            self.clone().take_turns(context.clone(), from, open, events)
        })
    }

    async fn take_turns(
        self,
        context: Arc<Context>,
        mut from: Cursor,
        open: impl Fn(Cursor) -> DirectReader,
        events: EventSender,
    ) {
        // A reader queues only when it has room for a change.
        while events.reserve().await.is_ok() {
            if self.0.available_permits() == 0 {
                context.reached.count("replays", REPLAYS_MAX);
            }
            let _turn = self.0.acquire().await.expect("it is never closed");
            let mut watch = open(from);
            context.runtime.until(context.now() + TURN_MAX, watch.forward(&events)).await;
            from = watch.at;
        }
    }
}
