//! The handshake of a WebSocket (RFC 6455), on which a program sends all its requests.

use axum::body::Body;
use axum::response::Response;
use http::{HeaderMap, HeaderValue, Request, header};
use hyper::upgrade::OnUpgrade;
use tenure_api::{BadReason, Problem};
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;

use super::call::Call;
use crate::error::Error;

/// A connection that becomes a WebSocket after its response: in the extensions of the response.
#[derive(Clone)]
pub(crate) struct Upgrade {
    pub(crate) connection: OnUpgrade,
    /// The key of all requests on the connection.
    pub(crate) authorization: Option<HeaderValue>,
}

/// Opens a WebSocket for many requests at once.
#[utoipa::path(
    get, path = "/v1/websocket", tag = "service",
    responses((status = 101, description = "A WebSocket; its messages are lists of requests and responses"),
        (status = "default", description = "No WebSocket", body = Problem))
)]
pub(super) async fn open_websocket(mut call: Call) -> Result<Response, Error> {
    call.identify()?;
    call.no_query()?;
    call.service().refuse_while_draining()?;
    if let Some(reason) = call.service().outage() {
        return Err(Error::unavailable(reason));
    }
    let headers = &call.parts.headers;
    reject_other_origin(headers, &call.app.settings.cors_origins)?;
    let mut handshake = Request::from_parts(call.parts.clone(), ());
    if offers_websocket(headers) {
        // tungstenite accepts no list of protocols.
        handshake.headers_mut().insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    }
    let response = create_response_with_body(&handshake, Body::empty).ok();
    let authorization = headers.get(header::AUTHORIZATION).cloned();
    let connection = call.parts.extensions.remove::<OnUpgrade>();
    let Some((mut response, connection)) = response.zip(connection) else {
        let detail = "this route needs an upgrade to a WebSocket, version 13, over HTTP/1.1 (a proxy may have \
            removed the upgrade)";
        return Err(Error::field("upgrade", BadReason::Missing, detail));
    };
    response.extensions_mut().insert(Upgrade { connection, authorization });
    Ok(response)
}

fn offers_websocket(headers: &HeaderMap) -> bool {
    let lists = headers.get_all(header::UPGRADE).iter().filter_map(|list| list.to_str().ok());
    lists.flat_map(|list| list.split(',')).any(|name| name.trim().eq_ignore_ascii_case("websocket"))
}

/// An error for a script of a page that may not use this server. A browser adds its user's certificate to a WebSocket,
/// and does not ask first, as it does before other requests. It cannot add a key, but some libraries send an origin.
fn reject_other_origin(headers: &HeaderMap, allowed: &[String]) -> Result<(), Error> {
    let Some(origin) = headers.get(header::ORIGIN) else { return Ok(()) };
    let is_listed = allowed.iter().any(|allowed| allowed.as_bytes() == origin.as_bytes());
    if is_listed || headers.contains_key(header::AUTHORIZATION) {
        return Ok(());
    }
    let detail = "this origin may not open a WebSocket: add it to `cors_origins` in the server's configuration";
    Err(Error::field("origin", BadReason::Range, detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_needs_a_listed_origin() {
        let origin = HeaderValue::from_static("https://example.org");
        let headers = HeaderMap::from_iter([(header::ORIGIN, origin)]);
        assert!(reject_other_origin(&headers, &["https://example.com".to_owned()]).is_err());
        assert!(reject_other_origin(&headers, &["https://example.org".to_owned()]).is_ok());
    }
}
