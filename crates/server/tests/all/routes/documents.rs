//! Each route that takes a user's JSON returns the document unchanged, or refuses it.

use axum::body::{Body, BodyDataStream};
use futures::StreamExt;
use http::{Method, header};
use serde_json::{Value, json};

use super::tables::over_a_database;
use super::{Api, KEY, Reply, request};
use crate::fuzz::Fuzzer;

everywhere! {
    layers_inside_strings_are_refused
    fuzzed_documents_are_returned_unchanged_or_refused
}

const NAMES: [&str; 5] = [
    "b",
    "a",
    "$serde_json::private::RawValue",
    r"\u0024serde_json::private::RawValue",
    "$serde_json::private::Number",
];
const LEAVES: [&str; 8] = [
    "1.10",
    "-0",
    "123456789012345678901234567890",
    "1e999",
    r#""\ud800""#,
    r#""é\n""#,
    "true",
    "{ }",
];
/// Makes the suite's number of documents, each of which takes a dozen requests.
const SEEDS_PER_DOCUMENT: usize = 10;

/// A client of all routes that take a document.
struct Sender {
    api: Api,
    session: String,
    messages: BodyDataStream,
    sent: usize,
}

impl Sender {
    async fn new(api: Api) -> Self {
        let opened = api.post("/v1/sessions", json!({"ttl": "1d"})).await;
        let session = opened.json["session"].as_str().unwrap().to_owned();
        let listen = request(Method::GET, "/v1/messages?topic=t", KEY).body(Body::empty());
        let messages = api.call(listen.unwrap()).await.into_body().into_data_stream();
        Sender { api, session, messages, sent: 0 }
    }

    /// The number of responses that have returned the document.
    async fn send(&mut self, document: &[u8]) -> usize {
        self.sent += 1;
        let mut returned = self.as_row(document).await;
        returned.extend(self.as_message(document).await);
        for step in ["begin", "commit", "fail"] {
            returned.extend(self.as_resource(step, document).await);
        }
        let text = String::from_utf8_lossy(document.trim_ascii());
        // A line of an event cannot have a line break.
        let without_blanks = |text: &str| String::from_iter(text.split_ascii_whitespace());
        for response in &returned {
            let is_unchanged = without_blanks(response).contains(&without_blanks(&text));
            assert!(is_unchanged, "{text}\n{response}");
        }
        returned.len()
    }

    /// `None` if it is refused.
    async fn call(&self, method: Method, path: &str, body: &[u8]) -> Option<Reply> {
        let request = request(method, path, KEY).header(header::CONTENT_TYPE, "application/json");
        let request = request.header("Tenure-Session", &self.session).header("If-None-Match", "*");
        let reply = self.api.send(request.body(Body::from(body.to_vec())).unwrap()).await;
        assert!(reply.status < 300 || [400, 413].contains(&reply.status), "{path}: {}", reply.text);
        (reply.status < 400).then_some(reply)
    }

    /// The row, and the list that has it.
    async fn as_row(&self, document: &[u8]) -> Vec<String> {
        let rows = format!("/v1/tables/t{}/rows", self.sent);
        let row = format!("{rows}/k");
        match self.call(Method::PUT, &row, document).await {
            Some(_) => vec![self.api.get(&row).await.text, self.api.get(&rows).await.text],
            None => Vec::new(),
        }
    }

    async fn as_message(&mut self, document: &[u8]) -> Option<String> {
        self.call(Method::POST, "/v1/topics/t", document).await?;
        loop {
            let mut event = Vec::new();
            while !event.ends_with(b"\n\n") {
                event.extend(self.messages.next().await.unwrap().unwrap());
            }
            if event.starts_with(b"event: message") {
                return Some(String::from_utf8_lossy(&event).replace("\ndata: ", ""));
            }
        }
    }

    /// Creates a resource, with the document in one step.
    async fn as_resource(&self, step: &str, document: &[u8]) -> Option<String> {
        let path = format!("/v1/resources/r/{step}-{}", self.sent);
        let post = async |step, fields: Value, value: &[u8]| {
            let fields = fields.to_string();
            let body =
                [fields.trim_end_matches('}').as_bytes(), b",\"value\":", value, b"}"].concat();
            self.call(Method::POST, &format!("{path}/{step}"), &body).await
        };
        let first = if step == "begin" { document } else { b"0" };
        let token = post("begin", json!({"op": "create"}), first).await?.json["token"].clone();
        match step {
            "commit" => drop(post(step, json!({"token": token}), document).await?),
            "fail" => drop(post(step, json!({"token": token, "reason": "x"}), document).await?),
            _ => {}
        }
        // Null means that the value stays.
        (document.trim_ascii() != b"null").then_some(self.api.get(&path).await.text)
    }
}

fn in_lists(json: &str, depth: usize) -> String {
    format!("{}{json}{}", "[".repeat(depth), "]".repeat(depth))
}

/// An object whose member has the JSON as a string. With these escapes, repeating it does not double the length.
fn in_string(json: &str, name: &str) -> String {
    format!(r#"{{"{name}":"{}"}}"#, json.replace('\\', r"\u005c").replace('"', r"\u0022"))
}

fn random_document(fuzzer: &mut Fuzzer) -> Vec<u8> {
    let mut json = fuzzer.pick(&LEAVES).to_owned();
    for _ in 0..fuzzer.pick(&[0, 1, 2, 3, 5, 40]) {
        let name = fuzzer.pick(&NAMES);
        json = match fuzzer.pick(&[0, 1, 2, 3]) {
            0 => in_lists(&json, fuzzer.pick(&[1, 1, 30, 120, 2000])),
            1 => in_string(&json, name),
            2 => format!(r#"{{"{name}":{json}}}"#),
            _ => format!("{{\"z\": 1,\n \"{name}\": {json}}}"),
        };
    }
    if fuzzer.pick(&[true, false, false]) { fuzzer.mutate(json.as_bytes()) } else { json.into() }
}

async fn layers_inside_strings_are_refused(api: Api) {
    let mut sender = Sender::new(api).await;
    for (name, accepted) in [(NAMES[0], 6), (NAMES[2], 0), (NAMES[3], 0)] {
        let layer = |json: String, _| in_string(&in_lists(&json, 120), name);
        let document = (0..65).fold("1".to_owned(), layer);
        assert_eq!(sender.send(document.as_bytes()).await, accepted, "{name}");
    }
}

async fn fuzzed_documents_are_returned_unchanged_or_refused(api: Api) {
    let mut sender = Sender::new(api).await;
    for (mut fuzzer, _seed) in Fuzzer::all().step_by(SEEDS_PER_DOCUMENT) {
        sender.send(&random_document(&mut fuzzer)).await;
    }
}

#[tokio::test]
async fn a_form_gives_a_resource_a_string() {
    let api = Api::start().await;
    let form = format!("op=create&value=%5B1%5D&session={}", api.session().await.1);
    let begin = request(Method::POST, "/v1/resources/r/a/begin", KEY)
        .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    let begun = api.send(begin.body(Body::from(form)).unwrap()).await;
    assert_eq!(begun.json["value"], "[1]", "{}", begun.text);
}
