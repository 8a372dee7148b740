//! The command line.

use std::path::PathBuf;

use clap::Parser;

use crate::database::DatabaseKind;
use crate::fault::Fault;

/// Injects faults into clusters of real nodes, and checks the guarantees
///
/// Each history has its own cluster in its own network namespaces, with twenty clients and one kind of fault,
/// several times. Porcupine checks that it is linearizable, and further checks cover queues and the feed. A history
/// in which too little happened is void: it does not count, and is repeated with another seed.
///
/// With --database, two or three servers share a real database, which gets the faults that begin with `db-`. Holders that
/// use the library must then outlast each single fault of up to 4 s, and a slow disk.
///
/// Requires Go, root and Debian's packages iproute2, nftables, faketime, xfsprogs and strace. With --loopback it requires
/// only Go, and has fewer faults. With --database it requires only Go and that database.
///
/// Exit status: 0 all guarantees held; 1 a guarantee was broken, and the history was saved; 2 the test itself failed.
#[derive(Parser, Clone, Debug)]
#[command(name = "cargo xtask torture", max_term_width = 120)]
pub struct Options {
    /// Path of the program `tenure` [default: the one next to this program]
    #[arg(long, value_name = "PATH")]
    pub program: Option<PathBuf>,
    /// An earlier program: nodes change between the two at each restart, and end with an upgrade
    #[arg(long, value_name = "PATH", conflicts_with_all = ["kills", "power_cuts"])]
    pub old_program: Option<PathBuf>,
    /// Give all nodes this bug of crates/log/src/injected_bug.rs, and succeed as soon as Porcupine rejects a history
    #[arg(long, value_name = "NAME", conflicts_with_all = ["kills", "power_cuts"])]
    pub injected_bug: Option<String>,
    /// Let the nodes be servers that share this database
    #[arg(long, value_name = "NAME", conflicts_with_all = ["kills", "power_cuts", "injected_bug"])]
    pub database: Option<DatabaseKind>,
    /// Give etcd, ZooKeeper or Redis only one member
    #[arg(long, requires = "database")]
    pub unreplicated: bool,
    /// Holders that use the library, over a database or with `freeze-leader` [default: 10 to 200, depending on the seed]
    #[arg(long, value_name = "N")]
    pub holders: Option<u32>,
    /// Time between two new locks at each node, beside the holders
    #[arg(long, value_name = "MILLISECONDS", default_value_t = 100)]
    pub new_lock_millis: u64,
    /// Run only the holders, without the twenty clients and without new locks
    #[arg(long)]
    pub only_holders: bool,
    /// Instead of the twenty clients, two keep a lock busy at one server, and one uses it at another. Only with `db-slow`
    #[arg(long, requires = "database", conflicts_with = "only_holders")]
    pub busy_lock: bool,
    /// How much longer each sync takes during the fault `db-slow`
    #[arg(long, value_name = "MILLISECONDS", default_value_t = 100)]
    pub sync_millis: u64,
    /// Add this round trip between the nodes
    #[arg(long, value_name = "MILLISECONDS", requires = "loopback", conflicts_with = "database")]
    pub round_trip_millis: Option<u64>,
    /// Number of histories
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub histories: u64,
    /// How long the clients of each history run
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    pub seconds: u64,
    /// Number of histories that run at the same time
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub side_by_side: usize,
    /// Nodes of each cluster [default: 3 or 5, and over a database 2 or 3, depending on the seed]
    #[arg(long, value_name = "N")]
    pub nodes: Option<u64>,
    /// Kind of fault; can be repeated [default: all kinds in turn]
    #[arg(long, value_name = "NAME")]
    pub fault: Vec<Fault>,
    /// First seed; each further history has the next one
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub seed: u64,
    /// Run all nodes on the loopback interface, without namespaces and without root
    #[arg(long)]
    pub loopback: bool,
    /// Where to save histories that broke a guarantee
    #[arg(long, value_name = "DIR", default_value = "target/torture")]
    pub keep: PathBuf,
    /// Save all histories
    #[arg(long)]
    pub keep_all: bool,
    /// Instead: kill and restart a single node N times, and check its data each time
    #[arg(long, value_name = "N", conflicts_with_all = ["histories", "fault"])]
    pub kills: Option<u64>,
    /// Instead: the same, and the disk loses unsynced data each time
    #[arg(long, value_name = "N", conflicts_with_all = ["histories", "fault", "kills"])]
    pub power_cuts: Option<u64>,
    /// Run one history in this process, with its files in DIR, and print the outcome as JSON. For internal use
    #[arg(long, value_name = "DIR", hide = true)]
    pub within: Option<PathBuf>,
    /// The checker for that history. For internal use
    #[arg(long, value_name = "PATH", hide = true)]
    pub checker: Option<PathBuf>,
}
