//! Steps of requests that concern several locks.

use std::sync::Arc;

use tenure_core::{Acquire, LeaseKey, LockName};

/// What a command does for a request of several locks. Each attempt of a request has a random number below 2⁶³. The
/// same request may be repeated at another coordinator; the latest attempt owns the ticket until one of them has
/// replied to the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MultiLockStep {
    /// The attempt acquires this lock, and these locks in total. A hand-over has no attempts.
    Acquire(Option<u64>, Arc<[LockName]>),
    /// Releases what the attempt acquired, unless another attempt has taken it over or delivered it.
    Undo(u64),
    /// The request with this part was refused. Releases what any of its attempts has acquired, unless that was delivered.
    Refused(Box<Acquire>),
    /// The grant with this lease is delivered to the client. From now on no other attempt undoes it.
    Deliver(u64, [u8; 32]),
    /// A client has found the grant with this lease by its name, and relies on it. From now on no attempt undoes it.
    TakeOver([u8; 32]),
    /// Some locks of a lease were released. These remain.
    Shrink(LeaseKey, Arc<[LockName]>),
}
