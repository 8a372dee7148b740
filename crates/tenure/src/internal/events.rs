//! What the library reads from a backend: events of sessions, and the feed of changes.

use futures::stream::BoxStream;
use tenure_api::{ChangeEvent, LostEvent, RecalledEvent};

use super::Failure;
use crate::error::SessionEnd;

/// An open stream. A failure is its last item.
pub(crate) type Events<T> = BoxStream<'static, Result<T, Failure>>;

/// An event of a session.
#[derive(Clone, Debug)]
pub(crate) enum SessionEvent {
    /// It lost a grant.
    Lost(LostEvent),
    /// An operator requests the release of a grant.
    Recalled(RecalledEvent),
    /// It is over.
    Ended(SessionEnd),
}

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
