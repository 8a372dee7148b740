//! Which limits apply to a request.

/// The [class](tenure_core::WorkClass) of a request, with two kinds that have limits of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// Keeps or ends what is granted, checks health, or is an operator's action.
    Essential,
    /// A session's wait or stream. Their number follows the holders and waiters, not the load.
    SessionWait,
    /// A read that an operator needs to find the cause of an overload. It is new work that can use half of the reserve.
    Inspection,
    /// All else.
    New,
}

impl RequestKind {
    pub(crate) const COUNT: usize = RequestKind::New as usize + 1;

    /// Whether it counts in the `requests_per_second` of its key.
    pub(crate) fn is_charged(self) -> bool {
        matches!(self, RequestKind::Inspection | RequestKind::New)
    }
}
