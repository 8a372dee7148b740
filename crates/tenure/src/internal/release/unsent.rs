//! The releases of a session that are not sent yet.

use tenure_api::{ReleaseRequest, Released};
use tokio::sync::{Semaphore, oneshot};

use crate::internal::Failure;
use crate::internal::outbox::Outbox;

/// Most calls in flight that replace a failed shared call. Hundreds would keep later releases from the connections.
const REPLACEMENTS_MAX: usize = 32;

/// Where a release or a cancellation comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::internal) enum Origin {
    /// A caller that waits for the result.
    Caller,
    /// The cleanup in the background.
    Cleanup,
    /// The cleanup, for a pool call that has got another member. Only the session's route can tell the server so.
    Superseded,
}

/// A release, and the way back for its result.
pub(super) struct Entry {
    pub(super) request: ReleaseRequest,
    pub(super) origin: Origin,
    pub(super) reply: oneshot::Sender<Result<Released, Failure>>,
}

pub(in crate::internal) struct UnsentReleases {
    pub(super) outbox: Outbox<Entry>,
    pub(super) replacements: Semaphore,
}

impl Default for UnsentReleases {
    fn default() -> Self {
        UnsentReleases { outbox: Outbox::default(), replacements: Semaphore::new(REPLACEMENTS_MAX) }
    }
}
