//! Watches: late, interrupted, and in some runs with changes that are never shown.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use tenure_store::{Change, Cursor, Event, Prefix, Topic, WatchError};
use tokio::sync::broadcast::{self, error::RecvError};

use super::{SimStore, faults};

/// The longest time that an interrupted watch shows nothing.
const CUT_OFF_MAX: Duration = Duration::from_secs(20);

struct Watch {
    store: SimStore,
    prefix: Prefix,
    at: Cursor,
}

/// The stream of [`tenure_store::Store::watch`].
pub(super) fn watch(
    store: SimStore,
    prefix: Prefix,
    from: Cursor,
) -> BoxStream<'static, Result<Change, WatchError>> {
    stream::unfold(Some(Watch { store, prefix, at: from }), |state| async {
        let mut watch = state?;
        let shown = watch.next().await;
        let goes_on = shown.is_ok();
        Some((shown, goes_on.then_some(watch)))
    })
    .boxed()
}

impl Watch {
    async fn next(&mut self) -> Result<Change, WatchError> {
        loop {
            let store = self.store.clone();
            // Registered before the table is read, so that no change between the two is missed.
            let news = pin!(store.0.news.notified());
            let table = store.table();
            let from = table.lock().place_of(&self.at).ok_or(WatchError::Resync)?;
            let places = from..store.reportable_places();
            let (next, place) = table.lock().next(&self.prefix, places);
            self.at = table.lock().cursor(place);
            let Some((committed, change)) = next else {
                news.await;
                continue;
            };
            let world = self.store.0.world.clone();
            let faults = self.store.faults();
            let delay = world.with_rng(|rng| faults::shown_after(rng, &faults));
            let delay = u64::try_from(delay.as_micros()).expect("a span of a run");
            world.sleep_until(committed + delay).await;
            self.store.1.deliver().await;
            if world.with_rng(|rng| rng.chance(faults.cut)) {
                world.count("watches cut off");
                world.sleep(world.with_rng(|rng| rng.span(Duration::ZERO, CUT_OFF_MAX))).await;
                if world.with_rng(|rng| rng.chance(500)) {
                    return Err(WatchError::Resync);
                }
            }
            if !world.with_rng(|rng| rng.chance(faults.swallowed)) {
                return Ok(change);
            }
            world.count("changes never shown");
        }
    }
}

/// The stream of [`tenure_store::Store::subscribe`].
pub(super) fn listen(
    messages: broadcast::Receiver<(Topic, Bytes)>,
    topics: Vec<Topic>,
) -> impl Stream<Item = Event> {
    let received = stream::unfold((messages, topics), |(mut messages, topics)| async {
        loop {
            match messages.recv().await {
                Ok((topic, message)) if topics.contains(&topic) => {
                    return Some((Event::Message { topic, message }, (messages, topics)));
                }
                Ok(_) => {}
                Err(RecvError::Lagged(_)) => return Some((Event::Listening, (messages, topics))),
                Err(RecvError::Closed) => return None,
            }
        }
    });
    stream::once(async { Event::Listening }).chain(received)
}
