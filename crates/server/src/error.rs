//! Errors that only HTTP has, and errors as parts of HTTP responses.

use http::{HeaderMap, HeaderValue, StatusCode, header};
use tenure_api::Code;
use tenure_core::Unready;
pub(crate) use tenure_service::Error;

/// The route has other methods.
pub(crate) fn method_not_allowed(allow: &str) -> Error {
    Error::with_detail(
        Code::MethodNotAllowed,
        format!("this route does not accept this method: use {allow}"),
    )
}

/// The body is neither JSON nor a form.
pub(crate) fn unsupported_media_type() -> Error {
    let detail = "send `Content-Type: application/json`, or a form for a body without lists";
    Error::with_detail(Code::UnsupportedMediaType, detail)
}

/// The body must be JSON, because it is a value.
pub(crate) fn not_json() -> Error {
    let detail = "the value must be JSON: send `Content-Type: application/json`";
    Error::with_detail(Code::UnsupportedMediaType, detail)
}

/// The body has more than `max` bytes.
pub(crate) fn body_too_large(max: usize) -> Error {
    too_large(
        StatusCode::PAYLOAD_TOO_LARGE,
        max,
        format!("the body is too large: it must have at most {max} bytes"),
    )
}

/// The path and query have more than `max` bytes.
pub(crate) fn uri_too_long(max: usize) -> Error {
    too_large(
        StatusCode::URI_TOO_LONG,
        max,
        format!("the URL is too long: it must have at most {max} bytes"),
    )
}

/// The head of the request is larger than allowed.
pub(crate) fn head_too_large(bytes_max: usize, fields_max: usize) -> Error {
    let detail = format!(
        "the request's headers are too large: they must have at most {bytes_max} bytes and {fields_max} fields"
    );
    too_large(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, bytes_max, detail)
}

fn too_large(status: StatusCode, max: usize, detail: String) -> Error {
    let mut error = Error::with_detail(Code::TooLarge, detail);
    error.status = status.as_u16();
    error.max = Some(max as u64);
    error
}

/// Writes need a condition: without one they could overwrite changes that the client has not seen.
pub(crate) fn condition_required() -> Error {
    let detail = "add a condition: `If-None-Match: *` to create, `If-Match: *` to replace or delete whatever is there, \
                  `If-Match: \"17\"` if it still has that revision";
    Error::with_detail(Code::ConditionRequired, detail)
}

/// The request was not executed because of a limit of the whole server.
pub(crate) fn overloaded(limit: &'static str, max: u64) -> Error {
    let mut error = Error::unavailable(Unready::Overloaded);
    error.detail = Some(format!(
        "the limit {limit} of {max}, or this key's share of it, is reached: try again later"
    ));
    (error.limit, error.max) = (Some(limit.to_owned()), Some(max));
    error
}

/// The status of the response.
pub(crate) fn status(error: &Error) -> StatusCode {
    StatusCode::from_u16(error.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

/// Adds the header fields that belong to the error, except `Allow`.
pub(crate) fn write_headers(error: &Error, headers: &mut HeaderMap) {
    if error.code == Code::Unauthenticated {
        headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    let is_worth_a_retry = matches!(error.code, Code::Unavailable | Code::Limit);
    if let Some(after) = error.retry_after.filter(|_| is_worth_a_retry) {
        let seconds = after.get().as_secs() + u64::from(after.get().subsec_nanos() > 0);
        headers.insert(header::RETRY_AFTER, HeaderValue::from(seconds));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tenure_service::Limited;

    use super::*;

    #[test]
    fn unavailable_and_limit_have_a_time_to_retry() {
        let after = |error: Error| {
            let mut headers = HeaderMap::new();
            write_headers(&error, &mut headers);
            let value = headers.get(header::RETRY_AFTER).and_then(|value| value.to_str().ok());
            value.map(str::to_owned)
        };
        assert_eq!(after(Error::unavailable(Unready::StorageFull)).as_deref(), Some("1"));
        let retry_after = Duration::from_millis(1200);
        let limited = Limited { limit: "requests_per_second", max: 5, retry_after };
        assert_eq!(after(limited.into()).as_deref(), Some("2"));
        assert_eq!(after(Error::new(Code::Held)), None);
    }
}
