//! Responses to requests that cannot be parsed. hyper sends them itself, without a body and without calling a
//! handler. They are replaced by responses with the usual error body.

use tenure_api::BadReason;

use super::limits::{HEAD_BYTES_MAX, HEADERS_MAX};
use super::responder::error_bytes;
use crate::error::{self, Error};

/// A response that is being sent in place of one of hyper's.
pub(super) struct Replacement {
    /// The bytes to send.
    pub(super) response: Vec<u8>,
    /// How many of them have been sent.
    pub(super) sent: usize,
    /// The length of hyper's response.
    pub(super) replaced_len: usize,
}

impl Replacement {
    /// The replacement for these bytes, if they are an error response of hyper's. Those have no body; this server's
    /// own responses with such a status always have one.
    pub(super) fn for_response(bytes: &[u8]) -> Option<Self> {
        let status = bytes.strip_prefix(b"HTTP/1.1 4")?.get(..2)?;
        let is_whole = bytes.ends_with(b"\r\n\r\n");
        if !is_whole || memchr::memmem::find(bytes, b"\r\ncontent-length: 0\r\n").is_none() {
            return None;
        }
        let refused = match status {
            b"00" => Error::field("head", BadReason::Syntax, "this is not a valid HTTP request"),
            b"14" => error::uri_too_long(HEAD_BYTES_MAX),
            b"31" => error::head_too_large(HEAD_BYTES_MAX, HEADERS_MAX),
            _ => return None,
        };
        Some(Replacement { response: error_bytes(&refused), sent: 0, replaced_len: bytes.len() })
    }
}
