//! The faults that can be injected.

mod inject;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use crate::cluster::disk::Kind;
pub(crate) use inject::{finish_upgrade, inject};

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

    /// Whether the nodes can share a network and a disk.
    pub fn works_on_loopback(self) -> bool {
        matches!(
            self,
            Fault::KillOne
                | Fault::KillLeader
                | Fault::KillAll
                | Fault::Pause
                | Fault::PauseOthers
                | Fault::Proxy
        )
    }

    /// The smallest cluster for this fault.
    pub fn nodes_min(self) -> u64 {
        if self == Fault::Ring { 5 } else { 3 }
    }

    /// Whether clients are not expected to notice the fault. Then the history needs another proof that it took effect.
    pub fn is_silent(self) -> bool {
        matches!(self, Fault::Clock | Fault::Damage | Fault::Members | Fault::DiskFull)
    }

    pub(crate) fn disks(self) -> Kind {
        match self {
            Fault::DiskFull => Kind::Small,
            Fault::PowerCut => Kind::Cuttable,
            _ => Kind::Folder,
        }
    }
}
