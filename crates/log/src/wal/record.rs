//! The content of a frame. It uses types of this crate, so that another version of openraft does not change how old
//! logs are read. Postcard encodes fields and variants by position: add new ones at the end only.

use serde::{Deserialize, Serialize, Serializer};

/// The id of a single node, and of the node that forms a cluster.
pub(crate) const FIRST_NODE: u64 = 1;

/// Identifies a log entry uniquely.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct EntryId {
    /// The term of the leader that proposed it.
    pub(crate) term: u64,
    /// Always 0, because a term has one leader. Older logs have the leader's id here.
    pub(crate) node: u64,
    /// Its index in the log.
    pub(crate) index: u64,
}

/// The vote of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredVote {
    /// The term of the vote.
    pub(crate) term: u64,
    /// The candidate. The highest number means none.
    pub(crate) node: u64,
    /// Whether a majority voted for the candidate.
    pub(crate) committed: bool,
}

/// The members of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Members {
    /// The sets of voters that each need a majority. There are two during a membership change.
    pub(crate) voters: Vec<Vec<u64>>,
    /// All nodes, with and without a vote.
    pub(crate) nodes: Vec<(u64, Member)>,
}

/// A member of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub(crate) struct Member {
    /// Its address for connections between nodes. Empty for a single node.
    pub(crate) peer: String,
    /// The random id of its log. A node that lost its data has another one, and must not vote in its former place: it
    /// may have lost votes or committed entries.
    pub(crate) log: u64,
    /// The cluster id: the id of the log that the cluster began with.
    pub(crate) cluster: u64,
}

impl Member {
    /// The only member of a new log. The cluster id is in the first entry, so that a node with only a part of the log
    /// knows which cluster it is from.
    pub(crate) fn alone(log: u64) -> Self {
        Member { peer: String::new(), log, cluster: log }
    }
}

// Stored as text, because single nodes of earlier versions have an empty one in its place.
impl From<Member> for String {
    fn from(member: Member) -> Self {
        if member == Member::default() {
            return String::new();
        }
        let Member { peer, log, cluster } = member;
        format!("{peer} {log:016x} {cluster:016x}")
    }
}

impl From<String> for Member {
    fn from(text: String) -> Self {
        let mut words = text.split(' ');
        let peer = words.next().unwrap_or_default().to_owned();
        let mut number =
            || words.next().and_then(|word| u64::from_str_radix(word, 16).ok()).unwrap_or(0);
        Member { peer, log: number(), cluster: number() }
    }
}

/// Where the commands of a batch come from, in a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// The term that the batch was made for. In an entry of another term it has no effect: its senders are told, or
    /// have been, that nothing of this term will be committed any more.
    pub(crate) term: u64,
    /// The forwarded batches that it consists of, in order. The leader's own commands follow them.
    pub(crate) batches: Vec<BatchId>,
}

/// Identifies a forwarded batch, so that its sender recognises it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BatchId {
    /// The node that sent it.
    pub(crate) node: u64,
    /// A random id of that node's process.
    pub(crate) incarnation: u64,
    /// Increases with every batch of that process.
    pub(crate) number: u64,
    /// The number of commands.
    pub(crate) commands: u32,
}

/// The content of one frame.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record<'a> {
    /// The last committed entry when the frame was written. Included here because it then needs no sync of its own.
    pub(crate) committed: Option<EntryId>,
    /// The change to the log.
    #[serde(borrow)]
    pub(crate) step: Step<'a>,
}

/// What a frame changes in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Step<'a> {
    /// Adds entries after the last one.
    Append(#[serde(borrow)] Vec<Entry<'a>>),
    /// Records a vote.
    Vote(StoredVote),
    /// Removes the entries from this index on.
    Truncate(u64),
    /// Removes the entries up to this one, because a snapshot includes them.
    Purge(EntryId),
}

/// A log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry<'a> {
    /// Its id.
    pub(crate) id: EntryId,
    /// Its content.
    #[serde(borrow)]
    pub(crate) payload: Payload<'a>,
}

/// The content of a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Payload<'a> {
    /// Nothing. A leader begins its term with it.
    Blank,
    /// An encoded batch of commands: see [`Proposal`](crate::proposal::Proposal).
    Commands(#[serde(borrow)] Bytes<'a>),
    /// A new list of members.
    Members(Members),
    /// An encoded batch of commands of several nodes.
    ForwardedCommands(Origin, #[serde(borrow)] Bytes<'a>),
}

/// Encoded as a byte string instead of a sequence of numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub(crate) struct Bytes<'a>(pub(crate) &'a [u8]);

impl Serialize for Bytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

impl Record<'_> {
    /// Appends the encoded record to a buffer.
    pub(crate) fn encode(&self, buffer: Vec<u8>) -> Vec<u8> {
        postcard::to_extend(self, buffer).expect("plain data can be encoded")
    }
}

/// Decodes the content of a frame. An error describes what is invalid.
pub(crate) fn decode(payload: &[u8]) -> Result<Record<'_>, String> {
    match postcard::take_from_bytes(payload) {
        Ok((record, [])) => Ok(record),
        Ok((_, rest)) => Err(format!("there are {} extra bytes after a record", rest.len())),
        Err(error) => Err(format!("this version of Tenure cannot decode a record: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_record_can_be_decoded() {
        let id = EntryId { term: 3, node: 1, index: 77 };
        let member = Member { peer: "a:1".into(), log: 5, cluster: 6 };
        let members = Members { voters: vec![vec![1, 2]], nodes: vec![(1, member)] };
        let batch = BatchId { node: 2, incarnation: 7, number: 8, commands: 1 };
        let entries = [
            Payload::Blank,
            Payload::Commands(Bytes(b"xyz")),
            Payload::Members(members),
            Payload::ForwardedCommands(Origin { term: 3, batches: vec![batch] }, Bytes(b"xyz")),
        ];
        let entries = entries.map(|payload| Entry { id, payload }).to_vec();
        let vote = StoredVote { term: 4, node: 1, committed: true };
        for step in [Step::Append(entries), Step::Vote(vote), Step::Truncate(5), Step::Purge(id)] {
            let record = Record { committed: Some(id), step };
            assert_eq!(decode(&record.encode(Vec::new())), Ok(record.clone()));
        }
    }

    #[test]
    fn record_with_extra_bytes_is_rejected() {
        let record = Record { committed: None, step: Step::Truncate(5) };
        let mut bytes = record.encode(Vec::new());
        bytes.push(0);
        assert!(decode(&bytes).is_err());
    }
}
