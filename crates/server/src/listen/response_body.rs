//! A response body that keeps its request in progress until it has been sent.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};

/// A response body with a guard of its request. While a stream of changes is open, its connection does not count as idle.
pub(super) struct ResponseBody<G> {
    body: axum::body::Body,
    _guard: Option<G>,
}

impl<G> ResponseBody<G> {
    /// A body of known size counts as sent at once; a stream keeps its request in progress.
    pub(super) fn new(body: axum::body::Body, guard: G) -> Self {
        let is_endless = body.size_hint().exact().is_none();
        ResponseBody { body, _guard: is_endless.then_some(guard) }
    }
}

impl<G: Unpin> Body for ResponseBody<G> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
