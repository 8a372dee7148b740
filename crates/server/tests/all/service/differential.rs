//! The server's own loop for HTTP/1.1 responds to the same bytes as hyper does.

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::exchange;
use crate::fixture::{KEY, Server, soon};
use crate::fuzz::Fuzzer;

/// The own loop leaves a connection to hyper at this request.
const TO_HYPER: &[u8] =
    b"GET /v1 HTTP/1.1\r\nhost: t\r\nconnection: keep-alive, te\r\nauthorization: Bearer ";
/// Follows each input, to show whether the connection goes on, and to end it.
const LAST: &[u8] = b"GET /healthz HTTP/1.1\r\nhost: t\r\nconnection: close\r\n\r\n";
/// Requests that change nothing, with their bodies. Their responses contain no time.
const REQUESTS: [(&str, &str, &str); 6] = [
    ("GET", "/healthz", ""),
    ("GET", "/v1/locks/a%2Fb", ""),
    ("GET", "/v1/tables/t/rows/k?x=1", ""),
    ("POST", "/v1/locks/a/release", r#"{"lease":"short"}"#),
    ("PUT", "/v1/tables/t/rows/k", "[1]"),
    ("DELETE", "/v1/sessions/1", ""),
];
const FIELDS: [&str; 8] = [
    "content-type: application/json",
    "Content-Type: application/x-www-form-urlencoded",
    "accept: text/plain",
    "If-Match: \"1\"",
    "connection: Keep-Alive",
    "content-length-hint: 9",
    "origin: http://page",
    "host: again",
];

fn random_request(fuzzer: &mut Fuzzer) -> Vec<u8> {
    let (method, target, body) = fuzzer.pick(&REQUESTS);
    let mut part = |text: &str| match fuzzer.pick(&[true, false, false, false]) {
        true => fuzzer.mutate(text.as_bytes()),
        false => text.into(),
    };
    let (target, host, body) = (part(target), part("host: t"), part(body));
    let field = fuzzer.pick(&FIELDS);
    let field = fuzzer.mutate(field.as_bytes());
    // The key and the length come first and stay valid: failed logins are limited, and a missing body is awaited.
    let zeros = fuzzer.pick(&["", "", "0", " "]);
    let fixed = format!(
        " HTTP/1.1\r\nauthorization: Bearer {KEY}\r\ncontent-length: {zeros}{}\r\n",
        body.len()
    );
    let parts: [&[u8]; 10] = [
        method.as_bytes(),
        b" ",
        &target,
        fixed.as_bytes(),
        &host,
        b"\r\n",
        &field,
        b"\r\n\r\n",
        &body,
        LAST,
    ];
    parts.concat()
}

/// The lines of all responses, without dates. The order of the fields may differ, so they are sorted.
async fn responses(server: &Server, first: Option<&[u8]>, request: &[u8]) -> Vec<String> {
    let (mut stream, mut received) = (server.connect().await, Vec::new());
    if let Some(first) = first {
        assert!(exchange(&mut stream, first).await.starts_with("HTTP/1.1 200"));
    }
    stream.write_all(request).await.unwrap();
    // A server that closes with unread bytes resets the connection, after its response.
    let _ = soon(stream.read_to_end(&mut received)).await;
    let text = String::from_utf8_lossy(&received).replace("HTTP/1.", "\nHTTP/1.");
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    lines.retain(|line| !line.starts_with("date: "));
    lines.sort();
    lines
}

#[tokio::test]
async fn fuzzed_requests_get_the_same_responses_as_from_hyper() {
    let server = Server::memory().await;
    let to_hyper = [TO_HYPER, KEY.as_bytes(), b"\r\n\r\n"].concat();
    for (mut fuzzer, _seed) in Fuzzer::all() {
        let request = random_request(&mut fuzzer);
        let own = responses(&server, None, &request).await;
        let of_hyper = responses(&server, Some(&to_hyper), &request).await;
        assert_eq!(own, of_hyper, "{}", request.escape_ascii());
    }
}
