//! What a node says about itself to clients that connect.

use bytes::Bytes;
use tenure_runtime::system_time;

use crate::Port;
use crate::error::{Error, shown};
use crate::reply::{Protocol, Reply};
use crate::request::{UpperCase, integer};

/// With this version, clients release by `DELEX` and not by `WATCH` and `MULTI`.
const REDIS_VERSION: &str = "8.4.0";
/// A client with this name has a list of all nodes, so even its first `INFO` can show only one master.
pub(crate) const REPLICATED_CLIENT_NAME: &[u8] = b"tenure-replicated";
/// The settings that clients read when they connect.
const SETTINGS: [(&str, &str); 5] = [
    ("databases", "16"),
    ("maxmemory-policy", "noeviction"),
    ("replica-read-only", "yes"),
    ("slave-read-only", "yes"),
    ("timeout", "0"),
];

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

pub(crate) fn info(role: &str) -> Reply {
    Reply::text(format!(
        "# Server\r\nredis_version:{REDIS_VERSION}\r\nserver_name:tenure\r\nredis_mode:standalone\r\narch_bits:64\r\n\r\n\
         # Persistence\r\nloading:0\r\n\r\n\
         # Replication\r\nrole:{role}\r\nconnected_slaves:0\r\n\r\n\
         # Cluster\r\ncluster_enabled:0\r\n"
    ))
}

pub(crate) fn role() -> Reply {
    Reply::Array(vec![Reply::text("master"), Reply::Integer(0), Reply::Array(Vec::new())])
}

pub(crate) fn time() -> Reply {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    Reply::Array(vec![
        Reply::text(now.as_secs().to_string()),
        Reply::text(now.subsec_micros().to_string()),
    ])
}

pub(crate) fn config(subcommand: &[u8], names: &[Bytes]) -> Result<Reply, Error> {
    if UpperCase::of(subcommand).bytes() != b"GET" || names.is_empty() {
        return Err(Error::unknown_command(&[b"CONFIG ", subcommand].concat()));
    }
    let setting = |wanted: &Bytes| {
        let found = SETTINGS.iter().find(|(name, _)| wanted.eq_ignore_ascii_case(name.as_bytes()));
        let unknown = || Error::unknown_command(format!("CONFIG GET {}", shown(wanted)).as_bytes());
        found.map(|(name, value)| (*name, Reply::text(*value))).ok_or_else(unknown)
    };
    names.iter().map(setting).collect::<Result<_, _>>().map(Reply::Map)
}

/// Checks that `WAIT` or `WAITAOF` waits for no copy. A node shows no replicas, and each write is durable before its reply.
pub(crate) fn check_wait(name: &[u8], copies: &[Bytes], timeout: &[u8]) -> Result<(), Error> {
    if integer(timeout)? < 0 {
        return Err(Error::usual("timeout is negative"));
    }
    let is_none = |count: &Bytes| match integer(count)? {
        0 => Ok(()),
        _ => Err(Error::unknown_command(name)),
    };
    copies.iter().try_for_each(is_none)
}

impl Port {
    /// The master is the oldest node in the roster, so it changes only when its enrollment has ended.
    pub(crate) fn replicated_role(&self) -> Result<&'static str, Error> {
        let Some(enrollments) = &self.enrollments else { return Ok("master") };
        if enrollments.nodes().borrow().first().is_none_or(|oldest| oldest.id != enrollments.id) {
            return Ok("slave");
        }
        // After a stall, its copy of the roster is out of date, and it would call the client back.
        if enrollments.current().has_lapsed_since(system_time()) {
            return Err(Error::unavailable("another node may be the master by now"));
        }
        Ok("master")
    }

    /// An error if clients are better served by another node.
    pub(crate) fn check_ready(&self) -> Result<(), Error> {
        self.service.refuse_while_draining()?;
        self.service
            .outage()
            .map_or(Ok(()), |why| Err(tenure_service::Error::unavailable(why).into()))
    }
}
