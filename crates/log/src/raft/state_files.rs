//! The stored form of the state machine: the newest snapshot and the log after it. A second copy of the state can be made
//! from them for a new snapshot, while writers continue: applying the same batches gives the same state.

use std::io;

use openraft::EntryPayload;
use tenure_core::{Machine, Revision, Time};

use super::log_store::{LogStore, index_after};
use super::state::AppliedState;
use super::types::RaftEntry;
use crate::snapshot::Snapshots;
use crate::wal::record::EntryId;

/// Records that are serialized while writers wait, which takes some ten milliseconds. A larger state is copied first.
pub(crate) const IN_PLACE_RECORDS_MAX: usize = 50_000;
/// This many bytes of row values count as one more record.
const RECORD_BYTES: usize = 256;

/// The snapshots and the log of a node.
pub(crate) struct StateFiles {
    pub(crate) snapshots: Snapshots,
    pub(crate) log: LogStore,
    /// A state with more records is copied for a snapshot.
    pub(crate) in_place_records_max: usize,
}

/// A cheap check that two state machines are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fingerprint(Time, Revision, u64, usize);

impl Fingerprint {
    pub(super) fn of(machine: &Machine) -> Self {
        Fingerprint(machine.now(), machine.revision(), machine.epoch(), machine.records())
    }
}

impl StateFiles {
    /// Rebuilds the state as of entry `last`. An error if the result does not have this fingerprint, or once `stop` returns
    /// true.
    pub(super) fn copy(
        &self,
        last: Option<EntryId>,
        fingerprint: Fingerprint,
        stop: impl Fn() -> bool,
    ) -> io::Result<Machine> {
        let machine = self.replay(index_after(last), stop)?;
        if Fingerprint::of(&machine) != fingerprint {
            return Err(io::Error::other(
                "the state that was rebuilt from the log differs from the current one",
            ));
        }
        Ok(machine)
    }

    /// The state after all entries before index `end`.
    fn replay(&self, end: u64, stop: impl Fn() -> bool) -> io::Result<Machine> {
        let (mut machine, next) = self.base()?;
        self.log.for_each_entry(next..end, |entry| {
            apply_entry(&mut machine, &entry);
            if stop() { Err(io::Error::other("the node is stopping")) } else { Ok(()) }
        })?;
        Ok(machine)
    }

    fn base(&self) -> io::Result<(Machine, u64)> {
        let Some(newest) = self.snapshots.newest()? else { return Ok((Machine::new(), 0)) };
        let state = AppliedState::restore(&newest).map_err(io::Error::other)?;
        Ok((state.machine, index_after(newest.meta.last)))
    }
}

/// The work of serializing a state. A few large rows take as long as many small ones.
pub(super) fn size_in_records(machine: &Machine) -> usize {
    machine.records() + machine.table_usage().bytes / RECORD_BYTES
}

/// Applies an entry to a copy of the state.
pub(crate) fn apply_entry(machine: &mut Machine, entry: &RaftEntry) {
    if let EntryPayload::Normal(proposal) = &entry.payload
        && !proposal.is_void(entry.log_id.leader_id.term)
    {
        machine.apply(&proposal.batch);
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::{
        Batch, Caller, Command, Condition, KeyName, Put, RowKey, RowName, RowValue, TableName,
        WriteRow,
    };

    use super::*;

    fn machine_with_rows(rows: usize, bytes: usize) -> Machine {
        let value = RowValue::new(format!("\"{}\"", "x".repeat(bytes))).unwrap();
        let write = |number: usize| {
            let key = RowKey::new(number.to_string()).unwrap();
            Command::WriteRow(Box::new(WriteRow {
                caller: Caller::new(KeyName::new("local").unwrap()),
                name: RowName::new(TableName::new("t").unwrap(), key).unwrap(),
                condition: Condition::Absent,
                put: Put::Value { value: value.clone(), topic: None, session: None },
                request: None,
            }))
        };
        let mut machine = Machine::new();
        machine.apply(&Batch::at(Time::ZERO, (0..rows).map(write).collect()));
        assert_eq!(machine.row_count(), rows);
        machine
    }

    #[test]
    fn few_large_rows_are_not_serialized_while_writers_wait() {
        assert!(size_in_records(&machine_with_rows(30, 1_000)) <= IN_PLACE_RECORDS_MAX);
        assert!(size_in_records(&machine_with_rows(30, 500_000)) > IN_PLACE_RECORDS_MAX);
    }
}
