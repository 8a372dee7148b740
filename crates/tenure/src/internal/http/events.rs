//! Reading event streams (`text/event-stream`).

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use tenure_api::{
    ChangeEvent, ChangeFilter, ChangesQuery, MessageEvent, RecoveredEvent, ResourceFilter,
};
use tenure_core::{ListenerEvent, Message, MessageData, Topic};
use tenure_runtime::Runtime;

use super::{HttpCall, HttpConnection, OpenStream, paths};
use crate::internal::url::encode;
use crate::internal::{Events, Failure, FeedEvent};

/// A stream that is silent for this long is dead: the server sends a comment every 15 s.
const SILENCE_MAX: Duration = Duration::from_secs(40);
/// Longest event. A longer one is not from a Tenure server.
const EVENT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// An event of the stream.
#[derive(Debug, Default, PartialEq, Eq)]
struct ServerSentEvent {
    id: Option<String>,
    name: String,
    data: String,
}

/// Reads events from received bytes.
#[derive(Debug, Default)]
struct Parser {
    pending: Vec<u8>,
}

impl Parser {
    /// Adds received bytes.
    fn feed(&mut self, bytes: &[u8]) {
        // Carriage returns are only at the ends of lines.
        self.pending.extend(bytes.iter().filter(|b| **b != b'\r'));
    }

    /// The next complete event, if there is one. A comment counts only if it has a cursor.
    fn next(&mut self) -> Option<ServerSentEvent> {
        loop {
            let end = self.pending.windows(2).position(|two| two == b"\n\n")?;
            let block: Vec<u8> = self.pending.drain(..end + 2).collect();
            let event = parse(&String::from_utf8_lossy(&block));
            if !event.data.is_empty() || event.id.is_some() {
                return Some(event);
            }
        }
    }

    fn is_too_long(&self) -> bool {
        self.pending.len() > EVENT_BYTES_MAX
    }
}

fn parse(block: &str) -> ServerSentEvent {
    let mut event = ServerSentEvent::default();
    for line in block.lines() {
        let (field, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "id" => event.id = Some(value.to_owned()),
            "event" => event.name = value.to_owned(),
            "data" if event.data.is_empty() => event.data = value.to_owned(),
            "data" => {
                event.data.push('\n');
                event.data.push_str(value);
            }
            _ => {}
        }
    }
    event
}

/// An open stream.
struct Reading {
    stream: OpenStream,
    parser: Parser,
    runtime: Arc<dyn Runtime>,
}

impl Reading {
    /// The next event; `None` when the connection is over.
    async fn next(&mut self) -> Result<Option<ServerSentEvent>, Failure> {
        loop {
            if let Some(event) = self.parser.next() {
                return Ok(Some(event));
            }
            match self.runtime.until(self.runtime.now() + SILENCE_MAX, self.stream.next()).await {
                Some(Ok(Some(bytes))) => self.parser.feed(&bytes),
                Some(Ok(None)) => return Ok(None),
                Some(Err(why)) => return Err(Failure::Unknown(why)),
                None => {
                    return Err(Failure::Unknown(
                        "the server has stopped sending on the event stream".into(),
                    ));
                }
            }
            if self.parser.is_too_long() {
                return Err(Failure::NotUnderstood(
                    "the server sent an event that is too long for this client".into(),
                ));
            }
        }
    }
}

impl HttpConnection {
    pub(crate) async fn changes(
        &self,
        wanted: ChangeFilter,
        after: String,
    ) -> Result<Events<FeedEvent>, Failure> {
        let call = HttpCall::get(paths::query("/v1/changes", &query_for(&wanted, Some(after))));
        let has_values = wanted.rows.is_some() || wanted.resources.is_some();
        let filter = move |event| match event {
            FeedEvent::Change(cursor, change) if !wanted.has(&change) => {
                FeedEvent::Position(cursor)
            }
            event => event,
        };
        Ok(self.events(call, has_values, feed_event).await?.map_ok(filter).boxed())
    }

    pub(crate) async fn messages(
        &self,
        topics: &[Topic],
    ) -> Result<Events<ListenerEvent>, Failure> {
        let topics = topics.iter().map(|topic| format!("topic={}", encode(topic.as_str())));
        let call = HttpCall::get(format!("/v1/messages?{}", topics.collect::<Vec<_>>().join("&")));
        self.events(call, false, listener_event).await
    }

    /// The events of a stream as `read` returns them, until it ends. Those that it does not know are ignored.
    async fn events<T: Send + 'static>(
        &self,
        call: HttpCall,
        is_download: bool,
        read: fn(ServerSentEvent) -> Option<T>,
    ) -> Result<Events<T>, Failure> {
        let stream =
            self.open_stream(&call.header("accept", "text/event-stream"), is_download).await?;
        let runtime = self.pools().settings.runtime.clone();
        let reading = Reading { stream, parser: Parser::default(), runtime };
        let events = stream::try_unfold(reading, move |mut reading| async move {
            while let Some(event) = reading.next().await?.filter(|event| event.name != "end") {
                if let Some(event) = read(event) {
                    return Ok(Some((event, reading)));
                }
            }
            Ok(None)
        });
        Ok(events.boxed())
    }
}

/// The query for the wanted changes. It has one prefix for all kinds: if they have different ones, the stream has more
/// changes than wanted.
fn query_for(wanted: &ChangeFilter, after: Option<String>) -> ChangesQuery {
    let ChangeFilter { locks, rows, resources, .. } = wanted;
    let resources_begin = resources.as_ref().map(ResourceFilter::names);
    let kinds = [
        locks.as_ref().map(|_| "lock"),
        rows.as_ref().map(|_| "row"),
        resources.as_ref().map(|_| "resource"),
    ];
    let all = [locks.as_ref(), rows.as_ref().map(|rows| &rows.keys), resources_begin.as_ref()];
    let mut prefixes = all.into_iter().flatten();
    let prefix = prefixes.next().filter(|first| prefixes.all(|prefix| prefix == *first));
    let mut query = ChangesQuery::default();
    query.kind = Some(kinds.into_iter().flatten().collect::<Vec<_>>().join(","));
    query.table = rows.as_ref().and_then(|rows| rows.table.clone());
    query.topic = rows.as_ref().and_then(|rows| rows.topic.clone());
    query.prefix = prefix.filter(|prefix| !prefix.as_str().is_empty()).cloned();
    query.previous = rows.as_ref().filter(|rows| rows.previous).map(|_| true);
    query.after = after;
    query
}

fn feed_event(event: ServerSentEvent) -> Option<FeedEvent> {
    let cursor = event.id?;
    match event.name.as_str() {
        // Unknown kinds of changes, from later servers, are ignored.
        "change" => {
            ChangeEvent::parse(&event.data).ok().map(|change| FeedEvent::Change(cursor, change))
        }
        "resync" => Some(FeedEvent::Resync(cursor)),
        "" => Some(FeedEvent::Position(cursor)),
        _ => None,
    }
}

fn listener_event(event: ServerSentEvent) -> Option<ListenerEvent> {
    match event.name.as_str() {
        "subscribe" => {
            let event: MessageEvent = serde_json::from_str(&event.data).ok()?;
            Some(ListenerEvent::Listening(event.channel))
        }
        "message" => {
            let event: MessageEvent = serde_json::from_str(&event.data).ok()?;
            let data = MessageData::new(event.data.as_str()).ok()?;
            Some(ListenerEvent::Message(Message { topic: event.channel, data }))
        }
        "recovered" => {
            let event: RecoveredEvent = serde_json::from_str(&event.data).ok()?;
            Some(ListenerEvent::Recovered(event.channels))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STREAM: &str = ": hello\n\nid: 1-2\nevent: change\ndata: {\"a\":1}\n\n: keep-alive\nid: 1-3\n\n\
                          event: end\r\ndata: x\r\ndata: y\r\n\r\n";

    #[test]
    fn values_of_a_change_stay_as_they_were_written() {
        // Servers before 0.8.0 accept the reserved member.
        let written =
            r#"{"b":123456789012345678901234567890,"$serde_json::private::RawValue":1.10}"#;
        let data = format!(
            r#"{{"kind":"row","table":"t","key":"k","action":"set","revision":2,"value":{written},"previous":null}}"#
        );
        let event =
            feed_event(ServerSentEvent { id: Some("1-2".into()), name: "change".into(), data });
        let Some(FeedEvent::Change(_, ChangeEvent::Row { value: Some(value), previous, .. })) =
            event
        else {
            panic!("the change is missing")
        };
        assert_eq!((value.as_str(), previous), (written, Some(None)));
    }

    #[test]
    fn events_are_read_from_bytes_in_any_pieces() {
        for piece in 1..STREAM.len() {
            let mut parser = Parser::default();
            let mut seen = Vec::new();
            for bytes in STREAM.as_bytes().chunks(piece) {
                parser.feed(bytes);
                seen.extend(std::iter::from_fn(|| parser.next()));
            }
            let change = ServerSentEvent {
                id: Some("1-2".into()),
                name: "change".into(),
                data: "{\"a\":1}".into(),
            };
            let place = ServerSentEvent { id: Some("1-3".into()), ..ServerSentEvent::default() };
            let end = ServerSentEvent { id: None, name: "end".into(), data: "x\ny".into() };
            assert_eq!(seen, [change, place, end], "pieces of {piece}");
        }
    }

    #[test]
    fn an_unknown_kind_of_change_is_ignored() {
        let event = ServerSentEvent {
            id: Some("1-1".into()),
            name: "change".into(),
            data: r#"{"kind":"new"}"#.into(),
        };
        assert!(feed_event(event).is_none());
    }
}
