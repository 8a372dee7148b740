//! What a check reports.

use std::fmt;

use crate::history::Call;

/// A broken guarantee, and the calls that prove it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The number of the guarantee, such as `G5`.
    pub promise: String,
    /// What happened instead.
    pub what: String,
    /// The calls, formatted.
    pub calls: Vec<String>,
}

impl Violation {
    pub(super) fn new(promise: &str, what: impl Into<String>, calls: &[&Call]) -> Self {
        let calls = calls.iter().map(ToString::to_string).collect();
        Violation { promise: promise.to_owned(), what: what.into(), calls }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.promise, self.what)?;
        self.calls.iter().try_for_each(|call| write!(f, "\n    {call}"))
    }
}
