//! Encodes the heads of responses, and bodies without a length.

use std::cell::RefCell;
use std::io::Write;
use std::time::{Duration, SystemTime};

use http::response::Parts;
use http::{StatusCode, header};

/// What ends a body in chunks.
pub(super) const LAST_CHUNK: &[u8] = b"0\r\n\r\n";
/// Bytes for a usual response; a longer one needs another allocation.
const USUAL_BYTES: usize = 1024;

thread_local! {
    /// The header `date`, and until when it is right.
    static DATE: RefCell<(SystemTime, String)> = const { RefCell::new((SystemTime::UNIX_EPOCH, String::new())) };
}

/// The head of a response whose body has this length; `None`: a body in chunks.
pub(super) fn encode(head: &Parts, length: Option<u64>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    if head.status == StatusCode::OK {
        bytes.extend_from_slice(b"HTTP/1.1 200 OK\r\n");
    } else {
        push(&mut bytes, format_args!("HTTP/1.1 {}\r\n", head.status));
    }
    for (name, value) in &head.headers {
        for part in [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"] {
            bytes.extend_from_slice(part);
        }
    }
    match length {
        None => bytes.extend_from_slice(b"transfer-encoding: chunked\r\n"),
        // RFC 9110 forbids the length of a body that there cannot be.
        Some(_) if matches!(head.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) => {}
        Some(_) if head.headers.contains_key(header::CONTENT_LENGTH) => {}
        Some(length) => push(&mut bytes, format_args!("content-length: {length}\r\n")),
    }
    push_date(&mut bytes, SystemTime::now());
    bytes.extend_from_slice(b"\r\n");
    bytes
}

/// Adds a part of a body without a length.
pub(super) fn add_chunk(bytes: &mut Vec<u8>, data: &[u8]) {
    // An empty chunk would end the body.
    if !data.is_empty() {
        push(bytes, format_args!("{:x}\r\n", data.len()));
        bytes.extend_from_slice(data);
        bytes.extend_from_slice(b"\r\n");
    }
}

/// Adds the header `date`, which is formatted once a second.
fn push_date(bytes: &mut Vec<u8>, now: SystemTime) {
    DATE.with_borrow_mut(|(begin, text)| {
        // The clock may also have been set back.
        if now.duration_since(*begin).is_ok_and(|age| age < Duration::from_secs(1)) {
            return bytes.extend_from_slice(text.as_bytes());
        }
        let since_epoch = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        *begin = SystemTime::UNIX_EPOCH + Duration::from_secs(since_epoch.as_secs());
        *text = format!("date: {}\r\n", httpdate::fmt_http_date(now));
        bytes.extend_from_slice(text.as_bytes());
    });
}

fn push(bytes: &mut Vec<u8>, text: std::fmt::Arguments<'_>) {
    bytes.write_fmt(text).expect("memory takes every byte");
}

#[cfg(test)]
mod tests {
    use http::{HeaderValue, Response};

    use super::*;

    fn encoded(status: StatusCode, length: Option<u64>) -> String {
        let mut response = Response::new(());
        *response.status_mut() = status;
        response.headers_mut().insert(header::ETAG, HeaderValue::from_static("\"7\""));
        String::from_utf8(encode(&response.into_parts().0, length)).unwrap()
    }

    #[test]
    fn heads_have_a_length_unless_the_body_has_none() {
        let head = encoded(StatusCode::CONFLICT, Some(12));
        assert!(
            head.starts_with(
                "HTTP/1.1 409 Conflict\r\netag: \"7\"\r\ncontent-length: 12\r\ndate: "
            ),
            "{head}"
        );
        assert!(head.ends_with(" GMT\r\n\r\n"), "{head}");
        assert!(encoded(StatusCode::OK, None).contains("\r\ntransfer-encoding: chunked\r\n"));
        assert!(!encoded(StatusCode::NO_CONTENT, Some(0)).contains("content-length"));
    }

    #[test]
    fn the_date_changes_with_the_second_and_when_the_clock_is_set_back() {
        let date = |seconds| {
            let mut bytes = Vec::new();
            push_date(&mut bytes, SystemTime::UNIX_EPOCH + Duration::from_secs_f64(seconds));
            String::from_utf8(bytes).unwrap()
        };
        let expected = |second| format!("date: Sun, 06 Nov 1994 08:49:{second} GMT\r\n");
        for (time, second) in [(777.9, 37), (778.0, 38), (778.9, 38), (779.0, 39), (777.0, 37)] {
            assert_eq!(date(784_111_000.0 + time), expected(second));
        }
    }

    #[test]
    fn an_empty_chunk_is_left_out() {
        let mut bytes = Vec::new();
        add_chunk(&mut bytes, b"");
        add_chunk(&mut bytes, &[b'x'; 17]);
        assert_eq!(bytes, b"11\r\nxxxxxxxxxxxxxxxxx\r\n");
    }
}
