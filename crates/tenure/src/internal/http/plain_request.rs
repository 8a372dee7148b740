//! Calls and streams as plain HTTP requests: a program's first call, and all of them without a WebSocket.

use std::time::Duration;

use reqwest::Response;
use reqwest::header::{CONTENT_TYPE, LOCATION};

use super::pools::{Pool, Pools};
use super::{ANSWER_BYTES_MAX, HttpAnswer, HttpCall, failure, unsent};
use crate::internal::Failure;

/// Sends a call and reads its response.
pub(super) async fn call(
    pools: &Pools,
    pool: Pool,
    call: &HttpCall,
    within: Duration,
) -> Result<HttpAnswer, Failure> {
    let sent = pools.request(pool, call)?.timeout(within).send().await;
    read(from_server(sent, pools.server())?).await
}

/// Sends a request and returns a successful response, whose body is still to be read.
pub(super) async fn open(
    pools: &Pools,
    call: &HttpCall,
    within: Duration,
) -> Result<Response, Failure> {
    let opened = async {
        let response = from_server(pools.request(Pool::Calls, call)?.send().await, pools.server())?;
        if response.status().is_success() {
            return Ok(response);
        }
        Err(read(response).await.expect_err("the status is no success"))
    };
    let runtime = &pools.settings.runtime;
    let late = || Err(Failure::unavailable(format!("no response within {} s", within.as_secs())));
    runtime.until(runtime.now() + within, opened).await.unwrap_or_else(late)
}

async fn read(response: Response) -> Result<HttpAnswer, Failure> {
    let status = response.status();
    let headers = response.headers().iter().filter_map(|(name, value)| {
        Some((name.as_str().to_owned(), std::str::from_utf8(value.as_bytes()).ok()?.to_owned()))
    });
    let headers = headers.collect();
    let body = match read_bounded(response).await {
        Err(why) if status.is_success() => return Err(Failure::Unknown(why)),
        // The status is enough to know whether the call may have been executed.
        body => body.unwrap_or_default().into(),
    };
    failure::of_status(status.as_u16(), HttpAnswer { headers, body })
}

/// The response, unless its head shows that it is not from a Tenure server: a redirect or a web page.
fn from_server(sent: reqwest::Result<Response>, server: &str) -> Result<Response, Failure> {
    let response = sent.map_err(|error| unsent::failure(&error, server))?;
    let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
    if response.status().is_redirection() {
        return Err(failure::redirected(server, header(LOCATION)));
    }
    let is_page = header(CONTENT_TYPE).is_some_and(|kind| kind.starts_with("text/html"));
    if response.status().is_success() && is_page {
        Err(failure::page(server))
    } else {
        Ok(response)
    }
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
