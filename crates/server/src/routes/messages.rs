//! Messages: delivered to the clients that listen to a topic when it is published.

use std::sync::Arc;

use axum::response::Response;
use bytes::Bytes;
use futures::{StreamExt, stream};
use serde::Serialize;
use tenure_api::{
    BadReason, EndEvent, EndReason, MessageEvent, MessagesQuery, Problem, Published, RecoveredEvent,
};
use tenure_core::{ListenerEvent, Message, Role, Topic};
use tenure_service::{INTERNAL_TOPIC_PREFIX, Listener};

use super::call::Call;
use super::reply::Format;
use crate::app::App;
use crate::body;
use crate::error::Error;
use crate::identity::Identity;
use crate::metrics::ListenerCount;
use crate::stream::{KEEP_ALIVE, ended, lines, streamed};

/// Delivers a message to the current listeners of the topic, at most once.
#[utoipa::path(
    post, path = "/v1/topics/{topic}", tag = "messages",
    params(("topic" = String, Path, description = "What the message is about")),
    request_body = serde_json::Value, responses((status = 200, body = Published), (status = "default", body = Problem))
)]
pub(super) async fn publish(mut call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Write)?;
    let topic = Topic::new(call.name(0, "topic")?);
    let topic = topic.and_then(|topic| topic.check_new().map(|()| topic));
    let topic = topic.map_err(|why| Error::text("topic", &why))?;
    check_topic(&topic, &caller)?;
    call.no_query()?;
    let data = body::message(&call.parts.headers, std::mem::take(call.body.get_mut())).await?;
    let receivers =
        call.app.messages.publish_as(caller.name.clone(), Message { topic, data }).await?;
    call.app.metrics.published();
    call.ok(&Published::builder().receivers(receivers).build())
}

/// A stream of the messages of some topics; each topic begins with its `subscribe`.
#[utoipa::path(
    get, path = "/v1/messages", tag = "messages", params(MessagesQuery),
    responses(
        (status = 200, description = "A stream of `subscribe`, `message`, `recovered` and `end`", body = MessageEvent,
            content_type = "text/event-stream"),
        (status = "default", body = Problem))
)]
pub(super) async fn listen(call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Read)?;
    let MessagesQuery { topic: topics, .. } = call.query()?;
    if topics.is_empty() {
        return Err(Error::missing("topic"));
    }
    topics.iter().try_for_each(|topic| check_topic(topic, &caller))?;
    if matches!(call.format, Format::Json | Format::Text) {
        let detail = "messages are only sent as a stream, because those between two polls would be lost: \
                      send `Accept: text/event-stream`";
        return Err(Error::field("accept", BadReason::Range, detail));
    }
    call.service().refuse_stream()?;
    let stream = MessageStream {
        listener: call.app.messages.listen(topics),
        counted: call.app.metrics.listener(),
        app: call.app.clone(),
        caller,
        topics: 0,
        is_over: false,
    };
    let chunks = stream::unfold(stream, |mut stream| async move {
        let chunk = stream.next().await?;
        Some((chunk, stream))
    });
    let hello = stream::once(async { Bytes::from_static(b": connected\n\n") });
    Ok(streamed(hello.chain(chunks).map(Ok)))
}

fn check_topic(topic: &Topic, caller: &Identity) -> Result<(), Error> {
    caller.must_cover(topic)?;
    if topic.as_str().starts_with(INTERNAL_TOPIC_PREFIX) {
        let detail =
            format!("`topic` must not begin with `{INTERNAL_TOPIC_PREFIX}`, which is reserved");
        return Err(Error::field("topic", BadReason::Range, detail));
    }
    Ok(())
}

/// An event of the stream. It has no id, because a stream of messages cannot be resumed.
fn event(name: &str, data: &impl Serialize) -> String {
    let data = lines(data).expect("the types of the wire are JSON");
    format!("event: {name}\ndata: {data}\n\n")
}

/// A stream of messages to a client.
struct MessageStream {
    listener: Listener,
    counted: ListenerCount,
    app: App,
    caller: Arc<Identity>,
    /// The number of topics that it listens to by now.
    topics: usize,
    is_over: bool,
}

impl MessageStream {
    /// The next bytes; `None` when the stream is over.
    async fn next(&mut self) -> Option<Bytes> {
        if self.is_over {
            return None;
        }
        let text = tokio::select! {
            biased;
            reason = ended(self.app.clone(), self.caller.clone()) => self.end(reason),
            received = self.listener.next() => self.event(received),
            () = tokio::time::sleep(KEEP_ALIVE) => ": keep-alive\n\n".to_owned(),
        };
        Some(text.into())
    }

    fn event(&mut self, received: ListenerEvent) -> String {
        match received {
            ListenerEvent::Listening(topic) => {
                self.topics += 1;
                event("subscribe", &MessageEvent::subscribe(topic, self.topics))
            }
            ListenerEvent::Message(message) => {
                self.counted.delivered();
                event("message", &MessageEvent::from(message))
            }
            ListenerEvent::Recovered(channels) => {
                event("recovered", &RecoveredEvent::builder().channels(channels).build())
            }
        }
    }

    fn end(&mut self, reason: EndReason) -> String {
        self.is_over = true;
        event("end", &EndEvent::builder().reason(reason).build())
    }
}
