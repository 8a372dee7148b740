//! Translates calls into HTTP requests, and the responses back.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::{Method, Response, StatusCode};
use serde_json::{Value, json};

use super::{HOLD_SECONDS, TABLE, failure};
use crate::history::{
    Answer, Change, DeliveredGrant, Holder, LostGrant, Operation, Span, Subject, Updates,
};

/// Leases and session handles from responses, by what they belong to. They never appear in the history.
#[derive(Debug, Default)]
pub(super) struct Secrets(Mutex<HashMap<String, String>>);

/// An HTTP request.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) headers: Vec<(&'static str, String)>,
    /// Null if there is no body.
    pub(super) body: Value,
}

impl Secrets {
    fn secret(&self, of: &str) -> String {
        self.0.lock().get(of).cloned().unwrap_or_default()
    }

    fn session(&self, session: &Option<String>) -> Option<String> {
        session.as_ref().map(|session| self.secret(session))
    }

    fn keep(&self, of: String, secret: &Value) {
        self.0.lock().insert(of, text(secret));
    }

    /// Returns the HTTP request for a call.
    pub(super) fn request(&self, operation: &Operation) -> Request {
        let post = |path, body| Request { method: Method::POST, path, headers: Vec::new(), body };
        let get = |path, headers| Request { method: Method::GET, path, headers, body: Value::Null };
        match operation {
            Operation::Acquire { lock, session, ttl, .. } => {
                let mut body = acquire_fields(operation);
                body["hold"] = json!(HOLD_SECONDS);
                body["session"] = json!(self.session(session));
                body["ttl"] = json!(session.is_none().then(|| seconds(*ttl)));
                post(format!("/v1/locks/{lock}/acquire"), body)
            }
            Operation::Renew { lock, token } => post(
                format!("/v1/locks/{lock}/renew"),
                json!({"lease": self.secret(&lease(lock, *token))}),
            ),
            Operation::Release { lock, token } => post(
                format!("/v1/locks/{lock}/release"),
                json!({"lease": self.secret(&lease(lock, *token))}),
            ),
            Operation::Cancel { lock, request, session } => post(
                format!("/v1/locks/{lock}/release"),
                json!({"request_id": id(request), "session": self.session(session)}),
            ),
            Operation::Inspect { lock } => get(format!("/v1/locks/{lock}"), Vec::new()),
            Operation::OpenSession { ttl } => {
                post("/v1/sessions".to_owned(), json!({"ttl": seconds(*ttl)}))
            }
            Operation::KeepAlive { session } => post(
                format!("/v1/sessions/{session}/keepalive"),
                json!({"session": self.secret(session)}),
            ),
            Operation::Wait { session, after } => post(
                format!("/v1/sessions/{session}/wait"),
                json!({"session": self.secret(session), "after": after, "hold": HOLD_SECONDS}),
            ),
            Operation::EndSession { session } => post(
                format!("/v1/sessions/{session}/end"),
                json!({"session": self.secret(session)}),
            ),
            Operation::Write { key, request, expects, value } => {
                let condition = match expects {
                    Some(revision) => ("If-Match", format!("\"{revision}\"")),
                    None => ("If-None-Match", "*".to_owned()),
                };
                let headers = vec![condition, ("Idempotency-Key", id(request))];
                let path = format!("/v1/tables/{TABLE}/rows/{key}");
                Request { method: Method::PUT, path, headers, body: json!(value) }
            }
            Operation::Read { key } => get(format!("/v1/tables/{TABLE}/rows/{key}"), Vec::new()),
            Operation::AllocateIds { request, count } => post(
                format!("/v1/tables/{TABLE}/ids"),
                json!({"count": count, "request_id": id(request)}),
            ),
            Operation::ReadChanges { after } => {
                let path = format!("/v1/changes?after={after}&hold={HOLD_SECONDS}");
                get(path, vec![("Accept", "application/json".to_owned())])
            }
        }
    }

    /// Returns the request to a session's `acquire`. The owner of each entry is its request, which `changed` then names.
    pub(super) fn batch_request(&self, session: &str, acquires: &[Operation]) -> Request {
        let entry = |acquire: &Operation| {
            let mut entry = acquire_fields(acquire);
            if let Operation::Acquire { lock, request, .. } = acquire {
                (entry["name"], entry["owner"]) = (json!(lock), json!(request));
            }
            entry
        };
        let requests: Vec<Value> = acquires.iter().map(entry).collect();
        Request {
            method: Method::POST,
            path: format!("/v1/sessions/{session}/acquire"),
            headers: Vec::new(),
            body: json!({"session": self.secret(session), "requests": requests}),
        }
    }

    /// Interprets the response to a call.
    pub(super) async fn understand(&self, operation: &Operation, response: Response) -> Answer {
        let revision = response.headers().get("etag").and_then(|tag| tag.to_str().ok());
        let revision = revision.and_then(|tag| tag.trim_matches('"').parse().ok());
        match read_success(response).await {
            Ok(body) => self.success(operation, &body, revision).unwrap_or_else(|| invalid(&body)),
            Err(answer) => answer,
        }
    }

    /// Interprets the response of a session's `acquire`: an answer for each entry, or one for all.
    pub(super) async fn understand_batch(
        &self,
        acquires: &[Operation],
        response: Response,
    ) -> Result<Vec<Answer>, Answer> {
        let body = read_success(response).await?;
        let results = body["results"].as_array().filter(|results| results.len() == acquires.len());
        let answer = |(acquire, result): (&Operation, &Value)| {
            let status = result["error"]["status"].as_u64();
            match status.and_then(|status| StatusCode::from_u16(status.try_into().ok()?).ok()) {
                Some(status) => problem(status, &result["error"]),
                None => self.success(acquire, &result["grant"], None).unwrap_or(invalid(result)),
            }
        };
        Ok(acquires.iter().zip(results.ok_or_else(|| invalid(&body))?).map(answer).collect())
    }

    fn success(
        &self,
        operation: &Operation,
        body: &Value,
        revision: Option<u64>,
    ) -> Option<Answer> {
        let promised = || {
            let since = body["since_request"].as_f64().unwrap_or(0.0);
            Some(span(body["valid_for"].as_f64()? + 0.99 * since))
        };
        Some(match operation {
            Operation::Acquire { lock, .. } => {
                let token = body["token"].as_u64()?;
                self.keep(lease(lock, token), &body["lease"]);
                Answer::Granted { token, promised: promised()? }
            }
            Operation::Renew { .. } | Operation::KeepAlive { .. } => {
                Answer::Prolonged { promised: promised()? }
            }
            Operation::Release { .. } | Operation::Cancel { .. } => {
                Answer::Done { released: body["released"].as_bool()? }
            }
            Operation::Inspect { .. } => Answer::Holders {
                holders: body["holders"].as_array()?.iter().map(holder).collect::<Option<_>>()?,
            },
            Operation::EndSession { .. } => {
                Answer::Done { released: body["released"].as_u64()? > 0 }
            }
            Operation::OpenSession { .. } => {
                let session = text(&body["id"]);
                self.keep(session.clone(), &body["session"]);
                let cursor = body["cursor"].as_str()?.to_owned();
                Answer::Opened { session, promised: promised()?, cursor }
            }
            Operation::Wait { session, .. } => Answer::Updates(self.updates(session, body)?),
            Operation::Write { .. } => Answer::Written { revision: body["revision"].as_u64()? },
            Operation::Read { .. } => Answer::Found {
                revision: revision?,
                value: serde_json::from_value(body.clone()).ok()?,
            },
            Operation::AllocateIds { .. } => {
                Answer::Allocated { first: body["id"].as_u64()?, count: body["count"].as_u64()? }
            }
            Operation::ReadChanges { .. } => Answer::Changes {
                changes: body["changes"].as_array()?.iter().map(change).collect::<Option<_>>()?,
                cursor: text(&body["cursor"]),
                resync: body["resync"].as_bool()?,
            },
        })
    }

    /// Like the libraries, it finds the waiter of a grant by the request id alone.
    fn updates(&self, session: &str, body: &Value) -> Option<Updates> {
        let delivered = |grant: &Value| {
            let (lock, token) = (grant["name"].as_str()?.to_owned(), grant["token"].as_u64()?);
            self.keep(lease(&lock, token), &grant["lease"]);
            let request = format!("{session}/{}", grant["request_id"].as_str()?);
            Some(DeliveredGrant { lock, request, token })
        };
        let changed = |wait: &Value| wait["owner"].as_str().map(str::to_owned);
        let lost = |grant: &Value| {
            Some(LostGrant { lock: text(&grant["name"]), token: grant["token"].as_u64()? })
        };
        Some(Updates {
            granted: body["granted"].as_array()?.iter().map(delivered).collect::<Option<_>>()?,
            changed: body["changed"].as_array()?.iter().map(changed).collect::<Option<_>>()?,
            lost: body["lost"].as_array()?.iter().map(lost).collect::<Option<_>>()?,
            cursor: body["cursor"].as_str()?.to_owned(),
            resync: body["resync"].as_bool()?,
        })
    }
}

/// The fields of an acquire that both routes have.
fn acquire_fields(acquire: &Operation) -> Value {
    let Operation::Acquire { request, wait, permits, weight, .. } = acquire else {
        panic!("{acquire:?} is no acquire");
    };
    json!({
        "wait": seconds(*wait), "note": request, "request_id": id(request), "permits": permits, "weight": weight,
    })
}

/// The body of a successful response, or else the answer.
async fn read_success(response: Response) -> Result<Value, Answer> {
    let status = response.status();
    match response.json().await {
        Ok(body) if status.is_success() => Ok(body),
        Ok(body) => Err(problem(status, &body)),
        // An incomplete body and an invalid one cause the same error.
        Err(error) if error.is_decode() && status.is_success() => {
            Err(Answer::Unknown { why: format!("no whole answer: {error}") })
        }
        Err(error) => Err(failure(&error)),
    }
}

fn problem(status: StatusCode, body: &Value) -> Answer {
    let (code, reason) = (text(&body["code"]), text(&body["reason"]));
    match status {
        StatusCode::CONFLICT if code == "waiting" => Answer::Waiting,
        StatusCode::GONE => Answer::Lost { code, reason },
        StatusCode::SERVICE_UNAVAILABLE => Answer::Unavailable { reason },
        StatusCode::GATEWAY_TIMEOUT => Answer::Unknown { why: code },
        status if status.is_client_error() => Answer::Refused { code },
        _ => Answer::Invalid { what: format!("{status}: {body}") },
    }
}

fn invalid(body: &Value) -> Answer {
    Answer::Invalid { what: body.to_string() }
}

fn holder(body: &Value) -> Option<Holder> {
    Some(Holder { request: body["note"].as_str()?.to_owned(), token: body["token"].as_u64()? })
}

fn change(body: &Value) -> Option<Change> {
    let subject = match body["kind"].as_str()? {
        "lock" => Subject::Lock {
            name: text(&body["name"]),
            token: body["token"].as_u64(),
            note: body["note"].as_str().map(str::to_owned),
            waited: span(body["waited"].as_f64().unwrap_or(0.0)),
        },
        "row" => Subject::Row {
            key: text(&body["key"]),
            value: serde_json::from_value(body["value"].clone()).ok(),
        },
        _ => return None,
    };
    let (cursor, action) = (text(&body["cursor"]), text(&body["action"]));
    Some(Change { cursor, revision: body["revision"].as_u64()?, action, subject })
}

fn lease(lock: &str, token: u64) -> String {
    format!("{lock}#{token}")
}

/// The request id for the server, which requires at least eight bytes. A request `SESSION/ID` has an id that is unique only
/// in its session.
fn id(request: &str) -> String {
    request.split_once('/').map_or_else(|| format!("request-{request}"), |(_, id)| id.to_owned())
}

pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn seconds(span: Span) -> f64 {
    Duration::from(span).as_secs_f64()
}

fn span(seconds: f64) -> Span {
    Duration::from_secs_f64(seconds.max(0.0)).into()
}
