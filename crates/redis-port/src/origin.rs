//! Keeps a command from writing after its client has given it up.
//!
//! Such a client repeats the command at another node, and goes on. A late release would end its next grant, which can even
//! have the same value. Sentinels move a client only after the enrollment has ended, but a load balancer can do so at any time.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use tenure_core::{LockName, Occupancy, Time};
use tenure_runtime::{Moment, system_time};
use tenure_service::Service;

use crate::Socket;
use crate::error::Error;
use crate::transaction::Change;
use tenure_roster::Enrollment;

/// Whether the client of a connection has left.
pub(crate) struct Departure<'a> {
    socket: &'a dyn Socket,
    /// With TLS, the input can end before the socket does.
    has_input_ended: AtomicBool,
    is_during_stall: AtomicBool,
    /// The connection has not been read for a while, so the age of its commands is not known.
    has_been_full: AtomicBool,
    /// The last read before any stall. What is read after a stall can have waited since then.
    read_at_micros: AtomicU64,
}

/// Where and when a command was received.
pub(crate) struct Origin<'a> {
    departure: &'a Departure<'a>,
    /// `None` on a single node.
    enrollment: Option<Enrollment<'a>>,
    pub(crate) arrival: Moment,
    /// From when it may have been in the socket.
    waiting_since: Moment,
    /// The lease and the deadline of each grant that the node knew on its keys at its arrival; sorted.
    known: Vec<([u8; 32], Time)>,
    /// It may have been read before the stall, and `known` may have grants from during it.
    follows_stall: bool,
}

impl<'a> Departure<'a> {
    pub(crate) const fn new(socket: &'a dyn Socket) -> Self {
        Departure {
            socket,
            has_input_ended: AtomicBool::new(false),
            is_during_stall: AtomicBool::new(false),
            has_been_full: AtomicBool::new(false),
            read_at_micros: AtomicU64::new(0),
        }
    }

    pub(crate) fn mark_input_ended(&self) {
        self.has_input_ended.store(true, Relaxed);
    }

    pub(crate) fn mark_full(&self) {
        self.has_been_full.store(true, Relaxed);
    }

    /// Must follow each read. Returns at once unless the server has stalled.
    pub(crate) async fn check_after_stall(&self) {
        let read_at = system_time();
        let Some(check) = self.socket.check_presence() else {
            return self.read_at_micros.store(read_at.as_micros(), Relaxed);
        };
        if !self.is_during_stall.load(Relaxed) && check.await.is_err() {
            self.is_during_stall.store(true, Relaxed);
        }
    }

    fn has_happened(&self) -> bool {
        self.has_input_ended.load(Relaxed) || self.socket.has_ended()
    }
}

impl<'a> Origin<'a> {
    /// For a command that arrives now, and can end the grants of these locks.
    pub(crate) fn new(
        departure: &'a Departure<'a>,
        enrollment: Option<Enrollment<'a>>,
        service: &Service,
        names: &[LockName],
    ) -> Self {
        let (arrival, mut known) = (system_time(), Vec::new());
        let waiting_since = Moment::from_micros(departure.read_at_micros.load(Relaxed));
        if !names.is_empty()
            && let Some(enrollment) = enrollment
            && !departure.has_been_full.load(Relaxed)
            && let Ok((locks, _)) = service.local_occupancies(names)
            && !enrollment.has_lapsed_since(waiting_since)
        {
            known.extend(locks.into_iter().filter_map(|lock| match lock {
                Occupancy::Held(holder) => Some((holder.hashed_lease?, holder.expires_at)),
                _ => None,
            }));
            known.sort_unstable();
        }
        // Both checks for a stall follow the reading of the locks, because it can begin at any line.
        let follows_stall = departure.socket.check_presence().is_some();
        Origin { departure, enrollment, arrival, waiting_since, known, follows_stall }
    }

    /// Succeeds if all reads and writes so far were within the enrollment of the connection.
    pub(crate) async fn confirm_enrollment(&self) -> Result<(), Error> {
        let Some(enrollment) = self.enrollment else { return Ok(()) };
        Ok(enrollment.confirm(self.arrival).await?)
    }

    /// Must be called between the read and the write.
    pub(crate) fn check_write(
        &self,
        service: &Service,
        changes: &[Change],
        is_release_by_value: bool,
    ) -> Result<(), Error> {
        // No later grant can have begun while the only node was stalled.
        let is_harmless = self.enrollment.is_none() && is_release_by_value;
        let has_left_during_stall = self.departure.is_during_stall.load(Relaxed)
            || self.follows_stall && self.departure.has_happened();
        if has_left_during_stall && !is_harmless {
            return Err(Error::unavailable(
                "the connection was closed while the server was stalled; connect again, and \
                 check that you still hold the lock",
            ));
        }
        if let Some(enrollment) = self.enrollment
            && changes.iter().any(|change| self.can_undo_later_write(service, change))
            && (enrollment.has_lapsed_since(self.waiting_since) || self.departure.has_happened())
        {
            return Err(Error::unavailable(
                "the lock has changed while the command was waiting; check that you still hold it",
            ));
        }
        Ok(())
    }

    /// A grant of this node is from an earlier command, because of the order of keys.
    fn can_undo_later_write(&self, service: &Service, change: &Change) -> bool {
        let Some(lease) = change.lease.filter(|_| !change.action.is_extension()) else {
            return false;
        };
        match self.known.binary_search_by_key(&lease, |(lease, _)| *lease) {
            Ok(at) => change.action.replaced_deadline().is_some_and(|it| it != self.known[at].1),
            Err(_) => !service.has_made_lease(&lease),
        }
    }
}
