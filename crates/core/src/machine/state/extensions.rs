//! The sections in which a snapshot and the record of a lock end.

use std::collections::BTreeMap;

use super::nested::Nested;
use crate::attributes::Attributes;
use crate::id::{TicketId, Token};
use crate::sections::sections;

sections! {
    /// The part of the state that can gain fields.
    pub(crate) struct Extensions {
        1 => nested: Nested,
        /// See [`Machine::shortenings`](crate::Machine::shortenings).
        2 => shortenings: u64,
        /// Beside the tickets, so that those without attributes take no more memory.
        3 => ticket_attributes: BTreeMap<TicketId, Attributes>,
        4 => history_attributes: BTreeMap<Token, Attributes>,
    }
}
