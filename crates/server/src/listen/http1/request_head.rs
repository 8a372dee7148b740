//! Parses the heads of ordinary requests.

use bytes::Bytes;
use http::uri::Uri;
use http::{HeaderName, HeaderValue, Method, Request, Version, header};

/// Header fields of an ordinary request.
const FIELDS_MAX: usize = 32;

/// The head of a request that has a body with a length, or none.
#[derive(Debug)]
pub(super) struct RequestHead {
    pub(super) request: Request<()>,
    /// The length of the head, with the empty line after it.
    pub(super) bytes: usize,
    /// The length of the body after it.
    pub(super) body_bytes: usize,
}

impl RequestHead {
    /// Parses the head at the start of these bytes. `None` if it is not that of an ordinary request, is incomplete, or
    /// is malformed.
    pub(super) fn parse(received: &Bytes) -> Option<Self> {
        let mut fields = [httparse::EMPTY_HEADER; FIELDS_MAX];
        let mut head = httparse::Request::new(&mut fields);
        let httparse::Status::Complete(bytes) = head.parse(received).ok()? else { return None };
        if head.version != Some(1) {
            return None;
        }
        let target = head.path.filter(|target| target.starts_with('/'))?;
        let mut request = Request::new(());
        *request.method_mut() = method(head.method?)?;
        *request.uri_mut() = Uri::from_maybe_shared(received.slice_ref(target.as_bytes())).ok()?;
        *request.version_mut() = Version::HTTP_11;
        let mut length = None;
        let headers = request.headers_mut();
        headers.reserve(head.headers.len());
        for field in head.headers {
            let name = HeaderName::from_bytes(field.name.as_bytes()).ok()?;
            match name {
                header::CONTENT_LENGTH if length.is_none() => {
                    length = Some(body_length(field.value)?);
                }
                // Two lengths, which a proxy may read in another way; a body in chunks; another protocol.
                header::CONTENT_LENGTH
                | header::TRANSFER_ENCODING
                | header::EXPECT
                | header::UPGRADE => return None,
                header::CONNECTION if !field.value.eq_ignore_ascii_case(b"keep-alive") => {
                    return None;
                }
                _ => {}
            }
            let value = HeaderValue::from_maybe_shared(received.slice_ref(field.value)).ok()?;
            headers.append(name, value);
        }
        Some(RequestHead { request, bytes, body_bytes: length.unwrap_or(0) })
    }
}

fn method(name: &str) -> Option<Method> {
    match name {
        "GET" => Some(Method::GET),
        "POST" => Some(Method::POST),
        "PUT" => Some(Method::PUT),
        "DELETE" => Some(Method::DELETE),
        _ => None,
    }
}

fn body_length(digits: &[u8]) -> Option<usize> {
    // `parse` alone would also accept a sign.
    let is_number = digits.iter().all(u8::is_ascii_digit);
    std::str::from_utf8(digits).ok()?.parse().ok().filter(|_| is_number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(head: &str) -> Option<RequestHead> {
        RequestHead::parse(&Bytes::from(head.to_owned()))
    }

    #[test]
    fn ordinary_heads_are_parsed() {
        let text = "POST /v1/locks/a/release?x=1 HTTP/1.1\r\nHost: h\r\ncontent-length: 3\r\nConnection: Keep-Alive\r\n\r\n{}\n";
        let head = parse(text).unwrap();
        assert_eq!((head.bytes, head.body_bytes), (text.len() - 3, 3));
        assert_eq!(head.request.method(), Method::POST);
        assert_eq!(head.request.uri(), "/v1/locks/a/release?x=1");
        assert_eq!(head.request.headers()["host"], "h");
        assert_eq!(parse("GET / HTTP/1.1\r\n\r\n").unwrap().body_bytes, 0);
    }

    #[test]
    fn all_other_heads_are_left_to_hyper() {
        let with = |field: &str| format!("POST / HTTP/1.1\r\nhost: h\r\n{field}\r\n\r\n");
        let others = [
            with("content-length: 1\r\ncontent-length: 1"),
            with("content-length: +1"),
            with("content-length: 1, 1"),
            with("content-length: "),
            with("content-length: 99999999999999999999999"),
            with("content-length: 1\r\ntransfer-encoding: chunked"),
            with("transfer-encoding: chunked"),
            with("expect: 100-continue"),
            with("connection: upgrade\r\nupgrade: websocket"),
            with("connection: close"),
            with("no colon"),
            with(&"a: b\r\n".repeat(FIELDS_MAX)),
            "GET / HTTP/1.0\r\n\r\n".into(),
            "HEAD / HTTP/1.1\r\n\r\n".into(),
            "GET http://h/ HTTP/1.1\r\n\r\n".into(),
            "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".into(),
            "GET / HTTP/1.1\r\nhost: h\r\n".into(),
            "\u{16}\u{3}\u{1}".into(),
        ];
        for head in others {
            assert!(parse(&head).is_none(), "{head:?}");
        }
    }

    #[test]
    fn fuzzed_heads_have_one_plain_length_or_are_left_to_hyper() {
        let valid = b"POST /v1/locks/a?b=c HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\n{}";
        for (mut fuzzer, _seed) in crate::fuzz::Fuzzer::all() {
            let received = Bytes::from(fuzzer.mutate(valid));
            let Some(head) = RequestHead::parse(&received) else { continue };
            assert!(received[..head.bytes].ends_with(b"\n"));
            let lengths = head.request.headers().get_all(header::CONTENT_LENGTH).iter();
            let lengths: Vec<usize> =
                lengths.map(|it| it.to_str().unwrap().parse().unwrap()).collect();
            assert!(lengths == [head.body_bytes] || (lengths.is_empty() && head.body_bytes == 0));
        }
    }
}
