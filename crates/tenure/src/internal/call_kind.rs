//! How freely each call may be sent again.

/// A value of this size fits into the first packets of a TCP connection.
pub(crate) const SMALL_BYTES_MAX: usize = 8 * 1024;

/// How freely a call may be sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// It changes nothing, so it may go to several servers at once.
    Read,
    /// A renewal or keep-alive. It may go to several servers at once, and no other call may delay it.
    Renewal,
    /// The long poll of a session. It is open for long, so it needs a probe only when it is late.
    SessionWait,
    /// It is sent once, on the current connection, and its failure means nothing.
    Comparison,
    /// A second execution does no harm, or a request ID prevents it.
    Repeatable,
    /// Like `Repeatable`, but it ends a grant, a request or a session, so new work must not delay it.
    Ending,
    /// Like `Repeatable`, but sending it can take so long that its connection seems silent.
    Upload,
    /// It is sent again only if it was certainly not executed.
    AtMostOnce,
}

impl CallKind {
    /// The kind of a repeatable call that carries a value.
    pub(crate) fn of_write(json: Option<&str>) -> Self {
        if json.is_some_and(|json| json.len() > SMALL_BYTES_MAX) {
            CallKind::Upload
        } else {
            CallKind::Repeatable
        }
    }

    /// Whether an open call is given up when the client moves, so that it is sent again on the new route.
    pub(crate) fn moves_with_client(self) -> bool {
        !matches!(self, CallKind::Upload | CallKind::AtMostOnce)
    }
}
