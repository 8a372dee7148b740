//! Messages: published to a topic, and delivered to its current listeners.

use std::fmt;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use tenure_core::{Message, Topic};
use typed_builder::TypedBuilder;
use utoipa::{IntoParams, ToSchema};

use crate::code::names;
use crate::json::Json;
use crate::wire;

/// The response to `POST /v1/topics/{topic}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Published {
    /// The number of listeners that got the message; null: it is not known.
    pub receivers: Option<usize>,
}

/// `GET /v1/messages`.
#[derive(Clone, Debug, Default, PartialEq, Eq, IntoParams)]
#[into_params(parameter_in = Query)]
#[non_exhaustive]
pub struct MessagesQuery {
    /// A topic to listen to. The parameter may be repeated.
    #[param(value_type = Vec<String>)]
    pub topic: Vec<Topic>,
}

/// Not derived, because no other parameter may be repeated.
impl<'de> Deserialize<'de> for MessagesQuery {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(Topics)
    }
}

#[derive(Deserialize)]
#[serde(field_identifier, rename_all = "snake_case")]
enum Parameter {
    Topic,
}

#[derive(Deserialize)]
struct OneTopic(#[serde(with = "wire::text")] Topic);

struct Topics;

impl<'de> Visitor<'de> for Topics {
    type Value = MessagesQuery;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("topics")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut parameters: A) -> Result<MessagesQuery, A::Error> {
        let mut query = MessagesQuery::default();
        while let Some(Parameter::Topic) = parameters.next_key()? {
            let OneTopic(topic) = parameters.next_value()?;
            query.topic.push(topic);
        }
        Ok(query)
    }
}

/// `event: message` and `event: subscribe`, in the format of Redis clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct MessageEvent {
    /// The kind of event.
    #[serde(rename = "type")]
    pub kind: MessageKind,
    /// The topic.
    #[schema(value_type = String)]
    pub channel: Topic,
    /// The message; for `subscribe` the number of topics of this stream so far.
    #[serde(deserialize_with = "Json::as_written")]
    #[schema(value_type = serde_json::Value)]
    pub data: Json,
    /// Always null: there are no patterns.
    pub pattern: Option<String>,
}

names! {
    /// The kinds of events of a listener.
    MessageKind {
        /// The delivery of the topic's messages begins.
        Subscribe = "subscribe",
        /// A message.
        Message = "message",
    }
}

impl MessageEvent {
    /// The event for a topic, the `count`th of its stream.
    pub fn subscribe(topic: Topic, count: usize) -> Self {
        let data = serde_json::Value::from(count).into();
        MessageEvent { kind: MessageKind::Subscribe, channel: topic, data, pattern: None }
    }
}

impl From<Message> for MessageEvent {
    fn from(message: Message) -> Self {
        let data = Json::of_text(message.data.as_str());
        MessageEvent { kind: MessageKind::Message, channel: message.topic, data, pattern: None }
    }
}

/// `event: recovered`: messages of these topics may be missing before this event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct RecoveredEvent {
    /// The topics.
    #[serde(with = "wire::text_list")]
    #[schema(value_type = Vec<String>)]
    pub channels: Vec<Topic>,
}

#[cfg(test)]
mod tests {
    use tenure_core::MessageData;

    use super::*;

    #[test]
    fn a_message_event_has_the_fields_of_redis_clients_and_the_exact_data() {
        let topic = Topic::new("my-first-channel").expect("it is a topic");
        let data =
            MessageData::new(r#"{"b":12345678901234567890123,"a":1.10}"#).expect("it is short");
        let event = MessageEvent::from(Message { topic: topic.clone(), data });
        let json = serde_json::to_string(&event).expect("it is JSON");
        let expected = r#"{"type":"message","channel":"my-first-channel","data":{"b":12345678901234567890123,"a":1.10},"pattern":null}"#;
        assert_eq!(json, expected);
        assert_eq!(serde_json::from_str::<MessageEvent>(&json).expect("it is one"), event);
        let subscribe =
            serde_json::to_value(MessageEvent::subscribe(topic, 2)).expect("it is JSON");
        let expected = serde_json::json!({
            "type": "subscribe", "channel": "my-first-channel", "data": 2, "pattern": null
        });
        assert_eq!(subscribe, expected);
    }
}
