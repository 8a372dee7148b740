//! What other nodes have shown of themselves in handshakes since this node started.

use std::collections::BTreeMap;
use std::time::Duration;

use super::handshake::NodeInfo;

/// The length of a round. Time is counted in rounds, because a suspended process receives no calls.
pub(super) const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// A member that can reach this node calls within this many rounds. If the address was silent before, TCP's attempts are up
/// to 2.25 s apart.
pub(super) const LISTENING_ROUNDS: u64 = 6;
/// Beyond this, the oldest sighting is forgotten.
const SIGHTINGS_MAX: usize = 64;

/// How this node has met another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Encounter {
    /// It answered at an address in `peers`.
    Peer,
    /// It called, and expects a node of its cluster here: the one with this log id, or with 0 any node 1.
    Caller { expected_log: u64 },
    /// Any other handshake.
    Other,
}

/// The last that a node has shown in one kind of encounter.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sighting {
    pub(super) info: NodeInfo,
    pub(super) encounter: Encounter,
    /// Whether it still answers or calls.
    pub(super) is_current: bool,
    round: u64,
}

/// The nodes that this one has met.
#[derive(Default)]
pub(super) struct Sightings {
    /// By encounter, node id and log id.
    last: BTreeMap<(Encounter, u64, u64), Sighting>,
    round: u64,
    has_asked_peers: bool,
}

impl Sightings {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Sighting> {
        self.last.values()
    }

    /// Whether each member that can reach this node has had the time to call.
    pub(super) fn has_listened(&self) -> bool {
        self.round >= LISTENING_ROUNDS
    }

    pub(super) fn has_asked_peers(&self) -> bool {
        self.has_asked_peers
    }

    pub(super) fn record(&mut self, info: NodeInfo, encounter: Encounter) {
        let sighting = Sighting { info, encounter, is_current: true, round: self.round };
        self.last.insert((encounter, info.node, info.log), sighting);
        if self.last.len() > SIGHTINGS_MAX
            && let Some((&oldest, _)) = self.last.iter().min_by_key(|(_, seen)| seen.round)
        {
            self.last.remove(&oldest);
        }
    }

    /// Records all answers of the configured peers. The other peers count as silent.
    pub(super) fn record_answers(&mut self, answers: &[NodeInfo]) {
        for seen in self.last.values_mut().filter(|seen| seen.encounter == Encounter::Peer) {
            seen.is_current = false;
        }
        answers.iter().for_each(|info| self.record(*info, Encounter::Peer));
        self.has_asked_peers = true;
    }

    pub(super) fn end_round(&mut self) {
        self.round += 1;
        for seen in self.last.values_mut().filter(|seen| seen.encounter != Encounter::Peer) {
            seen.is_current = self.round - seen.round <= LISTENING_ROUNDS;
        }
    }

    pub(super) fn forget_nodes(&mut self) {
        self.last.clear();
    }
}
