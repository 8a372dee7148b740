//! The changes feed, and cursors in it.

use std::fmt;

use futures::future::BoxFuture;

/// A position in the changes feed: a reader that begins there misses nothing. Its text is opaque to clients; `0` is the
/// oldest change that is kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cursor {
    /// In a log.
    #[cfg(feature = "log")]
    Log(tenure_log::Cursor),
    /// In a database, in the format of its driver.
    #[cfg(feature = "database")]
    Database(tenure_store::Cursor),
}

/// The text of the cursor before the oldest change that is kept.
pub(crate) const OLDEST: &str = "0";

impl Cursor {
    /// Whether it is before the oldest change that is kept at the time of the read.
    pub fn is_oldest(&self) -> bool {
        match self {
            #[cfg(feature = "log")]
            Cursor::Log(cursor) => *cursor == tenure_log::Cursor::OLDEST,
            #[cfg(feature = "database")]
            Cursor::Database(cursor) => cursor.as_str() == OLDEST,
        }
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            #[cfg(feature = "log")]
            Cursor::Log(cursor) => cursor.fmt(f),
            #[cfg(feature = "database")]
            Cursor::Database(cursor) => cursor.fmt(f),
        }
    }
}

/// The text is not a cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid cursor: use `0`, a cursor returned by the changes feed, or a time like 2026-12-26T03:12:00Z"
)]
pub struct InvalidCursor;

/// The next event of a subscription.
pub type Event = tenure_core::Event<Cursor>;

/// A subscription to changes.
#[derive(Debug)]
pub struct Subscription(Box<dyn ChangeSource>);

impl Subscription {
    /// Whether the next changes must be read from the database, so that even an empty result takes a while.
    pub fn is_reading(&self) -> bool {
        self.0.is_reading()
    }

    /// Waits for the next event. Cancel-safe.
    pub async fn next(&mut self) -> Event {
        self.0.next().await
    }

    /// The cursor from which a new subscription continues this one, if it is still known.
    pub(crate) fn resume_cursor(&self) -> Option<Cursor> {
        self.0.resume_cursor()
    }

    pub(crate) fn new(source: impl ChangeSource + 'static) -> Self {
        Subscription(Box::new(source))
    }
}

/// The [`Subscription`] of one backend.
pub(crate) trait ChangeSource: fmt::Debug + Send {
    fn resume_cursor(&self) -> Option<Cursor>;

    fn is_reading(&self) -> bool;

    fn next(&mut self) -> BoxFuture<'_, Event>;
}
