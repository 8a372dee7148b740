//! The changes feed, and cursors in it.

use std::fmt;

#[cfg(feature = "database")]
use tenure_core::Change;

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
/// Longest text of a cursor in bytes. A database with an order per partition has a number for each of them in it.
#[cfg(feature = "database")]
const CURSOR_BYTES_MAX: usize = 8 * 1024;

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

#[cfg(feature = "database")]
impl Cursor {
    /// A string that may be a cursor of a database. It becomes a line of event streams, so it must be one word.
    pub(crate) fn of_database(text: &str) -> Result<Self, InvalidCursor> {
        let is_word = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        if is_word && text.len() <= CURSOR_BYTES_MAX {
            return Ok(Cursor::Database(tenure_store::Cursor::new(text)));
        }
        Err(InvalidCursor)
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

/// An event of a log.
#[cfg(feature = "log")]
fn of_log(event: tenure_log::Event) -> Event {
    match event {
        tenure_log::Event::Changes(changes) => {
            let of_log = |(cursor, change)| (Cursor::Log(cursor), change);
            Event::Changes(changes.into_iter().map(of_log).collect())
        }
        tenure_log::Event::Resync(cursor) => Event::Resync(Cursor::Log(cursor)),
        tenure_log::Event::Slow => Event::Slow,
        tenure_log::Event::Stopping => Event::Stopping,
    }
}

/// A subscription to changes.
#[derive(Debug)]
pub enum Subscription {
    /// Of a log.
    #[cfg(feature = "log")]
    Log(tenure_log::Subscription),
    /// Of a database.
    #[cfg(feature = "database")]
    Database(DatabaseSubscription),
}

impl Subscription {
    /// Whether the next changes must be read from the database, so that even an empty result takes a while.
    pub fn is_reading(&self) -> bool {
        match self {
            #[cfg(feature = "log")]
            Subscription::Log(_) => false,
            #[cfg(feature = "database")]
            Subscription::Database(changes) => changes.subscription.is_reading(),
        }
    }

    /// Waits for the next event. Cancel-safe.
    pub async fn next(&mut self) -> Event {
        match self {
            #[cfg(feature = "log")]
            Subscription::Log(subscription) => of_log(subscription.next().await),
            #[cfg(feature = "database")]
            Subscription::Database(changes) => changes.next().await,
        }
    }
}

/// The changes of a database. All changes of one write have the same cursor, which is after all of them. A reader that
/// stops in the middle must not continue there: so each change but the last has the cursor before the write, and the
/// reader gets some changes twice and misses none.
#[cfg(feature = "database")]
#[derive(Debug)]
pub struct DatabaseSubscription {
    subscription: tenure_database::Subscription,
    at: tenure_store::Cursor,
}

#[cfg(feature = "database")]
impl DatabaseSubscription {
    /// Begins at `at`.
    pub(crate) fn new(
        subscription: tenure_database::Subscription,
        at: tenure_store::Cursor,
    ) -> Self {
        DatabaseSubscription { subscription, at }
    }

    async fn next(&mut self) -> Event {
        match self.subscription.next().await {
            tenure_database::Event::Changes(changes) => {
                Event::Changes(with_cursors(changes, &mut self.at))
            }
            tenure_database::Event::Resync(cursor) => {
                self.at = cursor.clone();
                Event::Resync(Cursor::Database(cursor))
            }
            tenure_database::Event::Slow => Event::Slow,
            tenure_database::Event::Stopping => Event::Stopping,
        }
    }
}

/// Each change with the cursor from which a reader may continue after it. `at` is the cursor before the first change,
/// and then the one after the last.
#[cfg(feature = "database")]
fn with_cursors(
    changes: Vec<(tenure_store::Cursor, Change)>,
    at: &mut tenure_store::Cursor,
) -> Vec<(Cursor, Change)> {
    let mut with_cursors = Vec::with_capacity(changes.len());
    let mut changes = changes.into_iter().peekable();
    while let Some((behind, change)) = changes.next() {
        let is_last = changes.peek().is_none_or(|(next, _)| *next != behind);
        if is_last {
            *at = behind;
        }
        with_cursors.push((Cursor::Database(at.clone()), change));
    }
    with_cursors
}

#[cfg(all(test, feature = "database"))]
mod tests {
    use tenure_core::{SessionEnd, SessionId};
    use tenure_store::Cursor as StoreCursor;

    use super::*;

    fn change() -> Change {
        Change::SessionEnded {
            id: SessionId(7),
            reason: SessionEnd::Closed,
            revision: tenure_core::Revision(1),
        }
    }

    #[test]
    fn a_reader_that_stops_within_a_write_gets_all_of_it_again() {
        let changes = ["a", "b", "b", "b", "c"].map(|at| (StoreCursor::new(at), change()));
        let mut at = StoreCursor::new("0");
        let with_cursors = with_cursors(changes.to_vec(), &mut at);
        let cursors: Vec<String> =
            with_cursors.iter().map(|(cursor, _)| cursor.to_string()).collect();
        assert_eq!(cursors, ["a", "a", "a", "b", "c"]);
        assert_eq!(at, StoreCursor::new("c"));
    }

    #[test]
    fn a_cursor_of_a_database_is_one_word() {
        assert!(Cursor::of_database("12:7.9").is_ok());
        for wrong in ["", "a b", "a\nevent: b", "ä", &"x".repeat(CURSOR_BYTES_MAX + 1)] {
            assert_eq!(Cursor::of_database(wrong), Err(InvalidCursor), "{wrong:?}");
        }
    }
}
