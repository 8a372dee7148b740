//! The releases of a session that are not sent yet.

use std::sync::atomic::AtomicBool;

use tenure_api::{ReleaseRequest, Released};
use tokio::sync::oneshot;

use crate::internal::Failure;
use crate::internal::outbox::Outbox;

/// A release, and the way to its caller.
pub(super) type Entry = (ReleaseRequest, oneshot::Sender<Result<Released, Failure>>);

#[derive(Default)]
pub(in crate::internal) struct UnsentReleases {
    pub(super) outbox: Outbox<Entry>,
    /// Whether a server was too old for shared releases.
    pub(super) lacks_route: AtomicBool,
}
