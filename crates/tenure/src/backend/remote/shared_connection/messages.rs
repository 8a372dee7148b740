//! The messages of a shared connection.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write;

use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::super::HttpCall;
use super::Answer;

/// A message gets no more requests beyond this length. With the longest request it is far below the server's limit.
const REQUESTS_BYTES_MAX: usize = 256 * 1024;
/// Bytes of a usual request without its path and body.
const REQUEST_FIELDS_BYTES: usize = 64;

/// What the server sends.
#[derive(Debug)]
pub(super) enum ResponseEvent {
    /// A response. If it is open, parts of its body follow.
    Answer { id: u64, answer: Answer, is_open: bool },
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
    #[serde(borrow)]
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

/// Reads a message. Unknown fields, from later servers, are ignored.
pub(super) fn read_events(message: &str) -> Result<Vec<ResponseEvent>, String> {
    let events: Vec<RawResponse<'_>> = serde_json::from_str(message)
        .map_err(|error| format!("the server sent something else than responses: {error}"))?;
    Ok(events.into_iter().map(ResponseEvent::from).collect())
}

impl From<RawResponse<'_>> for ResponseEvent {
    fn from(raw: RawResponse<'_>) -> Self {
        let id = raw.id;
        if raw.closing {
            return ResponseEvent::Closing { last: raw.last };
        }
        if let Some(status) = raw.status {
            let field = |(name, value): (String, String)| {
                HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok())
            };
            let headers: HeaderMap = raw.headers.into_iter().filter_map(field).collect();
            let text = raw.text.as_deref().or(raw.body.map(RawValue::get)).unwrap_or_default();
            let answer = Answer { status, headers, body: text.into() };
            return ResponseEvent::Answer { id, answer, is_open: raw.open };
        }
        match raw.data {
            Some(data) => ResponseEvent::Part { id, data: data.into_owned().into_bytes() },
            None => ResponseEvent::End { id },
        }
    }
}

/// A message with as many of these parts as fit, at least one. The others are not taken.
pub(super) fn list(parts: impl Iterator<Item = String>) -> String {
    let mut message = String::new();
    for part in parts {
        message.push(if message.is_empty() { '[' } else { ',' });
        message.push_str(&part);
        if message.len() > REQUESTS_BYTES_MAX {
            break;
        }
    }
    message.push(']');
    message
}

/// The text of a request.
pub(super) fn request(id: u64, call: &HttpCall) -> String {
    let body_bytes = call.body.as_ref().map_or(0, Vec::len);
    let mut text = String::with_capacity(REQUEST_FIELDS_BYTES + call.path.len() + body_bytes);
    let path = serde_json::Value::from(call.path.as_str());
    push(&mut text, format_args!(r#"{{"id":{id},"method":"{}","path":{path}"#, call.method));
    if !call.headers.is_empty() {
        let fields = call.headers.iter().map(|(name, value)| (*name, value.as_str()));
        let fields = serde_json::to_string(&fields.collect::<BTreeMap<_, _>>());
        push(&mut text, format_args!(r#","headers":{}"#, fields.expect("texts are JSON")));
    }
    if let Some(body) = &call.body {
        text.push_str(r#","body":"#);
        text.push_str(std::str::from_utf8(body).expect("bodies are JSON"));
    }
    text.push('}');
    text
}

/// The text that cancels a request.
pub(super) fn cancel(id: u64) -> String {
    format!(r#"{{"id":{id},"cancel":true}}"#)
}

fn push(text: &mut String, more: std::fmt::Arguments<'_>) {
    text.write_fmt(more).expect("memory takes every character");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_what_the_call_has() {
        let put = HttpCall::put("/v1/tables/t/rows/%22", Some(b"{\"a\": 1}".to_vec()));
        let put = put.header("If-Match", "\"7\"");
        let texts = [request(1, &HttpCall::get("/v1")), request(2, &put), cancel(1)];
        let expected = r#"[{"id":1,"method":"GET","path":"/v1"},{"id":2,"method":"PUT","path":"/v1/tables/t/rows/%22","headers":{"If-Match":"\"7\""},"body":{"a": 1}},{"id":1,"cancel":true}]"#;
        assert_eq!(list(texts.into_iter()), expected);
    }

    #[test]
    fn large_requests_are_sent_in_several_messages() {
        let mut rows = std::iter::repeat_n("7".repeat(900_000), 40);
        assert_eq!(list(&mut rows).len(), 900_002);
        assert_eq!(rows.count(), 39);
    }

    #[test]
    fn events_are_told_apart_by_their_fields() {
        let message = r#"[{"id":1,"status":200,"headers":{"etag":"\"7\""},"body":{"a":1},"new":0},
            {"id":2,"status":200,"open":true},{"id":2,"data":"x\ny"},{"id":2,"end":true},
            {"id":3,"status":502,"text":"no"},{"closing":true,"last":3}]"#;
        let events = read_events(message).unwrap();
        let [first, open, part, end, text, closing] = &events[..] else { panic!("{events:?}") };
        let ResponseEvent::Answer { id: 1, answer, is_open: false } = first else {
            panic!("{first:?}")
        };
        assert_eq!((answer.status, &*answer.body), (200, &b"{\"a\":1}"[..]));
        assert_eq!(answer.headers["etag"], "\"7\"");
        assert!(matches!(open, ResponseEvent::Answer { id: 2, is_open: true, .. }));
        assert!(matches!(part, ResponseEvent::Part { id: 2, data } if data == b"x\ny"));
        assert!(matches!(end, ResponseEvent::End { id: 2 }));
        assert!(matches!(text, ResponseEvent::Answer { answer, .. } if answer.body == b"no"));
        assert!(matches!(closing, ResponseEvent::Closing { last: 3 }));
    }
}
