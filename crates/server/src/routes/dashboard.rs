//! Serves the files of the dashboard. They contain no data, so they need no key.

use std::sync::LazyLock;

use axum::body::Body;
use axum::response::Response;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use sha2::{Digest, Sha256};
use tenure_api::Problem;

use super::call::Call;
use super::reply;
use crate::error::Error;

/// The name and the content of each file.
macro_rules! embed {
    ($($name:literal),+ $(,)?) => {
        &[$(($name, include_str!(concat!("../../dashboard/page/", $name)))),+]
    };
}

const PAGE: &str = include_str!("../../dashboard/page/index.html");
const FILES: &[(&str, &str)] = embed![
    "actions.js",
    "api.js",
    "change-feed.js",
    "changes-view.js",
    "charts.js",
    "components.js",
    "consumers-view.js",
    "data-components.js",
    "dialog.js",
    "dom.js",
    "format.js",
    "icon.svg",
    "incidents-view.js",
    "job-records.js",
    "jobs-view.js",
    "lists.js",
    "lock-table.js",
    "lock-view.js",
    "locks-view.js",
    "main.js",
    "page.css",
    "recent-changes.js",
    "resources-view.js",
    "runs.js",
    "server-status.js",
    "server-view.js",
    "sessions-view.js",
    "tables-view.js",
    "throttle.js",
    "timeline-blame.js",
    "timeline-details.js",
    "timeline-element.js",
    "timeline-events.js",
    "timeline-gestures.js",
    "timeline-history.js",
    "timeline-lanes.js",
    "timeline-layout.js",
    "timeline-overview.js",
    "timeline-plot.js",
    "timeline-range.js",
    "timeline-source.js",
    "timeline-spans.js",
    "timeline-time.js",
    "timeline-toolbar.js",
    "timeline-view.js",
    "timeline.css",
    "wait-chain.js",
];

/// Allows only this server's files and routes, no frames, and no conversion of strings to markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";
const HEADERS: [(HeaderName, &str); 4] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    // The browser revalidates each file, so that it uses no old one after an upgrade.
    (header::CACHE_CONTROL, "no-cache"),
];

/// One tag for all files.
static ETAG: LazyLock<String> = LazyLock::new(|| {
    let page = Sha256::new_with_prefix(PAGE);
    let hash = FILES.iter().fold(page, |hash, (_, text)| hash.chain_update(text)).finalize();
    let start = hash.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte));
    format!("\"{start:016x}\"")
});

/// The page, if a browser requests it at an address that has the dashboard.
pub(super) fn page(call: &Call) -> Option<Response> {
    let is_wanted = is_served(call) && is_from_browser(&call.parts.headers);
    is_wanted.then(|| respond(call, "text/html; charset=utf-8", PAGE))
}

/// A script, style sheet or image of the dashboard.
#[utoipa::path(
    get, path = "/dashboard/{file}", tag = "service", security(()), params(("file" = String, Path, description = "Its name")),
    responses((status = 200, body = str), (status = "default", body = Problem))
)]
pub(super) async fn dashboard_file(call: Call) -> Result<Response, Error> {
    let name = call.name(0, "file")?;
    let file = FILES.iter().find(|(known, _)| *known == name).filter(|_| is_served(&call));
    let (_, text) = file.ok_or_else(|| Error::not_found("route"))?;
    let media_type = match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Ok(respond(&call, media_type, text))
}

fn is_served(call: &Call) -> bool {
    call.app.settings.dashboard && call.peer.allows_operators
}

/// `text/html` in the first place is not enough: Java's `HttpURLConnection` sends that by default. Browsers list XHTML, too.
fn is_from_browser(headers: &HeaderMap) -> bool {
    let accept = header_text(headers, &header::ACCEPT);
    let rest = accept.strip_prefix("text/html");
    rest.is_some_and(|rest| rest.is_empty() || rest.contains("application/xhtml+xml"))
}

fn respond(call: &Call, media_type: &'static str, text: &'static str) -> Response {
    let is_cached = header_text(&call.parts.headers, &header::IF_NONE_MATCH).contains(&*ETAG);
    let (status, body) =
        if is_cached { (StatusCode::NOT_MODIFIED, "") } else { (StatusCode::OK, text) };
    let mut response = reply::typed(HeaderValue::from_static(media_type), Body::from(body));
    *response.status_mut() = status;
    for (name, value) in HEADERS.into_iter().chain([(header::ETAG, ETAG.as_str())]) {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

fn header_text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}
