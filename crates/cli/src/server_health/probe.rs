//! A single health request, without API key, certificate check or retries. All other requests go through the library,
//! which checks certificates and retries.

use std::error::Error;
use std::net::IpAddr;
use std::time::Duration;

use reqwest::redirect::Policy;
use reqwest::{Client, Response, StatusCode, Url};

/// Time limit for the response. A supervisor repeats the check soon.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Most bytes read of a response.
const RESPONSE_BYTES_MAX: usize = 4096;

/// The kind of a health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HealthCheck {
    /// Whether requests are served.
    Ready,
    /// Whether the process responds, also while it starts, shuts down or waits for other nodes.
    Alive,
}

impl HealthCheck {
    fn path(self) -> &'static str {
        match self {
            HealthCheck::Ready => "/readyz",
            HealthCheck::Alive => "/healthz",
        }
    }
}

/// Why a health check failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NotReady {
    /// There was no response.
    NoAnswer(String),
    /// A server gave this reason.
    Reported(String),
}

impl NotReady {
    /// The reason as text.
    pub(crate) fn why(&self) -> &str {
        let (NotReady::NoAnswer(why) | NotReady::Reported(why)) = self;
        why
    }
}

/// The URL of a server. It may have a path, as behind a proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Endpoint(Url);

impl Endpoint {
    /// `None` if the URL is not that of a server on this machine.
    pub(super) fn on_this_machine(url: &str) -> Option<Self> {
        Self::of(url).filter(|Endpoint(url)| {
            let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
            host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
        })
    }

    /// `None` if the URL is not that of a server.
    pub(super) fn of(url: &str) -> Option<Self> {
        let mut url =
            Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"))?;
        url.set_query(None);
        // Nothing secret may be sent to a server whose certificate is not checked.
        url.set_password(None).and(url.set_username("")).ok()?;
        Some(Endpoint(url))
    }

    fn url_of(&self, check: HealthCheck) -> String {
        format!("{}{}", self.0.as_str().trim_end_matches('/'), check.path())
    }
}

/// Sends a single request.
pub(super) async fn ask(endpoint: &Endpoint, check: HealthCheck) -> Result<(), NotReady> {
    let client = Client::builder().tls_danger_accept_invalid_certs(true).no_proxy();
    let client = client.redirect(Policy::none()).timeout(ANSWER_TIMEOUT).build();
    let sent = client.map_err(no_answer)?.get(endpoint.url_of(check)).send().await;
    match sent.map_err(no_answer)? {
        response if response.status() == StatusCode::OK => Ok(()),
        response => Err(NotReady::Reported(reason(response).await)),
    }
}

fn no_answer(error: reqwest::Error) -> NotReady {
    if error.is_timeout() {
        return NotReady::NoAnswer(format!("no response within {} s", ANSWER_TIMEOUT.as_secs()));
    }
    let causes = std::iter::successors(error.source(), |cause| (*cause).source());
    let cause = causes.last().unwrap_or(&error);
    let is_not_http = cause.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse);
    NotReady::NoAnswer(match error.url() {
        Some(url) if is_not_http && url.scheme() == "http" => {
            format!("the response is not HTTP; try https://{}", url.authority())
        }
        _ => cause.to_string(),
    })
}

async fn reason(mut response: Response) -> String {
    let mut body = Vec::new();
    while body.len() < RESPONSE_BYTES_MAX
        && let Ok(Some(chunk)) = response.chunk().await
    {
        body.extend(chunk);
    }
    let problem: Option<serde_json::Value> = serde_json::from_slice(&body).ok();
    let detail = problem.as_ref().and_then(|problem| problem.get("detail")?.as_str());
    detail.map_or_else(|| format!("status {}", response.status().as_u16()), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_urls_are_local() {
        let of = |url| Endpoint::on_this_machine(url).map(|it| it.url_of(HealthCheck::Ready));
        assert_eq!(of("https://127.0.0.1:8000").unwrap(), "https://127.0.0.1:8000/readyz");
        assert_eq!(of("https://[::1]:7420/?prefix=a/").unwrap(), "https://[::1]:7420/readyz");
        assert_eq!(of("HTTP://a:b@localhost/locks/").unwrap(), "http://localhost/locks/readyz");
        for url in ["https://example.org", "https://127.0.0.1.example.org", "file:data"] {
            assert_eq!(of(url), None, "{url}");
        }
    }
}
