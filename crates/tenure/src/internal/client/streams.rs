//! Opens streams, and removes the URL's prefix from their events. A stream that cannot be opened has one failure.

use futures::{StreamExt, TryStreamExt};
use tenure_api::{ChangeEvent, ChangeFilter};
use tenure_core::{ListenerEvent, Message, Topic};

use super::Client;
use crate::internal::call_kind::CallKind;
use crate::internal::{Events, FeedEvent};

impl Client {
    /// The changes after a cursor.
    pub(crate) fn changes(&self, wanted: ChangeFilter, after: String) -> Events<FeedEvent> {
        let events = self.router.stream(CallKind::Repeatable, move |connection| {
            let (wanted, after) = (wanted.clone(), after.clone());
            Box::pin(async move { connection.changes(wanted, after).await })
        });
        let namespace = self.namespace.clone();
        let without_prefix = move |mut event| {
            match &mut event {
                FeedEvent::Change(_, ChangeEvent::Lock { name, under, .. }) => {
                    *name = namespace.short(name.clone());
                    *under = under.take().map(|outer| namespace.short(outer));
                }
                FeedEvent::Change(
                    _,
                    ChangeEvent::Row { table, .. } | ChangeEvent::Resource { resource: table, .. },
                ) => *table = namespace.short_table(table.clone()),
                FeedEvent::Resync(_) | FeedEvent::Position(_) => {}
            }
            event
        };
        self.tracked(events.map_ok(without_prefix).boxed())
    }

    /// The messages of topics, which are given with their prefix.
    pub(crate) fn messages(&self, topics: Vec<Topic>) -> Events<ListenerEvent> {
        let events = self.router.stream(CallKind::Repeatable, move |connection| {
            let topics = topics.clone();
            Box::pin(async move { connection.messages(&topics).await })
        });
        let namespace = self.namespace.clone();
        let without_prefix = move |event| match event {
            ListenerEvent::Listening(topic) => {
                ListenerEvent::Listening(namespace.short_topic(topic))
            }
            ListenerEvent::Message(Message { topic, data }) => {
                ListenerEvent::Message(Message { topic: namespace.short_topic(topic), data })
            }
            ListenerEvent::Recovered(topics) => {
                let topics = topics.into_iter().map(|topic| namespace.short_topic(topic));
                ListenerEvent::Recovered(topics.collect())
            }
        };
        self.tracked(events.map_ok(without_prefix).boxed())
    }

    /// The bytes of a backup, which ends with a failure if some are missing. Names in it have their prefix.
    pub(crate) fn backup(&self) -> Events<Vec<u8>> {
        self.router.stream(CallKind::AtMostOnce, |connection| {
            Box::pin(async move { connection.backup().await })
        })
    }

    /// Records the failures of a stream as outages.
    fn tracked<T: 'static>(&self, events: Events<T>) -> Events<T> {
        let Some(reachability) = self.options.reachability.clone() else { return events };
        events.inspect(move |event| reachability.note(event.as_ref().err())).boxed()
    }
}
