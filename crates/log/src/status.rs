//! Whether a node serves clients, and if not, why.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::{Command, Put};
use tokio::sync::watch;

use crate::fault::Fault;
use crate::metrics::Metrics;
use tenure_core::Unready;

/// Where acknowledged data is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// On disk: a command is acknowledged after a sync.
    Disk,
    /// In memory: the data ends with the process.
    Memory,
}

impl Durability {
    /// `disk` or `memory`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Durability::Disk => "disk",
            Durability::Memory => "memory",
        }
    }
}

/// The status of a node.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeStatus {
    /// Whether it serves all requests.
    pub ready: bool,
    /// Why it does not. With a full disk it still serves releases and renewals.
    pub reason: Option<Unready>,
    /// The cause, if the reason is [`Unready::NoQuorum`].
    pub fault: Option<Fault>,
    /// Where acknowledged data is stored.
    pub durability: Durability,
    /// The node id.
    pub node: u64,
    /// The current term.
    pub term: u64,
    /// The leader, as far as this node knows. `None` during an election.
    pub leader: Option<u64>,
    /// On the leader: how many entries each other node lacks.
    pub follower_lags: BTreeMap<u64, u64>,
    /// Bytes of log since the last snapshot.
    pub log_bytes: u64,
    /// Free space on the log's disk in bytes. `None` for a log in memory, or if the system does not report it.
    pub disk_free_bytes: Option<u64>,
    /// How long the last sync took.
    pub last_sync: Option<Duration>,
}

/// What is wrong at the moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HealthFlags {
    /// The log is being read, or no leader has been elected yet.
    pub(crate) starting: bool,
    /// A write or sync has failed or takes too long.
    pub(crate) stalled: bool,
    /// There is no space for the next segment.
    pub(crate) full: bool,
    /// There is no space for the next segment, and the current one is down to its reserve.
    pub(crate) reserve_only: bool,
    /// A cluster node is cut off, or cannot keep up.
    pub(crate) no_quorum: bool,
    /// The node is stopping.
    pub(crate) stopping: bool,
}

impl HealthFlags {
    /// The reason that clients get.
    pub(crate) fn reason(self) -> Option<Unready> {
        let order = [
            (self.stopping, Unready::Stopping),
            // Before the other two: if a start or a write waits because the disk is full, that is the useful reason.
            (self.full, Unready::StorageFull),
            (self.starting, Unready::Starting),
            (self.stalled || self.no_quorum, Unready::NoQuorum),
        ];
        order.into_iter().find(|(is, _)| *is).map(|(_, reason)| reason)
    }

    /// Why the state cannot be read: it is incomplete or may be stale.
    pub(crate) fn read_error(self) -> Option<Unready> {
        (self.starting || self.stopping || self.no_quorum).then(|| self.reason()).flatten()
    }

    /// Why a command is rejected before it is queued.
    pub(crate) fn write_error(self, command: &Command) -> Option<Unready> {
        let only_full =
            HealthFlags { full: true, reserve_only: self.reserve_only, ..HealthFlags::default() };
        let is_served =
            if self.reserve_only { *command == Command::Tick } else { !grows_state(command) };
        if self == only_full && is_served { None } else { self.reason() }
    }
}

/// Whether a command makes the state larger. A full disk rejects these. Commands that shrink the state or keep locks
/// alive are executed in the remaining space.
fn grows_state(command: &Command) -> bool {
    match command {
        _ if command.is_of_redis_port() => false,
        Command::Acquire(_)
        | Command::OpenSession(_)
        | Command::PutKey(_)
        | Command::MakeTable { .. }
        | Command::TakeIds(_) => true,
        Command::WriteRow(write) => write.put != Put::Nothing,
        Command::Transaction(transaction) => transaction.has_acquire(),
        Command::Job(job) => job.action.can_create(),
        Command::Tick
        | Command::NewTerm
        | Command::RaiseEpoch { .. }
        | Command::RaiseFormat { .. }
        | Command::Renew(_)
        | Command::Shorten(_)
        | Command::Amend(_)
        | Command::RenewByToken(_)
        | Command::Release(_)
        | Command::Cancel(_)
        | Command::Detach(_)
        | Command::Convert(_)
        | Command::HandOver(_)
        | Command::Recall(_)
        | Command::Break(_)
        | Command::EndDelay(_)
        | Command::Resize(_)
        | Command::KeepAlive { .. }
        | Command::EndSession(_)
        | Command::RemoveKey { .. }
        | Command::DropTable { .. }
        | Command::AnnounceListeners { .. }
        | Command::Absent { .. } => false,
    }
}

/// The health of a node. Changes are published.
pub(crate) struct Health {
    flags: Mutex<HealthFlags>,
    /// The cause of [`HealthFlags::no_quorum`].
    cluster_fault: watch::Sender<Option<Fault>>,
    status: watch::Sender<NodeStatus>,
    metrics: Arc<Metrics>,
}

impl Health {
    /// The health of a node that starts.
    pub(crate) fn new(durability: Durability, node: u64, metrics: Arc<Metrics>) -> Self {
        let status = NodeStatus {
            ready: false,
            reason: Some(Unready::Starting),
            fault: None,
            durability,
            node,
            term: 0,
            leader: None,
            follower_lags: BTreeMap::new(),
            log_bytes: 0,
            disk_free_bytes: None,
            last_sync: None,
        };
        let flags = HealthFlags { starting: true, ..HealthFlags::default() };
        let (flags, cluster_fault) = (Mutex::new(flags), watch::Sender::default());
        Health { flags, cluster_fault, status: watch::Sender::new(status), metrics }
    }

    /// What is wrong at the moment.
    pub(crate) fn flags(&self) -> HealthFlags {
        *self.flags.lock()
    }

    /// Changes what is wrong.
    pub(crate) fn change(&self, change: impl FnOnce(&mut HealthFlags)) {
        let mut flags = self.flags.lock();
        let before = *flags;
        change(&mut flags);
        if *flags == before {
            return;
        }
        let reason = flags.reason();
        // Under the lock, so that the changes are published in order.
        self.status.send_if_modified(|status| {
            let changed = status.reason != reason;
            (status.ready, status.reason) = (reason.is_none(), reason);
            changed
        });
        if before.reason() != reason {
            let (ready, reason) = (reason.is_none(), reason.map(Unready::as_str));
            tracing::info!(event = "log_status", ready, reason);
        }
    }

    /// Records why a cluster node cannot serve, or that it can.
    pub(crate) fn set_cluster_fault(&self, fault: Option<Fault>) {
        let is_new = self
            .cluster_fault
            .send_if_modified(|known| std::mem::replace(known, fault.clone()) != fault);
        self.change(|flags| flags.no_quorum = fault.is_some());
        // A node that starts logs what it waits for.
        if let Some(why) = fault.filter(|_| is_new)
            && !self.flags().starting
        {
            tracing::warn!(event = "node_not_ready", %why);
        }
    }

    /// Follows that reason, also while the node starts.
    pub(crate) fn cluster_faults(&self) -> watch::Receiver<Option<Fault>> {
        self.cluster_fault.subscribe()
    }

    /// Records how many entries the other nodes lack.
    pub(crate) fn set_follower_lags(&self, lags: BTreeMap<u64, u64>) {
        self.status.send_if_modified(|status| {
            status.follower_lags = lags;
            false
        });
    }

    /// Records that this single node began a term as the leader.
    pub(crate) fn set_term(&self, term: u64) {
        let is_new = |status: &mut NodeStatus| {
            status.leader = Some(status.node);
            std::mem::replace(&mut status.term, term) != term
        };
        if self.status.send_if_modified(is_new) {
            self.metrics.elected();
        }
    }

    /// Records the current term and leader.
    pub(crate) fn set_leadership(&self, term: u64, leader: Option<u64>) {
        let changes = |status: &mut NodeStatus| {
            let changed = (status.term, status.leader) != (term, leader);
            (status.term, status.leader) = (term, leader);
            changed
        };
        if self.status.send_if_modified(changes) {
            tracing::info!(event = "log_leader", term, leader);
        }
    }

    /// Records the free space on the disk.
    pub(crate) fn set_disk_free(&self, bytes: Option<u64>) {
        self.status.send_if_modified(|status| {
            status.disk_free_bytes = bytes;
            false
        });
    }

    /// The current status.
    pub(crate) fn status(&self) -> NodeStatus {
        let status = self.status.borrow().clone();
        // A disk that hangs blocks the task that watches the cluster, whose last finding is then outdated.
        let fault = match self.flags().stalled {
            true => Some(Fault::Disk),
            false => self.cluster_fault.borrow().clone(),
        };
        NodeStatus {
            fault: fault.filter(|_| status.reason == Some(Unready::NoQuorum)),
            log_bytes: self.metrics.log_bytes(),
            last_sync: self.metrics.last_sync(),
            ..status
        }
    }

    /// The status, updated when readiness or leadership changes.
    pub(crate) fn watch(&self) -> watch::Receiver<NodeStatus> {
        self.status.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::Acquire;

    use super::*;

    fn acquire() -> Command {
        Command::Acquire(Box::new(Acquire::exclusive("a", Duration::from_secs(30))))
    }

    #[test]
    fn full_disk_rejects_only_commands_that_grow_the_state() {
        let full = HealthFlags { full: true, ..HealthFlags::default() };
        assert_eq!(full.write_error(&acquire()), Some(Unready::StorageFull));
        assert_eq!(full.write_error(&Command::Tick), None);
    }

    #[test]
    fn stalled_disk_rejects_all_commands() {
        let stalled = HealthFlags { stalled: true, ..HealthFlags::default() };
        assert_eq!(stalled.write_error(&Command::Tick), Some(Unready::NoQuorum));
        let both = HealthFlags { stalled: true, full: true, ..HealthFlags::default() };
        assert_eq!(both.write_error(&Command::Tick), Some(Unready::StorageFull));
    }

    #[test]
    fn full_disk_at_the_start_is_reported_and_prevents_reads() {
        let flags = HealthFlags { starting: true, full: true, ..HealthFlags::default() };
        assert_eq!(flags.read_error(), Some(Unready::StorageFull));
        assert_eq!(flags.write_error(&Command::Tick), Some(Unready::StorageFull));
        assert_eq!(HealthFlags { starting: false, ..flags }.read_error(), None);
    }

    #[test]
    fn change_of_readiness_is_published_once() {
        let health = Health::new(Durability::Memory, 1, Arc::new(Metrics::new()));
        let mut watch = health.watch();
        health.change(|flags| flags.starting = false);
        assert!(watch.has_changed().unwrap());
        assert!(watch.borrow_and_update().ready);
        health.change(|flags| flags.starting = false);
        assert!(!watch.has_changed().unwrap());
    }
}
