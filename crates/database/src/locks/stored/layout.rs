//! Decides which tickets of a lock are in its record, and which in pages.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenure_core::{RecordState, Time};

use crate::locks::stored::metadata::RecordMetadata;
use crate::locks::stored::page::{PageId, StoredTicket, TicketPage};

const PAGE_TICKETS_MAX: usize = Slots::BITS as usize;
/// Only a single ticket can make a page larger.
const PAGE_BYTES_MAX: usize = 64 * 1024;
/// Different grace periods in one reference. Each server gives all its waiters the same.
const GRACES_MAX: usize = 8;

/// A bit for each ticket of a page.
type Slots = u128;

/// What a record uses of a page. The order of the fields is part of the format.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PageReference {
    pub(crate) id: PageId,
    /// Tickets that have ended, or are stored elsewhere by now.
    removed: Slots,
    /// Grace periods that replace those in the page.
    graces: Vec<(Option<Time>, Slots)>,
}

impl PageReference {
    /// The current tickets of the page.
    pub(crate) fn tickets(&self, page: &TicketPage) -> impl Iterator<Item = StoredTicket> {
        slots(page).filter(|(slot, _)| self.removed & slot == 0).map(|(slot, stored)| {
            let mut stored = stored.clone();
            if let Some((until, _)) = self.graces.iter().find(|(_, slots)| slots & slot != 0) {
                stored.ticket.grace_until = *until;
            }
            stored
        })
    }

    fn count(&self, page: &TicketPage) -> usize {
        page.record.tickets.len() - self.removed.count_ones() as usize
    }
}

/// The place of each ticket.
pub(crate) struct TicketLayout {
    pub(crate) inline: Vec<StoredTicket>,
    pub(crate) paged: Vec<(PageReference, Arc<TicketPage>)>,
}

impl TicketLayout {
    /// Finds each ticket in the first page that has it unchanged. Leaves out the pages that are not needed.
    pub(crate) fn of(
        state: &RecordState,
        metadata: &RecordMetadata,
        pages: &[Arc<TicketPage>],
    ) -> Self {
        let mut is_paged = vec![false; state.tickets().len()];
        let paged = pages.iter().filter_map(|page| {
            let reference = refer_to(page, state, metadata, &mut is_paged);
            (reference.count(page) > 0).then(|| (reference, page.clone()))
        });
        let paged = paged.collect();
        let inline = state.tickets().iter().zip(is_paged).filter(|(_, is_paged)| !is_paged);
        let inline = inline
            .map(|(it, _)| StoredTicket { ticket: it.clone(), metadata: metadata.of_ticket(it) });
        TicketLayout { inline: inline.collect(), paged }
    }

    /// The tickets of the pages to write now. A new page takes over those that are less than twice as large. So there are
    /// few pages, and a ticket is copied only into a page that is larger by half.
    pub(crate) fn new_pages(&self, inline_max: usize) -> Vec<Vec<StoredTicket>> {
        // An exclusive grant never depends on a second key.
        let movable = self.inline.iter().filter(|it| !it.ticket.is_exclusive_holder());
        if movable.clone().count() <= inline_max {
            return Vec::new();
        }
        let mut pages: Vec<NewPage> = Vec::new();
        for ticket in movable {
            let single = NewPage::of(vec![ticket.clone()]);
            match pages.last_mut() {
                Some(last) if last.has_room_for(&single) => last.append(single),
                _ => pages.push(single),
            }
        }
        let last = pages.last_mut().expect("there are tickets to move");
        let mut older = Vec::from_iter(&self.paged);
        older.sort_by_key(|(reference, page)| reference.count(page));
        for (reference, page) in older {
            let older = NewPage::of(reference.tickets(page).collect());
            if older.tickets.len() >= 2 * last.tickets.len() || !last.has_room_for(&older) {
                break;
            }
            last.append(older);
        }
        last.tickets.sort_by_key(|it| it.ticket.id);
        pages.into_iter().map(|page| page.tickets).collect()
    }
}

struct NewPage {
    tickets: Vec<StoredTicket>,
    bytes: usize,
}

impl NewPage {
    fn of(tickets: Vec<StoredTicket>) -> Self {
        NewPage { bytes: tickets.iter().map(StoredTicket::bytes).sum(), tickets }
    }

    fn has_room_for(&self, other: &Self) -> bool {
        self.tickets.len() + other.tickets.len() <= PAGE_TICKETS_MAX
            && self.bytes + other.bytes <= PAGE_BYTES_MAX
    }

    fn append(&mut self, other: Self) {
        self.tickets.extend(other.tickets);
        self.bytes += other.bytes;
    }
}

/// Refers to the tickets of a page that are current and in no page yet, and marks them in `is_paged`.
fn refer_to(
    page: &TicketPage,
    state: &RecordState,
    metadata: &RecordMetadata,
    is_paged: &mut [bool],
) -> PageReference {
    let (mut removed, mut graces) = (0, BTreeMap::<Option<Time>, Slots>::new());
    let mut found = Vec::with_capacity(page.record.tickets.len());
    for (slot, stored) in slots(page) {
        let position = state.position(stored.ticket.id).filter(|position| !is_paged[*position]);
        match position.map(|position| (position, &state.tickets()[position])) {
            Some((position, current))
                if current.has_fields_of(&stored.ticket)
                    && metadata.of_ticket(current) == stored.metadata =>
            {
                found.push((slot, position));
                if current.grace_until != stored.ticket.grace_until {
                    *graces.entry(current.grace_until).or_default() |= slot;
                }
            }
            _ => removed |= slot,
        }
    }
    let mut graces = Vec::from_iter(graces);
    graces.sort_by_key(|(_, slots)| Reverse(slots.count_ones()));
    graces.drain(GRACES_MAX.min(graces.len())..).for_each(|(_, slots)| removed |= slots);
    for (slot, position) in found {
        is_paged[position] = removed & slot == 0;
    }
    PageReference { id: page.record.id, removed, graces }
}

fn slots(page: &TicketPage) -> impl Iterator<Item = (Slots, &StoredTicket)> {
    (0..Slots::BITS).map(|index| 1 << index).zip(&page.record.tickets)
}
