//! The past grants of a lock, and the removal of idle locks.

use super::attributes::{for_history, with_marks};
use super::*;

impl Naive {
    pub(super) fn add_to_history(
        &mut self,
        id: TicketId,
        name: &LockName,
        ended: Ended,
        by: Option<KeyName>,
    ) {
        let (now, ticket) = (self.now, self.ticket(id));
        let (owner, note) = (ticket.shown_owner(), ticket.note.clone());
        let entry = HistoryEntry {
            key: (self.format.get() >= 8).then(|| ticket.key.clone()),
            token: Some(ticket.part(name).token),
            attributes: with_marks(&for_history(&ticket.attributes), &owner, note.as_ref()),
            owner,
            note,
            waited: ticket.granted.expect("it is granted").since(ticket.arrived),
            held: self.held_for(id),
            ended,
            ended_ago: Duration::ZERO,
            at: self.date,
            by,
            why: self.force.clone().map(|force| force.reason),
        };
        if ticket.attributes.purpose.is_none() {
            self.unrecorded.extend(entry.token);
        }
        let history = &mut self.lock_mut(name).expect("a held lock is known").history;
        history.push((now, entry));
        history.drain(..history.len().saturating_sub(limits::HISTORY_MAX));
    }

    /// Newest first.
    pub(super) fn history(&self, name: &LockName) -> Vec<HistoryEntry> {
        let all = self.lock(name).into_iter().flat_map(|lock| lock.history.iter().rev());
        all.map(|(at, it)| HistoryEntry { ended_ago: self.now.since(*at), ..it.clone() }).collect()
    }

    /// Called for one lock of a ticket that is about to end.
    pub(super) fn note_if_idle_without(&mut self, id: TicketId, name: &LockName) {
        let has_lock = |it: &Ticket| it.id != id && it.parts.iter().any(|part| part.name == *name);
        if !self.tickets.iter().any(has_lock) {
            self.note_idle(name);
        }
    }

    pub(super) fn note_idle(&mut self, name: &LockName) {
        let now = self.now;
        self.lock_mut(name).expect("it was in use").idle_since = Some(now);
        if self.idle.iter().all(|(_, listed)| listed != name) {
            self.idle.push((now, name.clone()));
        }
    }

    /// A lock that was used since it was listed, or still has a delay, goes to the end of the list.
    pub(super) fn remove_idle_locks(&mut self) {
        let now = self.now;
        while self.idle.first().is_some_and(|(at, _)| now.since(*at) >= limits::IDLE_LOCK_RETENTION)
        {
            let (listed_at, name) = self.idle.remove(0);
            let has_job = self.job(&name).is_some();
            let lock = self.lock_mut(&name).expect("a listed lock is known");
            let Some(since) = lock.idle_since.filter(|_| !has_job) else { continue };
            if since == listed_at && lock.opens <= now {
                self.locks.retain(|lock| lock.name != name);
            } else {
                let since = if since == listed_at { now } else { since };
                lock.idle_since = Some(since);
                self.idle.push((since, name));
            }
        }
    }
}
