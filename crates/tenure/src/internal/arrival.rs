//! A response that has come, or has begun to come.
//!
//! The router's work ends when a large response begins. Further copies of its request would only share a slow network
//! with it, and after a move it would begin again.

use futures::future::BoxFuture;

use super::Failure;

/// A successful response.
pub(crate) enum Arrival<T> {
    Complete(T),
    /// The future receives the rest.
    #[cfg_attr(not(feature = "remote"), allow(dead_code, reason = "only HTTP has parts"))]
    Begun(BoxFuture<'static, Result<T, Failure>>),
}

impl<T: 'static> Arrival<T> {
    /// Converts the response when it is complete.
    #[cfg(feature = "remote")]
    pub(crate) fn and_then<U: 'static>(
        self,
        convert: fn(&T) -> Result<U, Failure>,
    ) -> Result<Arrival<U>, Failure> {
        match self {
            Arrival::Complete(answer) => convert(&answer).map(Arrival::Complete),
            Arrival::Begun(rest) => {
                Ok(Arrival::Begun(Box::pin(async move { convert(&rest.await?) })))
            }
        }
    }
}
