//! What a node says about itself: to clients that connect, and as a Sentinel.

use std::net::SocketAddr;

use bytes::Bytes;

use crate::error::{Error, shown};
use crate::reply::{Protocol, Reply};
use crate::request::UpperCase;
use crate::{Port, Sentinel};

/// With this version, clients release by `DELEX` and not by `WATCH` and `MULTI`.
const REDIS_VERSION: &str = "8.4.0";

pub(crate) fn hello(protocol: Protocol, connection_id: i64) -> Reply {
    Reply::Map(vec![
        ("server", Reply::text("tenure")),
        ("version", Reply::text(REDIS_VERSION)),
        ("proto", Reply::Integer(if protocol == Protocol::Resp3 { 3 } else { 2 })),
        ("id", Reply::Integer(connection_id)),
        ("mode", Reply::text("standalone")),
        ("role", Reply::text("master")),
        ("modules", Reply::Array(Vec::new())),
    ])
}

pub(crate) fn info() -> Reply {
    Reply::text(format!(
        "# Server\r\nredis_version:{REDIS_VERSION}\r\nserver_name:tenure\r\nredis_mode:standalone\r\narch_bits:64\r\n\r\n\
         # Persistence\r\nloading:0\r\n\r\n\
         # Replication\r\nrole:master\r\nconnected_slaves:0\r\n\r\n\
         # Cluster\r\ncluster_enabled:0\r\n"
    ))
}

pub(crate) fn role() -> Reply {
    Reply::Array(vec![Reply::text("master"), Reply::Integer(0), Reply::Array(Vec::new())])
}

impl Port {
    /// An error if clients are better served by another node.
    pub(crate) fn check_ready(&self) -> Result<(), Error> {
        self.service.refuse_while_draining()?;
        self.service
            .outage()
            .map_or(Ok(()), |why| Err(tenure_service::Error::unavailable(why).into()))
    }
}

impl Sentinel {
    /// Executes `SENTINEL` on a ready node.
    pub(crate) fn execute(
        &self,
        arguments: &[Bytes],
        local: Option<SocketAddr>,
    ) -> Result<Reply, Error> {
        let local = local.map(|local| (local.ip().to_canonical().to_string(), local.port()));
        let (host, port) = self.advertise.clone().or(local).ok_or_else(|| {
            Error::usual("Tenure has no address for a client of a Unix socket: set redis.advertise")
        })?;
        let (host, port) = (Reply::text(host), Reply::text(port.to_string()));
        let Some((subcommand, rest)) = arguments.split_first() else {
            return Err(Error::arity(b"sentinel"));
        };
        match (UpperCase::of(subcommand).bytes(), rest) {
            (b"GET-MASTER-ADDR-BY-NAME", [name]) if *name == self.name => {
                Ok(Reply::Array(vec![host, port]))
            }
            (b"GET-MASTER-ADDR-BY-NAME", [_]) => Ok(Reply::Nil),
            (b"MASTERS", []) => Ok(Reply::Array(vec![self.master(host, port)])),
            (b"MASTER" | b"SENTINELS" | b"REPLICAS" | b"SLAVES", [name]) if *name != self.name => {
                Err(Error::usual("No such master with that name"))
            }
            (b"MASTER", [_]) => Ok(self.master(host, port)),
            (b"SENTINELS" | b"REPLICAS" | b"SLAVES", [_]) => Ok(Reply::Array(Vec::new())),
            _ => Err(Error::unknown_command(format!("SENTINEL {}", shown(subcommand)).as_bytes())),
        }
    }

    fn master(&self, host: Reply, port: Reply) -> Reply {
        Reply::Map(vec![
            ("name", Reply::text(&self.name)),
            ("ip", host),
            ("port", port),
            ("flags", Reply::text("master")),
            ("num-other-sentinels", Reply::text("0")),
        ])
    }
}
