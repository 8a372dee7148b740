//! A subscription's own watch of the database.

use std::sync::Arc;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tenure_core::{Change, Event};
use tenure_store::Cursor;
use tokio::sync::mpsc;

use super::buffer::{PAGE_BYTES_MAX, value_bytes};
use crate::context::Context;

/// Writes that were read from the database and that their reader has not taken yet.
const READ_AHEAD_MAX: usize = 16;

pub(super) type EventSender = mpsc::Sender<(Event<Cursor>, Cursor)>;

/// Changes from the database for one subscription.
pub(crate) struct DirectReader {
    /// Each event with the cursor after it. The stream ends only if the coordinator stops.
    pub(crate) events: BoxStream<'static, (Event<Cursor>, Cursor)>,
    /// The cursor after the last event.
    pub(crate) at: Cursor,
}

impl DirectReader {
    /// Returns the events that a task sends, which runs from the first read until the drop. Without a task, a client that stalls
    /// during a request to the database would keep its connection.
    pub(super) fn in_task<F: Future<Output = ()> + Send + 'static>(
        context: &Arc<Context>,
        at: Cursor,
        task: impl FnOnce(EventSender) -> F,
    ) -> Self {
        let (sender, mut receiver) = mpsc::channel(READ_AHEAD_MAX);
        let (context, task) = (context.clone(), task(sender.clone()));
        let until_dropped = async move {
            tokio::select! {
                biased;
                () = sender.closed() => {}
                () = task => {}
            }
        };
        let start = async move {
            context.spawn_until_stopped(until_dropped);
            let events = stream::poll_fn(move |task| receiver.poll_recv(task));
            events.ready_chunks(READ_AHEAD_MAX).flat_map(|ready| stream::iter(into_pages(ready)))
        };
        DirectReader { events: stream::once(start).flatten().boxed(), at }
    }

    pub(super) async fn next(&mut self) -> Event<Cursor> {
        let Some((event, at)) = self.events.next().await else { return Event::Stopping };
        self.at = at;
        event
    }

    /// Cancel-safe: each event that was read has been sent.
    pub(super) async fn forward(&mut self, events: &EventSender) {
        while let Ok(room) = events.reserve().await {
            let event = self.next().await;
            room.send((event, self.at.clone()));
        }
    }
}

/// Joins the changes of consecutive writes. A long poll takes only one event, and could not catch up with one write at a time.
fn into_pages(events: Vec<(Event<Cursor>, Cursor)>) -> Vec<(Event<Cursor>, Cursor)> {
    let has_room = |page: &[(Cursor, Change)]| {
        page.iter().map(|(_, change)| value_bytes(change)).sum::<usize>() < PAGE_BYTES_MAX
    };
    let mut pages = Vec::new();
    for (event, after) in events {
        match (pages.last_mut(), event) {
            (Some((Event::Changes(page), end)), Event::Changes(changes)) if has_room(page) => {
                page.extend(changes);
                *end = after;
            }
            (_, event) => pages.push((event, after)),
        }
    }
    pages
}
