//! Messages between the Redis ports of all nodes, or of all servers over a database. They can be lost.
//!
//! A message is a JSON string of fields in Base64, with spaces between them. The first field identifies the sender.

use std::hash::{BuildHasher, RandomState};

use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD as BASE64;
use bytes::Bytes;
use tenure_core::{ListenerEvent, Message, MessageData, Topic};
use tenure_service::{INTERNAL_TOPIC_PREFIX, Listener, Messages};

/// Identifies one start of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PeerId(pub(crate) [u8; 8]);

pub(crate) struct PeerSender {
    messages: Messages,
    topic: Topic,
    own: PeerId,
}

pub(crate) struct PeerReceiver {
    listener: Listener,
    own: PeerId,
}

pub(crate) enum PeerEvent {
    Fields(Vec<Bytes>),
    /// Earlier messages may be missing.
    Gap,
}

pub(crate) fn open(messages: &Messages, subject: &str, own: PeerId) -> (PeerSender, PeerReceiver) {
    let topic = Topic::new(format!("{INTERNAL_TOPIC_PREFIX}{subject}")).expect("it is short");
    let listener = messages.listen([topic.clone()]);
    (PeerSender { messages: messages.clone(), topic, own }, PeerReceiver { listener, own })
}

impl PeerId {
    pub(crate) fn random() -> Self {
        PeerId(RandomState::new().hash_one(0).to_be_bytes())
    }
}

impl PeerSender {
    pub(crate) async fn send(&self, fields: &[Bytes]) {
        let Ok(data) = MessageData::new(encode(self.own, fields)) else { return };
        // The backend reports its outages, and receivers cope with a loss.
        let _ = self.messages.publish(Message { topic: self.topic.clone(), data }).await;
    }
}

impl PeerReceiver {
    pub(crate) async fn next(&mut self) -> PeerEvent {
        loop {
            let ListenerEvent::Message(message) = self.listener.next().await else {
                return PeerEvent::Gap;
            };
            match decode(message.data.as_str()) {
                Some((sender, fields)) if sender != self.own => {
                    return PeerEvent::Fields(fields);
                }
                _ => {}
            }
        }
    }
}

fn encode(sender: PeerId, fields: &[Bytes]) -> String {
    let mut text = format!("\"{}", BASE64.encode(sender.0));
    for field in fields {
        text.push(' ');
        BASE64.encode_string(field, &mut text);
    }
    text + "\""
}

fn decode(text: &str) -> Option<(PeerId, Vec<Bytes>)> {
    let mut fields = text.trim_matches('"').split(' ').map(|field| BASE64.decode(field).ok());
    let sender = PeerId(fields.next()??.try_into().ok()?);
    Some((sender, fields.map(|field| field.map(Bytes::from)).collect::<Option<_>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_have_the_encoding_that_other_versions_read() {
        let (sender, fields) = (PeerId([0; 8]), vec![Bytes::from_static(b"\xff \""), Bytes::new()]);
        let text = r#""AAAAAAAAAAA /yAi ""#;
        assert_eq!(encode(sender, &fields), text);
        assert_eq!(decode(text), Some((sender, fields)));
        assert_eq!(["", "{}", r#""AA""#].map(decode), [None, None, None]);
    }
}
