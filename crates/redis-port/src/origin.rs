//! Keeps a command from writing after its client has given it up.
//!
//! Such a client repeats the command at another node, and goes on. Redis discards the writes of a former master, but here each
//! node can write. A late release would end a later grant, which can even have the same value.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::Instant;

use crate::Socket;
use crate::error::Error;

/// A client that leaves within this time has not timed out: it wants no reply, or has only closed its side.
const PROMPT_MAX: Duration = Duration::from_millis(100);
/// After this time a client may have given up a command although its connection is open: Redisson repeats it on another
/// one, and the network can lose the end of a connection.
pub const CLIENT_TIMEOUT_MIN: Duration = Duration::from_secs(2);

/// Whether the client of a connection has left.
pub(crate) struct Departure<'a> {
    socket: &'a dyn Socket,
    /// With TLS, the input can end before the socket does.
    has_input_ended: AtomicBool,
    is_during_stall: AtomicBool,
    /// The connection has not been read for a while, so the age of its commands is not known.
    has_been_full: AtomicBool,
    has_other_nodes: bool,
}

/// Where and when a command was received.
#[derive(Clone, Copy)]
pub(crate) struct Origin<'a> {
    pub(crate) departure: &'a Departure<'a>,
    pub(crate) received_at: Instant,
    is_after_long_stall: bool,
}

/// Checks the attempts of one command.
pub(crate) struct WriteGuard<'a> {
    origin: Origin<'a>,
    began_at: Instant,
    /// The grant of the previous attempt.
    lease: Option<[u8; 32]>,
}

/// What a write does. Those that can take a lock from its holder have the lease of its grant.
#[derive(Clone, Copy)]
pub(crate) enum WriteKind {
    Acquire,
    Extend,
    ReleaseByValue([u8; 32]),
    Other([u8; 32]),
}

/// What is known right before a write.
#[derive(Clone, Copy)]
struct Circumstances {
    age: Duration,
    has_other_nodes: bool,
    has_client_left: bool,
    has_left_during_stall: bool,
    has_been_full: bool,
    is_at_another_grant: bool,
    /// The grant may have begun after the client has timed out.
    is_grant_found_late: bool,
    is_release_by_value: bool,
}

impl<'a> Departure<'a> {
    pub(crate) const fn new(socket: &'a dyn Socket, has_other_nodes: bool) -> Self {
        Departure {
            socket,
            has_input_ended: AtomicBool::new(false),
            is_during_stall: AtomicBool::new(false),
            has_been_full: AtomicBool::new(false),
            has_other_nodes,
        }
    }

    pub(crate) fn mark_input_ended(&self) {
        self.has_input_ended.store(true, Relaxed);
    }

    pub(crate) fn mark_full(&self) {
        self.has_been_full.store(true, Relaxed);
    }

    /// Returns at once unless the server has stalled.
    pub(crate) async fn check_after_stall(&self) {
        if !self.is_during_stall.load(Relaxed)
            && let Some(check) = self.socket.check_presence()
            && check.await.is_err()
        {
            self.is_during_stall.store(true, Relaxed);
        }
    }

    fn has_happened(&self) -> bool {
        self.has_input_ended.load(Relaxed) || self.socket.has_ended()
    }
}

impl<'a> Origin<'a> {
    pub(crate) fn now(departure: &'a Departure<'a>) -> Self {
        let received_at = Instant::now();
        Origin {
            departure,
            received_at,
            is_after_long_stall: departure.socket.is_after_long_stall(received_at),
        }
    }

    pub(crate) fn guard(self) -> WriteGuard<'a> {
        WriteGuard { origin: self, began_at: Instant::now(), lease: None }
    }
}

impl WriteGuard<'_> {
    /// Must be called right before each write.
    pub(crate) async fn check(&mut self, write: WriteKind) -> Result<(), Error> {
        let Origin { departure, received_at, is_after_long_stall } = self.origin;
        let earlier_lease = self.lease;
        if let WriteKind::ReleaseByValue(lease) | WriteKind::Other(lease) = write {
            self.lease = Some(lease);
        }
        let (is_new_grant, now) = (self.lease != earlier_lease, Instant::now());
        let age = now - received_at;
        if age > PROMPT_MAX {
            departure.check_after_stall().await;
        }
        let mut circumstances = Circumstances {
            age,
            has_other_nodes: departure.has_other_nodes,
            has_client_left: false,
            has_left_during_stall: departure.is_during_stall.load(Relaxed),
            has_been_full: departure.has_been_full.load(Relaxed),
            is_at_another_grant: is_new_grant && earlier_lease.is_some(),
            is_grant_found_late: is_new_grant
                && (is_after_long_stall || now - self.began_at > CLIENT_TIMEOUT_MIN),
            is_release_by_value: matches!(write, WriteKind::ReleaseByValue(_)),
        };
        circumstances.has_client_left = circumstances.needs_client() && departure.has_happened();
        circumstances.objection().map_or(Ok(()), |why| Err(Error::unavailable(why)))
    }
}

impl Circumstances {
    fn needs_client(self) -> bool {
        self.is_at_another_grant
            || self.has_other_nodes && (self.age > PROMPT_MAX || self.has_been_full)
    }

    fn objection(self) -> Option<&'static str> {
        // No later grant can have begun while the only node was stalled.
        if self.has_left_during_stall && (self.has_other_nodes || !self.is_release_by_value) {
            Some("the connection was closed while the server was stalled")
        } else if self.has_client_left && self.needs_client() {
            Some("the connection was closed while the command was waiting")
        } else if self.has_other_nodes && self.is_grant_found_late {
            Some("it has waited so long that the lock may have a later holder")
        } else {
            None
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use futures::future::BoxFuture;

    use super::*;

    pub(crate) enum FakeSocket {
        Open,
        Closed,
        ClosedDuringStall,
    }

    impl Socket for FakeSocket {
        fn check_presence(&self) -> Option<BoxFuture<'static, std::io::Result<()>>> {
            let FakeSocket::ClosedDuringStall = self else { return None };
            Some(Box::pin(async { Err(std::io::ErrorKind::ConnectionReset.into()) }))
        }

        fn is_after_long_stall(&self, _: Instant) -> bool {
            false
        }

        fn has_ended(&self) -> bool {
            !matches!(self, FakeSocket::Open)
        }
    }

    impl Origin<'static> {
        /// A client that stays.
        pub(crate) fn present() -> Self {
            static NEVER: Departure<'static> = Departure::new(&FakeSocket::Open, false);
            Origin::now(&NEVER)
        }
    }

    /// Whether a release by value may end the first grant that it finds, and then another one.
    async fn allowed(departure: Departure<'_>, age: Duration) -> [bool; 2] {
        let mut guard = Origin::now(&departure).guard();
        tokio::time::advance(age).await;
        [
            guard.check(WriteKind::ReleaseByValue([1; 32])).await.is_ok(),
            guard.check(WriteKind::ReleaseByValue([2; 32])).await.is_ok(),
        ]
    }

    #[tokio::test(start_paused = true)]
    async fn client_that_has_left_gets_only_a_prompt_write_to_the_first_grant() {
        let closed = || Departure::new(&FakeSocket::Closed, true);
        assert_eq!(allowed(closed(), PROMPT_MAX).await, [true, false]);
        assert_eq!(allowed(closed(), 2 * PROMPT_MAX).await, [false, false]);
        let unread = closed();
        unread.mark_full();
        assert_eq!(allowed(unread, Duration::ZERO).await, [false, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn old_command_does_not_turn_to_another_grant() {
        let departure = Departure::new(&FakeSocket::Open, true);
        let mut guard = Origin::now(&departure).guard();
        for lease in [[1; 32], [2; 32]] {
            assert_eq!(guard.check(WriteKind::Other(lease)).await, Ok(()));
        }
        tokio::time::advance(2 * CLIENT_TIMEOUT_MIN).await;
        for write in [WriteKind::Other([2; 32]), WriteKind::Extend, WriteKind::Acquire] {
            assert_eq!(guard.check(write).await, Ok(()));
        }
        assert!(guard.check(WriteKind::Other([3; 32])).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_single_node_releases_for_a_client_that_left_during_a_stall() {
        for has_other_nodes in [false, true] {
            let departure = Departure::new(&FakeSocket::ClosedDuringStall, has_other_nodes);
            departure.check_after_stall().await;
            assert_eq!(allowed(departure, Duration::ZERO).await, [!has_other_nodes, false]);
        }
    }
}
