//! Calls and streams as ordinary HTTP requests: a program's first call, and all of them without a shared connection.

use std::time::Duration;

use reqwest::header::{CONTENT_TYPE, LOCATION};
use reqwest::{RequestBuilder, Response};

use super::access::{Clients, ConnectionPool};
use super::{ANSWER_BYTES_MAX, ANSWER_MAX, HttpAnswer, HttpCall, failure, unsent};
use crate::backend::failure::Failure;

/// Sends a call and reads its response, which the server may delay for `hold`.
pub(super) async fn call(
    clients: &Clients,
    pool: ConnectionPool,
    server: &str,
    call: &HttpCall,
    hold: Duration,
) -> Result<HttpAnswer, Failure> {
    let url = format!("{server}{}", call.path);
    let mut request = clients.signed(clients.of(pool).request(call.method.clone(), url));
    request = request.timeout(hold + ANSWER_MAX);
    for (name, value) in &call.headers {
        // As bytes, because the value may be UTF-8.
        request = request.header(*name, value.as_bytes());
    }
    if let Some(body) = &call.body {
        request = request.header(CONTENT_TYPE, "application/json").body(body.clone());
    }
    let response = request.send().await.map_err(|error| unsent::failure(&error, server))?;
    if let Some(failure) = of_another(&response, server) {
        return Err(failure);
    }
    let status = response.status().as_u16();
    let is_success = response.status().is_success();
    let headers = response.headers().clone();
    let retry_after = failure::retry_after(&headers);
    let failure = |body: &[u8]| clients.naming_the_key(failure::failure(status, retry_after, body));
    match read_bounded(response).await {
        Ok(body) if is_success => Ok(HttpAnswer { headers, body }),
        Ok(body) => Err(failure(&body)),
        // The status is enough to know whether the call may have been executed.
        Err(_) if !is_success => Err(failure(b"")),
        Err(why) => Err(Failure::Unknown(why)),
    }
}

/// Sends a request and returns a successful response, whose body is still to be read.
pub(super) async fn opened(
    request: RequestBuilder,
    server: &str,
    within: Duration,
) -> Result<Response, Failure> {
    let response = match tokio::time::timeout(within, request.send()).await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => return Err(unsent::failure(&error, server)),
        Err(_) => return Err(unanswered(within)),
    };
    if let Some(failure) = of_another(&response, server) {
        return Err(failure);
    }
    if response.status().is_success() {
        return Ok(response);
    }
    let status = response.status().as_u16();
    let retry_after = failure::retry_after(response.headers());
    let body = match tokio::time::timeout(ANSWER_MAX, read_bounded(response)).await {
        Ok(Ok(body)) => body,
        Ok(Err(_)) | Err(_) => Vec::new(),
    };
    Err(failure::failure(status, retry_after, &body))
}

fn unanswered(within: Duration) -> Failure {
    Failure::unavailable(format!("no response within {} s", within.as_secs()))
}

/// The failure of a response whose head shows that it is not from a Tenure server: a redirect or a web page.
fn of_another(response: &Response, server: &str) -> Option<Failure> {
    let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
    if response.status().is_redirection() {
        return Some(failure::redirected(server, header(LOCATION)));
    }
    let is_page = header(CONTENT_TYPE).is_some_and(|kind| kind.starts_with("text/html"));
    (response.status().is_success() && is_page).then(|| failure::page(server))
}

/// The error with its causes: the outermost one says only that a request failed.
pub(super) fn with_sources(error: &reqwest::Error) -> String {
    let mut text = String::new();
    let mut cause: Option<&dyn std::error::Error> = Some(error);
    while let Some(error) = cause {
        let one = error.to_string();
        if !text.contains(&one) {
            let colon = if text.is_empty() { "" } else { ": " };
            text.push_str(colon);
            text.push_str(&one);
        }
        cause = error.source();
    }
    text
}

async fn read_bounded(mut response: Response) -> Result<Vec<u8>, String> {
    let mut body = Vec::new();
    loop {
        match response.chunk().await {
            Ok(Some(chunk)) if body.len() + chunk.len() > ANSWER_BYTES_MAX => {
                return Err(format!("the response has more than {ANSWER_BYTES_MAX} bytes"));
            }
            Ok(Some(chunk)) => body.extend_from_slice(&chunk),
            Ok(None) => return Ok(body),
            Err(error) => return Err(with_sources(&error)),
        }
    }
}
