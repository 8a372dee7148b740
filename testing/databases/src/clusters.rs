//! Clusters with usual settings, their URL and the version of their servers.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use crate::database::Running;
use crate::etcd::Etcd;
use crate::nats::Nats;
use crate::process::{ServerError, retry, wait_until};
use crate::redis::{Cluster as RedisCluster, MASTER, Redis, SentinelGroup};
use crate::zookeeper::ZooKeeper;

/// Time limit for the servers of a cluster to agree.
const AGREE_MAX: Duration = Duration::from_secs(60);
/// Time limit of one answer.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// The first NATS version that stores only one of several conflicting writes in replicated streams.
const NATS_WITH_REPLICAS: [u32; 3] = [2, 9, 21];

/// A kind of cluster.
pub struct ClusterKind {
    /// Its name.
    pub name: &'static str,
    /// The name of its [`Database`](crate::Database), which names the packages.
    pub database: &'static str,
    start: fn() -> Result<RunningCluster, ServerError>,
}

/// A cluster that runs until this is dropped or the process ends.
pub struct RunningCluster {
    /// Its servers.
    pub running: Running,
    /// The version that they report.
    pub version: String,
}

/// All clusters.
pub const CLUSTERS: [ClusterKind; 5] = [
    ClusterKind { name: "etcd", database: "etcd", start: etcd },
    ClusterKind { name: "zookeeper", database: "zookeeper", start: zookeeper },
    ClusterKind { name: "nats", database: "nats", start: nats },
    ClusterKind { name: "redis-sentinel", database: "redis", start: redis_sentinel },
    ClusterKind { name: "redis-cluster", database: "redis", start: redis_cluster },
];

impl ClusterKind {
    /// Starts the servers, and waits until they agree.
    ///
    /// # Errors
    ///
    /// If a server does not start, with the end of its log.
    pub fn start(&self) -> Result<RunningCluster, ServerError> {
        retry(self.start)
    }
}

fn etcd() -> Result<RunningCluster, ServerError> {
    let etcd = Etcd::start(3)?;
    let answer = etcd.members[0].ask("GET", "/version", "")?;
    let version = text_after(&answer, "\"etcdserver\":\"");
    Ok(RunningCluster {
        running: Running::new(format!("etcd://{}", etcd.addresses()), etcd),
        version,
    })
}

fn zookeeper() -> Result<RunningCluster, ServerError> {
    let zookeeper = ZooKeeper::start(3)?;
    let answer = first_line_of(zookeeper.members[0].port, "srvr")?;
    let version = text_after(&answer, "version: ");
    let url = format!("zookeeper://{}", zookeeper.addresses());
    Ok(RunningCluster { running: Running::new(url, zookeeper), version })
}

fn nats() -> Result<RunningCluster, ServerError> {
    let servers = Nats::start_cluster(3)?;
    let port = servers[0].port;
    let version = text_after(&first_line_of(port, "")?, "\"version\":\"");
    // A server accepts clients before it has found the others, which must agree on each stream.
    wait_until("creating a stream", AGREE_MAX, || {
        let stream = r#"{"name":"ready","subjects":["ready"],"num_replicas":3}"#;
        request(port, "$JS.API.STREAM.CREATE.ready", stream)
            .is_ok_and(|answer| answer.contains("\"config\""))
    })?;
    request(port, "$JS.API.STREAM.DELETE.ready", "")?;
    let replicas = if numbers(&version) < NATS_WITH_REPLICAS { 1 } else { 3 };
    let url = format!(
        "nats://{}?replicas={replicas}&lost_writes=accept",
        addresses(servers.iter().map(|s| s.port))
    );
    Ok(RunningCluster { running: Running::new(url, servers), version })
}

fn redis_sentinel() -> Result<RunningCluster, ServerError> {
    let watched = SentinelGroup::start()?;
    let sentinels = addresses(watched.sentinels.iter().map(|sentinel| sentinel.port));
    let version = redis_version(&watched.servers[0])?;
    let url = format!("redis://{sentinels}/?sentinel={MASTER}");
    Ok(RunningCluster { running: Running::new(url, watched), version })
}

fn redis_cluster() -> Result<RunningCluster, ServerError> {
    let cluster = RedisCluster::start()?;
    let version = redis_version(&cluster.nodes[0])?;
    let nodes = addresses(cluster.nodes.iter().map(|node| node.port));
    let url = format!("redis://{nodes}/?cluster=1");
    Ok(RunningCluster { running: Running::new(url, cluster), version })
}

fn redis_version(redis: &Redis) -> Result<String, ServerError> {
    Ok(text_after(&redis.ask(&["INFO", "server"])?, "redis_version:"))
}

/// Addresses of loopback servers, as in a URL.
fn addresses(ports: impl Iterator<Item = u16>) -> String {
    ports.map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",")
}

/// The digits and dots after this text, such as `3.8.0`.
fn text_after(answer: &str, of: &str) -> String {
    let rest = answer.split_once(of).map_or("", |(_, rest)| rest);
    rest.chars().take_while(|c| c.is_ascii_digit() || *c == '.').collect()
}

fn numbers(version: &str) -> [u32; 3] {
    let mut numbers = version.split('.').map(|number| number.parse().unwrap_or_default());
    std::array::from_fn(|_| numbers.next().unwrap_or_default())
}

/// The first line that a server sends, by itself or after these words.
fn first_line_of(port: u16, words: &str) -> Result<String, ServerError> {
    let said = || -> std::io::Result<String> {
        let mut stream = connect(port)?;
        stream.write_all(words.as_bytes())?;
        let mut line = String::new();
        BufReader::new(stream).read_line(&mut line)?;
        Ok(line)
    };
    said().map_err(|error| ServerError::new("asking for its version", error))
}

/// Sends a request to a NATS server, and returns the answer.
fn request(port: u16, subject: &str, request: &str) -> Result<String, ServerError> {
    let answered = || -> std::io::Result<String> {
        let mut stream = connect(port)?;
        let mut lines = BufReader::new(stream.try_clone()?).lines();
        let bytes = request.len();
        write!(
            stream,
            "CONNECT {{\"verbose\":false}}\r\nSUB answer 1\r\nPUB {subject} answer {bytes}\r\n{request}\r\n"
        )?;
        // The answer follows a line `MSG answer …`, after others such as the greeting.
        while !lines.next().ok_or(std::io::ErrorKind::UnexpectedEof)??.starts_with("MSG ") {}
        lines.next().ok_or(std::io::ErrorKind::UnexpectedEof)?
    };
    answered().map_err(|error| ServerError::new("asking NATS", error))
}

fn connect(port: u16) -> std::io::Result<TcpStream> {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(ANSWER_MAX))?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_found_in_replies() {
        assert_eq!(text_after("{\"etcdserver\":\"3.4.23\"}", "\"etcdserver\":\""), "3.4.23");
        assert_eq!(text_after("Zookeeper version: 3.8.0-${x}, built", "version: "), "3.8.0");
        assert!(numbers("2.9.10") < NATS_WITH_REPLICAS);
        assert!(numbers("2.10.0") > NATS_WITH_REPLICAS);
    }
}
