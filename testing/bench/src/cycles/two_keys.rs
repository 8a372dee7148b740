//! Compares commands on two keys, with clients at all Redis ports, with one Redis.

use tenure_bench::BenchError;
use tenure_test_databases::Database;

use super::turns::{Compared, Named, Turns};
use crate::cluster::members::Together;
use crate::databases::failed;
use crate::delays::Delays;
use crate::delays::disk::with_sync_delay;
use crate::peers::redis::TwoKeys;
use crate::servers::{start_redis, start_redis_ports};

pub(super) fn measure(turns: &Turns, clients: &[usize]) -> Result<Vec<Compared>, BenchError> {
    let delays = Delays::default();
    with_sync_delay(delays.sync, async || {
        let (_redis_server, redis) = start_redis()?;
        let (redis, mut loads) = (TwoKeys(redis), Vec::new());
        for (storage, database) in
            [("three nodes", None), ("PostgreSQL", Database::named("postgres"))]
        {
            let mut ours = Vec::new();
            for (name, program) in turns.programs() {
                let database = database.map(|it| it.start()).transpose().map_err(failed)?;
                let (nodes, ports) =
                    start_redis_ports(program, database.as_ref().map(|it| &*it.url)).await?;
                ours.push((
                    name,
                    Together::new(ports.into_iter().map(TwoKeys).collect()),
                    (nodes, database),
                ));
            }
            let mut servers: Vec<Named> = vec![("Redis", &redis)];
            for (name, ports, _) in &ours {
                servers.push((name, ports));
            }
            for &clients in clients {
                let compared = turns.compare(delays, clients, &servers).await?;
                loads.push(Compared { connection: Some(storage), ..compared });
            }
        }
        Ok(loads)
    })
}
