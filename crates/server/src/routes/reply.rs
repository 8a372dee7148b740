//! Response bodies: JSON, or `name=value` lines for shells.

use axum::body::Body;
use axum::response::Response;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use serde::Serialize;
use serde_json::Value;
use tenure_api::BadReason;

use crate::error::{self, Error};

/// The content type of JSON.
pub(super) const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// Bytes for the body of a usual response; a longer one needs another allocation.
const USUAL_BYTES: usize = 512;
/// How much longer than its JSON a response may be as lines, each of which repeats the whole path of its value.
const TEXT_GROWTH_BYTES_MAX: usize = 16 << 20;

/// The format of the response that the client accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    /// `application/json`.
    Json,
    /// `text/plain`: `name=value` lines.
    Text,
    /// `text/event-stream`.
    Events,
    /// Anything: JSON, or a stream where there is one.
    Any,
}

impl Format {
    /// The first known media type of `Accept`.
    pub(super) fn wanted(headers: &HeaderMap) -> Self {
        let Some(accept) = headers.get(header::ACCEPT) else { return Format::Any };
        if accept.as_bytes() == b"*/*" {
            return Format::Any;
        }
        let accept = accept.to_str().unwrap_or_default();
        let kinds = accept.split(',').map(|kind| kind.split(';').next().unwrap_or_default().trim());
        let mut known = kinds.filter_map(|kind| match kind {
            "application/json" | "application/problem+json" | "application/*" => Some(Format::Json),
            "text/plain" => Some(Format::Text),
            "text/event-stream" => Some(Format::Events),
            _ => None,
        });
        known.next().unwrap_or(Format::Any)
    }
}

/// A response with this status.
pub(super) fn success<T: Serialize>(status: StatusCode, format: Format, body: &T) -> Response {
    let mut json = Vec::with_capacity(USUAL_BYTES);
    if let Err(why) = serde_json::to_writer(&mut json, body) {
        return error(&Error::bug(&why.to_string()), format);
    }
    let mut response = match format {
        Format::Text => match lines(&json) {
            Some(lines) => text(lines),
            None => return error(&too_long_as_text(), format),
        },
        _ => typed(JSON, Body::from(line(json))),
    };
    *response.status_mut() = status;
    response
}

/// An error as a response.
pub(super) fn error(error: &Error, format: Format) -> Response {
    let json = serde_json::to_vec(&**error).unwrap_or_default();
    let mut response = match (format == Format::Text).then(|| lines(&json)).flatten() {
        Some(lines) => text(lines),
        None => typed(HeaderValue::from_static("application/problem+json"), Body::from(line(json))),
    };
    *response.status_mut() = error::status(error);
    error::write_headers(error, response.headers_mut());
    response
}

/// With a line end, so that the next prompt of a shell begins a line.
fn line(mut json: Vec<u8>) -> Vec<u8> {
    json.push(b'\n');
    json
}

/// The methods of a route as a response.
pub(super) fn options(methods: &str) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    response.headers_mut().insert(header::ALLOW, allow(methods));
    response
}

/// The methods of a route as the header `Allow`.
pub(super) fn allow(methods: &str) -> HeaderValue {
    HeaderValue::from_str(methods).expect("names of methods are ASCII")
}

/// A plain text.
pub(super) fn text(text: String) -> Response {
    typed(HeaderValue::from_static("text/plain; charset=utf-8"), Body::from(text))
}

/// A body of some type. Caches must not store responses: they contain leases and names.
pub(super) fn typed(kind: HeaderValue, body: Body) -> Response {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, kind);
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

fn too_long_as_text() -> Error {
    let detail = format!(
        "the request has succeeded, but its response is over {} MiB longer as text than as JSON: \
         send `Accept: application/json`",
        TEXT_GROWTH_BYTES_MAX >> 20
    );
    Error::field("Accept", BadReason::Range, detail)
}

/// `name=value` lines. The name of a nested value is its path, as in `holders.0.note`. `None` if they are too long.
fn lines(json: &[u8]) -> Option<String> {
    let mut lines = Lines { bytes_max: json.len() + TEXT_GROWTH_BYTES_MAX, ..Lines::default() };
    lines.write(&serde_json::from_slice(json).unwrap_or_default())?;
    Some(lines.text)
}

#[derive(Default)]
struct Lines {
    text: String,
    /// The name of the value that is being written.
    path: String,
    bytes_max: usize,
}

impl Lines {
    fn write(&mut self, value: &Value) -> Option<()> {
        match value {
            Value::Null => Some(()),
            Value::Object(members) => {
                members.iter().try_for_each(|(member, value)| self.write_below(member, value))
            }
            Value::Array(items) => {
                let mut items = items.iter().enumerate();
                items.try_for_each(|(index, item)| self.write_below(&index.to_string(), item))
            }
            Value::String(text) => self.write_line(text),
            other => self.write_line(&other.to_string()),
        }
    }

    fn write_below(&mut self, part: &str, value: &Value) -> Option<()> {
        let parent_bytes = self.path.len();
        if parent_bytes > 0 {
            self.path.push('.');
        }
        self.path.extend(without_controls(part));
        self.write(value)?;
        self.path.truncate(parent_bytes);
        Some(())
    }

    fn write_line(&mut self, value: &str) -> Option<()> {
        self.text.extend([self.path.as_str(), "="]);
        self.text.extend(without_controls(value).chain(['\n']));
        (self.text.len() <= self.bytes_max).then_some(())
    }
}

/// An error may repeat a client's text, which must not be able to add a line of its own.
fn without_controls(text: &str) -> impl Iterator<Item = char> {
    text.chars().map(|c| if c.is_control() { ' ' } else { c })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_names_and_values_only() {
        let json = br#"{"acquired":true,"token":4711,"note":"a\nacquired=false","session":null,"holders":[{"owner":"o"}]}"#;
        let expected = "acquired=true\nholders.0.owner=o\nnote=a acquired=false\ntoken=4711\n";
        let text = lines(json).unwrap();
        let mut sorted: Vec<&str> = text.lines().collect();
        sorted.sort_unstable();
        assert_eq!(sorted.join("\n") + "\n", expected);
    }

    #[test]
    fn text_that_repeats_a_long_name_too_often_is_refused() {
        let status = |item: Value, format| {
            let row = Value::from_iter([("k".repeat(10_000), vec![item; 2_000])]);
            success(StatusCode::OK, format, &row).status()
        };
        assert_eq!(status(0.into(), Format::Text), StatusCode::BAD_REQUEST);
        assert_eq!(status(0.into(), Format::Json), StatusCode::OK);
        assert_eq!(status(Value::Null, Format::Text), StatusCode::OK);
    }

    #[test]
    fn the_first_known_media_type_is_chosen() {
        let wanted = |accept: &'static str| {
            Format::wanted(&HeaderMap::from_iter([(
                header::ACCEPT,
                HeaderValue::from_static(accept),
            )]))
        };
        assert_eq!(wanted("text/plain"), Format::Text);
        assert_eq!(wanted("text/html, application/json;q=0.9"), Format::Json);
        assert_eq!(wanted("text/event-stream"), Format::Events);
        assert_eq!(wanted("*/*"), Format::Any);
        assert_eq!(wanted("image/png"), Format::Any);
    }
}
