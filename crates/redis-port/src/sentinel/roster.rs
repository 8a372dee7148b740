//! The ready nodes, as one of them knows them from heartbeats. All of it is pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use bytes::Bytes;

use crate::peers::PeerId;

/// A node that has sent no heartbeat in more intervals than these has failed.
pub(super) const SILENT_INTERVALS_MAX: u32 = 5;
/// After more than these it is suspected. Clients that ask for the master have often noticed its failure already.
const UNSUSPECTED_INTERVALS_MAX: u32 = 2;
/// Further nodes are ignored.
const NODES_MAX: usize = 256;

/// Host and port.
pub(super) type Address = (String, u16);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Heartbeat {
    pub(super) is_ready: bool,
    /// By the sender's clock. All nodes compare the same numbers, so they agree even if it is wrong.
    pub(super) ready_since_micros: u128,
    /// `None`: the node has several.
    pub(super) address: Option<Address>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum News {
    /// It was unknown or suspected, and may think the same of this node.
    Joined,
    Left(Option<Address>),
}

pub(super) struct Roster {
    id: PeerId,
    own: Heartbeat,
    peers: BTreeMap<PeerId, Peer>,
}

struct Peer {
    latest: Heartbeat,
    silent_intervals: u32,
    /// It is not named as the master until its next heartbeat.
    is_suspected: bool,
}

impl Heartbeat {
    pub(super) fn into_fields(self, master_name: &str) -> [Bytes; 5] {
        let (host, port) = self.address.unwrap_or_default();
        let (is_ready, since) = (self.is_ready.to_string(), self.ready_since_micros.to_string());
        [master_name.to_owned(), is_ready, since, host, port.to_string()].map(Bytes::from)
    }

    /// Later versions can add fields.
    pub(super) fn of_fields(fields: &[Bytes], master_name: &str) -> Option<Self> {
        let [name, is_ready, since, host, port] =
            fields.first_chunk()?.each_ref().map(|field| str::from_utf8(field).ok());
        let address = (host?.to_owned(), port?.parse().ok()?);
        (name? == master_name).then_some(Heartbeat {
            is_ready: is_ready?.parse().ok()?,
            ready_since_micros: since?.parse().ok()?,
            address: Some(address).filter(|(host, _)| !host.is_empty()),
        })
    }
}

impl Roster {
    pub(super) fn new(id: PeerId, address: Option<Address>, ready_since_micros: u128) -> Self {
        let own = Heartbeat { is_ready: true, ready_since_micros, address };
        Roster { id, own, peers: BTreeMap::new() }
    }

    pub(super) fn own_heartbeat(&self) -> Heartbeat {
        self.own.clone()
    }

    pub(super) fn set_ready_since(&mut self, micros: u128) {
        self.own.ready_since_micros = micros;
    }

    /// The node that has been ready longest, so that one which returns moves no client. `None`: this node has no address,
    /// and names itself.
    pub(super) fn master(&self) -> Option<&Address> {
        let own = (self.own.ready_since_micros, self.id, self.own.address.as_ref()?);
        let trusted = self.reachable().filter(|(_, id, _)| !self.peers[id].is_suspected);
        trusted.chain([own]).min().map(|(_, _, address)| address)
    }

    /// The addresses of the other Sentinels. For a moment, a node that has restarted is known twice.
    pub(super) fn others(&self) -> BTreeSet<&Address> {
        let addresses = self.reachable().map(|(_, _, address)| address);
        addresses.filter(|address| Some(*address) != self.own.address.as_ref()).collect()
    }

    pub(super) fn receive(&mut self, sender: PeerId, latest: Heartbeat) -> Option<News> {
        if !latest.is_ready {
            return self.peers.remove(&sender).map(|peer| News::Left(peer.latest.address));
        }
        if self.peers.len() >= NODES_MAX && !self.peers.contains_key(&sender) {
            return None;
        }
        let before =
            self.peers.insert(sender, Peer { latest, silent_intervals: 0, is_suspected: false });
        before.is_none_or(|peer| peer.is_suspected).then_some(News::Joined)
    }

    pub(super) fn suspect_all(&mut self) {
        self.peers.values_mut().for_each(|peer| peer.is_suspected = true);
    }

    /// Returns whether a heartbeat is overdue.
    pub(super) fn count_interval(&mut self) -> bool {
        self.peers.values_mut().for_each(|peer| peer.silent_intervals += 1);
        self.peers.values().any(Peer::is_overdue)
    }

    pub(super) fn forget_silence(&mut self) {
        self.peers.values_mut().for_each(|peer| peer.silent_intervals = 0);
    }

    /// Suspects the nodes whose heartbeats are overdue, and removes those that have failed.
    pub(super) fn remove_silent(&mut self) -> Vec<Option<Address>> {
        self.peers.values_mut().for_each(|peer| peer.is_suspected |= peer.is_overdue());
        let silent = self.peers.extract_if(.., |_, peer| peer.is_silent());
        silent.map(|(_, peer)| peer.latest.address).collect()
    }

    /// The nodes to which this one can send its clients. A loopback address is useless on other machines.
    fn reachable(&self) -> impl Iterator<Item = (u128, PeerId, &Address)> {
        self.peers.iter().filter_map(|(id, Peer { latest, .. })| {
            let (own, address) = (self.own.address.as_ref()?, latest.address.as_ref()?);
            (is_loopback(own) == is_loopback(address)).then_some((
                latest.ready_since_micros,
                *id,
                address,
            ))
        })
    }
}

impl Peer {
    fn is_overdue(&self) -> bool {
        self.silent_intervals > UNSUSPECTED_INTERVALS_MAX
    }

    fn is_silent(&self) -> bool {
        self.silent_intervals > SILENT_INTERVALS_MAX
    }
}

fn is_loopback((host, _): &Address) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(host: &str) -> Option<Address> {
        Some((host.to_owned(), 7479))
    }

    fn ready(address: Option<Address>, ready_since_micros: u128) -> Heartbeat {
        Heartbeat { is_ready: true, ready_since_micros, address }
    }

    #[test]
    fn master_changes_only_when_it_fails_or_drains() {
        let [a, b, c] = [1, 2, 3].map(|number| PeerId([number; 8]));
        let mut roster = Roster::new(c, at("c"), 30);
        assert_eq!(roster.receive(a, ready(at("a"), 10)), Some(News::Joined));
        for interval in 0..=SILENT_INTERVALS_MAX {
            roster.receive(b, ready(at("b"), 20));
            assert_eq!(roster.count_interval(), interval >= UNSUSPECTED_INTERVALS_MAX);
            assert_eq!(roster.master(), at("a").as_ref());
        }
        assert_eq!(roster.remove_silent(), [at("a")]);
        roster.receive(a, ready(at("a"), 40));
        assert_eq!(roster.master(), at("b").as_ref());
        let draining = Heartbeat { is_ready: false, ..ready(at("b"), 50) };
        assert_eq!(roster.receive(b, draining.clone()), Some(News::Left(at("b"))));
        assert_eq!((roster.receive(b, draining), roster.master()), (None, at("c").as_ref()));
    }

    #[test]
    fn suspected_node_is_no_master_until_its_next_heartbeat() {
        let mut roster = Roster::new(PeerId([2; 8]), at("b"), 20);
        let overdue = |roster: &mut Roster| {
            while !roster.count_interval() {}
            assert_eq!(roster.remove_silent(), []);
        };
        for suspect in [Roster::suspect_all, overdue] {
            assert_eq!(roster.receive(PeerId([1; 8]), ready(at("a"), 10)), Some(News::Joined));
            assert_eq!(roster.master(), at("a").as_ref());
            suspect(&mut roster);
            assert_eq!((roster.master(), roster.others().len()), (at("b").as_ref(), 1));
        }
    }

    #[test]
    fn node_names_itself_unless_both_have_usable_addresses() {
        for (own, other) in [(None, at("a")), (at("b"), None), (at("b"), at("127.0.0.1"))] {
            let mut roster = Roster::new(PeerId([2; 8]), own.clone(), 20);
            roster.receive(PeerId([1; 8]), ready(other, 10));
            assert_eq!((roster.master(), roster.others().len()), (own.as_ref(), 0));
        }
    }

    #[test]
    fn heartbeat_is_read_only_for_the_same_master() {
        for heartbeat in [ready(None, 1), ready(at("::1"), 2)] {
            let fields = heartbeat.clone().into_fields("locks");
            assert_eq!(Heartbeat::of_fields(&fields, "locks"), Some(heartbeat));
            assert_eq!(Heartbeat::of_fields(&fields, "other"), None);
        }
    }
}
