//! Measures how long no client gets a lock after the leader is killed.

use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

use serde::Deserialize;
use tenure_bench::BenchError;
use tenure_bench::http::{Connection, Server, parse};
use tenure_bench::spread::{Latency, Spread};
use tenure_bench::tenure::acquire;
use tokio::time::{sleep, timeout};

use super::MEMBERS;
use crate::delays::network::Network;
use crate::servers::start_cluster;

/// How long the client waits for a response. A node gives up by itself after four seconds.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// How long the client tries to get a lock, and how long a node may take to come back.
const SOUGHT_MAX: Duration = Duration::from_secs(60);
/// Between two attempts.
const PAUSE: Duration = Duration::from_millis(5);

/// From the kill of the leader until a client that tries all the time has its next lock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FailOver {
    kills: usize,
    latency: Latency,
}

impl fmt::Display for FailOver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FailOver { kills, latency } = self;
        let [p50, max] = [latency.p50_us, latency.max_us].map(|us| us / 1e6);
        write!(
            f,
            "After `kill -9` of the leader, a client gets its next lock in {p50:.2} s (at most {max:.2} s in {kills} kills)."
        )
    }
}

/// Starts a cluster, kills the leader `kills` times, and restarts it each time.
pub(crate) async fn run(program: &Path, kills: usize) -> Result<FailOver, BenchError> {
    let (mut nodes, members) = start_cluster(program, MEMBERS, &mut Network::default())?;
    let servers: Vec<Server> = members.into_iter().map(|node| node.server).collect();
    let mut durations = Vec::new();
    for kill in 0..kills {
        let leader = agreed_leader(&servers).await?;
        // Each time the client starts at another node, so in one of three cases at the leader itself.
        let mut seeker = Seeker::new(&servers, kill);
        seeker.next_lock().await?;
        let killed = Instant::now();
        nodes[leader - 1].kill();
        seeker.next_lock().await?;
        durations.push(killed.elapsed());
        nodes[leader - 1].start()?;
    }
    let latency = Spread::of(durations).summary();
    Ok(FailOver { kills, latency })
}

/// Waits until all nodes are ready and name the same leader, and returns its number. Numbers begin at 1.
pub(crate) async fn agreed_leader(servers: &[Server]) -> Result<usize, BenchError> {
    let began = Instant::now();
    loop {
        let mut named = Vec::new();
        for server in servers {
            // A node that has just started may refuse the connection, or not respond yet.
            let leader = timeout(ANSWER_MAX, named_leader(server)).await;
            named.push(leader.ok().and_then(Result::ok).flatten());
        }
        match named[0] {
            Some(leader) if named.iter().all(|other| *other == Some(leader)) => return Ok(leader),
            _ if began.elapsed() > SOUGHT_MAX => {
                let answer = format!("{named:?} after {} s", SOUGHT_MAX.as_secs());
                return Err(BenchError::answer("who leads", answer));
            }
            _ => sleep(PAUSE).await,
        }
    }
}

async fn named_leader(server: &Server) -> Result<Option<usize>, BenchError> {
    #[derive(Deserialize)]
    struct Cluster {
        leader: Option<usize>,
    }
    let mut connection = server.connect().await?;
    connection.expect(server.get("/readyz"), 200).await?;
    let cluster = connection.expect(server.get("/v1/cluster"), 200).await?;
    Ok(parse::<Cluster>("GET /v1/cluster", &cluster)?.leader)
}

/// A client that knows all nodes and takes one lock after the other.
struct Seeker<'a> {
    servers: &'a [Server],
    place: usize,
    connection: Option<Connection>,
    asked: usize,
    kill: usize,
}

impl<'a> Seeker<'a> {
    fn new(servers: &'a [Server], kill: usize) -> Self {
        Seeker { servers, place: kill % servers.len(), connection: None, asked: 0, kill }
    }

    /// Tries until it gets a lock, and goes to the next node whenever one returns an error, disconnects or does not
    /// respond.
    async fn next_lock(&mut self) -> Result<(), BenchError> {
        let began = Instant::now();
        loop {
            let refused = match timeout(ANSWER_MAX, self.ask()).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => error,
                Err(_) => BenchError::answer("a lock after a lost leader", "nothing"),
            };
            if began.elapsed() > SOUGHT_MAX {
                return Err(refused);
            }
            self.connection = None;
            self.place = (self.place + 1) % self.servers.len();
            sleep(PAUSE).await;
        }
    }

    /// Uses a new lock each time, because a request without a response may have been granted.
    async fn ask(&mut self) -> Result<(), BenchError> {
        let server = &self.servers[self.place];
        self.asked += 1;
        let name = format!("bench/fail-over/{}/{}", self.kill, self.asked);
        let connection = match &mut self.connection {
            Some(connection) => connection,
            None => self.connection.insert(server.connect().await?),
        };
        connection.expect(acquire(server, &name), 200).await.map(drop)
    }
}
