//! The notice that work under a lock has to stop.

use tenure_core::LockName;

use crate::error::Loss;
use crate::recall::Recall;

/// Why work under a grant has to stop; see [`Grant::stopped`](crate::Grant::stopped). Unless the grant is lost, it
/// stays valid and is renewed until it is released.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Stop {
    /// The grant is lost.
    #[error("{loss}{}", cause.as_ref().map(|cause| format!(": {cause}")).unwrap_or_default())]
    #[non_exhaustive]
    Lost {
        /// The lock and the reason.
        loss: Loss,
        /// Why the last renewal failed, if the grant was not renewed in time: a rejected key, for example.
        cause: Option<String>,
    },
    /// An operator requests its release.
    #[error("the lock is recalled: {} (an operator asks you to stop the work and release it)", .0.reason)]
    Recalled(Recall),
    /// The program closes the connection or the session.
    #[error("the session is being closed by this program: stop the work and release the lock")]
    Closed,
    /// Work under an outer lock has to stop.
    #[error("work under the outer lock `{name}` has to stop: {stop}")]
    #[non_exhaustive]
    Outer {
        /// The outer lock.
        name: LockName,
        /// Its notice.
        stop: Box<Stop>,
    },
}
