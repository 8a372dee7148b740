//! The sections in which a snapshot and the record of a lock end.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::nested::Nested;
use super::receipts::Receipts;
use crate::attributes::Attributes;
use crate::id::{TicketId, Token};
use crate::job::Job;
use crate::sections::sections;
use crate::text::{KeyName, LockName};
use crate::time::{Time, WallTime};

sections! {
    /// The part of the state that can gain fields.
    pub(crate) struct Extensions {
        1 => nested: Nested,
        /// See [`RecordState::shortenings`](crate::RecordState::shortenings).
        2 => shortenings: u64,
        /// Beside the tickets, so that those without attributes take no more memory.
        3 => ticket_attributes: BTreeMap<TicketId, Attributes>,
        4 => history_attributes: BTreeMap<Token, Attributes>,
        5 => jobs: BTreeMap<LockName, Arc<Job>>,
        /// The latest end of a job's period. As a deadline it keeps machine time running, which reveals a date that was set back.
        6 => periods_end: Time,
        // 7 has the API keys of history entries: see `stored/state.rs`.
        8 => receipts: Receipts,
        /// For each API key with a deadline: machine time and date at one moment, from which the deadline's date follows.
        9 => key_dates: BTreeMap<KeyName, (Time, WallTime)>,
    }
}
