//! The route `/metrics`.

use axum::body::Body;
use axum::response::Response;
use http::request::Parts;
use http::{HeaderValue, Method, header};
use tenure_core::Role;

use super::ResponseLabels;
use super::prometheus_text;
use super::render::CONTENT_TYPE;
use crate::app::App;
use crate::error::{self, Error};
use crate::identity::Peer;

pub(crate) const PATH: &str = "/metrics";
pub(crate) const METHODS: &str = "GET, HEAD";

/// The metrics of a server that starts. They need no key, which may not be known yet: `/readyz` tells the same.
pub(crate) fn while_starting() -> Response {
    let mut response = Response::new(Body::from("# TYPE tenure_ready gauge\ntenure_ready 0\n"));
    let kind = HeaderValue::from_static(prometheus_text::CONTENT_TYPE);
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

/// Handles a scrape: with a key that may read, or without one on `admin_listen`.
pub(crate) async fn scrape(app: &App, request: &Parts) -> Result<Response, Error> {
    let peer = request.extensions.get::<Peer>().cloned().unwrap_or_default();
    if !peer.allows_operators {
        return Err(Error::not_found("route"));
    }
    if request.method != Method::GET && request.method != Method::HEAD {
        return Err(error::method_not_allowed(METHODS));
    }
    if !peer.admin {
        let caller = app.identify(request)?;
        app.keys.charge(&caller.name, 1)?;
        caller.require(Role::Read)?;
        // Labels contain the names of other keys.
        caller.may_touch_all()?;
    }
    let text = app
        .metrics
        .text(app)
        .await
        .map_err(|_| Error::bug("the metrics cannot be encoded as text"))?;
    let (text, kind) = match prometheus_text::is_wanted(&request.headers) {
        true => (prometheus_text::convert(&text), prometheus_text::CONTENT_TYPE),
        false => (text, CONTENT_TYPE),
    };
    let mut response = Response::new(Body::from(text));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    response.headers_mut().insert(header::VARY, HeaderValue::from_static("accept"));
    response.extensions_mut().insert(ResponseLabels { route: PATH, code: "" });
    Ok(response)
}
