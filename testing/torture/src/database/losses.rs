//! Lets a database lose acknowledged writes, as it can with its default settings.

use std::time::Duration;

use tenure_test_databases::redis::{MASTER, Redis};
use tenure_test_databases::wait_until;

use super::{Database, Members};
use crate::error::Error;

/// The Sentinels have promoted the replica within this time.
const FAILOVER_MAX: Duration = Duration::from_secs(60);

impl Database {
    /// From now on, writes reach neither the replica nor, for a Redis without one, the disk.
    pub(crate) fn begin_to_lag(&self) -> Result<(), Error> {
        match &self.members {
            Members::Postgres(_, Some(standby)) => standby.stop_following()?,
            Members::MariaDb(_, Some(replica)) => drop(replica.sql("", "STOP SLAVE")?),
            Members::Redis(group) => match &group.servers[..] {
                [_, replica] => {
                    replica.ask(&["CONFIG", "SET", "masterauth", "wrong"])?;
                    replica.ask(&["CLIENT", "KILL", "TYPE", "master"])?;
                }
                servers => drop(servers[0].ask(&["CONFIG", "SET", "appendonly", "no"])?),
            },
            _ => return Err(Error::new("losing writes", "this database loses none")),
        }
        Ok(())
    }

    /// Kills the primary, and returns when the database serves without the writes since [`Self::begin_to_lag`].
    pub(crate) fn lose_writes(&self) -> Result<(), Error> {
        match &self.members {
            Members::Postgres(primary, Some(standby)) => {
                primary.kill()?;
                standby.promote()?;
            }
            Members::MariaDb(primary, Some(replica)) => {
                primary.server.kill()?;
                replica.sql("", "SET GLOBAL read_only = 0")?;
            }
            Members::Redis(group) if !group.sentinels.is_empty() => {
                group.servers[0].server.kill()?;
                let port = group.servers[1].port.to_string();
                // A server that starts asks only the fastest Sentinel, and exits if the master that it names is down.
                let knows = |sentinel: &Redis| {
                    let master = sentinel.ask(&["SENTINEL", "get-master-addr-by-name", MASTER]);
                    master.is_ok_and(|it| it.contains(&port))
                };
                wait_until("a new master", FAILOVER_MAX, || group.sentinels.iter().all(knows))?;
            }
            _ => {
                self.kill()?;
                self.start_again()?;
            }
        }
        Ok(())
    }
}
