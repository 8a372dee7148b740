//! A node as a Sentinel.
//!
//! Each ready node executes all commands, so no lock depends on which one is called the master. The nodes still name the same
//! one, because Redisson asks a random Sentinel each second, and reconnects whenever the answer changes.

mod roster;

use std::net::SocketAddr;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tenure_core::LockName;
use tenure_service::{Freshness, Messages, Service};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::error::{Error, shown};
use crate::peers::{self, PeerEvent, PeerId, PeerReceiver, PeerSender};
use crate::reply::Reply;
use crate::request::UpperCase;
use crate::{Port, Sentinel};
use roster::{Address, Heartbeat, News, Roster, SILENT_INTERVALS_MAX};

pub(crate) const SWITCH_CHANNEL: &[u8] = b"+switch-master";
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// Time limit of the read by which a node finds out that it is not the one that is cut off.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct SentinelState {
    settings: Sentinel,
    id: PeerId,
    roster: Mutex<Roster>,
    heartbeat_wanted: Notify,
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
    /// The text for a client that has connected to this address.
    pub(crate) fn message(&self, local: Option<SocketAddr>) -> Option<Bytes> {
        let to = self.to.clone().or(local.map(address_of))?;
        let from = self.from.as_ref().unwrap_or(&to);
        Some(format!("{} {} {} {} {}", self.name, from.0, from.1, to.0, to.1).into())
    }
}

impl SentinelState {
    pub(crate) fn new(settings: Sentinel) -> Self {
        let id = PeerId::random();
        let roster = Mutex::new(Roster::new(id, settings.advertise.clone(), date_micros()));
        let (heartbeat_wanted, switches) = Default::default();
        SentinelState { settings, id, roster, heartbeat_wanted, switches }
    }

    pub(crate) fn switches(&self) -> watch::Receiver<Switch> {
        self.switches.subscribe()
    }

    /// Executes `SENTINEL` on a ready node.
    pub(crate) fn execute(
        &self,
        arguments: &[Bytes],
        local: Option<SocketAddr>,
    ) -> Result<Reply, Error> {
        let Some((subcommand, rest)) = arguments.split_first() else {
            return Err(Error::arity(b"sentinel"));
        };
        let (roster, own_name) = (self.roster.lock(), &self.settings.name);
        let address = roster.master().cloned().or(local.map(address_of)).ok_or_else(|| {
            Error::usual("Tenure has no address for a client of a Unix socket: set redis.advertise")
        })?;
        let master = || {
            let mut fields = describe(own_name, &address, "master");
            fields.push(("num-slaves", Reply::text("0")));
            fields.push(("num-other-sentinels", Reply::text(roster.others().len().to_string())));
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
            (b"SENTINELS", [_]) => {
                Ok(Reply::Array(roster.others().into_iter().map(sentinel).collect()))
            }
            (b"REPLICAS" | b"SLAVES", [_]) => Ok(Reply::Array(Vec::new())),
            _ => Err(Error::unknown_command(format!("SENTINEL {}", shown(subcommand)).as_bytes())),
        }
    }

    /// Exchanges heartbeats with the other nodes. Never returns.
    pub(crate) async fn run(&self, port: &Port, messages: &Messages, draining: BoxFuture<'_, ()>) {
        let (sender, receiver) = peers::open(messages, "sentinels", self.id);
        tokio::join!(
            self.send_heartbeats(port, sender, draining),
            self.receive_heartbeats(port, receiver),
            self.remove_silent_nodes(port),
        );
    }

    async fn send_heartbeats(&self, port: &Port, sender: PeerSender, draining: BoxFuture<'_, ()>) {
        let (mut draining, mut sent_at) = (draining.fuse(), Instant::now());
        loop {
            let was_silent = sent_at.elapsed() > SILENT_INTERVALS_MAX * HEARTBEAT_INTERVAL;
            let is_ready = port.check_ready().is_ok();
            sent_at = Instant::now();
            if was_silent || !is_ready {
                self.roster.lock().set_ready_since(date_micros());
            }
            let heartbeat = Heartbeat { is_ready, ..self.roster.lock().own_heartbeat() };
            sender.send(&heartbeat.into_fields(&self.settings.name)).await;
            tokio::select! {
                () = sleep(HEARTBEAT_INTERVAL) => {}
                () = self.heartbeat_wanted.notified() => {}
                () = &mut draining => {}
            }
        }
    }

    async fn receive_heartbeats(&self, port: &Port, mut receiver: PeerReceiver) {
        loop {
            let PeerEvent::Fields(sender, fields) = receiver.next().await else {
                // In a cluster, this is the first sign that a process has ended. The others reply at once.
                self.roster.lock().suspect_all();
                self.heartbeat_wanted.notify_one();
                continue;
            };
            if let Some(heartbeat) = Heartbeat::of_fields(&fields, &self.settings.name) {
                let news = self.roster.lock().receive(sender, heartbeat);
                match news {
                    Some(News::Joined) => self.heartbeat_wanted.notify_one(),
                    Some(News::Left(address)) => self.announce(port, address),
                    None => {}
                }
            }
        }
    }

    /// Counts intervals and not time, so that a stall of this node is not taken for the silence of the others.
    async fn remove_silent_nodes(&self, port: &Port) {
        loop {
            sleep(HEARTBEAT_INTERVAL).await;
            if port.check_ready().is_err() {
                self.roster.lock().forget_silence();
                continue;
            }
            let is_one_silent = self.roster.lock().count_interval();
            if is_one_silent && can_read(&port.service).await {
                let removed = self.roster.lock().remove_silent();
                removed.into_iter().for_each(|address| self.announce(port, address));
            }
        }
    }

    fn announce(&self, port: &Port, from: Option<Address>) {
        if port.check_ready().is_ok() {
            let (name, to) = (self.settings.name.clone(), self.roster.lock().master().cloned());
            self.switches.send_replace(Switch { name, from, to });
        }
    }
}

/// A node that is cut off stays ready for some seconds. It must not call the clients of the others to itself.
async fn can_read(service: &Service) -> bool {
    let any = [LockName::new("sentinel").expect("it is a name")];
    matches!(timeout(READ_TIMEOUT, service.occupancies(&any, Freshness::Current)).await, Ok(Ok(_)))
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

fn date_micros() -> u128 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_micros()
}
