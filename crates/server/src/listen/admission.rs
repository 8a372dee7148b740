//! Decides which connections and requests are served. `docs/design/server.md` describes the rules.
//!
//! A connection counts for each kind of request that it has in progress. One without any is idle, and is closed when a
//! new one needs the room. So what new work cannot keep busy is a reserve for essential requests.

mod idle;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::net::IpAddr;

use tenure_core::{KeyName, Share, Tally};

use crate::config::ConnectionLimits;
use crate::request_kind::RequestKind;
use idle::IdleConnections;

/// One in this many connections belongs to the reserve …
const RESERVE_SHARE: usize = 16;
/// … and at least this many, but never more than half of all.
const RESERVE_MIN: usize = 4;
/// A connection is closed for another only after it has been idle for this many sweeps, so for a whole interval. Before
/// that, its handshake, its request or its response may be on the way.
const IDLE_SWEEPS_MIN: u64 = 2;
/// Connections above a limit, until enough have been idle for that long.
const BURST_MAX: usize = 1_024;
/// Further connections for each open wait of a session: its own, one for the keep-alives, and one for the comparisons.
const CONNECTIONS_PER_WAIT: usize = 3;
/// Where descriptors are few, waits leave one in this many to new work.
const NEW_WORK_SHARE: usize = 8;
/// Essential requests in progress, of which one connection can have thousands. They fit into the queue of the log.
const ESSENTIAL_REQUESTS_MAX: usize = 65_536;

/// The open connections, each with a `T` of the caller.
pub(super) struct Admission<T> {
    limits: ConnectionLimits,
    descriptors: usize,
    connections: HashMap<ConnectionId, OpenConnection<T>>,
    all: Group,
    networks: HashMap<IpAddr, Group>,
    essential_requests: Tally,
    admitted: u64,
    sweeps: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct ConnectionId(u64);

/// A request, as far as the limits are concerned.
#[derive(Clone, Debug)]
pub(super) struct Demand {
    pub(super) kind: RequestKind,
    /// `None` without a valid one.
    pub(super) key: Option<KeyName>,
    pub(super) has_other_keys: bool,
    /// Requests that its connection can have in progress, besides essential ones.
    pub(super) per_connection_max: usize,
}

/// The limit that a connection or a request exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ExceededLimit {
    pub(super) name: &'static str,
    pub(super) max: u64,
}

/// A connection that must be closed, the limit that demands it, and the key of its last request.
pub(super) type Evicted<T> = (T, ExceededLimit, Option<KeyName>);

struct OpenConnection<T> {
    value: T,
    /// `None` if the limit for each address does not apply.
    network: Option<IpAddr>,
    requests: [usize; RequestKind::COUNT],
    /// The key for which the connection counts. A proxy can send the requests of several on one.
    keys: [Option<KeyName>; RequestKind::COUNT],
    /// The key for which it counts while it is idle.
    last_key: Option<KeyName>,
}

/// All connections, or those of one network.
#[derive(Default)]
struct Group {
    open: usize,
    idle: IdleConnections,
    busy: [Tally; RequestKind::COUNT],
}

/// What a group may have at the moment.
struct Bounds {
    limit: ExceededLimit,
    open_max: usize,
    new_max: usize,
    reserve: usize,
}

impl<T> Admission<T> {
    pub(super) fn new(limits: ConnectionLimits, descriptors: usize) -> Self {
        let limits = ConnectionLimits { total_max: limits.total_max.min(descriptors), ..limits };
        let (connections, all, networks, essential_requests) = Default::default();
        Admission {
            limits,
            descriptors,
            connections,
            all,
            networks,
            essential_requests,
            admitted: 0,
            sweeps: 0,
        }
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.connections.values().map(|entry| &entry.value)
    }

    /// How many connections have been admitted since the start.
    pub(super) fn admitted(&self) -> u64 {
        self.admitted
    }

    /// Admits a connection. Also returns the one that must be closed for it.
    pub(super) fn connect(
        &mut self,
        network: Option<IpAddr>,
        value: T,
    ) -> Result<(ConnectionId, Option<Evicted<T>>), ExceededLimit> {
        let no_room = self.groups(network).find(|(group, bounds)| {
            group.open >= bounds.open_max.saturating_add(BURST_MAX).min(self.descriptors)
        });
        let idlest = match no_room {
            Some((group, bounds)) => {
                Some((group.idle.next_to_close().ok_or(bounds.limit)?.0, bounds.limit))
            }
            None => self.surplus(network, 1),
        };
        let evicted = idlest.and_then(|(id, limit)| self.evict(id, limit));
        let (id, sweeps) = (ConnectionId(self.admitted), self.sweeps);
        self.admitted += 1;
        let (requests, keys) = Default::default();
        self.connections
            .insert(id, OpenConnection { value, network, requests, keys, last_key: None });
        self.update(network, |group| {
            group.open += 1;
            group.idle.insert(&None, id, sweeps);
        });
        Ok((id, evicted))
    }

    /// Removes the idle connections that a burst has left above a limit. Called at regular intervals.
    pub(super) fn sweep(&mut self) -> Vec<Evicted<T>> {
        self.sweeps += 1;
        self.networks
            .values_mut()
            .chain([&mut self.all])
            .for_each(|group| group.idle.forget_unused_keys());
        let networks: Vec<_> = self.networks.keys().copied().map(Some).chain([None]).collect();
        let mut evicted = Vec::new();
        for network in networks {
            while let Some((id, limit)) = self.surplus(network, 0) {
                evicted.extend(self.evict(id, limit));
            }
        }
        evicted
    }

    /// Removes a connection, unless that has happened. Its requests may end later.
    pub(super) fn remove(&mut self, id: ConnectionId) -> Option<T> {
        let OpenConnection { value, network, requests, keys, last_key } =
            self.connections.remove(&id)?;
        self.update(network, |group| {
            group.open -= 1;
            group.idle.remove(&last_key, id);
            for kind in (0..RequestKind::COUNT).filter(|kind| requests[*kind] > 0) {
                group.busy[kind].subtract(keys[kind].as_ref(), 1);
            }
        });
        Some(value)
    }

    /// Removes an idle connection, whatever the limits are.
    pub(super) fn remove_idlest(&mut self) -> Option<T> {
        self.remove(self.all.idle.next_to_close()?.0)
    }

    /// Admits a request, until [`Self::end`].
    pub(super) fn begin(&mut self, id: ConnectionId, demand: &Demand) -> Result<(), ExceededLimit> {
        let entry = self.connections.get(&id).ok_or_else(|| self.total_bounds().limit)?;
        self.check(entry, demand)?;
        let (kind, key) = (demand.kind as usize, demand.key.as_ref());
        if demand.kind == RequestKind::Essential {
            self.essential_requests.add(key, 1);
        }
        let entry = self.connections.get_mut(&id).expect("it was just checked");
        entry.requests[kind] += 1;
        if entry.requests[kind] == 1 {
            entry.keys[kind] = key.cloned();
            let (network, last_key) = (entry.network, entry.last_key.take());
            self.update(network, |group| {
                group.idle.remove(&last_key, id);
                group.busy[kind].add(key, 1);
            });
        }
        Ok(())
    }

    pub(super) fn end(&mut self, id: ConnectionId, demand: &Demand) {
        if demand.kind == RequestKind::Essential {
            self.essential_requests.subtract(demand.key.as_ref(), 1);
        }
        let Some(entry) = self.connections.get_mut(&id) else { return };
        let (kind, sweeps) = (demand.kind as usize, self.sweeps);
        entry.requests[kind] -= 1;
        if entry.requests[kind] == 0 {
            let (network, key, is_idle) = (entry.network, entry.keys[kind].take(), entry.is_idle());
            entry.last_key.clone_from(&key);
            self.update(network, |group| {
                group.busy[kind].subtract(key.as_ref(), 1);
                if is_idle {
                    group.idle.insert(&key, id, sweeps);
                }
            });
        }
    }

    /// Records that a connection was used for something that needs no admission.
    #[cfg(feature = "redis-port")]
    pub(super) fn touch(&mut self, id: ConnectionId) {
        let Some(entry) = self.connections.get(&id).filter(|entry| entry.is_idle()) else { return };
        let (last_key, sweeps) = (entry.last_key.clone(), self.sweeps);
        self.update(entry.network, |group| {
            group.idle.insert(&last_key, id, sweeps);
        });
    }

    fn evict(&mut self, id: ConnectionId, limit: ExceededLimit) -> Option<Evicted<T>> {
        let key = self.connections.get(&id)?.last_key.clone();
        Some((self.remove(id)?, limit, key))
    }

    /// The connection to close if `more` would exceed a limit, and one has been idle for long enough.
    fn surplus(
        &self,
        network: Option<IpAddr>,
        more: usize,
    ) -> Option<(ConnectionId, ExceededLimit)> {
        self.groups(network).find_map(|(group, bounds)| {
            let (id, since) = group.idle.next_to_close()?;
            let is_surplus =
                group.open + more > bounds.open_max && self.sweeps - since >= IDLE_SWEEPS_MIN;
            is_surplus.then_some((id, bounds.limit))
        })
    }

    fn check(&self, entry: &OpenConnection<T>, demand: &Demand) -> Result<(), ExceededLimit> {
        let is_counted = if demand.kind == RequestKind::Essential {
            let share = self.essential_requests.share(demand.key.as_ref(), ESSENTIAL_REQUESTS_MAX);
            ExceededLimit::new("essential_requests", share.max).unless(share.has_room())?;
            !entry.is_idle()
        } else {
            let others = entry.requests.iter().sum::<usize>()
                - entry.requests[RequestKind::Essential as usize];
            let max = demand.per_connection_max;
            ExceededLimit::new("requests_per_connection", max).unless(others < max)?;
            entry.requests[demand.kind as usize] > 0
        };
        let in_each_group = |share: fn(&Group, &Bounds, &Demand) -> Share| {
            self.groups(entry.network).try_for_each(|(group, bounds)| {
                bounds.limit.unless(share(group, &bounds, demand).has_room())
            })
        };
        match demand.kind {
            _ if is_counted => Ok(()),
            RequestKind::Essential => in_each_group(Group::essential_share),
            RequestKind::Inspection | RequestKind::New => in_each_group(Group::new_share),
            RequestKind::SessionWait => self.check_wait(demand),
        }
    }

    fn check_wait(&self, demand: &Demand) -> Result<(), ExceededLimit> {
        let room = self.descriptors - reserve(self.limits.total_max);
        let for_new_work = self.all.new_work(Tally::total).max(room / NEW_WORK_SHARE);
        let max = self.limits.session_waits_max.min(room.saturating_sub(for_new_work));
        let waits = self.all.waits();
        let share = Share { max, total: waits.total(), own: demand.own(waits) };
        ExceededLimit::new("session_waits", max).unless(share.has_room())
    }

    /// The groups of a connection, the smaller first.
    fn groups(&self, network: Option<IpAddr>) -> impl Iterator<Item = (&Group, Bounds)> {
        let network = network.and_then(|network| self.networks.get(&network));
        let network = network.map(|group| (group, self.network_bounds(group)));
        network.into_iter().chain([(&self.all, self.total_bounds())])
    }

    /// The reserve is part of this limit.
    fn total_bounds(&self) -> Bounds {
        let (max, waits) = (self.limits.total_max, self.all.waits().total());
        Bounds {
            limit: ExceededLimit::new("connections", max),
            open_max: max.saturating_add(CONNECTIONS_PER_WAIT * waits).min(self.descriptors),
            new_max: max.min(self.descriptors - waits) - reserve(max),
            reserve: reserve(max),
        }
    }

    /// The reserve comes in addition to this limit.
    fn network_bounds(&self, group: &Group) -> Bounds {
        let (max, waits) = (self.limits.per_address_max, group.waits().total());
        Bounds {
            limit: ExceededLimit::new("connections_per_address", max),
            open_max: max.saturating_add(reserve(max) + CONNECTIONS_PER_WAIT * waits),
            new_max: max,
            reserve: reserve(max),
        }
    }

    fn update(&mut self, network: Option<IpAddr>, change: impl Fn(&mut Group)) {
        change(&mut self.all);
        let Some(network) = network else { return };
        let group = self.networks.entry(network).or_default();
        change(group);
        if group.open == 0 {
            self.networks.remove(&network);
        }
    }
}

impl<T> OpenConnection<T> {
    fn is_idle(&self) -> bool {
        self.requests == [0; RequestKind::COUNT]
    }
}

impl Group {
    /// Also the only key of a server gets just a share, so that health checks pass.
    fn essential_share(&self, bounds: &Bounds, demand: &Demand) -> Share {
        let own = self.busy[RequestKind::Essential as usize].of(demand.key.as_ref());
        let total = self.open - self.idle.count();
        // A key that uses little is served on any connection that it has got, also above the limit.
        Share { max: bounds.open_max.max(total + 1), total, own }
    }

    fn new_share(&self, bounds: &Bounds, demand: &Demand) -> Share {
        let of_reserve =
            if demand.kind == RequestKind::Inspection { bounds.reserve / 2 } else { 0 };
        Share {
            max: bounds.new_max.saturating_add(of_reserve),
            total: self.new_work(Tally::total),
            own: self.new_work(|tally| demand.own(tally)),
        }
    }

    fn new_work(&self, count: impl Fn(&Tally) -> usize) -> usize {
        count(&self.busy[RequestKind::New as usize])
            + count(&self.busy[RequestKind::Inspection as usize])
    }

    fn waits(&self) -> &Tally {
        &self.busy[RequestKind::SessionWait as usize]
    }
}

impl Demand {
    fn own(&self, tally: &Tally) -> usize {
        if self.has_other_keys { tally.of(self.key.as_ref()) } else { 0 }
    }
}

impl ExceededLimit {
    fn new(name: &'static str, max: usize) -> Self {
        ExceededLimit { name, max: max as u64 }
    }

    fn unless(self, has_room: bool) -> Result<(), Self> {
        if has_room { Ok(()) } else { Err(self) }
    }
}

fn reserve(max: usize) -> usize {
    (max / RESERVE_SHARE).max(RESERVE_MIN).min(max / 2)
}
