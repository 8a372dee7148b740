//! Changes of rows as Dragonflow reads them: a topic, and a dictionary in MessagePack.

use std::borrow::Cow;

use bytes::{BufMut, Bytes, BytesMut};
use tenure_core::{RowAction, RowChange, Topic};

use super::protocol::message;

/// The topic to which every subscriber of Dragonflow listens.
pub(super) const TOPIC_OF_ALL: &str = "D";
/// Bytes of a dictionary besides the texts of a row, at most.
const OVERHEAD_BYTES_MAX: usize = 64;

/// What the subscribers of one topic get about a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RowUpdate<'a> {
    pub(super) topic: &'a str,
    table: &'a str,
    key: &'a str,
    action: &'static str,
    value: Option<&'a str>,
}

/// The updates about a change, of which there is nearly always one. A row that moves to another topic is deleted for the
/// subscribers of the old topic, and created for those of the new one.
pub(super) fn updates(change: &RowChange, has_topics: bool) -> Vec<RowUpdate<'_>> {
    let update = RowUpdate {
        topic: topic_name(&change.topic, has_topics),
        table: change.name.table().as_str(),
        key: change.name.key().as_str(),
        action: match change.action {
            RowAction::Created => "create",
            RowAction::Set => "set",
            RowAction::Deleted => "delete",
        },
        value: change.value.as_ref().map(|value| value.as_str()),
    };
    let before = change.previous.as_ref().map(|row| topic_name(&row.topic, has_topics));
    match before.filter(|before| change.action == RowAction::Set && *before != update.topic) {
        Some(before) => vec![
            RowUpdate { topic: before, action: "delete", value: None, ..update },
            RowUpdate { action: "create", ..update },
        ],
        None => vec![update],
    }
}

fn topic_name(topic: &Option<Topic>, has_topics: bool) -> &str {
    topic.as_ref().filter(|_| has_topics).map_or(TOPIC_OF_ALL, |topic| topic.as_str())
}

impl RowUpdate<'_> {
    pub(super) fn to_message(self) -> Bytes {
        let (value, topic) = (self.value.map(stored_text), Some(self.topic));
        let members =
            [Some(self.table), Some(self.key), Some(self.action), value.as_deref(), topic];
        message(self.topic.as_bytes(), &dictionary(members))
    }
}

/// The value as its writer knows it. Dragonflow stores texts, which are strings in JSON; other values stay JSON.
fn stored_text(json: &str) -> Cow<'_, str> {
    serde_json::from_str(json).map_or(Cow::Borrowed(json), Cow::Owned)
}

/// Tells a subscriber to read everything again, under a topic that it has subscribed to.
pub(super) fn sync(topic: &[u8]) -> Bytes {
    message(topic, &dictionary([None, None, Some("sync"), None, None]))
}

/// The values of `table`, `key`, `action`, `value` and `topic` with their names.
fn dictionary(values: [Option<&str>; 5]) -> BytesMut {
    let text_bytes: usize = values.iter().flatten().map(|text| text.len()).sum();
    let mut packed = BytesMut::with_capacity(text_bytes + OVERHEAD_BYTES_MAX);
    packed.put_u8(0x80 | 5);
    for (name, value) in ["table", "key", "action", "value", "topic"].into_iter().zip(values) {
        put_text(&mut packed, name);
        match value {
            Some(text) => put_text(&mut packed, text),
            None => packed.put_u8(0xc0),
        }
    }
    packed
}

/// Adds a string in a form that all versions of MessagePack read: those from before 2013 do not know the short one for 32 to
/// 255 bytes.
fn put_text(packed: &mut BytesMut, text: &str) {
    match text.len() {
        bytes @ 0..32 => packed.put_u8(0xa0 | bytes as u8),
        bytes @ 32..0x1_0000 => {
            packed.put_u8(0xda);
            packed.put_u16(bytes as u16);
        }
        bytes => {
            packed.put_u8(0xdb);
            packed.put_u32(u32::try_from(bytes).expect("a row has at most 1 MiB"));
        }
    }
    packed.put_slice(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use tenure_core::{PreviousRow, Revision, RowKey, RowName, RowValue, TableName};

    use super::*;

    fn change(action: RowAction, topic: Option<&str>, previous: Option<Option<&str>>) -> RowChange {
        let named = |topic: Option<&str>| topic.map(|topic| Topic::new(topic).unwrap());
        let name = RowName::new(TableName::new("lport").unwrap(), RowKey::new("p1").unwrap());
        RowChange {
            at: None,
            revision: Revision(7),
            name: name.unwrap(),
            action,
            value: (action != RowAction::Deleted).then(|| RowValue::new("{}").unwrap()),
            topic: named(topic),
            session: None,
            previous: previous.map(|before| PreviousRow { value: None, topic: named(before) }),
        }
    }

    fn told(change: &RowChange, has_topics: bool) -> Vec<(&str, &str, Option<&str>)> {
        let updates = updates(change, has_topics).into_iter();
        updates.map(|update| (update.topic, update.action, update.value)).collect()
    }

    #[test]
    fn a_message_is_a_topic_and_a_dictionary() {
        let change = change(RowAction::Created, None, None);
        let expected = b"\x01\x01D\x00\x33\x85\xa5table\xa5lport\xa3key\xa2p1\xa6action\xa6create\xa5value\xa2{}\xa5topic\xa1D";
        assert_eq!(updates(&change, true)[0].to_message(), expected[..]);
    }

    #[test]
    fn a_text_is_sent_as_it_was_stored() {
        let mut change = change(RowAction::Created, None, None);
        change.value = Some(RowValue::new(r#""{\"id\": 1}""#).unwrap());
        let sent = updates(&change, true)[0].to_message();
        assert!(sent.windows(16).any(|part| part == b"\xa5value\xa9{\"id\": 1}"));
    }

    #[test]
    fn long_texts_have_two_or_four_bytes_of_length() {
        for (bytes, head) in [
            (31, &b"\xbf"[..]),
            (32, b"\xda\x00\x20"),
            (65_535, b"\xda\xff\xff"),
            (65_536, b"\xdb\x00\x01\x00\x00"),
        ] {
            let mut packed = BytesMut::new();
            put_text(&mut packed, &"x".repeat(bytes));
            assert!(packed.starts_with(head) && packed.len() == head.len() + bytes, "{bytes}");
        }
    }

    #[test]
    fn a_row_that_changes_its_topic_leaves_the_old_one() {
        let moved = change(RowAction::Set, Some("t-1"), Some(None));
        assert_eq!(told(&moved, true), [("D", "delete", None), ("t-1", "create", Some("{}"))]);
        assert_eq!(told(&moved, false), [("D", "set", Some("{}"))]);
        let stays = change(RowAction::Set, Some("t-1"), Some(Some("t-1")));
        assert_eq!(told(&stays, true), [("t-1", "set", Some("{}"))]);
        let deleted = change(RowAction::Deleted, Some("t-1"), Some(Some("t-1")));
        assert_eq!(told(&deleted, true), [("t-1", "delete", None)]);
    }
}
