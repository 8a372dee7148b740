//! Keeps tokens rising when the record of a lock is deleted and created again, whatever the clocks show.
//!
//! A token that follows the date is above all that the revisions can tell of a deleted record. So before a server deletes such a
//! record, it stores a *deleted token* in `meta`, which is at least as high. A new record starts above that one.
//!
//! A database that loses writes can also lose the records of unused locks. Servers then store their tokens in the same way.

use std::time::Duration;

use tenure_core::long_timer;
use tenure_runtime::Moment;

/// How long an idle record is kept, for its request ids and its history.
pub(crate) fn idle_retention() -> Duration {
    long_timer(Duration::from_secs(3_600))
}

/// How long a server collects deletions for one write of `meta`. With the wait after that write, it is less than the retention.
pub(crate) fn collection_time() -> Duration {
    idle_retention() / 2
}

/// A coordinator creates records only for this long after it has begun to read `meta`.
fn read_validity() -> Duration {
    idle_retention() / 6
}

/// What a coordinator knows of the deleted token.
#[derive(Debug, Default)]
pub(crate) struct DeletedTokens {
    /// The highest that `meta` was seen to have.
    stored: u64,
    read_at: Option<Moment>,
    /// The highest token of the records that this server is going to delete.
    planned: u64,
    /// The stored one, and the time from which every coordinator must know it.
    announced: Option<(u64, Moment)>,
    known_to_all: u64,
}

impl DeletedTokens {
    /// The deleted token, and when its read began; `None`: `meta` must be read first.
    pub(crate) fn current(&self, now: Moment) -> Option<(u64, Moment)> {
        self.read_at.filter(|at| now.since(*at) < read_validity()).map(|at| (self.stored, at))
    }

    /// What `meta` should have.
    pub(crate) fn wanted(&self) -> u64 {
        self.stored.max(self.planned)
    }

    /// `meta` had this token at some time after `read_at`.
    pub(crate) fn observe(&mut self, token: u64, read_at: Moment) {
        (self.stored, self.read_at) = (self.stored.max(token), self.read_at.max(Some(read_at)));
    }

    /// Notes a record that will be deleted. Returns whether the token has to be [announced](Self::announce).
    pub(crate) fn plan(&mut self, token: u64) -> bool {
        self.planned = self.planned.max(token);
        token > self.announced.map_or(self.known_to_all, |(announced, _)| announced)
    }

    /// Begins the wait for all coordinators to read the stored token. It is twice as long as needed, because clocks drift and
    /// reads can be stale.
    pub(crate) fn announce(&mut self, now: Moment) {
        self.end_wait(now);
        self.announced = Some((self.stored, now + 2 * read_validity()));
    }

    /// Whether a record with this token can be deleted.
    pub(crate) fn permits_deletion(&mut self, token: u64, now: Moment) -> bool {
        self.end_wait(now);
        token <= self.known_to_all
    }

    fn end_wait(&mut self, now: Moment) {
        if let Some((token, _)) = self.announced.take_if(|(_, known_at)| *known_at <= now) {
            self.known_to_all = token;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_is_deleted_only_when_no_coordinator_trusts_an_earlier_read() {
        let start = Moment::from_micros(1);
        let (mut server, mut other) = (DeletedTokens::default(), DeletedTokens::default());
        other.observe(0, start);
        assert!(server.plan(7) && !server.permits_deletion(7, start + collection_time()));
        server.observe(server.wanted(), start);
        server.announce(start);
        assert!(!server.plan(7) && server.plan(8));
        assert!(!server.permits_deletion(7, start + read_validity()));
        let later = start + 2 * read_validity();
        assert!(server.permits_deletion(7, later) && !server.permits_deletion(8, later));
        assert_eq!((other.current(start), other.current(later)), (Some((0, start)), None));
    }
}
