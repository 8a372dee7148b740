//! Compares one node with Redis, using the same client for both.

use tempfile::env::temp_dir;
use tenure_bench::spread::micros;
use tenure_bench::tenure::Tenure;
use tenure_bench::{BenchError, floor};

use super::turns::{Compared, Named, Turns};
use crate::delays::Delays;
use crate::delays::disk::with_sync_delay;
use crate::delays::network::Network;
use crate::library::Library;
use crate::peers::redis::MultiplexedRedis;
use crate::servers::{start_etcd, start_redis, start_with_redis_port};

/// Measures Redis and the Redis port of each program, with each number of clients.
pub(super) fn measure(
    turns: &Turns,
    delays: Delays,
    clients: &[usize],
) -> Result<Vec<Compared>, BenchError> {
    with_sync_delay(delays.sync, async || {
        let sync = floor::fdatasync(&temp_dir()).map_err(BenchError::io("measuring fdatasync"))?;
        eprintln!("one node, a sync takes {:.0} µs", micros(sync));
        let (_redis_server, redis) = start_redis()?;
        let mut ours = Vec::new();
        for (name, program) in turns.programs() {
            ours.push((name, start_with_redis_port(program).await?));
        }
        let mut servers: Vec<Named> = vec![("Redis", &redis)];
        for (name, (_, _, port)) in &ours {
            servers.push((name, port));
        }
        let mut loads = Vec::new();
        for &clients in clients {
            loads.push(turns.compare(delays, clients, &servers).await?);
        }
        Ok(loads)
    })
}

/// Measures also HTTP and etcd, and then clients that share one connection.
pub(super) fn measure_all_protocols(
    turns: &Turns,
    delays: Delays,
    clients: usize,
) -> Result<[Compared; 2], BenchError> {
    with_sync_delay(delays.sync, async || {
        let (_server, options, port) = start_with_redis_port(turns.program).await?;
        let (_redis_server, redis) = start_redis()?;
        let (etcd_server, etcd) = start_etcd(1, &mut Network::default()).await?;
        let http = Tenure::find(&options)?;
        let all: [Named; 4] =
            [("Redis", &redis), ("Tenure", &port), ("Tenure, HTTP", &http), ("etcd", &etcd[0])];
        let separate = turns.compare(delays, clients, &all).await?;
        drop(etcd_server);
        let sharing: [Named; 3] = [
            ("Redis", &MultiplexedRedis::connect(&redis).await?),
            ("Tenure", &MultiplexedRedis::connect(&port).await?),
            ("Tenure, Rust library", &Library::connect(&options).await?),
        ];
        let shared = turns.compare(delays, clients, &sharing).await?;
        Ok([separate, Compared { connection: Some("shared"), ..shared }])
    })
}
