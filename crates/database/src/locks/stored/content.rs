//! What a lock's record and its pages contain together, and how that is stored.

use std::sync::Arc;

use tenure_core::{FormatVersion, Machine, RecordState, Time};

use crate::locks::stored::layout::{PageReference, TicketLayout};
use crate::locks::stored::metadata::RecordMetadata;
use crate::locks::stored::page::{PageId, StoredTicket, TicketPage};
use crate::locks::stored::record::LockRecord;
use crate::record::BadRecord;

/// From [`FormatVersion::PAGES`] on, the body of a record has the references to pages, the other tickets, and the head of the
/// state. Before, it is the whole state machine.
#[derive(Clone, Debug)]
pub(crate) struct RecordContent {
    pub(crate) state: Arc<RecordState>,
    pub(crate) metadata: Arc<RecordMetadata>,
    /// Those that the record refers to.
    pub(crate) pages: Vec<Arc<TicketPage>>,
}

impl RecordContent {
    /// A lock that was never used. See [`Machine::new_single_record`].
    pub(crate) fn empty(first_ticket: u32) -> Self {
        let state = Machine::new_single_record(0, first_ticket).save();
        RecordContent { state, metadata: Arc::default(), pages: Vec::new() }
    }

    /// Takes what it needs from `known`. The tickets of a page that is not there are left out.
    pub(crate) fn decode(
        record: &LockRecord,
        known: &[Arc<TicketPage>],
    ) -> Result<Self, BadRecord> {
        let (mut metadata, mut pages) = (record.metadata.clone(), Vec::new());
        if record.format < FormatVersion::PAGES {
            let state = Machine::open(record.now, &record.body)?.save();
            return Ok(RecordContent { state, metadata: metadata.into(), pages });
        }
        let (references, mut stored, head): (Vec<PageReference>, Vec<StoredTicket>, _) =
            postcard::from_bytes(&record.body)?;
        for reference in references {
            if let Some(page) = known.iter().find(|page| page.record.id == reference.id) {
                stored.extend(reference.tickets(page));
                pages.push(page.clone());
            }
        }
        let tickets = stored.into_iter().map(|stored| {
            metadata.add_ticket(&stored.ticket, stored.metadata);
            stored.ticket
        });
        let state = RecordState::new(head, tickets.collect()).into();
        Ok(RecordContent { state, metadata: metadata.into(), pages })
    }

    pub(crate) fn layout(&self) -> TicketLayout {
        TicketLayout::of(&self.state, &self.metadata, &self.pages)
    }

    /// The metadata and the body of the record. Keeps only the pages of `layout`.
    pub(crate) fn encode(&mut self, layout: TicketLayout) -> (RecordMetadata, Vec<u8>) {
        let references: Vec<PageReference>;
        (references, self.pages) = layout.paged.into_iter().unzip();
        let body = postcard::to_stdvec(&(references, layout.inline, self.state.head()));
        (
            self.metadata.without_tickets(&self.state),
            body.expect("plain data can be written to memory"),
        )
    }

    /// A new state machine with this state.
    pub(crate) fn open(&self, now: Time, format: FormatVersion) -> Machine {
        let mut machine = Machine::new();
        machine.load(&self.state, now, format);
        machine
    }

    pub(crate) fn pages_not_in(&self, other: &Self) -> Vec<Arc<TicketPage>> {
        self.pages.iter().filter(|page| !has_page(&other.pages, page.record.id)).cloned().collect()
    }
}

/// The pages that a record refers to.
pub(crate) fn pages_of(record: &LockRecord) -> Result<Vec<PageId>, BadRecord> {
    if record.format < FormatVersion::PAGES {
        return Ok(Vec::new());
    }
    let references: Vec<PageReference> = postcard::from_bytes(&record.body)?;
    Ok(references.iter().map(|reference| reference.id).collect())
}

pub(crate) fn has_page(pages: &[Arc<TicketPage>], id: PageId) -> bool {
    pages.iter().any(|page| page.record.id == id)
}
