//! Requests and successful responses, whichever way they are sent.

use std::borrow::Cow;

use bytes::Bytes;
use reqwest::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_core::{Condition, Message, Revision, RowValue, SessionHandle, Topic};

use crate::internal::Failure;
use crate::internal::answer::{Done, RowFound};
use crate::internal::url::encode;

/// Room for the body of a usual request.
const BODY_BYTES: usize = 384;

/// A call as an HTTP request.
pub(crate) struct HttpCall {
    pub(super) method: Method,
    /// Begins with a slash; every segment is encoded.
    pub(super) path: Cow<'static, str>,
    pub(super) headers: Vec<(&'static str, String)>,
    /// JSON.
    pub(super) body: Option<Vec<u8>>,
}

impl HttpCall {
    pub(crate) fn get(path: impl Into<Cow<'static, str>>) -> Self {
        HttpCall { method: Method::GET, path: path.into(), headers: Vec::new(), body: None }
    }

    pub(crate) fn post(path: impl Into<Cow<'static, str>>, body: &impl Serialize) -> Self {
        HttpCall { method: Method::POST, ..HttpCall::get(path) }.json(body)
    }

    pub(crate) fn put(path: String) -> Self {
        HttpCall { method: Method::PUT, ..HttpCall::get(path) }
    }

    pub(crate) fn delete(path: String) -> Self {
        HttpCall { method: Method::DELETE, ..HttpCall::get(path) }
    }

    pub(crate) fn publish(message: &Message) -> Self {
        let path = format!("/v1/topics/{}", encode(message.topic.as_str()));
        HttpCall { method: Method::POST, ..HttpCall::get(path) }.json_text(message.data.as_str())
    }

    pub(crate) fn json(self, body: &impl Serialize) -> Self {
        let mut json = Vec::with_capacity(BODY_BYTES);
        serde_json::to_writer(&mut json, body).expect("the types of the wire are JSON");
        HttpCall { body: Some(json), ..self }
    }

    pub(crate) fn json_text(self, json: &str) -> Self {
        HttpCall { body: Some(json.into()), ..self }
    }

    pub(crate) fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    pub(crate) fn on_condition(self, condition: Condition) -> Self {
        match condition {
            Condition::Absent => self.header("If-None-Match", "*"),
            Condition::Present => self.header("If-Match", "*"),
            Condition::At(revision) => self.header("If-Match", format!("\"{}\"", revision.0)),
        }
    }

    pub(crate) fn in_session(mut self, session: Option<SessionHandle>) -> Self {
        self.headers.extend(session.map(|session| ("Tenure-Session", session.to_string())));
        self
    }

    /// Lets the server respond without the results of slow entries.
    pub(crate) fn independent(self, is_independent: bool) -> Self {
        if is_independent { self.header("Tenure-Independent", "true") } else { self }
    }

    pub(super) fn has_dot_segment(&self) -> bool {
        let path = self.path.split('?').next().unwrap_or_default();
        path.contains('.') && path.split('/').any(|segment| matches!(segment, "." | ".."))
    }
}

/// The response to a successful call.
#[derive(Debug)]
pub(crate) struct HttpAnswer {
    pub(super) headers: Vec<(String, String)>,
    pub(super) body: Bytes,
}

impl HttpAnswer {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(own, _)| own.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }
}

/// An answer that is read from a response. One of another form is not from a Tenure server.
pub(crate) trait FromHttp: Sized {
    fn from_http(answer: &HttpAnswer) -> Result<Self, Failure>;
}

impl<A: DeserializeOwned> FromHttp for A {
    fn from_http(answer: &HttpAnswer) -> Result<A, Failure> {
        // Checked once here, and not for each string.
        let json = std::str::from_utf8(&answer.body).map_err(|why| why.to_string());
        let read = json.and_then(|json| serde_json::from_str(json).map_err(|why| why.to_string()));
        read.map_err(Failure::NotUnderstood)
    }
}

impl FromHttp for Done {
    fn from_http(_: &HttpAnswer) -> Result<Done, Failure> {
        Ok(Done)
    }
}

/// The body is the row's value; everything else is in the headers.
impl FromHttp for RowFound {
    fn from_http(answer: &HttpAnswer) -> Result<RowFound, Failure> {
        let strange =
            |what: &str| Failure::NotUnderstood(format!("the server sent a row without {what}"));
        let revision = answer.header("etag").and_then(|tag| tag.trim_matches('"').parse().ok());
        let text = std::str::from_utf8(&answer.body).ok();
        Ok(RowFound {
            value: text.and_then(|t| RowValue::new(t).ok()).ok_or_else(|| strange("a value"))?,
            revision: revision.map(Revision).ok_or_else(|| strange("a revision"))?,
            topic: answer.header("tenure-topic").and_then(|topic| Topic::new(topic).ok()),
        })
    }
}
