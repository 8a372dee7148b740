//! Gives each node its own network namespace. A bridge connects them with the clients.
//!
//! The namespaces have no names and exist as long as a process in them. So names cannot clash, and nothing has to be
//! cleaned up.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};

use tenure_test_databases::tenure;

use crate::error::{Error, tool};

/// The address of the clients.
const CLIENTS: &str = "10.99.0.254";
/// Keeps a namespace alive until its standard input is closed, at the latest when this process ends.
const HOLDER: &str = "echo; exec cat";

/// The packets that a node drops, by the other end: node ids, or [`ALL_CLIENTS`].
#[derive(Debug, Default)]
pub(crate) struct Cut {
    pub(crate) drop_from: Vec<u64>,
    pub(crate) drop_to: Vec<u64>,
}

/// Stands for the clients among the node ids; also the last byte of their address.
pub(crate) const ALL_CLIENTS: u64 = 254;

/// Enables the loopback interface of a new namespace.
pub fn enable_loopback() -> Result<(), Error> {
    tool(Command::new("ip").args(["link", "set", "lo", "up"]), "").map(drop)
}

/// The bridge, and the processes that keep the namespaces of the nodes alive.
#[derive(Debug)]
pub(crate) struct Network {
    namespaces: BTreeMap<u64, Child>,
}

impl Network {
    /// Creates the bridge in the current namespace.
    pub(crate) fn build() -> Result<Self, Error> {
        let lines = format!(
            "link add bridge type bridge\nlink set bridge up\naddr add {CLIENTS}/24 dev bridge\n"
        );
        tool(Command::new("ip").args(["-batch", "-"]), &lines)?;
        Ok(Network { namespaces: BTreeMap::new() })
    }

    pub(crate) fn address(node: u64) -> Ipv4Addr {
        Ipv4Addr::new(10, 99, 0, u8::try_from(node).expect("a history has few nodes"))
    }

    /// Creates the namespace of one more node.
    pub(crate) fn connect(&mut self, node: u64) -> Result<(), Error> {
        let holder = Command::new("unshare")
            .args(["--net", "sh", "-c", HOLDER])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn();
        let mut holder = holder.map_err(|error| Error::new("a namespace", error))?;
        let said = holder.stdout.take().expect("it was asked for");
        let is_there = BufReader::new(said).read_line(&mut String::new());
        is_there.map_err(|error| Error::new("a namespace", error))?;
        let id = holder.id();
        self.namespaces.insert(node, holder);
        let outside = format!(
            "link add node{node} type veth peer name eth0 netns {id}\nlink set node{node} master bridge\nlink set node{node} up\n"
        );
        tool(Command::new("ip").args(["-batch", "-"]), &outside)?;
        let address = Self::address(node);
        let inside = format!("addr add {address}/24 dev eth0\nlink set eth0 up\nlink set lo up\n");
        tool(self.within(node, "ip").args(["-batch", "-"]), &inside)?;
        Ok(())
    }

    /// Returns a command that runs in the namespace of a node.
    pub(crate) fn within(&self, node: u64, program: &str) -> Command {
        let mut command = tenure::command("nsenter");
        command.arg(format!("--net=/proc/{}/ns/net", self.namespaces[&node].id())).arg(program);
        command
    }

    /// From now on the node drops these packets, and no others.
    pub(crate) fn cut(&self, node: u64, cut: &Cut) -> Result<(), Error> {
        let rule = |direction: &str, others: &[u64]| {
            let drops = others
                .iter()
                .map(|other| format!("ip {direction} {} drop\n", Self::address(*other)));
            drops.collect::<String>()
        };
        let rules = format!(
            "table inet torture {{}}\ndelete table inet torture\ntable inet torture {{
chain hear {{\ntype filter hook input priority 0;\n{}\n}}
chain reach {{\ntype filter hook output priority 0;\n{}\n}}\n}}\n",
            rule("saddr", &cut.drop_from),
            rule("daddr", &cut.drop_to),
        );
        tool(self.within(node, "nft").args(["-f", "-"]), &rules).map(drop)
    }
}
