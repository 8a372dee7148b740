//! Event streams (`text/event-stream`): a reader gets all changes in order, or a `resync` if some are missing.

pub(crate) mod texts;

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, stream};
use http::{HeaderValue, header};
use serde::Serialize;
use tenure_api::{ChangeEvent, EndEvent, EndReason, ResyncEvent};
use tenure_core::{Change, Revision};
use tenure_service::{Cursor, Event, Subscription};
use tokio::time::{Instant, Sleep, sleep};

use crate::app::App;
use crate::error::Error;
use crate::identity::Identity;
use crate::metrics::Subscriber;

/// A comment is sent after this much silence, so that proxies do not close the stream.
pub(crate) const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Makes events of changes for one reader.
pub(crate) trait EventSource: Send + 'static {
    /// Whether its subscription has every change, so that its lag can be measured.
    const HAS_ALL_CHANGES: bool;

    /// Adds the events of a change; `false` ends the stream after them.
    fn add(
        &mut self,
        at: &Cursor,
        change: &Change,
        events: &mut Events,
    ) -> impl Future<Output = bool> + Send;
}

/// Events to be sent to a reader.
pub(crate) struct Events {
    bytes: Vec<u8>,
    app: App,
}

impl Events {
    fn new(app: App) -> Self {
        Events { bytes: Vec::new(), app }
    }

    /// Adds an event; the reader can resume from `at`.
    pub(crate) fn push<T: Serialize>(&mut self, event: &str, at: &Cursor, data: &T) {
        if let Some(data) = lines(data) {
            self.push_lines(event, at, &data);
        }
    }

    /// Adds a change, as the same text that other readers get.
    pub(crate) fn push_change(&mut self, at: &Cursor, revision: Revision, change: ChangeEvent) {
        if let Some(data) = self.app.texts.of(revision, change, lines) {
            self.push_lines("change", at, &data);
        }
    }

    fn push_lines(&mut self, event: &str, at: &Cursor, data: &str) {
        let event = format!("id: {at}\nevent: {event}\ndata: {data}\n\n");
        self.bytes.extend_from_slice(event.as_bytes());
    }

    /// Adds a comment with the reader's position, which advances even if no event is for the reader.
    fn push_comment(&mut self, comment: &str, at: &Cursor) {
        self.bytes.extend_from_slice(format!(": {comment}\nid: {at}\n\n").as_bytes());
    }

    fn take(&mut self) -> Bytes {
        Bytes::from(std::mem::take(&mut self.bytes))
    }
}

/// JSON as the data of an event. Users' values are sent as they were written: a line end in them must not end the event.
pub(crate) fn lines<T: Serialize>(data: &T) -> Option<String> {
    let data = serde_json::to_string(data).ok()?;
    Some(data.replace('\r', " ").replace('\n', "\ndata: "))
}

/// A stream of the events that `source` makes of the changes after `from`, while the caller's key is valid.
pub(crate) fn response<S: EventSource>(
    app: App,
    caller: Arc<Identity>,
    changes: Subscription,
    from: Cursor,
    source: S,
) -> Result<Response, Error> {
    app.service.refuse_stream()?;
    let reader = Reader {
        counted: app.metrics.subscriber(S::HAS_ALL_CHANGES),
        ended: ended(app.clone(), caller).boxed(),
        events: Events::new(app),
        changes,
        source,
        at: from,
        state: StreamState::New,
        silence: Box::pin(sleep(KEEP_ALIVE)),
    };
    let chunks = stream::unfold(reader, |mut reader| async move {
        let chunk = reader.next().await?;
        Some((Ok::<Bytes, std::convert::Infallible>(chunk), reader))
    });
    Ok(streamed(chunks))
}

/// A response that goes on as long as there are events.
pub(crate) fn streamed(
    chunks: impl futures::Stream<Item = Result<Bytes, std::convert::Infallible>> + Send + 'static,
) -> Response {
    let mut response = Response::new(Body::from_stream(chunks));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // nginx and similar proxies buffer streams without this.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

/// Resolves when the server wants a stream to end.
pub(crate) async fn ended(app: App, caller: Arc<Identity>) -> EndReason {
    tokio::select! {
        biased;
        () = app.drain.begun() => EndReason::Draining,
        () = app.service.cut_off() => EndReason::Draining,
        () = app.keys.revoked(&caller) => EndReason::Unauthenticated,
    }
}

/// When a stream that stays silent from now on gets a comment. It is rounded down to a tenth of a second, so that the
/// server wakes up once for many streams.
fn next_keep_alive() -> Instant {
    const TENTH_NANOS: u32 = 100_000_000;
    let wall = UNIX_EPOCH.elapsed().unwrap_or_default();
    Instant::now() + KEEP_ALIVE - Duration::new(0, wall.subsec_nanos() % TENTH_NANOS)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum StreamState {
    New,
    Open,
    Ended,
}

struct Reader<S> {
    /// Checked before every change: a client whose key was revoked gets no more events.
    ended: BoxFuture<'static, EndReason>,
    changes: Subscription,
    source: S,
    at: Cursor,
    state: StreamState,
    events: Events,
    /// Until a comment is due.
    silence: Pin<Box<Sleep>>,
    counted: Subscriber,
}

impl<S: EventSource> Reader<S> {
    /// The next bytes; `None` when the stream is over.
    async fn next(&mut self) -> Option<Bytes> {
        match self.state {
            StreamState::Ended => return None,
            StreamState::New => {
                self.state = StreamState::Open;
                self.events.push_comment("connected", &self.at);
                return Some(self.events.take());
            }
            StreamState::Open => {}
        }
        self.wait().await;
        while self.events.bytes.is_empty() {
            // Kept changes are always ready, and there may be many pages without one for this reader.
            tokio::task::yield_now().await;
            self.wait().await;
        }
        self.silence.as_mut().reset(next_keep_alive());
        Some(self.events.take())
    }

    async fn wait(&mut self) {
        tokio::select! {
            biased;
            reason = &mut self.ended => self.end(reason),
            // Before the changes: there may always be some, none of them for this reader.
            () = &mut self.silence => self.events.push_comment("keep-alive", &self.at),
            event = self.changes.next() => self.add(event).await,
        }
    }

    async fn add(&mut self, event: Event) {
        match event {
            Event::Changes(changes) => {
                if let Some((_, last)) = changes.last() {
                    self.counted.reached(last.revision());
                }
                let began_at_oldest = self.at.is_oldest();
                for (at, change) in changes {
                    self.at = at;
                    if !self.source.add(&self.at, &change, &mut self.events).await {
                        self.state = StreamState::Ended;
                        return;
                    }
                }
                // The oldest change may be a later one when the reader comes back: it gets a fixed position at once.
                if began_at_oldest && self.events.bytes.is_empty() {
                    self.events.push_comment("nothing for you yet", &self.at);
                }
            }
            Event::Resync(at) => {
                self.events.app.metrics.feed_resync();
                let compacted = ResyncEvent::builder().reason("compacted".to_owned()).build();
                self.events.push("resync", &at, &compacted);
                self.at = at;
            }
            Event::Slow => {
                self.events.app.metrics.feed_slow();
                self.end(EndReason::Slow);
            }
            Event::Stopping => self.end(EndReason::Draining),
        }
    }

    fn end(&mut self, reason: EndReason) {
        self.events.push("end", &self.at, &EndEvent::builder().reason(reason).build());
        self.state = StreamState::Ended;
    }
}
