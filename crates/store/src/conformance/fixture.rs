//! What each promise of the conformance suite works with.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::{Expected, Found, Key, Prefix, Revision, Store, StoreError, Topic, Versioned, Written};

/// The first part of all keys of the suite.
pub const ROOT: &str = "conformance/";
/// Time limit for an event that a promise waits for.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(20);

/// The surroundings of a promise: two connections to one database, and a namespace that no other test uses.
pub struct Fixture {
    /// A connection.
    pub store: Arc<dyn Store>,
    /// A second connection, like that of another process.
    pub other: Arc<dyn Store>,
    namespace: String,
}

/// The promise does not hold, or could not be checked.
#[derive(Debug)]
pub struct Violation(pub(crate) String);

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<StoreError> for Violation {
    fn from(error: StoreError) -> Self {
        Violation(format!("the store failed: {error}"))
    }
}

/// Returns a violation unless the condition holds.
macro_rules! ensure {
    ($holds:expr, $($why:tt)+) => {
        if !$holds {
            return Err($crate::conformance::Violation(format!($($why)+)));
        }
    };
}
pub(crate) use ensure;

impl Fixture {
    /// Creates a fixture. No other test may use the same namespace, which can be a random word.
    pub fn new(store: Arc<dyn Store>, other: Arc<dyn Store>, namespace: &str) -> Self {
        Fixture { store, other, namespace: namespace.into() }
    }

    /// A key in this namespace.
    pub(crate) fn key(&self, name: &str) -> Key {
        Key::new(&format!("{ROOT}{}/{name}", self.namespace)).expect("the suite's keys are valid")
    }

    /// The keys in this namespace that begin with `name`.
    pub(crate) fn prefix(&self, name: &str) -> Prefix {
        Prefix::new(&format!("{ROOT}{}/{name}", self.namespace))
            .expect("the suite's keys are valid")
    }

    /// A topic in this namespace.
    pub(crate) fn topic(&self, name: &str) -> Topic {
        Topic::new(&format!("{ROOT}{}/{name}", self.namespace)).expect("the suite's keys are valid")
    }

    /// Creates an absent key.
    pub(crate) async fn create(&self, key: &Key, value: &str) -> Result<Revision, Violation> {
        revision_of(self.store.write_if(key, Some(bytes(value)), Expected::Absent).await?)
    }

    /// Replaces this revision.
    pub(crate) async fn put(
        &self,
        key: &Key,
        value: &str,
        over: Revision,
    ) -> Result<Revision, Violation> {
        revision_of(self.store.write_if(key, Some(bytes(value)), Expected::Revision(over)).await?)
    }

    /// Deletes this revision.
    pub(crate) async fn delete(&self, key: &Key, over: Revision) -> Result<Revision, Violation> {
        revision_of(self.store.write_if(key, None, Expected::Revision(over)).await?)
    }

    pub(crate) async fn read(&self, key: &Key) -> Result<Option<Versioned>, Violation> {
        row(self.store.get(key).await?)
    }
}

fn row(found: Found) -> Result<Option<Versioned>, Violation> {
    Ok(match found {
        Found::Row(row) => Some(row),
        Found::Absent { .. } => None,
    })
}

pub(crate) fn revision_of(written: Written) -> Result<Revision, Violation> {
    match written {
        Written::At(revision) => Ok(revision),
        Written::Conflict => Err(Violation("a write without competitors conflicted".into())),
    }
}

pub(crate) fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// Waits for an event, up to [`WAIT_MAX`].
pub(crate) async fn wait_for<T>(
    what: &str,
    coming: impl Future<Output = T>,
) -> Result<T, Violation> {
    let came = tokio::time::timeout(WAIT_MAX, coming).await;
    came.map_err(|_| Violation(format!("{what} did not arrive within {} s", WAIT_MAX.as_secs())))
}
