//! The handshake of a WebSocket (RFC 6455), on which a program sends all its requests.

use axum::body::Body;
use axum::response::Response;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use hyper::upgrade::OnUpgrade;
use tenure_api::{BadReason, Problem};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

use super::call::Call;
use crate::error::Error;

/// The version of the protocol, the only one there is.
const VERSION: &str = "13";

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
    call.app.service.refuse_while_draining()?;
    if let Some(reason) = call.app.service.outage() {
        return Err(Error::unavailable(reason));
    }
    let headers = &call.parts.headers;
    reject_other_origin(headers, &call.app.settings.cors_origins)?;
    let accept = accept_key(headers);
    let authorization = headers.get(header::AUTHORIZATION).cloned();
    let connection = call.parts.extensions.remove::<OnUpgrade>();
    let Some((accept, connection)) = accept.zip(connection) else {
        let detail = "this route opens a WebSocket, version 13, over HTTP/1.1 (a proxy may have removed the upgrade)";
        return Err(Error::field("upgrade", BadReason::Missing, detail));
    };
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept);
    response.extensions_mut().insert(Upgrade { connection, authorization });
    Ok(response)
}

/// An error for a script of a page that may not use this server. A browser adds its user's certificate to a WebSocket,
/// and does not ask first, as it does before other requests.
fn reject_other_origin(headers: &HeaderMap, allowed: &[String]) -> Result<(), Error> {
    let Some(origin) = headers.get(header::ORIGIN) else { return Ok(()) };
    if allowed.iter().any(|allowed| allowed.as_bytes() == origin.as_bytes()) {
        return Ok(());
    }
    let detail = "`cors_origins` does not list this origin";
    Err(Error::field("origin", BadReason::Range, detail))
}

/// The response to the key of a client's handshake; `None` if the request is not a handshake.
fn accept_key(headers: &HeaderMap) -> Option<HeaderValue> {
    let is_websocket = headers.get(header::UPGRADE)?.as_bytes().eq_ignore_ascii_case(b"websocket")
        && headers.get(header::SEC_WEBSOCKET_VERSION)? == VERSION;
    let key = headers.get(header::SEC_WEBSOCKET_KEY).filter(|_| is_websocket)?;
    HeaderValue::from_str(&derive_accept_key(key.as_bytes())).ok()
}
