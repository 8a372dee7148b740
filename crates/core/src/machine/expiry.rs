//! Everything that ends by time: sessions, grants, waits, grace periods, delays and API keys.

use super::state::deadlines::{Due, NamedDeadline};
use super::{Attribution, Machine, Mode};
use crate::answer::{Ended, Refusal, SessionEnd};
use crate::change::Settled;
use crate::id::TicketId;
use crate::limits;
use crate::text::LockName;
use crate::time::Time;

/// Most idle locks that are checked after one batch, so that no batch takes long.
const IDLE_LOCKS_CHECKED_MAX: usize = 1_000;

impl Machine {
    /// Ends everything that is due, in order of deadline.
    pub(super) fn process_deadlines(&mut self) {
        let now = self.state.now;
        loop {
            if let Some(due) = self.index.deadlines.pop_numbered(now) {
                self.end_due(due);
            } else if let Some(due) = self.index.deadlines.pop_named(now) {
                self.end_named_due(due);
            } else {
                return;
            }
        }
    }

    fn end_due(&mut self, due: Due) {
        if self.postpone_while_paused(due) {
            return;
        }
        match due {
            Due::Session(id) => {
                self.close_session(id, &SessionEnd::Expired);
            }
            Due::Grant(id) => self.end_and_grant_next(id, Ended::Expired, Attribution::default()),
            Due::Grace(id) if self.is_absent(id) => self.pass_over(id),
            Due::Grace(id) => self.abandon(id),
            Due::Wait(id) => self.time_out(id),
        }
    }

    fn end_named_due(&mut self, due: NamedDeadline) {
        match due {
            NamedDeadline::LockOpens(name) => self.grant_waiters([name]),
            NamedDeadline::KeyExpires(name) => self.expire_key(&name),
        }
    }

    fn time_out(&mut self, id: TicketId) {
        if let Some(upgrade) = self.state.upgrades.get(&id) {
            let name = upgrade.name.clone();
            let (waited, ticket) = (self.state.now.since(upgrade.arrived_at), upgrade.ticket);
            self.remove_upgrade(id);
            let mut held = self.held_by_others(ticket, &name);
            held.waited = waited;
            self.settle(id, Settled::Refused(Box::new(Refusal::TimedOut(held))));
            return self.grant_waiters([name]);
        }
        let held = self.blockers_of(id);
        self.settle(id, Settled::Refused(Box::new(Refusal::TimedOut(held))));
        self.end_and_grant_next(id, Ended::TimedOut, Attribution::default());
    }

    /// Removes request ids, receipts and idle locks that have been kept for long enough.
    pub(super) fn purge_old_records(&mut self) {
        self.state.requests.forget_expired(self.state.now);
        // A record is not written only for this.
        if self.mode == Mode::Complete {
            self.extensions.receipts.forget_expired(self.state.now);
        }
        let retention = crate::long_timer(limits::IDLE_LOCK_RETENTION);
        for _ in 0..IDLE_LOCKS_CHECKED_MAX {
            let Some((since, _)) = self.state.idle.front() else { return };
            let old = self.state.now.since(*since) >= retention;
            if !old && self.index.idle_locks <= limits::IDLE_LOCKS_MAX + self.extensions.jobs.len()
            {
                return;
            }
            let (since, name) = self.state.idle.pop_front().expect("the list is not empty");
            self.remove_idle_lock(since, name);
        }
    }

    fn remove_idle_lock(&mut self, since: Time, name: LockName) {
        let now = self.state.now;
        let has_job = self.job(&name).is_some();
        let lock = self.lock_mut(&name);
        match lock.idle_since().filter(|_| !has_job) {
            // The lock has been idle since it was listed. It is kept while a delay is running.
            Some(idle_since) if idle_since == since && lock.opens_at() <= now => {
                let removed = self.state.locks.remove(&name);
                for past in removed.iter().flat_map(|lock| lock.history()) {
                    self.extensions.history_attributes.remove(&past.token);
                }
                self.index.job_locks.remove(&name);
                self.index.idle_locks -= 1;
            }
            Some(idle_since) => {
                let again = if idle_since == since { now } else { idle_since };
                self.relist_idle_lock(again, name);
            }
            None => lock.mark_unlisted(),
        }
    }

    fn relist_idle_lock(&mut self, since: Time, name: LockName) {
        self.lock_mut(&name).set_idle_since(since);
        self.state.idle.push_back((since, name));
    }
}
