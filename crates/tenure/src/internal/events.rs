//! The streams that the library reads from a backend.

use futures::stream::BoxStream;
use tenure_api::ChangeEvent;

use super::Failure;

/// An open stream. A failure is its last item.
pub(crate) type Events<T> = BoxStream<'static, Result<T, Failure>>;

/// An event of the changes feed.
#[derive(Clone, Debug)]
pub(crate) enum FeedEvent {
    /// A change with the cursor after it.
    Change(String, ChangeEvent),
    /// Changes are missing; the feed continues from this cursor.
    Resync(String),
    /// There were no more wanted changes up to this cursor.
    Position(String),
}
