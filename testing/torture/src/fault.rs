//! The faults that can be injected.

mod database;
mod inject;
mod member;

use std::time::Duration;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use crate::cluster::Cluster;
use crate::cluster::disk::Kind;
use crate::database::DatabaseKind;
use crate::error::Error;
pub(crate) use inject::finish_upgrade;

/// How long the storage works without a machine. The return of that machine then counts as a fault of its own.
const ABSENCE: Duration = Duration::from_secs(11);

/// A kind of fault. Each history has one kind, several times.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, ValueEnum, Serialize, Deserialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// Kill a random node and restart it
    KillOne,
    /// Kill the leader and restart it
    KillLeader,
    /// Kill all nodes at once and restart them
    KillAll,
    /// Pause each node in turn, the leader first, for 0.5 to 10 s
    Pause,
    /// Pause all nodes but the leader at once
    PauseOthers,
    /// Pause the leader for 11 s, which the holders at the other nodes must outlast
    FreezeLeader,
    /// Disconnect a minority from the other nodes, but not from the clients
    CutMinority,
    /// Disconnect the leader from the other nodes, but not from the clients
    CutLeader,
    /// Drop all packets from the other nodes to the leader
    DeafLeader,
    /// Drop all packets from the leader to the other nodes
    MuteLeader,
    /// Let each of five nodes reach only two others
    Ring,
    /// Disconnect the leader from the clients only
    ClientsOff,
    /// Delay, cut off and slow down responses in a proxy
    Proxy,
    /// Change the wall clocks by up to a year
    Clock,
    /// Fill the disks, then free the space
    DiskFull,
    /// Cut the power of the leader or of all nodes; their disks lose unsynced data
    PowerCut,
    /// Flip a bit in the log of a stopped node, then replace the node
    Damage,
    /// Add, remove and replace members, and transfer leadership
    Members,
    /// Delay each sync of the leader by 0.1 to 3 s
    SlowDisk,
    /// Stop the database normally and start it again
    DbRestart,
    /// Kill the database and start it again
    DbKill,
    /// Let the database's disk hang, then kill the database; servers may be paused or killed, too
    DbHang,
    /// Freeze the database for up to 4 s
    DbStall,
    /// Let one or all connections to the database fall silent
    DbSilence,
    /// Slow down each sync of the database for 30 s
    DbSlow,
    /// Let PostgreSQL or MariaDB refuse all new connections, and freeze it for 3.5 s
    DbFull,
    /// Restart, kill, hang, stall or silence, for up to 12 s; servers may be paused or killed, too
    DbMixed,
    /// Kill the leader of etcd or ZooKeeper, or the master of Redis
    DbKillLeader,
    /// Kill another member, or a Sentinel
    DbKillFollower,
    /// Freeze the leader or the master, as if its machine had died
    DbFreezeLeader,
    /// Freeze another member, or a Sentinel
    DbFreezeFollower,
    /// Lose seconds of writes, once: promote a replica that lags, or restart a single Redis that has not saved
    DbLose,
    /// The same, a second after a server was killed
    DbLoseWithServer,
}

impl Fault {
    /// All kinds of faults.
    pub fn all() -> &'static [Fault] {
        Fault::value_variants()
    }

    /// The name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().expect("no fault is hidden").get_name().to_owned()
    }

    /// Whether it is a fault of a database, and not of the built-in storage.
    pub fn is_of_database(self) -> bool {
        self.has_holders() && self != Fault::FreezeLeader
    }

    /// Whether one member of a database fails, and the others go on.
    pub fn is_of_member(self) -> bool {
        use Fault::{DbFreezeFollower, DbFreezeLeader, DbKillFollower, DbKillLeader};
        matches!(self, DbKillLeader | DbKillFollower | DbFreezeLeader | DbFreezeFollower)
    }

    /// Whether its histories have holders that use the library.
    pub fn has_holders(self) -> bool {
        self.comes_alone() || self.hits_servers_too()
    }

    /// Whether servers fail together with their database.
    pub fn hits_servers_too(self) -> bool {
        matches!(self, Fault::DbHang | Fault::DbMixed | Fault::DbLoseWithServer)
    }

    /// Whether the database is made to lose acknowledged writes.
    pub fn loses_writes(self) -> bool {
        matches!(self, Fault::DbLose | Fault::DbLoseWithServer)
    }

    /// Whether the storage loses one machine. Each holder then knows only one server.
    pub fn hits_one_machine(self) -> bool {
        self.is_of_member() || self == Fault::FreezeLeader
    }

    /// Whether it can be injected into this database, or into the built-in storage (`None`).
    pub fn applies_to(self, database: Option<DatabaseKind>) -> bool {
        use DatabaseKind::{Etcd, Mariadb, MariadbBinlog, Postgres, Redis, Zookeeper};
        match self {
            Fault::DbFull => matches!(database, Some(Postgres | Mariadb | MariadbBinlog)),
            _ if self.loses_writes() => matches!(database, Some(Postgres | Mariadb | Redis)),
            _ if self.is_of_member() => matches!(database, Some(Etcd | Zookeeper | Redis)),
            _ => self.is_of_database() == database.is_some(),
        }
    }

    /// Whether the guarantee "One fault" is checked for it. Nothing else fails meanwhile.
    pub fn comes_alone(self) -> bool {
        self.keeps_connections()
            || self.hits_one_machine()
            || matches!(self, Fault::DbRestart | Fault::DbKill | Fault::DbSilence | Fault::DbLose)
    }

    /// Whether the database only responds late, so that the servers have no reason to replace a connection.
    pub fn keeps_connections(self) -> bool {
        matches!(self, Fault::DbStall | Fault::DbSlow | Fault::DbFull)
    }

    /// Whether the nodes can share a network and a disk.
    pub fn works_on_loopback(self) -> bool {
        self.is_of_database()
            || matches!(
                self,
                Fault::KillOne
                    | Fault::KillLeader
                    | Fault::KillAll
                    | Fault::Pause
                    | Fault::PauseOthers
                    | Fault::FreezeLeader
                    | Fault::Proxy
            )
    }

    /// The fewest nodes or servers for this fault.
    pub fn nodes_min(self) -> u64 {
        match self {
            Fault::Ring => 5,
            Fault::DbLoseWithServer => 2,
            _ if self.is_of_database() => 1,
            _ => 3,
        }
    }

    /// Whether clients are not expected to notice the fault. Then the history needs another proof that it took effect.
    pub fn is_silent(self) -> bool {
        self.is_of_member()
            || matches!(
                self,
                Fault::Clock
                    | Fault::Damage
                    | Fault::Members
                    | Fault::DiskFull
                    | Fault::DbHang
                    | Fault::DbSlow
            )
    }

    /// Injects the fault once, and repairs it.
    pub(crate) fn inject(
        self,
        cluster: &mut Cluster,
        rng: &mut fastrand::Rng,
    ) -> Result<(), Error> {
        let inject = if self.is_of_database() { database::inject } else { inject::inject };
        inject(self, cluster, rng)
    }

    pub(crate) fn disks(self) -> Kind {
        match self {
            Fault::DiskFull => Kind::Small,
            Fault::PowerCut => Kind::Cuttable,
            _ => Kind::Folder,
        }
    }
}
