//! One member of a replicated database.

use tenure_test_databases::etcd::EtcdMember;
use tenure_test_databases::redis::{MASTER, Redis};
use tenure_test_databases::zookeeper::ZooKeeperMember;
use tenure_test_databases::{Server, ServerError};

use super::{Database, Members};

/// One process of the database.
#[derive(Clone, Copy)]
pub(crate) enum Member<'a> {
    Etcd(&'a EtcdMember),
    ZooKeeper(&'a ZooKeeperMember),
    Redis { redis: &'a Redis, sentinels: &'a [Redis] },
    Sentinel(&'a Redis),
}

impl Database {
    /// Empty for the SQL databases, which elect no leader.
    pub(crate) fn members(&self) -> Vec<Member<'_>> {
        match &self.members {
            Members::Postgres(..) | Members::MariaDb(..) | Members::MySql(_) => Vec::new(),
            Members::Etcd(etcd) => etcd.members.iter().map(Member::Etcd).collect(),
            Members::ZooKeeper(all) => all.members.iter().map(Member::ZooKeeper).collect(),
            Members::Redis(group) => {
                let sentinels = &group.sentinels;
                let servers = group.servers.iter().map(|redis| Member::Redis { redis, sentinels });
                servers.chain(sentinels.iter().map(Member::Sentinel)).collect()
            }
        }
    }
}

impl<'a> Member<'a> {
    pub(crate) fn process(self) -> &'a Server {
        match self {
            Member::Etcd(member) => &member.server,
            Member::ZooKeeper(member) => &member.server,
            Member::Redis { redis, .. } | Member::Sentinel(redis) => &redis.server,
        }
    }

    /// A master of Redis leads once a Sentinel names it.
    pub(crate) fn leads(self) -> bool {
        match self {
            Member::Etcd(member) => member.is_leader(),
            Member::ZooKeeper(member) => member.mode().as_deref() == Some("leader"),
            Member::Redis { redis, sentinels } => sentinels.iter().any(|sentinel| {
                let master = sentinel.ask(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", MASTER]);
                master.is_ok_and(|master| master.lines().any(|it| it == redis.port.to_string()))
            }),
            Member::Sentinel(_) => false,
        }
    }

    /// Whether it takes part again, so that another member may fail.
    pub(crate) fn has_rejoined(self) -> bool {
        match self {
            Member::Etcd(member) => member.is_healthy(),
            Member::ZooKeeper(member) => member.mode().as_deref() == Some("follower"),
            Member::Redis { redis, .. } => {
                let info = redis.ask(&["INFO", "replication"]);
                info.is_ok_and(|info| info.contains("master_link_status:up"))
            }
            Member::Sentinel(sentinel) => sentinel.ask(&["PING"]).is_ok(),
        }
    }

    /// Starts it after it was killed.
    pub(crate) fn start_again(self) -> Result<(), ServerError> {
        self.process().start(|| true)
    }
}
