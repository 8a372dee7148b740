//! Compares commands on two keys, with clients at all Redis ports, with one Redis.

use tenure_bench::BenchError;
use tenure_test_databases::Database;

use super::turns::{Compared, Named, Turns};
use crate::cluster::members::Together;
use crate::databases::failed;
use crate::delays::Delays;
use crate::delays::disk::with_sync_delay;
use crate::delays::network::Network;
use crate::peers::redis::TwoKeys;
use crate::servers::{start_redis, start_redis_ports};

/// Three nodes, or three servers over the database.
pub(super) fn measure(
    turns: &Turns,
    delays: Delays,
    clients: &[usize],
    database: Option<&Database>,
) -> Result<Vec<Compared>, BenchError> {
    with_sync_delay(delays.sync, async || {
        let mut network = Network::new(delays.round_trip);
        let (_redis_server, redis) = start_redis()?;
        let (redis, mut ours, mut loads) = (TwoKeys(redis), Vec::new(), Vec::new());
        for (name, program) in turns.programs() {
            let database = database.map(|it| it.start()).transpose().map_err(failed)?;
            let url = database.as_ref().map(|it| &*it.url);
            let (nodes, ports) = start_redis_ports(program, url, &mut network).await?;
            let ports = Together::new(ports.into_iter().map(TwoKeys).collect());
            ours.push((name, ports, (nodes, database)));
        }
        let mut servers: Vec<Named> = vec![("Redis", &redis)];
        for (name, ports, _) in &ours {
            servers.push((name, ports));
        }
        let connection = Some(database.map_or("three nodes", |it| it.name));
        for &clients in clients {
            loads.push(Compared { connection, ..turns.compare(delays, clients, &servers).await? });
        }
        Ok(loads)
    })
}
