//! What a check finds.

/// A broken guarantee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The number of the guarantee in docs/reference/guarantees.md.
    pub guarantee: &'static str,
    /// What happened.
    pub what: String,
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.guarantee, self.what)
    }
}

/// The result of a check.
pub(crate) type Finding = Result<(), Violation>;

/// Returns a violation.
pub(crate) fn violated(guarantee: &'static str, what: String) -> Finding {
    Err(Violation { guarantee, what })
}
