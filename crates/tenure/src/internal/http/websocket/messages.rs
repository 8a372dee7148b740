//! The messages of a WebSocket.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use tokio_tungstenite::tungstenite::Utf8Bytes;

use crate::internal::http::{HttpAnswer, HttpCall};

/// A message gets no more requests beyond this length. With the longest request it is far below the server's limit.
const REQUESTS_BYTES_MAX: usize = 256 * 1024;

/// What the server sends.
#[derive(Debug)]
pub(super) enum ResponseEvent {
    /// A response. If it is open, parts of its body follow.
    Answer { id: u64, status: u16, answer: HttpAnswer, is_open: bool },
    /// A part of a body.
    Part { id: u64, data: Vec<u8> },
    /// There are no more parts.
    End { id: u64 },
    /// The server closes the connection and has not executed requests after this one.
    Closing { last: u64 },
}

#[derive(Deserialize)]
struct RawResponse<'a> {
    #[serde(default)]
    id: u64,
    status: Option<u16>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    #[serde(borrow, default, deserialize_with = "also_null")]
    body: Option<&'a RawValue>,
    #[serde(borrow)]
    text: Option<Cow<'a, str>>,
    #[serde(default)]
    open: bool,
    #[serde(borrow)]
    data: Option<Cow<'a, str>>,
    #[serde(default)]
    closing: bool,
    #[serde(default)]
    last: u64,
}

fn also_null<'a, D: Deserializer<'a>>(field: D) -> Result<Option<&'a RawValue>, D::Error> {
    Deserialize::deserialize(field).map(Some)
}

/// Reads a message. Unknown fields, from later servers, are ignored.
pub(super) fn read_events(message: &Utf8Bytes) -> Result<Vec<ResponseEvent>, String> {
    let events: Vec<RawResponse<'_>> = serde_json::from_str(message)
        .map_err(|error| format!("the server sent an invalid WebSocket message: {error}"))?;
    Ok(events.into_iter().map(|raw| raw.into_event(message.as_ref())).collect())
}

impl RawResponse<'_> {
    /// A body in JSON is not copied out of its `message`.
    fn into_event(self, message: &Bytes) -> ResponseEvent {
        let id = self.id;
        match (self.status, self.data) {
            _ if self.closing => ResponseEvent::Closing { last: self.last },
            (Some(status), _) => {
                let json = || self.body.map(|json| message.slice_ref(json.get().as_bytes()));
                let body = self
                    .text
                    .map(|text| text.into_owned().into())
                    .or_else(json)
                    .unwrap_or_default();
                let answer = HttpAnswer { headers: self.headers.into_iter().collect(), body };
                ResponseEvent::Answer { id, status, answer, is_open: self.open }
            }
            (None, Some(data)) => ResponseEvent::Part { id, data: data.into_owned().into_bytes() },
            (None, None) => ResponseEvent::End { id },
        }
    }
}

/// A list of requests and cancellations, without its closing bracket.
#[derive(Default)]
pub(super) struct Outgoing(Vec<u8>);

impl Outgoing {
    pub(super) fn is_full(&self) -> bool {
        self.0.len() > REQUESTS_BYTES_MAX
    }

    pub(super) fn request(&mut self, id: u64, call: &HttpCall) {
        self.begin(id);
        // A path is percent-encoded, so it has nothing to escape.
        for text in [r#","method":""#, call.method.as_str(), r#"","path":""#, &call.path, "\""] {
            self.0.extend_from_slice(text.as_bytes());
        }
        if !call.headers.is_empty() {
            self.0.extend_from_slice(br#","headers":"#);
            let fields: BTreeMap<_, _> = call.headers.iter().cloned().collect();
            serde_json::to_writer(&mut self.0, &fields).expect("strings are JSON");
        }
        if let Some(body) = &call.body {
            self.0.extend_from_slice(br#","body":"#);
            self.0.extend_from_slice(body);
        }
        self.0.push(b'}');
    }

    pub(super) fn cancel(&mut self, id: u64) {
        self.begin(id);
        self.0.extend_from_slice(br#","cancel":true}"#);
    }

    pub(super) fn into_text(mut self) -> String {
        self.0.push(b']');
        String::from_utf8(self.0).expect("JSON is UTF-8")
    }

    fn begin(&mut self, id: u64) {
        self.0.push(if self.0.is_empty() { b'[' } else { b',' });
        self.0.extend_from_slice(br#"{"id":"#);
        serde_json::to_writer(&mut self.0, &id).expect("a number is JSON");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_what_the_call_has() {
        let put = HttpCall::put("/v1/tables/t/rows/%22".into()).json_text("{\"a\": 1}");
        let mut message = Outgoing::default();
        message.request(1, &HttpCall::get("/v1"));
        message.request(2, &put.header("If-Match", "\"7\""));
        message.cancel(1);
        let expected = r#"[{"id":1,"method":"GET","path":"/v1"},{"id":2,"method":"PUT","path":"/v1/tables/t/rows/%22","headers":{"If-Match":"\"7\""},"body":{"a": 1}},{"id":1,"cancel":true}]"#;
        assert_eq!(message.into_text(), expected);
    }

    #[test]
    fn events_are_told_apart_by_their_fields() {
        let message = r#"[{"id":1,"status":200,"headers":{"etag":"\"7\""},"body":{"a":1},"new":0},
            {"id":2,"status":200,"open":true},{"id":2,"data":"x\ny"},{"id":2,"end":true},
            {"id":3,"status":502,"text":"no"},{"closing":true,"last":3}]"#;
        let events = read_events(&message.into()).unwrap();
        let [first, open, part, end, text, closing] = &events[..] else { panic!("{events:?}") };
        let ResponseEvent::Answer { id: 1, status, answer, is_open: false } = first else {
            panic!("{first:?}")
        };
        assert_eq!((*status, &*answer.body), (200, &b"{\"a\":1}"[..]));
        assert_eq!(answer.header("etag"), Some("\"7\""));
        assert!(matches!(open, ResponseEvent::Answer { id: 2, is_open: true, .. }));
        assert!(matches!(part, ResponseEvent::Part { id: 2, data } if data == b"x\ny"));
        assert!(matches!(end, ResponseEvent::End { id: 2 }));
        assert!(matches!(text, ResponseEvent::Answer { answer, .. } if answer.body == "no"));
        assert!(matches!(closing, ResponseEvent::Closing { last: 3 }));
    }
}
