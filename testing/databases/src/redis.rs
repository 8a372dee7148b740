//! Redis: one server, a master with a replica and sentinels, or a cluster of three masters with a replica each.

use std::convert::identity;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::database::{Database, Running};
use crate::install::{missing, needed};
use crate::ports::{free_port, loopback};
use crate::process::{Server, ServerError, wait_until};

/// Debian packages. Sentinels use the same program.
pub const PACKAGES: &[&str] = &["redis-server"];
/// A single server, for the table of all databases.
pub(crate) const DATABASE: Database = Database {
    name: "redis",
    packages: PACKAGES,
    is_installed: || !missing("redis-server"),
    start: || {
        let redis = Redis::start(&[])?;
        Ok(Running::new(format!("redis://127.0.0.1:{}", redis.port), redis))
    },
};

/// The name of the master in the sentinels.
pub const MASTER: &str = "tenure";
/// Time limit for replicas, sentinels or a cluster to find each other.
const AGREE_MAX: Duration = Duration::from_secs(60);
/// Time limit of one answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// Time without an answer after which a node counts as failed. It is short for tests, but must be longer than delays
/// on a busy machine.
const NODE_TIMEOUT_MILLIS: u32 = 1_500;

/// A Redis server. By default it syncs every write.
pub struct Redis {
    /// Its process.
    pub server: Server,
    /// Its loopback port.
    pub port: u16,
    password: Option<String>,
}

impl Redis {
    /// Starts a server. `settings` are pairs as in `redis.conf`, and override the defaults.
    pub fn start(settings: &[(&str, &str)]) -> Result<Self, ServerError> {
        let redis = Self::prepare(settings, free_port())?;
        redis.start_again()?;
        Ok(redis)
    }

    fn prepare(settings: &[(&str, &str)], port: u16) -> Result<Self, ServerError> {
        needed("redis-server", PACKAGES)?;
        let password = settings.iter().find(|(name, _)| *name == "requirepass");
        let password = password.map(|(_, password)| (*password).to_owned());
        let server = Server::new(|directory| command(directory, port, settings))?;
        Ok(Redis { server, port, password })
    }

    /// Starts the server with its existing data after it was stopped or killed.
    pub fn start_again(&self) -> Result<(), ServerError> {
        self.server.start(|| self.ask(&["PING"]).is_ok_and(|answer| answer.contains("PONG")))
    }

    /// Waits until a replica has all writes: Redis acknowledges them earlier.
    pub fn await_replica(&self) -> Result<(), ServerError> {
        let info = self.ask(&["INFO", "replication"])?;
        let written = number_after(&info, "master_repl_offset:").unwrap_or_default();
        wait_until("waiting for a replica", AGREE_MAX, || {
            let info = self.ask(&["INFO", "replication"]).unwrap_or_default();
            number_after(&info, ",offset=").is_some_and(|followed| followed >= written)
        })
    }

    /// Sends a command, and returns its answer as lines, including the lengths.
    pub fn ask(&self, words: &[&str]) -> Result<String, ServerError> {
        ask(self.port, self.password.as_deref(), words)
    }
}

/// A master, a replica, and three sentinels.
pub struct SentinelGroup {
    /// The servers. The first is the master at the start.
    pub servers: Vec<Redis>,
    /// The sentinels, with a quorum of two.
    pub sentinels: Vec<Redis>,
}

impl SentinelGroup {
    /// Starts them, and waits until the replica follows and each sentinel knows the others.
    pub fn start() -> Result<Self, ServerError> {
        Self::start_routed(identity)
    }

    /// Like [`Self::start`]. `route` returns the address that the sentinels announce for a master that listens at an address.
    pub fn start_routed(route: impl FnOnce(SocketAddr) -> SocketAddr) -> Result<Self, ServerError> {
        let master = Redis::start(&[])?;
        let announced_port = route(loopback(master.port)).port();
        let of_master = format!("127.0.0.1 {announced_port}");
        let replica = Redis::start(&[("replicaof", &of_master)])?;
        wait_until("waiting for the replica", AGREE_MAX, || {
            let info = replica.ask(&["INFO", "replication"]).unwrap_or_default();
            info.contains("master_link_status:up")
        })?;
        let sentinels = (0..3).map(|_| sentinel(announced_port)).collect::<Result<Vec<_>, _>>()?;
        let all_known = |sentinel: &Redis| {
            let info = sentinel.ask(&["INFO", "sentinel"]).unwrap_or_default();
            info.contains("slaves=1,sentinels=3")
        };
        wait_until("waiting for the sentinels", AGREE_MAX, || sentinels.iter().all(all_known))?;
        Ok(SentinelGroup { servers: vec![master, replica], sentinels })
    }
}

/// Three masters, each with a replica.
pub struct Cluster {
    /// The masters at the start, then their replicas.
    pub nodes: Vec<Redis>,
}

impl Cluster {
    /// Starts the cluster, and waits until each node accepts clients and each replica follows.
    pub fn start() -> Result<Self, ServerError> {
        let silence = NODE_TIMEOUT_MILLIS.to_string();
        let node = |_| {
            // The port of the cluster bus would otherwise be the client port plus 10,000.
            let bus = free_port().to_string();
            Redis::start(&[
                ("cluster-enabled", "yes"),
                ("cluster-node-timeout", &silence),
                ("cluster-port", &bus),
            ])
        };
        let nodes = (0..6).map(node).collect::<Result<Vec<_>, _>>()?;
        let cluster = Cluster { nodes };
        cluster.form()?;
        Ok(cluster)
    }

    fn form(&self) -> Result<(), ServerError> {
        let mut create = Command::new("redis-cli");
        create.args(["--cluster", "create"]);
        create.args(self.nodes.iter().map(|node| format!("127.0.0.1:{}", node.port)));
        create.args(["--cluster-replicas", "1", "--cluster-yes"]);
        let output = create.output().map_err(|error| ServerError::new("redis-cli", error))?;
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stdout).into_owned();
            return Err(ServerError::new("redis-cli --cluster create", said));
        }
        wait_until("waiting for the cluster", AGREE_MAX, || {
            self.nodes.iter().all(|node| {
                let info = node.ask(&["CLUSTER", "INFO"]).unwrap_or_default();
                let replication = node.ask(&["INFO", "replication"]).unwrap_or_default();
                let follows = replication.contains("role:master")
                    || replication.contains("master_link_status:up");
                info.contains("cluster_state:ok")
                    && info.contains("cluster_known_nodes:6")
                    && follows
            })
        })
    }

    /// The current masters.
    pub fn masters(&self) -> Vec<&Redis> {
        let is_master = |node: &&Redis| {
            node.ask(&["INFO", "replication"]).is_ok_and(|info| info.contains("role:master"))
        };
        self.nodes.iter().filter(is_master).collect()
    }
}

fn number_after(text: &str, name: &str) -> Option<u64> {
    let (_, rest) = text.split_once(name)?;
    rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

fn sentinel(master: u16) -> Result<Redis, ServerError> {
    needed("redis-server", PACKAGES)?;
    let port = free_port();
    let server = Server::new(|directory| {
        let file = directory.join("sentinel.conf");
        let text = format!(
            "port {port}\nbind 127.0.0.1\ndir \"{}\"\n\
             sentinel monitor {MASTER} 127.0.0.1 {master} 2\n\
             sentinel down-after-milliseconds {MASTER} {NODE_TIMEOUT_MILLIS}\n\
             sentinel failover-timeout {MASTER} 5000\n",
            directory.display()
        );
        write(&file, &text)?;
        let mut command = Command::new("redis-server");
        command.arg(&file).arg("--sentinel");
        Ok(command)
    })?;
    let sentinel = Redis { server, port, password: None };
    sentinel.start_again()?;
    Ok(sentinel)
}

fn command(directory: &Path, port: u16, settings: &[(&str, &str)]) -> Result<Command, ServerError> {
    // Settings are in a file, because every user can read the arguments of a process, and they may contain a
    // password.
    let file = directory.join("redis.conf");
    let mut text = format!(
        "port {port}\nbind 127.0.0.1\ndir \"{}\"\nappendonly yes\nappendfsync always\nsave \"\"\n\
         repl-diskless-sync-delay 0\n",
        directory.display()
    );
    for (name, value) in settings {
        text += &format!("{name} {value}\n");
    }
    write(&file, &text)?;
    let mut command = Command::new("redis-server");
    command.arg(&file);
    Ok(command)
}

fn write(file: &Path, text: &str) -> Result<(), ServerError> {
    fs::write(file, text).map_err(|error| ServerError::new("writing its settings", error))
}

fn ask(port: u16, password: Option<&str>, words: &[&str]) -> Result<String, ServerError> {
    let asked = || -> std::io::Result<String> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        stream.set_read_timeout(Some(ANSWER_MAX))?;
        let mut answers = BufReader::new(stream.try_clone()?);
        if let Some(password) = password {
            stream.write_all(&encode(&["AUTH", password]))?;
            answer(&mut answers)?;
        }
        stream.write_all(&encode(words))?;
        answer(&mut answers)
    };
    asked().map_err(|error| ServerError::new("asking Redis", error))
}

fn encode(words: &[&str]) -> Vec<u8> {
    let mut encode = format!("*{}\r\n", words.len());
    for word in words {
        encode += &format!("${}\r\n{word}\r\n", word.len());
    }
    encode.into_bytes()
}

/// Reads one answer: its lines, including the lengths before them.
fn answer(answers: &mut impl BufRead) -> std::io::Result<String> {
    let mut line = String::new();
    if answers.read_line(&mut line)? == 0 {
        return Err(std::io::ErrorKind::UnexpectedEof.into());
    }
    let count = line.get(1..).and_then(|count| count.trim().parse::<usize>().ok());
    match (line.as_bytes()[0], count) {
        (b'$', Some(bytes)) => {
            let mut text = vec![0; bytes + 2];
            answers.read_exact(&mut text)?;
            line += &String::from_utf8_lossy(&text);
        }
        (b'*', Some(count)) => {
            for _ in 0..count {
                line += &answer(answers)?;
            }
        }
        _ => {}
    }
    Ok(line)
}
