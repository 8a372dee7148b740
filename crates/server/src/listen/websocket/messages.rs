//! The messages of a WebSocket: lists of requests, and lists of responses.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::marker::PhantomData;

use axum::body::Body;
use bytes::Bytes;
use futures::FutureExt;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri, Version, header};
use http_body_util::BodyExt;
use serde::de::{self, IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use tenure_api::{BadReason, Code};

use super::{OpenBody, Part};
use crate::body::without_byte_order_mark;
use crate::error::{self, Error};
use crate::listen::limits::WEBSOCKET_REQUESTS_MAX;
use crate::listen::limits::{HEAD_BYTES_MAX, HEADERS_MAX};
use crate::routes;

/// The header fields of responses that are left out, because they are about caches and the body of an HTTP response.
const FIELDS_LEFT_OUT: [HeaderName; 4] =
    [header::CACHE_CONTROL, header::CONTENT_LENGTH, header::CONTENT_TYPE, header::VARY];

/// A request as it is in a message.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawRequest<'a> {
    id: u64,
    #[serde(borrow)]
    method: Option<Cow<'a, str>>,
    #[serde(borrow)]
    path: Option<Cow<'a, str>>,
    /// Read only if it is within the limits.
    #[serde(borrow)]
    headers: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "also_null")]
    body: Option<&'a RawValue>,
    cancel: Option<bool>,
}

fn also_null<'a, D: Deserializer<'a>>(field: D) -> Result<Option<&'a RawValue>, D::Error> {
    Deserialize::deserialize(field).map(Some)
}

/// What is read of a request that is wrong.
#[derive(Deserialize)]
struct Numbered {
    id: u64,
}

/// Reads a list, and stops at the first item beyond [`WEBSOCKET_REQUESTS_MAX`].
struct BoundedList<T>(PhantomData<T>);

impl<'a, T: Deserialize<'a>> Visitor<'a> for BoundedList<T> {
    type Value = Vec<T>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut items: A) -> Result<Vec<T>, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            if list.len() == WEBSOCKET_REQUESTS_MAX {
                return Err(de::Error::custom(format_args!(
                    "it has more than {WEBSOCKET_REQUESTS_MAX} requests"
                )));
            }
            list.push(item);
        }
        Ok(list)
    }
}

/// A request with its number.
pub(super) struct NumberedRequest {
    pub(super) id: u64,
    /// `None`: the request with this number is cancelled. An error is the response.
    pub(super) request: Option<Result<Request<Body>, Error>>,
}

/// Reads the requests of a message, each with the key of the connection.
pub(super) fn read_requests(
    message: &Bytes,
    authorization: Option<&HeaderValue>,
) -> Result<Vec<NumberedRequest>, String> {
    let numbered = |raw: RawRequest<'_>| NumberedRequest {
        id: raw.id,
        request: (raw.cancel != Some(true)).then(|| request(&raw, message, authorization)),
    };
    if let Ok(requests) = read_list(message) {
        return Ok(requests.into_iter().map(numbered).collect());
    }
    // One by one, so that a wrong request fails alone.
    let read_one = |json: &[u8]| {
        serde_json::from_slice(json).map(numbered).or_else(|why| {
            let Numbered { id } = serde_json::from_slice(json)?;
            Ok(NumberedRequest { id, request: Some(Err(wrong("request", &why.to_string()))) })
        })
    };
    let requests = split_list(message).and_then(|list| list.into_iter().map(read_one).collect());
    requests.map_err(|error| format!("a message must be a JSON list of requests: {error}"))
}

/// The text of each item. A `RawValue` cannot hold an item with a reserved member, and would fail the whole list.
fn split_list(message: &[u8]) -> serde_json::Result<Vec<&[u8]>> {
    let mut rest = without_byte_order_mark(message);
    let items = read_list::<IgnoredAny>(message)?.into_iter().map(|_| {
        // After the bracket, or a comma.
        let text = &rest.trim_ascii_start()[1..];
        let mut values = serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>();
        values.next().transpose()?;
        let item;
        (item, rest) = text.split_at(values.byte_offset());
        Ok(item)
    });
    items.collect()
}

fn read_list<'a, T: Deserialize<'a>>(message: &'a [u8]) -> serde_json::Result<Vec<T>> {
    let mut json = serde_json::Deserializer::from_slice(without_byte_order_mark(message));
    let list = json.deserialize_seq(BoundedList(PhantomData))?;
    json.end().map(|()| list)
}

fn request(
    raw: &RawRequest<'_>,
    message: &Bytes,
    authorization: Option<&HeaderValue>,
) -> Result<Request<Body>, Error> {
    let path = raw.path.as_deref().ok_or_else(|| Error::missing("path"))?;
    let uri = Uri::try_from(path).ok().filter(|_| path.starts_with('/'));
    let uri =
        uri.ok_or_else(|| wrong("path", "`path` must be the percent-encoded path of a URL"))?;
    let method = Method::from_bytes(raw.method.as_deref().unwrap_or("GET").as_bytes());
    let method =
        method.map_err(|_| wrong("method", "`method` must be an HTTP method, such as POST"))?;
    if uri.path() == routes::BACKUP_PATH {
        let detail = "a backup is not text: request it without the WebSocket";
        return Err(Error::with_detail(Code::NotSupported, detail));
    }
    let json = raw.body.map(RawValue::get);
    let json = json.filter(|json| *json != "null" || routes::takes_any_json(uri.path()));
    let body = json.map_or_else(Body::empty, |json| message.slice_ref(json.as_bytes()).into());
    let mut request = Request::new(body);
    *request.method_mut() = method;
    *request.uri_mut() = uri;
    // As in HTTP/2, a request says nothing about its connection.
    *request.version_mut() = Version::HTTP_2;
    let headers = request.headers_mut();
    if let Some(authorization) = authorization {
        headers.insert(header::AUTHORIZATION, authorization.clone());
    }
    if json.is_some() {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    }
    for (name, value) in raw.headers.map(read_headers).transpose()?.unwrap_or_default() {
        let field =
            HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value.as_bytes()).ok());
        let (name, value) = field.ok_or_else(|| {
            wrong("headers", "`headers` has a name or value that HTTP does not allow")
        })?;
        headers.insert(name, value);
    }
    Ok(request)
}

fn read_headers(json: &RawValue) -> Result<BTreeMap<String, String>, Error> {
    let too_large = || error::head_too_large(HEAD_BYTES_MAX, HEADERS_MAX);
    if json.get().len() > HEAD_BYTES_MAX {
        return Err(too_large());
    }
    let fields: BTreeMap<_, _> = serde_json::from_str(json.get())
        .map_err(|_| wrong("headers", "`headers` must be an object whose values are strings"))?;
    if fields.len() > HEADERS_MAX { Err(too_large()) } else { Ok(fields) }
}

fn wrong(field: &str, detail: &str) -> Error {
    Error::field(field, BadReason::Syntax, detail)
}

/// A message with responses.
#[derive(Default)]
pub(super) struct Responses(String);

impl Responses {
    /// The message that the connection closes, and that requests with higher numbers were not executed.
    pub(super) fn closing(last: Option<u64>) -> String {
        match last {
            Some(last) => format!(r#"[{{"closing":true,"last":{last}}}]"#),
            None => r#"[{"closing":true}]"#.to_owned(),
        }
    }

    /// The length so far.
    pub(super) fn bytes(&self) -> usize {
        self.0.len()
    }

    /// The message.
    pub(super) fn finish(mut self) -> String {
        self.0.push_str(if self.0.is_empty() { "[]" } else { "]" });
        self.0
    }

    /// Adds a part of a response. Returns the body if there is more to come.
    pub(super) fn add(&mut self, id: u64, part: Part) -> Option<OpenBody> {
        self.0.push(if self.0.is_empty() { '[' } else { ',' });
        push(&mut self.0, format_args!(r#"{{"id":{id}"#));
        let rest = match part {
            Part::Response(response) => {
                let (head, body) = response.into_parts();
                self.push_head(head.status.as_u16(), &head.headers);
                self.push_body(&head.headers, body);
                None
            }
            Part::Begin(response, body) => {
                self.push_head(response.status().as_u16(), response.headers());
                self.0.push_str(r#","open":true"#);
                Some(body)
            }
            Part::More(data, body) => {
                self.push_text("data", &data);
                Some(body)
            }
            Part::End => {
                self.0.push_str(r#","end":true"#);
                None
            }
        };
        self.0.push('}');
        rest
    }

    fn push_head(&mut self, status: u16, headers: &HeaderMap) {
        push(&mut self.0, format_args!(r#","status":{status}"#));
        let mut separator = r#","headers":{"#;
        for (name, value) in headers.iter().filter(|(name, _)| !FIELDS_LEFT_OUT.contains(name)) {
            let value = serde_json::Value::from(String::from_utf8_lossy(value.as_bytes()));
            push(&mut self.0, format_args!(r#"{separator}"{name}":{value}"#));
            separator = ",";
        }
        if separator == "," {
            self.0.push('}');
        }
    }

    /// Adds a body of known length, which is there already.
    fn push_body(&mut self, headers: &HeaderMap, body: Body) {
        let collected = body.collect().now_or_never();
        let bytes = collected.and_then(Result::ok).unwrap_or_default().to_bytes();
        let kind = headers.get(header::CONTENT_TYPE).map_or(&b""[..], HeaderValue::as_bytes);
        let is_json = kind.starts_with(b"application/json") || kind.ends_with(b"+json");
        match std::str::from_utf8(&bytes) {
            _ if bytes.is_empty() => {}
            Ok(json) if is_json => {
                self.0.push_str(r#","body":"#);
                self.0.push_str(json.trim_ascii_end());
            }
            _ => self.push_text("text", &bytes),
        }
    }

    fn push_text(&mut self, field: &str, bytes: &[u8]) {
        let text = serde_json::Value::from(String::from_utf8_lossy(bytes));
        push(&mut self.0, format_args!(r#","{field}":{text}"#));
    }
}

fn push(text: &mut String, more: fmt::Arguments<'_>) {
    text.write_fmt(more).expect("memory takes every character");
}

#[cfg(test)]
mod tests {
    use http::Response;

    use super::*;

    fn read(message: &'static str) -> Result<Vec<NumberedRequest>, String> {
        read_requests(&Bytes::from_static(message.as_bytes()), None)
    }

    #[test]
    fn requests_have_the_parts_that_are_given() {
        let message = r#"[{"id":1,"path":"/v1"},
            {"id":2,"method":"PUT","path":"/v1/tables/t/rows/%C3%BC","headers":{"if-match":"*"},"body":{"a": "\n"}},
            {"id":1,"cancel":true}]"#;
        let requests = read(message).unwrap();
        assert_eq!(requests.iter().map(|request| request.id).collect::<Vec<_>>(), [1, 2, 1]);
        let put = requests[1].request.as_ref().unwrap().as_ref().unwrap();
        assert_eq!((put.method(), put.uri().path()), (&Method::PUT, "/v1/tables/t/rows/%C3%BC"));
        assert_eq!(put.headers()["if-match"], "*");
        assert_eq!(put.headers()["content-type"], "application/json");
        assert!(requests[2].request.is_none());
    }

    #[test]
    fn a_wrong_request_is_an_error_of_its_own_and_a_wrong_message_is_one_of_the_connection() {
        let wrong = [
            r#"[{"id":1}]"#,
            r#"[{"id":1,"path":"v1"}]"#,
            r#"[{"id":1,"path":"/a b"}]"#,
            r#"[{"id":1,"path":"/v1","method":"A B"}]"#,
            r#"[{"id":1,"path":"/v1","headers":{"a":"\n"}}]"#,
        ];
        for message in wrong {
            assert!(matches!(read(message).unwrap()[0].request, Some(Err(_))), "{message}");
        }
        for message in ["", "{}", r#"[{"path":"/v1"}]"#, "[1]", "[] []"] {
            assert!(read(message).is_err(), "{message}");
        }
    }

    #[test]
    fn a_body_with_a_reserved_member_fails_alone() {
        let reserved = r#"{"id":1,"path":"/a","body":{"$serde_json::private::RawValue":"1"}}"#;
        let message = Bytes::from(format!(r#" [ {reserved} , {{"id":2,"path":"/a"}} ]"#));
        let requests = read_requests(&message, None).unwrap().into_iter();
        let read = Vec::from_iter(requests.map(|it| (it.id, it.request.unwrap().is_ok())));
        assert_eq!(read, [(1, false), (2, true)]);
    }

    #[test]
    fn a_message_has_several_responses() {
        let response = |status: u16, kind: &'static str, body: &'static str| {
            let mut response = Response::new(Body::from(body));
            *response.status_mut() = status.try_into().unwrap();
            let headers = response.headers_mut();
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
            headers.insert(header::ETAG, HeaderValue::from_static("\"7\""));
            Part::Response(response)
        };
        let mut responses = Responses::default();
        assert!(responses.add(1, response(200, "application/json", "{\"a\": 1}\n")).is_none());
        assert!(responses.add(2, response(404, "text/plain", "no\n")).is_none());
        assert!(responses.add(3, Part::End).is_none());
        let expected = r#"[{"id":1,"status":200,"headers":{"etag":"\"7\""},"body":{"a": 1}},{"id":2,"status":404,"headers":{"etag":"\"7\""},"text":"no\n"},{"id":3,"end":true}]"#;
        assert_eq!(responses.finish(), expected);
    }

    #[test]
    fn fuzzed_messages_are_read_only_if_they_are_json_lists() {
        let valid = br#"[{"id":1,"method":"PUT","path":"/v1/a?b=c","headers":{"if-match":"*"},"body":{"a":[null]}},{"id":2,"cancel":true}]"#;
        for (mut fuzzer, _seed) in crate::fuzz::Fuzzer::all() {
            let message = Bytes::from(fuzzer.mutate(valid));
            // The WebSocket accepts only UTF-8.
            let Ok(text) = std::str::from_utf8(&message) else { continue };
            let Ok(requests) = read_requests(&message, None) else { continue };
            assert_eq!(
                requests.len(),
                serde_json::from_str::<Vec<IgnoredAny>>(text).unwrap().len()
            );
        }
    }
}
