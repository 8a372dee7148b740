//! The receipts of recent releases. Many are added and few are looked up, so they have no index.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::id::RequestKey;
use crate::limits;
use crate::receipt::Receipt;
use crate::text::Note;
use crate::time::Time;

/// Beyond this number, a record keeps only the last receipt of each holder.
const RECORD_RECEIPTS_MIN: usize = 16;

/// The oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Receipts(VecDeque<KeptReceipt>);

/// Encoded by position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct KeptReceipt {
    receipt: Receipt,
    /// In a record, a hash of the grant's note.
    holder: u16,
    /// Machine time.
    at_seconds: u32,
}

impl Receipts {
    pub(crate) fn contains(&self, receipt: Receipt) -> bool {
        self.0.iter().rev().any(|kept| kept.receipt == receipt)
    }

    pub(crate) fn add(&mut self, receipt: Receipt, now: Time) {
        self.0.push_back(KeptReceipt { receipt, holder: 0, at_seconds: seconds(now) });
        self.keep_last(limits::RECEIPTS_MAX);
    }

    /// A holder that has released again has most likely got its earlier reply. So busy holders displace their own receipts.
    pub(crate) fn add_to_record(&mut self, receipt: Receipt, note: Option<&Note>, now: Time) {
        self.forget_expired(now);
        let holder = RequestKey::of(&[note.map_or("", Note::as_str).as_bytes()]).short() as u16;
        self.0.push_back(KeptReceipt { receipt, holder, at_seconds: seconds(now) });
        let has_later =
            |index: &usize| self.0.range(index + 1..).any(|it| it.holder == self.0[*index].holder);
        if self.0.len() > RECORD_RECEIPTS_MIN
            && let Some(index) = (0..self.0.len()).find(has_later)
        {
            self.0.remove(index);
        }
        self.keep_last(limits::RECORD_RECEIPTS_MAX);
    }

    pub(crate) fn forget_expired(&mut self, now: Time) {
        let oldest = u64::from(seconds(now)).saturating_sub(limits::RECEIPT_RETENTION.as_secs());
        while self.0.pop_front_if(|kept| u64::from(kept.at_seconds) < oldest).is_some() {}
    }

    fn keep_last(&mut self, max: usize) {
        self.0.drain(..self.0.len().saturating_sub(max));
    }
}

fn seconds(time: Time) -> u32 {
    u32::try_from(time.since(Time::ZERO).as_secs()).unwrap_or(u32::MAX)
}
