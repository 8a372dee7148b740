//! Which requests a response belongs to. On a WebSocket, other requests can pass between a request and its response.

use serde_json::Value;

/// The requests of one connection that have no response yet.
#[derive(Default)]
pub(super) struct OpenRequests(Vec<OpenRequest>);

struct OpenRequest {
    /// Method and path, and in HTTP what follows them.
    text: String,
    /// How its response begins.
    response_start: String,
}

impl OpenRequests {
    /// Adds the requests in bytes from the client.
    pub(super) fn add(&mut self, mut bytes: &[u8]) {
        while let Some((message, rest)) = unmasked_message(bytes) {
            let requests: Vec<Value> = serde_json::from_slice(&message).unwrap_or_default();
            self.0.extend(requests.iter().filter_map(|request| {
                let text = format!("{} {}", request["method"].as_str()?, request["path"].as_str()?);
                let response_start = format!(r#"{{"id":{},"status":"#, request["id"]);
                Some(OpenRequest { text, response_start })
            }));
            bytes = rest;
        }
        if !bytes.is_empty() {
            let text = String::from_utf8_lossy(bytes).into_owned();
            self.0.push(OpenRequest { text, response_start: "HTTP/1.1 ".to_owned() });
        }
    }

    /// Removes and returns the requests whose responses begin in bytes from the server.
    pub(super) fn take_answered(&mut self, bytes: &[u8]) -> Vec<String> {
        let responses = String::from_utf8_lossy(bytes);
        let answered = self.0.extract_if(.., |open| responses.contains(&open.response_start));
        answered.map(|open| open.text).collect()
    }
}

/// The text message of a WebSocket client at the start of these bytes, and the bytes after it.
fn unmasked_message(bytes: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    const TEXT_MESSAGE: u8 = 0x81;
    const MASKED: u8 = 0x80;
    let [TEXT_MESSAGE, length @ MASKED..=u8::MAX, rest @ ..] = bytes else { return None };
    let (length, rest) = match (length - MASKED, rest) {
        (126, [high, low, rest @ ..]) => (usize::from(u16::from_be_bytes([*high, *low])), rest),
        (length, rest) => (usize::from(length), rest),
    };
    let (mask, rest) = rest.split_at_checked(4)?;
    let (payload, after) = rest.split_at_checked(length)?;
    Some((payload.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask).collect(), after))
}

#[test]
fn a_response_belongs_to_its_request_and_not_to_the_latest() {
    let mut open = OpenRequests::default();
    for message in [
        r#"[{"id":1,"method":"POST","path":"/v1/acquire"}]"#,
        r#"[{"id":2,"method":"GET","path":"/v1/changes"}]"#,
    ] {
        let head = [0x81, 0x80 + u8::try_from(message.len()).unwrap(), 0, 0, 0, 0];
        open.add(&[&head, message.as_bytes()].concat());
    }
    assert_eq!(open.take_answered(br#"[{"id":1,"status":200}]"#), ["POST /v1/acquire"]);
    assert_eq!(open.take_answered(br#"[{"id":2,"status":200}]"#), ["GET /v1/changes"]);
}
