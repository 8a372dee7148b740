//! Reads for operators: what a holder waits for, and a search of all locks.

use std::ops::Range;

use super::Machine;
use super::state::lock::{Lock, PastGrant};
use super::state::ticket::Ticket;
use crate::answer::Ended;
use crate::id::{TicketId, Token};
use crate::limits;
use crate::search::Search;
use crate::text::LockName;
use crate::time::WallTime;
use crate::view::{FoundLock, HistoryEntry, HolderWait, Page, ScanPart, WaitLink};

/// Holders and waiters after which a part of a scan ends. Writes wait during a part.
const SCANNED_TICKETS_MAX: usize = 2_000;

impl Machine {
    /// What the holder with this token waits for: itself, through requests under its locks, and in other tasks of its
    /// session, in this order. A request can appear more than once.
    pub fn waits_of_holder(&self, name: &LockName, token: Token) -> Vec<HolderWait> {
        let Some(id) = self.ticket_of_token(name, token) else { return Vec::new() };
        let ticket = self.ticket(id);
        let owned = ticket.persistent_owner().and_then(|owner| self.index.owners.get(&owner));
        let own = owned.into_iter().flat_map(|owned| owned.waiting.iter());
        let own = own.chain(self.upgrades_of(id)).map(|id| (id, WaitLink::Own));
        let nested = self.waits_of_descendants(id).into_iter().chain(self.pool_waits_under(id));
        let nested = nested.map(|id| (id, WaitLink::Nested));
        let session = ticket.session().and_then(|id| self.state.sessions.get(&id));
        let others = session.into_iter().flat_map(|session| session.waiting.iter());
        let all = own.chain(nested).chain(others.map(|id| (id, WaitLink::Session)));
        all.flat_map(|(id, link)| self.holder_waits(id, link)).take(limits::PAGE_MAX).collect()
    }

    pub(super) fn ticket_of_token(&self, name: &LockName, token: Token) -> Option<TicketId> {
        self.state.locks.get(name)?.holder_with(token)
    }

    fn holder_waits(&self, waiting: TicketId, link: WaitLink) -> Vec<HolderWait> {
        let id = self.state.upgrades.get(&waiting).map_or(waiting, |upgrade| upgrade.ticket);
        let ticket = self.ticket(id);
        let wait = |(lock, _)| HolderWait {
            lock,
            link,
            owner: ticket.display_owner(id),
            session: ticket.session(),
            note: ticket.note.clone(),
            is_standby: self.is_standby(id),
        };
        self.wants_of(waiting).into_iter().map(wait).collect()
    }

    /// Looks at the next [`limits::SCANNED_LOCKS_MAX`] locks with a prefix, in order of name, or at fewer if they have
    /// many holders and waiters.
    pub fn scan(&self, prefix: &str, after: &str, search: Option<&Search>) -> ScanPart<FoundLock> {
        self.scan_with(prefix, after, |name, lock| {
            search.is_none_or(|search| self.is_found(search, name, lock)).then(|| {
                let (is_held, mut waiters) = (lock.is_held(), lock.queue_length());
                if waiters > 0 {
                    waiters -= self.summarize_queue(lock, self.purpose_of(lock)).0;
                    let queue = lock.queue().take(limits::PAGE_MAX);
                    waiters -= queue.filter(|id| self.ticket(*id).is_uncounted()).count();
                }
                FoundLock { name: name.clone(), is_held, waiters }
            })
        })
    }

    /// Like [`Self::scan`], for past grants that ended in a range of time, and were lost or followed a long wait.
    pub fn scan_troubled_grants(
        &self,
        prefix: &str,
        after: &str,
        ends: &Range<WallTime>,
    ) -> ScanPart<(LockName, HistoryEntry)> {
        let is_wanted = |past: &&PastGrant| {
            let is_lost = !matches!(past.ended, Ended::Released | Ended::HandedOver);
            ends.contains(&past.wall) && (is_lost || past.waited >= limits::LONG_WAIT_MIN)
        };
        self.scan_with(prefix, after, |name, lock| {
            lock.history().filter(is_wanted).map(|past| (name.clone(), self.history_entry(past)))
        })
    }

    fn scan_with<'a, Found: IntoIterator>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
        find: impl Fn(&'a LockName, &'a Lock) -> Found,
    ) -> ScanPart<Found::Item> {
        let locks = self.covered(&Page::by_name(prefix, after, 0));
        let mut part = ScanPart { found: Vec::new(), next: None };
        let mut tickets = 0;
        for (count, (name, lock)) in (1..=limits::SCANNED_LOCKS_MAX).zip(locks) {
            part.found.extend(find(name, lock));
            tickets += lock.holder_count() + lock.queue_length();
            if count == limits::SCANNED_LOCKS_MAX || tickets >= SCANNED_TICKETS_MAX {
                part.next = Some(name.clone());
                break;
            }
        }
        part
    }

    fn is_found(&self, search: &Search, name: &LockName, lock: &Lock) -> bool {
        let holders = lock.holders().map(|(_, id)| id).take(limits::PAGE_MAX);
        let mut tickets = holders.chain(lock.queue().take(limits::PAGE_MAX));
        search.is_in(name.as_str()) || tickets.any(|id| is_of_client(search, self.ticket(id)))
    }
}

fn is_of_client(search: &Search, ticket: &Ticket) -> bool {
    search.finds_client(ticket.named_owner(), ticket.note.as_ref(), ticket.session())
        || search.is_in(ticket.key.as_str())
}
