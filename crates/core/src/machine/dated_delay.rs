//! Delays that last until a date. They run on machine time like all others, which stops during an outage. So an acquire ends
//! one whose date has passed.

use super::Machine;
use crate::answer::Ended;
use crate::attributes::Attributes;
use crate::id::TicketId;
use crate::limits;
use crate::text::LockName;
use crate::time::Time;

impl Machine {
    /// When the lock of an ending grant opens, if that is `otherwise` without its date. The date stays in the history only if it
    /// decides, so that it ends no other delay.
    pub(super) fn apply_date(
        &mut self,
        id: TicketId,
        name: &LockName,
        ended: Ended,
        otherwise: Time,
    ) -> Time {
        let Some(date) = self.stored_attributes(id).and_then(|it| it.opens_at) else {
            return otherwise;
        };
        let by_date = self.state.now + date.since(self.state.wall).min(limits::AT_LEAST_MAX);
        if ended == Ended::Released && by_date >= otherwise.max(self.known_lock(name).opens_at()) {
            return by_date;
        }
        self.update_attributes(id, &Attributes::default(), |stored| stored.opens_at = None);
        otherwise
    }

    /// Whether there was such a delay.
    pub(super) fn end_overdue_delay(&mut self, name: &LockName) -> bool {
        let last = self.state.locks.get(name).and_then(|lock| lock.history().next_back());
        let released = last.filter(|past| past.ended == Ended::Released);
        let date =
            released.and_then(|past| self.extensions.history_attributes.get(&past.token)?.opens_at);
        let has_ended = date.is_some_and(|date| date <= self.state.wall) && self.remove_delay(name);
        if has_ended {
            self.grant_waiters([name.clone()]);
        }
        has_ended
    }
}
