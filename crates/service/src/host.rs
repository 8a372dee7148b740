//! What a server adds to the service: its limits, its counters, and the reasons to end a wait early.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_core::{
    Answer, Claim, Command, Granted, KeyName, LockName, Refusal, SessionId, SubmitError,
};

use crate::identity::Identity;
use crate::key_prefixes::KeyPrefixes;

/// The program around the service. The defaults are those of a program that serves only itself: no limits, no counters,
/// and no connections that can break.
pub trait Host: Send + Sync + 'static {
    /// How long one response may be delayed if the request does not say.
    fn hold(&self) -> Duration {
        Duration::MAX
    }

    /// Delayed responses at once; a request above that is unavailable.
    fn waiters_max(&self) -> usize {
        usize::MAX
    }

    /// Open sessions at once; one above that is a `limit`.
    fn sessions_max(&self) -> usize {
        usize::MAX
    }

    /// Whether a client can lose its connection and come back for its place in a queue.
    fn clients_reconnect(&self) -> bool {
        false
    }

    /// Whether the process ends with its client, so that nothing may count the TTL of a crashed holder after it.
    fn is_short_lived(&self) -> bool {
        false
    }

    /// Whether the server is shutting down.
    fn is_draining(&self) -> bool {
        false
    }

    /// Resolves when the server begins to shut down.
    fn drain_begun(&self) -> BoxFuture<'_, ()> {
        Box::pin(pending())
    }

    /// Resolves when the key of an open request is no longer valid.
    fn key_revoked<'a>(&'a self, _identity: &'a Identity) -> BoxFuture<'a, ()> {
        Box::pin(pending())
    }

    /// Whether there is more than one key, so that each gets only a share of the limits.
    fn has_several_keys(&self) -> bool {
        false
    }

    /// The prefixes of all keys.
    fn key_prefixes(&self) -> Arc<KeyPrefixes> {
        Arc::default()
    }

    /// Counts a response as delayed until the guard is dropped.
    fn delay_response(&self) -> Box<dyn Send> {
        Box::new(())
    }

    /// Counts an event.
    fn count(&self, _event: CountedEvent<'_>) {}

    /// A command about locks or sessions goes to the backend. The simulation checks it, and returns a number for it.
    fn submitting(&self, _command: &Command) -> usize {
        0
    }

    /// The backend has answered the command with this number.
    fn answered(&self, _number: usize, _answer: Result<&Answer, &SubmitError>) {}
}

/// An event that servers count.
#[derive(Clone, Copy, Debug)]
pub enum CountedEvent<'a> {
    /// Locks were acquired.
    Granted(&'a Granted),
    /// An acquire was refused.
    NotGranted(&'a Claim, &'a Refusal),
    /// A waiting client disconnected before the response.
    WaitAbandoned(&'a Claim),
    /// A renewal or keep-alive; `is_lost`: it came too late.
    Renewed {
        /// Whether the grant or session was lost.
        is_lost: bool,
    },
    /// A release came after the grant was lost: its holder may have worked without the lock.
    ReleasedTooLate,
    /// A repeated request got the response of the first one.
    Repeated,
    /// The limit with this name and setting was reached.
    LimitReached(&'static str, u64),
    /// A comparison has shown that the storage has lost a write.
    WriteLost(LostWrite<'a>),
}

/// A write that the storage has acknowledged to a client, and no longer has.
#[derive(Clone, Copy, Debug)]
pub struct LostWrite<'a> {
    /// What was written.
    pub kind: LostWriteKind,
    /// The client's API key.
    pub key: &'a KeyName,
    /// The client's session.
    pub session: SessionId,
    /// The first lock of the request.
    pub lock: Option<&'a LockName>,
}

/// What a lost write was.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LostWriteKind {
    /// A grant.
    Grant,
    /// A release or cancellation.
    Release,
    /// A request that joined a queue.
    Waiter,
    /// A new session.
    Session,
}

impl LostWriteKind {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::Grant, Self::Release, Self::Waiter, Self::Session];

    /// Its word in the log and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Grant => "grant",
            Self::Release => "release",
            Self::Waiter => "waiter",
            Self::Session => "session",
        }
    }
}

impl LostWrite<'_> {
    /// Warns the operator.
    pub fn log(&self) {
        tracing::warn!(
            event = "writes_lost",
            kind = self.kind.as_str(),
            lock = self.lock.map(LockName::as_str),
            session = %self.session,
            key = self.key.as_str(),
            "the storage has lost writes, so a lock may have had two holders; look for a \
             failover, a restore, a deleted record, or servers that do not share their data"
        );
    }
}

/// A program that serves only itself.
pub(crate) struct InProcess;

impl Host for InProcess {
    fn is_short_lived(&self) -> bool {
        true
    }

    fn count(&self, event: CountedEvent<'_>) {
        if let CountedEvent::WriteLost(lost) = event {
            lost.log();
        }
    }
}
