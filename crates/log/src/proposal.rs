//! A batch on its way through the log: the commands for the state machine, and their encoding for the disk.

use std::fmt;

use tenure_core::{Batch, Command, FormatVersion, Time};

use crate::wal::record::Origin;

/// The content of one log entry.
#[derive(Debug)]
pub(crate) struct Proposal {
    /// The commands with their timestamp.
    pub(crate) batch: Batch,
    /// The encoded batch. It is encoded once for the disk and all peers.
    pub(crate) body: Vec<u8>,
    /// Whether callers of this process wait for the replies.
    pub(crate) is_local: bool,
    /// Where the commands come from. `None` on a single node.
    pub(crate) origin: Option<Origin>,
}

impl Proposal {
    /// Encodes a batch of this process.
    pub(crate) fn new(batch: Batch) -> Self {
        let body = postcard::to_extend(&batch, Vec::with_capacity(256));
        let body = body.expect("plain data can be encoded");
        Proposal { batch, body, is_local: true, origin: None }
    }

    /// Whether it has no effect in an entry of this term, because it was made for another one.
    pub(crate) fn is_void(&self, term: u64) -> bool {
        self.origin.as_ref().is_some_and(|origin| origin.term != term)
    }

    /// The format version that a program must know to decode it.
    pub(crate) fn format(&self) -> FormatVersion {
        self.batch.commands.iter().map(Command::version).max().unwrap_or_default()
    }

    /// Decodes a batch. An error describes what is invalid.
    pub(crate) fn decode(body: &[u8]) -> Result<Self, String> {
        let wrong = |error| format!("this version of Tenure cannot decode the commands: {error}");
        let (batch, rest) = postcard::take_from_bytes(body).map_err(wrong)?;
        if !rest.is_empty() {
            return Err(format!("there are {} extra bytes after a batch", rest.len()));
        }
        Ok(Proposal { batch, body: body.to_vec(), is_local: false, origin: None })
    }
}

// For openraft's log output, which must not have the leases in the commands.
impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands", self.batch.commands.len())
    }
}

/// The timestamp of an encoded batch.
pub(crate) fn stamp(body: &[u8]) -> Result<Time, String> {
    let (now, _) = postcard::take_from_bytes::<Time>(body)
        .map_err(|error| format!("this version of Tenure cannot decode the commands: {error}"))?;
    Ok(now)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tenure_core::{Acquire, WallTime};

    use super::*;

    #[test]
    fn proposal_can_be_decoded() {
        let acquire = Acquire::exclusive("deploy", Duration::from_secs(30));
        let commands = vec![Command::Tick, Command::Acquire(Box::new(acquire))];
        let batch =
            Batch { now: Time::from_micros(77), wall: WallTime(1_790_000_000_000), commands };
        let proposal = Proposal::new(batch);
        let read = Proposal::decode(&proposal.body).unwrap();
        assert_eq!((&read.batch, read.is_local), (&proposal.batch, false));
        assert_eq!(stamp(&proposal.body), Ok(Time::from_micros(77)));
    }
}
