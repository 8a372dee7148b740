//! A node as a Sentinel. The master is the oldest one in the roster, so it changes only when its enrollment or its process has ended.

mod probe;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use parking_lot::Mutex;
use tenure_runtime::system_time;
use tenure_service::Messages;
use tokio::sync::watch;

use crate::Sentinel;
use crate::error::{Error, shown};
use crate::reply::Reply;
use crate::request::UpperCase;
use tenure_roster::{Address, Enrollments, Node};

pub(crate) struct SentinelState {
    settings: Sentinel,
    /// The Sentinels that refuse connections.
    refusing: Mutex<Vec<Address>>,
    switches: watch::Sender<Switch>,
}

/// A node has failed or drains. Any node can have clients, so this is sent even if it was not the master.
#[derive(Clone, Default)]
pub(crate) struct Switch {
    name: String,
    /// `None`: it is not known.
    from: Option<Address>,
    /// `None`: this node.
    to: Option<Address>,
}

impl Switch {
    /// Channels and texts for a client that has connected to this address. node-redis subscribes only to the second.
    pub(crate) fn messages(&self, local: Option<SocketAddr>) -> Option<[(Bytes, Bytes); 2]> {
        let to = self.to.clone().or(local.map(address_of))?;
        let from = self.from.as_ref().unwrap_or(&to);
        let failed = format!("{} {} {}", self.name, from.0, from.1);
        Some([
            ("+switch-master".into(), format!("{failed} {} {}", to.0, to.1).into()),
            ("+sdown".into(), format!("master {failed}").into()),
        ])
    }
}

impl SentinelState {
    pub(crate) fn new(settings: Sentinel) -> Self {
        let (refusing, switches) = Default::default();
        SentinelState { settings, refusing, switches }
    }

    pub(crate) fn switches(&self) -> watch::Receiver<Switch> {
        self.switches.subscribe()
    }

    /// Executes `SENTINEL` on a ready node.
    pub(crate) fn execute(
        &self,
        enrollments: Option<&Enrollments>,
        arguments: &[Bytes],
        local: Option<SocketAddr>,
    ) -> Result<Reply, Error> {
        let Some((subcommand, rest)) = arguments.split_first() else {
            return Err(Error::arity(b"sentinel"));
        };
        let (others, own_name) = (self.others(enrollments), &self.settings.name);
        let address = self.master(enrollments)?.or(local.map(address_of)).ok_or_else(|| {
            Error::usual(
                "Tenure has no master address to report to a client of a Unix socket: set \
                 redis.advertise on the server",
            )
        })?;
        let master = || {
            let mut fields = describe(own_name, &address, "master");
            fields.push(("num-slaves", Reply::text("0")));
            fields.push(("num-other-sentinels", Reply::text(others.len().to_string())));
            Reply::Map(fields)
        };
        let sentinel =
            |at: &Address| Reply::Map(describe(&format!("{}:{}", at.0, at.1), at, "sentinel"));
        match (UpperCase::of(subcommand).bytes(), rest) {
            (b"GET-MASTER-ADDR-BY-NAME", [name]) if name == own_name => {
                Ok(Reply::Array(vec![Reply::text(&address.0), Reply::text(address.1.to_string())]))
            }
            (b"GET-MASTER-ADDR-BY-NAME", [_]) => Ok(Reply::NilArray),
            (b"MASTERS", []) => Ok(Reply::Array(vec![master()])),
            (b"MASTER" | b"SENTINELS" | b"REPLICAS" | b"SLAVES", [name]) if name != own_name => {
                Err(Error::usual("No such master with that name"))
            }
            (b"MASTER", [_]) => Ok(master()),
            (b"SENTINELS", [_]) => Ok(Reply::Array(others.iter().map(sentinel).collect())),
            (b"REPLICAS" | b"SLAVES", [_]) => Ok(Reply::Array(Vec::new())),
            _ => Err(Error::unknown_command(format!("SENTINEL {}", shown(subcommand)).as_bytes())),
        }
    }

    /// Never returns.
    pub(crate) async fn run(&self, enrollments: &Enrollments, messages: &Messages) {
        tokio::join!(
            self.announce_ended_enrollments(enrollments),
            self.probe_after_gaps(enrollments, messages)
        );
    }

    async fn announce_ended_enrollments(&self, enrollments: &Enrollments) {
        let (mut changes, mut listed) = (enrollments.nodes(), self.listed(enrollments));
        while changes.changed().await.is_ok() {
            let before = std::mem::replace(&mut listed, self.listed(enrollments));
            let [old, new] = [&before, &listed].map(|nodes| nodes.first()?.address.as_ref());
            if let Some((host, port)) = new.filter(|_| new != old) {
                tracing::info!(event = "redis_master", host, port);
            }
            for Node { id, enrollment, address, .. } in before {
                if id != enrollments.id
                    && !listed.iter().any(|node| (node.id, node.enrollment) == (id, enrollment))
                {
                    self.announce(enrollments, address);
                }
            }
        }
    }

    fn announce(&self, enrollments: &Enrollments, from: Option<Address>) {
        if let Ok(to) = self.master(Some(enrollments)) {
            self.switches.send_replace(Switch { name: self.settings.name.clone(), from, to });
        }
    }

    /// `None`: this node has no single address, and names itself.
    fn master(&self, enrollments: Option<&Enrollments>) -> Result<Option<Address>, Error> {
        let own = &self.settings.advertise;
        let is_usable = |it: &Address| self.is_reachable(it) && !self.refusing.lock().contains(it);
        let master = self.addresses(enrollments).find(is_usable).or(own.clone());
        // A node that is cut off stays ready for some seconds. It must not call clients to itself.
        if master == *own
            && enrollments.is_some_and(|it| it.current().has_lapsed_since(system_time()))
        {
            return Err(Error::unavailable(
                "another node may be the master by now; ask another Sentinel",
            ));
        }
        Ok(master)
    }

    /// The other Sentinels.
    fn others(&self, enrollments: Option<&Enrollments>) -> BTreeSet<Address> {
        let is_other = |address: &Address| Some(address) != self.settings.advertise.as_ref();
        self.addresses(enrollments).filter(|it| is_other(it) && self.is_reachable(it)).collect()
    }

    fn addresses(&self, enrollments: Option<&Enrollments>) -> impl Iterator<Item = Address> {
        enrollments
            .into_iter()
            .flat_map(|enrollments| self.listed(enrollments))
            .filter_map(|node| node.address)
    }

    /// The ready Sentinels for this master, the oldest first.
    fn listed(&self, enrollments: &Enrollments) -> Vec<Node> {
        let is_sentinel = |node: &&Node| node.sentinel.as_ref() == Some(&self.settings.name);
        enrollments.nodes().borrow().iter().filter(is_sentinel).cloned().collect()
    }

    /// Whether this node can send its clients there. A loopback address is useless on other machines.
    fn is_reachable(&self, address: &Address) -> bool {
        self.settings.advertise.as_ref().is_some_and(|own| is_loopback(own) == is_loopback(address))
    }
}

fn describe(name: &str, (host, port): &Address, flags: &str) -> Vec<(&'static str, Reply)> {
    vec![
        ("name", Reply::text(name)),
        ("ip", Reply::text(host)),
        ("port", Reply::text(port.to_string())),
        ("flags", Reply::text(flags)),
    ]
}

fn address_of(local: SocketAddr) -> Address {
    (local.ip().to_canonical().to_string(), local.port())
}

fn is_loopback((host, _): &Address) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}
