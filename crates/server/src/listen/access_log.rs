//! The access log of HTTP and WebSocket requests.

use std::net::IpAddr;

use axum::body::Body;
use http::{Method, Request, StatusCode};
use tenure_core::KeyName;
use tokio::time::Instant;

use crate::doubledutch::query::redact;
use crate::identity::Peer;

/// Logs a request when it is dropped: a request can take effect although its client does not wait for the response.
pub(super) struct AccessLine {
    method: Method,
    /// Without the query, in which DoubleDutch's clients send secrets.
    path: String,
    key: Option<KeyName>,
    address: Option<IpAddr>,
    began: Instant,
    response: Option<(u16, &'static str)>,
}

impl AccessLine {
    /// Boxed, so that requests without a line stay small.
    pub(super) fn new(
        key: Option<KeyName>,
        peer: &Peer,
        request: &Request<Body>,
        began: Instant,
    ) -> Box<Self> {
        let (method, path) = (request.method().clone(), redact(request.uri()));
        Box::new(AccessLine { method, path, key, address: peer.address, began, response: None })
    }

    pub(super) fn set_response(&mut self, status: StatusCode, code: &'static str) {
        self.response = Some((status.as_u16(), code));
    }
}

impl Drop for AccessLine {
    fn drop(&mut self) {
        /// What nginx logs for a request without a response.
        const NO_RESPONSE: (u16, &str) = (499, "no_response");
        let (status, code) = self.response.unwrap_or(NO_RESPONSE);
        tracing::info!(
            event = "access",
            method = self.method.as_str(),
            path = self.path,
            status,
            code,
            took = self.began.elapsed().as_secs_f64(),
            key = self.key.as_ref().map(KeyName::as_str),
            address = self.address.map(tracing::field::display),
        );
    }
}
