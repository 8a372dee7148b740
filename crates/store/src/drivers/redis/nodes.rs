//! Finds the master of each tag: the single server, the master that the sentinels name, or the masters of a cluster.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use ::redis::{Cmd, Value, cmd};
use futures::StreamExt;
use futures::future::{join_all, try_join_all};
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use super::connection::{
    Address, Login, RedisConnection, info_field, number, required_field, text_of,
};
use super::error::CommandError;
use super::hash_tags::HashTag;

/// While a master does not accept a connection, how often the masters are looked up again.
const FAILOVER_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How the masters are found.
pub(super) enum Topology {
    /// The single server.
    Single(Address),
    /// Sentinels, and the name of the master.
    Sentinels { addresses: Vec<Address>, login: Login, name: String },
    /// Nodes of a cluster.
    Cluster(Vec<Address>),
}

/// Connections to the masters, one to each, opened when needed.
pub(super) struct Nodes {
    pub(super) topology: Topology,
    pub(super) login: Login,
    known: Mutex<KnownNodes>,
    /// Only one task at a time looks up masters or connects; the others wait for its result.
    lookup: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct KnownNodes {
    /// The master of each tag; `None` if they must be looked up.
    masters: Option<Arc<[Address]>>,
    /// The result of the last lookup, even if it is outdated.
    last_masters: Arc<[Address]>,
    connections: HashMap<Address, Arc<RedisConnection>>,
    /// Also those that were discarded, on which requests may still wait.
    opened: Vec<Weak<RedisConnection>>,
}

impl Nodes {
    pub(super) fn new(topology: Topology, login: Login) -> Self {
        Nodes { topology, login, known: Mutex::default(), lookup: tokio::sync::Mutex::default() }
    }

    /// The connection to the master of a tag.
    pub(super) async fn connection(
        &self,
        tag: HashTag,
        deadline: Instant,
    ) -> Result<Arc<RedisConnection>, CommandError> {
        if let Some(connection) = self.known_connection(tag) {
            return Ok(connection);
        }
        let connecting = async {
            let _alone = self.lookup.lock().await;
            loop {
                let masters = self.masters().await?;
                if let Some(connection) = self.known_connection(tag) {
                    return Ok(connection);
                }
                let opening = self.open(&masters[tag.index()]);
                if let Some(opened) = self.unless_failed_over(&masters, opening).await {
                    return opened.inspect_err(|_| self.forget_masters());
                }
            }
        };
        timeout_at(deadline, connecting).await.unwrap_or_else(|_| {
            self.forget_masters();
            Err(CommandError::NotExecuted("connecting to Redis timed out".into()))
        })
    }

    /// Replaces all connections if one of them is silent, while its master or a successor responds.
    pub(super) async fn check_connections(&self) {
        let in_use = Vec::from_iter(self.known.lock().opened.iter().filter_map(Weak::upgrade));
        let ping = cmd("PING");
        let pings = join_all(in_use.iter().map(|connection| connection.send_in_time(&ping)));
        let connect = async {
            let masters = self.masters().await?;
            let distinct: HashSet<&Address> = masters.iter().collect();
            let connecting =
                try_join_all(distinct.into_iter().map(|it| self.login.connect(it, drop)));
            self.unless_failed_over(&masters, connecting).await.transpose()
        };
        let replace = async |_| self.known.lock().connections.clear();
        self.login.silence.check(pings, connect, replace).await;
    }

    /// Forgets the masters, but keeps the connections.
    pub(super) fn forget_masters(&self) {
        self.known.lock().masters = None;
    }

    /// The master of each tag.
    pub(super) async fn masters(&self) -> Result<Arc<[Address]>, CommandError> {
        let known = self.known.lock().masters.clone();
        if let Some(masters) = known {
            return Ok(masters);
        }
        self.look_up_masters().await
    }

    /// Waits for a connection to one of these masters. `None`: another has taken over meanwhile.
    async fn unless_failed_over<T>(
        &self,
        masters: &[Address],
        connecting: impl Future<Output = T>,
    ) -> Option<T> {
        let failover = async {
            loop {
                tokio::time::sleep(FAILOVER_POLL_INTERVAL).await;
                if self.look_up_masters().await.is_ok_and(|now| *now != *masters) {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            connected = connecting => Some(connected),
            () = failover => None,
        }
    }

    async fn look_up_masters(&self) -> Result<Arc<[Address]>, CommandError> {
        let masters: Arc<[Address]> = match &self.topology {
            Topology::Single(address) => HashTag::all().map(|_| address.clone()).collect(),
            Topology::Sentinels { addresses, login, name } => {
                let master = query_sentinels(addresses, login, name).await?;
                HashTag::all().map(|_| master.clone()).collect()
            }
            Topology::Cluster(seeds) => self.query_cluster(seeds).await?.into(),
        };
        let mut known = self.known.lock();
        (known.masters, known.last_masters) = (Some(masters.clone()), masters.clone());
        Ok(masters)
    }

    /// Replaces the known master of all tags, if `successor` names another for it.
    pub(super) fn replace_master(&self, successor: impl FnOnce(&Address) -> Option<Address>) {
        let masters = &mut self.known.lock().masters;
        if let Some(master) = masters.as_ref().and_then(|masters| successor(&masters[0])) {
            *masters = Some(HashTag::all().map(|_| master.clone()).collect());
        }
    }

    fn known_connection(&self, tag: HashTag) -> Option<Arc<RedisConnection>> {
        let known = self.known.lock();
        let address = &known.masters.as_ref()?[tag.index()];
        known.connections.get(address).filter(|connection| !connection.is_broken()).cloned()
    }

    async fn open(&self, address: &Address) -> Result<Arc<RedisConnection>, CommandError> {
        let connection = RedisConnection::open(&self.login, address).await?;
        required_field(&connection.info, "role")?;
        if !connection.is_master() {
            return Err(CommandError::WrongNode(format!(
                "{address} is a replica, but Tenure needs the master: name it in the URL, or \
                 wait for the failover to end"
            )));
        }
        let connection = Arc::new(connection);
        let mut known = self.known.lock();
        known.connections.retain(|_, connection| !connection.is_broken());
        known.opened.retain(|connection| connection.strong_count() > 0);
        known.opened.push(Arc::downgrade(&connection));
        known.connections.insert(address.clone(), connection.clone());
        Ok(connection)
    }

    /// Asks the nodes in the URL and the last masters at once, because any of them may be silent.
    async fn query_cluster(&self, seeds: &[Address]) -> Result<Vec<Address>, CommandError> {
        let (connections, last_masters) = {
            let known = self.known.lock();
            (known.connections.clone(), known.last_masters.clone())
        };
        let connections = &connections;
        let addresses = HashSet::<&Address>::from_iter(seeds.iter().chain(&*last_masters));
        let asked = addresses.into_iter().map(|address| async move {
            match connections.get(address).filter(|connection| !connection.is_broken()) {
                Some(connection) => query_node(connection, address).await,
                None => {
                    query_node(&RedisConnection::open(&self.login, address).await?, address).await
                }
            }
        });
        let asked = Vec::from_iter(asked);
        let nobody = || Err(CommandError::NotExecuted("no node of Redis could be reached".into()));
        first_success(asked.into_iter()).await.unwrap_or_else(nobody)
    }
}

/// The first successful answer of several concurrent requests, so that a silent node does not delay the others;
/// `None` if there were no requests.
async fn first_success<T>(
    asked: impl Iterator<Item = impl Future<Output = Result<T, CommandError>> + Send>,
) -> Option<Result<T, CommandError>> {
    let mut asked: FuturesUnordered<_> = asked.collect();
    let mut last = None;
    while let Some(reply) = asked.next().await {
        if reply.is_ok() {
            return Some(reply);
        }
        last = Some(reply);
    }
    last
}

/// The slot map of a cluster according to one node.
async fn query_node(
    connection: &RedisConnection,
    address: &Address,
) -> Result<Vec<Address>, CommandError> {
    if info_field(&connection.info, "cluster_enabled") != Some("1") {
        return Err(CommandError::Unfit(format!(
            "{address} is not a cluster: remove `cluster=1` from the URL"
        )));
    }
    let mut command = cmd("CLUSTER");
    command.arg("SLOTS");
    let reply = run_query(connection, &command).await?;
    let slots = read_slots(&reply, address);
    let of_tag = |tag: HashTag| {
        let slot = u64::from(tag.slot());
        let range = slots.iter().find(|range| range.first <= slot && slot <= range.last);
        range.map(|range| range.master.clone())
    };
    let masters: Option<Vec<Address>> = HashTag::all().map(of_tag).collect();
    masters.ok_or_else(|| {
        CommandError::NotExecuted(format!(
            "{address} knows no master of some slots: check the cluster with `redis-cli \
             --cluster check`"
        ))
    })
}

struct Slots {
    first: u64,
    last: u64,
    master: Address,
}

/// Parses slot ranges. Each has a list of nodes, the master first.
fn read_slots(reply: &Value, asked: &Address) -> Vec<Slots> {
    let Value::Array(ranges) = reply else { return Vec::new() };
    let read = |range: &Value| {
        let Value::Array(range) = range else { return None };
        let [first, last, Value::Array(master), ..] = &range[..] else { return None };
        let host = read_host(master, asked)?;
        let port = u16::try_from(number(master.get(1)?)?).ok()?;
        let master = Address { host, port };
        Some(Slots { first: number(first)?, last: number(last)?, master })
    };
    ranges.iter().filter_map(read).collect()
}

/// The address of a node in the slot map. Null and the empty text stand for the node that answered. `?` means that
/// the node should announce a host name but has none; its address may be in the metadata.
fn read_host(node: &[Value], asked: &Address) -> Option<String> {
    match node.first()? {
        Value::Nil => Some(asked.host.clone()),
        host => match text_of(host)? {
            "" => Some(asked.host.clone()),
            "?" => node_metadata(node.get(3)?, "ip")
                .or_else(|| node_metadata(node.get(3)?, "hostname")),
            host => Some(host.to_owned()),
        },
    }
}

/// A field of the metadata after a node's id, which is a list or, with RESP3, a map.
fn node_metadata(more: &Value, name: &str) -> Option<String> {
    let pairs: Vec<(&Value, &Value)> = match more {
        Value::Map(pairs) => pairs.iter().map(|(name, text)| (name, text)).collect(),
        Value::Array(list) => list.chunks_exact(2).map(|pair| (&pair[0], &pair[1])).collect(),
        _ => return None,
    };
    let (_, text) = pairs.into_iter().find(|(known, _)| text_of(known) == Some(name))?;
    text_of(text).filter(|text| !text.is_empty()).map(Into::into)
}

/// The address of the master according to the first sentinel that answers.
async fn query_sentinels(
    addresses: &[Address],
    login: &Login,
    name: &str,
) -> Result<Address, CommandError> {
    let asked = addresses.iter().map(|address| async move {
        query_sentinel(&RedisConnection::open(login, address).await?, address, name).await
    });
    let nobody = || Err(CommandError::NotExecuted("no sentinel could be reached".into()));
    first_success(asked).await.unwrap_or_else(nobody)
}

pub(super) async fn query_sentinel(
    connection: &RedisConnection,
    address: &Address,
    name: &str,
) -> Result<Address, CommandError> {
    let mut command = cmd("SENTINEL");
    command.arg("GET-MASTER-ADDR-BY-NAME").arg(name);
    let reply = run_query(connection, &command).await?;
    let unknown = || {
        CommandError::NotExecuted(format!(
            "the sentinel {address} knows no master `{name}`: check the option `sentinel` of \
             the URL"
        ))
    };
    let Value::Array(master) = reply else { return Err(unknown()) };
    let read = || {
        let host = text_of(master.first()?)?.to_owned();
        Some(Address { host, port: u16::try_from(number(master.get(1)?)?).ok()? })
    };
    read().ok_or_else(unknown)
}

async fn run_query(connection: &RedisConnection, command: &Cmd) -> Result<Value, CommandError> {
    let asked = connection.send_in_time(command).await;
    asked.map_err(|failure| match failure {
        CommandError::OutcomeUnknown(why) => CommandError::NotExecuted(why),
        other => other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_node_of_a_slot_range_is_its_master() {
        let node =
            |host: &str, port| Value::Array(vec![Value::BulkString(host.into()), Value::Int(port)]);
        let range = |first, last, master, replica| {
            Value::Array(vec![Value::Int(first), Value::Int(last), master, replica])
        };
        let reply = Value::Array(vec![
            range(0, 99, node("a", 1), node("b", 2)),
            range(100, 200, node("", 3), node("b", 2)),
        ]);
        let asked = Address { host: "asked".into(), port: 9 };
        let slots = read_slots(&reply, &asked);
        let masters: Vec<String> = slots.iter().map(|slots| slots.master.to_string()).collect();
        assert_eq!(masters, ["a:1", "asked:3"]);
        assert_eq!((slots[1].first, slots[1].last), (100, 200));
    }

    #[test]
    fn a_node_without_a_host_name_uses_its_address() {
        let text = |text: &str| Value::BulkString(text.into());
        let asked = Address { host: "asked".into(), port: 9 };
        let node = |host, more| read_host(&[host, Value::Int(1), text("id"), more], &asked);
        let none = || Value::Array(Vec::new());
        assert_eq!(node(Value::Nil, none()), Some("asked".into()));
        assert_eq!(node(text(""), none()), Some("asked".into()));
        assert_eq!(node(text("?"), none()), None);
        let list = Value::Array(vec![text("ip"), text("10.0.0.7")]);
        assert_eq!(node(text("?"), list), Some("10.0.0.7".into()));
        let map = Value::Map(vec![(text("hostname"), text("there"))]);
        assert_eq!(node(text("?"), map), Some("there".into()));
    }
}
