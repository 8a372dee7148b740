//! A holder that was paused, and the next one.

use std::time::Duration;

use tenure::{Grant, testing};
use tenure_guard::{LockName, NotAccepted, Token};

/// How long the paused holder's lease lasts.
const TTL: Duration = Duration::from_secs(3);

/// Two holders that both believe to have the lock; the first is wrong.
pub(crate) struct Takeover {
    /// Took the lock, was paused beyond its lease, and does not know yet.
    pub(crate) late: Grant,
    /// Took the lock after that lease.
    pub(crate) next: Grant,
}

/// Pauses a holder until another one has its lock.
pub(crate) async fn takeover(lock: &str) -> Takeover {
    let (tenure, script) = testing::connect().await.unwrap();
    let late = tenure.lock(lock).ttl(TTL).acquire().await.unwrap();
    script.stop_keep_alives();
    // Granted when the lease has run out, and not before.
    let next = tenure.lock(lock).acquire().await.unwrap();
    assert!(late.token() < next.token());
    Takeover { late, next }
}

pub(crate) fn lock(name: &str) -> LockName {
    LockName::new(name).unwrap()
}

pub(crate) fn is_stale<T>(accepted: &Result<T, NotAccepted>) -> bool {
    matches!(accepted, Err(NotAccepted::Stale { .. }))
}

/// The tokens from 1 to `count` in a mixed order, each twice.
pub(crate) fn shuffled(count: u64) -> impl Iterator<Item = Token> {
    // 7 divides no count that is used here, so every number comes once in each round.
    (0..2 * count).map(move |step| Token::new(1 + step * 7 % count))
}
