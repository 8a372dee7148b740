//! Request bodies and query strings, read strictly: an error names the wrong field, and nothing is guessed.

mod flat;
mod json_error;

use std::borrow::Cow;
use std::pin::pin;
use std::time::Duration;

use axum::body::Body;
use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use http::{HeaderMap, header};
use http_body_util::BodyExt;
use serde::de::DeserializeOwned;
use tenure_api::{BadReason, Json};
use tenure_core::{BadText, MessageData, RowValue, limits};
use tokio::time::timeout;

use crate::error::{self, Error};

pub(crate) use flat::{decoded, form_decoded};

/// Longest request body in bytes.
pub(crate) const BODY_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Longest time to receive a body.
const BODY_TIME_MAX: Duration = Duration::from_secs(10);
/// Numbers of one body that may be in quotation marks.
const QUOTED_NUMBERS_MAX: usize = 32;
/// Bytes that are parsed again for those numbers, so a long body may have fewer.
const REPARSED_BYTES_MAX: usize = 2 * BODY_BYTES_MAX;
/// The name of the whole body in errors.
const BODY: &str = "body";

/// The format of a body by its content type.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BodyFormat {
    Json,
    Form,
    /// No content type: allowed only for an empty body.
    Unknown,
}

/// Reads a request's body as `T`. An absent body without a content type is an empty object.
pub(crate) async fn read<T: DeserializeOwned>(headers: &HeaderMap, body: Body) -> Result<T, Error> {
    let format = format(headers)?;
    let bytes = collect(headers, body).await?;
    match format {
        BodyFormat::Json if bytes.is_empty() => Err(Error::field(
            BODY,
            BadReason::Missing,
            "the body is empty, but its Content-Type is JSON: send a JSON object",
        )),
        BodyFormat::Json => json(&bytes),
        BodyFormat::Form => form(&bytes),
        BodyFormat::Unknown if bytes.is_empty() => json(b"{}"),
        BodyFormat::Unknown => Err(error::unsupported_media_type()),
    }
}

/// Reads a row's value: any JSON, stored as it was written.
pub(crate) async fn value(headers: &HeaderMap, body: Body) -> Result<RowValue, Error> {
    let text = any_json(headers, body).await?;
    RowValue::new(text).map_err(|why| match why {
        BadText::TooDeep { .. } => Error::field(BODY, BadReason::Range, format!("the value {why}")),
        _ => error::body_too_large(limits::VALUE_BYTES_MAX),
    })
}

/// Reads the data of a message: any JSON, delivered as it was written.
pub(crate) async fn message(headers: &HeaderMap, body: Body) -> Result<MessageData, Error> {
    let text = any_json(headers, body).await?;
    MessageData::new(text).map_err(|_| error::body_too_large(limits::MESSAGE_BYTES_MAX))
}

async fn any_json(headers: &HeaderMap, body: Body) -> Result<String, Error> {
    if format(headers)? != BodyFormat::Json {
        return Err(error::not_json());
    }
    let bytes = collect(headers, body).await?;
    let not_utf8 = |_| Error::field(BODY, BadReason::Encoding, "the body is not UTF-8");
    let text = std::str::from_utf8(&bytes).map_err(not_utf8)?;
    Json::check(text).map_err(|error| json_error::error(&bytes, &error))?;
    Ok(text.to_owned())
}

/// Reads a query string as `T`.
pub(crate) fn query<T: DeserializeOwned>(query: Option<&str>) -> Result<T, Error> {
    flat::read(query.unwrap_or_default()).map_err(Error::from)
}

/// An error for any query string: the route has no parameters.
pub(crate) fn no_query(query: Option<&str>) -> Result<(), Error> {
    let Some(query) = query.filter(|query| !query.is_empty()) else { return Ok(()) };
    let name = query.split(['=', '&']).next().unwrap_or_default();
    let name = decoded(name).unwrap_or_else(|_| name.to_owned());
    Err(Error::field(&name, BadReason::Unknown, format!("this route has no parameter `{name}`")))
}

/// An error for a compressed body.
fn reject_compressed(headers: &HeaderMap) -> Result<(), Error> {
    let mut codings = headers.get_all(header::CONTENT_ENCODING).iter();
    if codings.all(|coding| coding.as_bytes().eq_ignore_ascii_case(b"identity")) {
        return Ok(());
    }
    Err(error::unsupported_media_type())
}

fn format(headers: &HeaderMap) -> Result<BodyFormat, Error> {
    reject_compressed(headers)?;
    let mut values = headers.get_all(header::CONTENT_TYPE).iter();
    let Some(value) = values.next() else { return Ok(BodyFormat::Unknown) };
    if values.next().is_some() {
        return Err(error::unsupported_media_type());
    }
    if value.as_bytes() == b"application/json" {
        return Ok(BodyFormat::Json);
    }
    let text = value.to_str().map_err(|_| error::unsupported_media_type())?.to_ascii_lowercase();
    let (kind, parameters) = text.split_once(';').unwrap_or((&text, ""));
    let parameters = parameters.trim();
    if !parameters.is_empty() && !matches!(parameters, "charset=utf-8" | "charset=\"utf-8\"") {
        return Err(error::unsupported_media_type());
    }
    match kind.trim() {
        "application/json" => Ok(BodyFormat::Json),
        "application/x-www-form-urlencoded" => Ok(BodyFormat::Form),
        _ => Err(error::unsupported_media_type()),
    }
}

async fn collect(headers: &HeaderMap, body: Body) -> Result<Bytes, Error> {
    let announced = headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok());
    let announced = announced.and_then(|length| length.parse::<u64>().ok());
    if announced.is_some_and(|bytes| bytes > BODY_BYTES_MAX as u64) {
        return Err(error::body_too_large(BODY_BYTES_MAX));
    }
    let mut receiving = pin!(frames(body));
    // Most bodies have arrived already, and need no timer.
    let received = match receiving.as_mut().now_or_never() {
        Some(received) => Ok(received),
        None => timeout(BODY_TIME_MAX, receiving).await,
    };
    match received {
        Ok(bytes) => bytes.map(|bytes| bytes.slice_ref(without_byte_order_mark(&bytes))),
        Err(_) => {
            let detail = format!(
                "the body did not arrive within {} s: check its Content-Length, and send the request again",
                BODY_TIME_MAX.as_secs()
            );
            Err(Error::field(BODY, BadReason::Missing, detail))
        }
    }
}

/// The bytes after the byte order mark, which some editors and shells write before UTF-8.
pub(crate) fn without_byte_order_mark(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes)
}

/// All bytes of a body; of the usual one-frame body without a copy.
async fn frames(mut body: Body) -> Result<Bytes, Error> {
    let mut first = Bytes::new();
    let mut all = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let broken = |_| {
            Error::field(
                BODY,
                BadReason::Syntax,
                "the body is incomplete: check its Content-Length, and send the request again",
            )
        };
        let Ok(data) = frame.map_err(broken)?.into_data() else { continue };
        if all.len() + first.len() + data.len() > BODY_BYTES_MAX {
            return Err(error::body_too_large(BODY_BYTES_MAX));
        }
        if first.is_empty() && all.is_empty() {
            first = data;
            continue;
        }
        if all.is_empty() {
            all.extend_from_slice(&std::mem::take(&mut first));
        }
        all.extend_from_slice(&data);
    }
    Ok(if all.is_empty() { first } else { all.freeze() })
}

pub(crate) fn json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    // Derived deserializers would also accept a list of values in the order of the fields.
    if bytes.iter().find(|byte| !byte.is_ascii_whitespace()) == Some(&b'[') {
        return Err(Error::field(
            BODY,
            BadReason::Type,
            "the body must be a JSON object, not a list",
        ));
    }
    let mut bytes = Cow::Borrowed(bytes);
    let mut left = QUOTED_NUMBERS_MAX.min(REPARSED_BYTES_MAX / bytes.len().max(1));
    loop {
        let error = match serde_json::from_slice(&bytes) {
            Ok(read) => return Ok(read),
            Err(error) => error,
        };
        // Shell scripts quote numbers: the quotation marks of the number that failed are removed, and the body is read
        // again.
        match json_error::quoted_number(&bytes, &error).filter(|_| left > 0) {
            Some((open, close)) => {
                let bytes = bytes.to_mut();
                (bytes[open], bytes[close]) = (b' ', b' ');
                left -= 1;
            }
            None => return Err(json_error::error(&bytes, &error)),
        }
    }
}

fn form<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    let not_utf8 = |_| Error::field(BODY, BadReason::Encoding, "the body is not UTF-8");
    let text = std::str::from_utf8(bytes).map_err(not_utf8)?;
    if text.trim_start().starts_with('{') {
        let detail = "this looks like JSON: send `Content-Type: application/json`";
        return Err(Error::field(BODY, BadReason::Syntax, detail));
    }
    flat::read(text).map_err(Error::from)
}

#[cfg(test)]
mod tests;
