//! The changes feed and the messages of a log or a database in this process.

use std::collections::VecDeque;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tenure_api::ChangeFilter;
use tenure_core::{Change, ListenerEvent, SessionId, Topic};
use tenure_service::{Cursor, Event, SessionEvent, Subscription};

use super::Embedded;
use crate::error::Refusal;
use crate::internal::{Events, Failure, FeedEvent};

impl Embedded {
    /// The events of a session from now on.
    pub(crate) fn session_events(&self, id: SessionId) -> BoxStream<'static, SessionEvent> {
        let backend = self.service.backend().clone();
        changes(backend.session_changes(id.into(), backend.cursor()))
            .filter_map(move |change| {
                let backend = backend.clone();
                async move { backend.session_event(id, &change).await }
            })
            .boxed()
    }

    /// The wanted changes after a cursor.
    pub(crate) fn changes(
        &self,
        wanted: ChangeFilter,
        after: &str,
    ) -> Result<Events<FeedEvent>, Failure> {
        let backend = self.service.backend();
        let refused = |why: String| Failure::Refused(Refusal::field("after", why));
        let after = backend.read_cursor(after).map_err(|error| refused(error.to_string()))?;
        let events = stream::unfold(backend.changes(Some(after)), move |mut subscription| {
            let wanted = wanted.clone();
            async move {
                let events = match subscription.next().await {
                    Event::Changes(changes) => wanted_events(&wanted, changes),
                    Event::Resync(cursor) => vec![FeedEvent::Resync(cursor.to_string())],
                    Event::Slow | Event::Stopping => return None,
                };
                Some((stream::iter(events.into_iter().map(Ok)), subscription))
            }
        });
        Ok(events.flatten().boxed())
    }

    /// The messages of topics, until the stream is dropped.
    pub(crate) fn messages(&self, topics: &[Topic]) -> Events<ListenerEvent> {
        let listener = self.topics().listen(topics.iter().cloned());
        stream::unfold(listener, |mut listener| async {
            let heard = listener.next().await;
            Some((Ok(heard), listener))
        })
        .boxed()
    }
}

/// The events for a reader. If it does not want the last change, it gets the cursor after it all the same.
fn wanted_events(wanted: &ChangeFilter, changes: Vec<(Cursor, Change)>) -> Vec<FeedEvent> {
    let last = changes.len().saturating_sub(1);
    let events = changes.into_iter().enumerate().filter_map(|(at, (cursor, change))| match wanted
        .event(&change)
    {
        Some(event) => Some(FeedEvent::Change(cursor.to_string(), event)),
        None if at == last => Some(FeedEvent::Position(cursor.to_string())),
        None => None,
    });
    events.collect()
}

/// The changes of a subscription one by one. Missing changes of a session are reported by its next keep-alive.
fn changes(subscription: Subscription) -> impl futures::Stream<Item = Change> {
    let waiting: VecDeque<(Cursor, Change)> = VecDeque::new();
    stream::unfold((subscription, waiting), |(mut subscription, mut waiting)| async move {
        loop {
            if let Some((_, change)) = waiting.pop_front() {
                return Some((change, (subscription, waiting)));
            }
            match subscription.next().await {
                Event::Changes(changes) => waiting.extend(changes),
                Event::Resync(_) => {}
                Event::Slow | Event::Stopping => return None,
            }
        }
    })
}
