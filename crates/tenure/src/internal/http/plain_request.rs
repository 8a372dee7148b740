//! Calls and streams as plain HTTP requests: a program's first call, and all of them without a WebSocket.

use std::time::Duration;

use reqwest::Response;
use reqwest::header::{CONTENT_TYPE, LOCATION};
use tenure_runtime::Runtime;
use tokio::sync::OwnedSemaphorePermit;

use super::limits::ANSWER_BYTES_MAX;
use super::pools::{Pool, Pools};
use super::unsent::{self, with_sources};
use super::{HttpAnswer, HttpCall, failure};
use crate::internal::Failure;
use crate::internal::arrival::Arrival;
use crate::internal::call_kind::SMALL_BYTES_MAX;
use crate::internal::thread::Running;
use crate::internal::timeouts::ANSWER_MAX;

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

/// Like [`call`], but `within` is only for the beginning of a large response. The permit is held until its end.
pub(super) async fn download(
    pools: &Pools,
    pool: Pool,
    call: &HttpCall,
    within: Duration,
    permit: OwnedSemaphorePermit,
) -> Result<Arrival<HttpAnswer>, Failure> {
    let runtime = &pools.settings.runtime;
    let begun = async {
        let mut response = from_server(pools.request(pool, call)?.send().await, pools.server())?;
        if !response.status().is_success() {
            return read(response).await.map(Arrival::Complete);
        }
        let mut body = Vec::new();
        while body.len() <= SMALL_BYTES_MAX {
            if !read_part(&mut response, &mut body).await? {
                return answer_of(&response, body).map(Arrival::Complete);
            }
        }
        let clock = runtime.clone();
        let rest = Running::start(&**runtime, async move {
            let _permit = permit;
            read_rest(&*clock, response, body).await
        });
        Ok(Arrival::Begun(Box::pin(async { rest.await.map_err(|_| Failure::closed())? })))
    };
    let late = || Err(Failure::Unknown(format!("no response within {} s", within.as_secs())));
    runtime.until(runtime.now() + within, begun).await.unwrap_or_else(late)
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

async fn read(mut response: Response) -> Result<HttpAnswer, Failure> {
    let mut body = Vec::new();
    loop {
        match read_part(&mut response, &mut body).await {
            Ok(true) => {}
            Ok(false) => return answer_of(&response, body),
            Err(failure) if response.status().is_success() => return Err(failure),
            // The status is enough to know whether the call may have been executed.
            Err(_) => return answer_of(&response, Vec::new()),
        }
    }
}

/// Reads a successful response for as long as its parts keep coming.
async fn read_rest(
    runtime: &dyn Runtime,
    mut response: Response,
    mut body: Vec<u8>,
) -> Result<HttpAnswer, Failure> {
    let stopped =
        || Failure::Unknown(format!("the response stopped for {} s", ANSWER_MAX.as_secs()));
    loop {
        let part = read_part(&mut response, &mut body);
        if !runtime.until(runtime.now() + ANSWER_MAX, part).await.ok_or_else(stopped)?? {
            return answer_of(&response, body);
        }
    }
}

/// Appends the next part to `body`. Returns whether there was one.
async fn read_part(response: &mut Response, body: &mut Vec<u8>) -> Result<bool, Failure> {
    let part = response.chunk().await.map_err(|error| Failure::Unknown(with_sources(&error)))?;
    let Some(part) = part else { return Ok(false) };
    if body.len() + part.len() > ANSWER_BYTES_MAX {
        return Err(Failure::Unknown(format!(
            "the response has more than {ANSWER_BYTES_MAX} bytes"
        )));
    }
    body.extend_from_slice(&part);
    Ok(true)
}

fn answer_of(response: &Response, body: Vec<u8>) -> Result<HttpAnswer, Failure> {
    let headers = response.headers().iter().filter_map(|(name, value)| {
        Some((name.as_str().to_owned(), std::str::from_utf8(value.as_bytes()).ok()?.to_owned()))
    });
    let answer = HttpAnswer { headers: headers.collect(), body: body.into() };
    failure::of_status(response.status().as_u16(), answer)
}

/// The response, unless its head shows that it is not from a Tenure server: a redirect or a web page.
fn from_server(sent: reqwest::Result<Response>, server: &str) -> Result<Response, Failure> {
    let response = sent.map_err(|error| unsent::failure(&error, server))?;
    let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
    if response.status().is_redirection() {
        return Err(failure::redirected(server, response.status().as_u16(), header(LOCATION)));
    }
    let is_page = header(CONTENT_TYPE).is_some_and(|kind| kind.starts_with("text/html"));
    if response.status().is_success() && is_page {
        Err(failure::page(server, response.status().as_u16()))
    } else {
        Ok(response)
    }
}
