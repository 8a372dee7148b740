//! The events of a subscription.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::DeserializeOwned;
use tenure_api::MessageEvent;
use tenure_core::{ListenerEvent, Topic};

use crate::error::Error;

/// The next event of a subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum TopicEvent {
    /// A message.
    Message(Message),
    /// Messages may be missing here: the connection was lost, or this program was too slow.
    Recovered {
        /// The topics of which messages may be missing.
        topics: Vec<Topic>,
    },
}

/// A message.
#[derive(Clone, PartialEq, Eq)]
pub struct Message(pub(super) tenure_core::Message);

impl Message {
    /// Its topic.
    pub fn topic(&self) -> &Topic {
        &self.0.topic
    }

    /// Its JSON.
    pub fn json(&self) -> &str {
        self.0.data.as_str()
    }

    /// Deserializes it.
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, Error> {
        let strange = |why| Error::NotUnderstood {
            why: format!("cannot deserialize a message of {}: {why}", self.topic()),
        };
        serde_json::from_str(self.json()).map_err(strange)
    }
}

impl From<Message> for MessageEvent {
    fn from(message: Message) -> Self {
        message.0.into()
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl TopicEvent {
    /// `None`: the event is not for users.
    pub(super) fn of(heard: ListenerEvent) -> Option<Self> {
        match heard {
            ListenerEvent::Listening(_) => None,
            ListenerEvent::Message(message) => Some(TopicEvent::Message(Message(message))),
            ListenerEvent::Recovered(topics) => Some(TopicEvent::Recovered { topics }),
        }
    }

    /// The part of the event that concerns these topics.
    pub(super) fn about(self, wanted: &BTreeSet<Topic>) -> Option<Self> {
        match self {
            TopicEvent::Message(message) => {
                wanted.contains(message.topic()).then_some(TopicEvent::Message(message))
            }
            TopicEvent::Recovered { mut topics } => {
                topics.retain(|topic| wanted.contains(topic));
                (!topics.is_empty()).then_some(TopicEvent::Recovered { topics })
            }
        }
    }
}
