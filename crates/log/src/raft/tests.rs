//! openraft's test suite for storages, run on this one.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::testing::{StoreBuilder, Suite};
use openraft::{CommittedLeaderId, Entry, EntryPayload, LogId, RaftLogReader, StorageError, Vote};
use tenure_core::{Batch, Time};

use super::applier::Applier;
use super::log_store::LogStore;
use super::state::AppliedState;
use super::state_files::StateFiles;
use super::state_machine::StateMachine;
use super::types::Types;
use crate::disk::Disk;
use crate::disk::fault::FaultDisk;
use crate::feed::Feed;
use crate::metrics::Metrics;
use crate::monitor::Monitor;
use crate::proposal::Proposal;
use crate::queue::CommandQueue;
use crate::snapshot::Snapshots;
use crate::status::{Durability, Health};
use crate::wal::Wal;
use crate::wal::identity::IdentityFile;
use crate::wal::segment::Identity;

struct Builder {
    durability: Durability,
}

fn monitor(durability: Durability) -> Arc<Monitor> {
    let metrics = Arc::new(Metrics::new());
    let health = Arc::new(Health::new(durability, 1, metrics.clone()));
    Arc::new(Monitor::new(health, Arc::new(CommandQueue::default()), metrics))
}

impl Builder {
    fn parts(&self) -> (LogStore, Applier) {
        let monitor = monitor(self.durability);
        let metrics = monitor.metrics.clone();
        let (store, snapshots) = match self.durability {
            Durability::Memory => {
                (LogStore::in_memory(metrics), Snapshots::Memory(Default::default()))
            }
            Durability::Disk => {
                let disk: Arc<dyn Disk> = Arc::new(FaultDisk::default());
                let identity = Identity { log: 5, node: 1 };
                let dir = Path::new("log");
                let identity_file = IdentityFile::create(&*disk, identity).unwrap();
                let opened = Wal::open(disk.clone(), dir, identity_file, 64 << 10, monitor.clone());
                (LogStore::on_disk(opened.unwrap().0, metrics), Snapshots::on_disk(disk, 5, None))
            }
        };
        // The suite purges without a snapshot.
        store.cover(1_000);
        let feed = Feed::new(Duration::from_secs(60), 1_000, 0);
        let files = StateFiles { snapshots, log: store.clone(), in_place_records_max: usize::MAX };
        let state_machine = StateMachine::new(AppliedState::default(), feed, monitor, None, files);
        (store, Applier(Arc::new(state_machine)))
    }
}

impl StoreBuilder<Types, LogStore, Applier, ()> for Builder {
    async fn build(&self) -> Result<((), LogStore, Applier), StorageError<u64>> {
        let (store, machine) = self.parts();
        Ok(((), store, machine))
    }
}

#[test]
fn storage_on_disk_passes_the_openraft_suite() {
    Suite::test_all(Builder { durability: Durability::Disk }).unwrap();
}

#[tokio::test]
async fn vote_survives_a_restart_and_a_failing_disk_acknowledges_nothing() {
    let (disk, dir) = (FaultDisk::default(), Path::new("log"));
    IdentityFile::create(&disk, Identity { log: 5, node: 1 }).unwrap();
    let open = |monitor: &Arc<Monitor>| {
        let identity_file = IdentityFile::open(&disk, dir).unwrap();
        let opened =
            Wal::open(Arc::new(disk.clone()), dir, identity_file, 64 << 10, monitor.clone());
        LogStore::on_disk(opened.unwrap().0, monitor.metrics.clone())
    };
    let vote = Vote::new_committed(3, 1);
    open(&monitor(Durability::Disk)).save_vote(&vote).await.unwrap();
    let monitor = monitor(Durability::Disk);
    let mut store = open(&monitor);
    assert_eq!(store.read_vote().await.unwrap(), Some(vote));
    // All of them: the thread that prepares segments syncs, too.
    disk.set(|faults| faults.sync_failures = u32::MAX);
    monitor.stop();
    let log_id = LogId::new(CommittedLeaderId::new(3, 1), 0);
    let entry = Entry { log_id, payload: EntryPayload::Blank };
    assert!(store.blocking_append([entry]).await.is_err());
}

#[tokio::test]
async fn leader_of_a_cluster_writes_its_entries_before_they_are_committed() {
    let (disk, dir) = (FaultDisk::default(), Path::new("log"));
    IdentityFile::create(&disk, Identity { log: 5, node: 1 }).unwrap();
    let open = |disk: &FaultDisk| {
        let (file, monitor) = (IdentityFile::open(disk, dir).unwrap(), monitor(Durability::Disk));
        let opened = Wal::open(Arc::new(disk.clone()), dir, file, 64 << 10, monitor.clone());
        LogStore::on_disk(opened.unwrap().0, monitor.metrics.clone())
    };
    let mut store = open(&disk);
    store.join_cluster(1);
    let id = |index| LogId::new(CommittedLeaderId::new(3, 1), index);
    let entry = |index| Entry { log_id: id(index), payload: EntryPayload::Blank };
    store.save_vote(&Vote::new(3, 1)).await.unwrap();
    store.blocking_append([entry(0)]).await.unwrap();
    assert!(store.has_written(Some(id(0))), "it does not lead yet");
    store.save_vote(&Vote::new_committed(3, 1)).await.unwrap();
    store.blocking_append([entry(1)]).await.unwrap();
    store.blocking_append([entry(2)]).await.unwrap();
    assert!(store.has_written(Some(id(0))) && !store.has_written(Some(id(1))));
    assert_eq!(store.try_get_log_entries(0..3).await.unwrap().len(), 3, "they can be sent");
    store.save_committed(Some(id(1))).await.unwrap();
    assert!(store.has_written(Some(id(2))));
    store.blocking_append([entry(3)]).await.unwrap();
    store.save_vote(&Vote::new(4, 2)).await.unwrap();
    let last = open(&disk.after_crash(|| false)).get_log_state().await.unwrap().last_log_id;
    assert_eq!(last, Some(id(3)));
}

#[tokio::test]
async fn only_a_cluster_node_keeps_committed_entries_in_memory() {
    for is_in_cluster in [false, true] {
        let (mut store, _) = Builder { durability: Durability::Disk }.parts();
        if is_in_cluster {
            store.join_cluster(1);
        }
        let proposals = [0; 3].map(|_| Arc::new(Proposal::new(Batch::at(Time::ZERO, Vec::new()))));
        for (index, proposal) in (0..).zip(&proposals) {
            let log_id = LogId::new(CommittedLeaderId::new(3, 1), index);
            let payload = EntryPayload::Normal(proposal.clone());
            store.blocking_append([Entry { log_id, payload }]).await.unwrap();
            store.save_committed(Some(log_id)).await.unwrap();
        }
        let is_kept = proposals.each_ref().map(|proposal| Arc::strong_count(proposal) > 1);
        assert_eq!(is_kept, [is_in_cluster, true, true]);
        assert_eq!(store.try_get_log_entries(0..3).await.unwrap().len(), 3);
    }
}

#[tokio::test]
async fn last_timestamp_is_read_from_the_log_after_restart_and_truncation() {
    let (disk, dir) = (FaultDisk::default(), Path::new("log"));
    IdentityFile::create(&disk, Identity { log: 5, node: 1 }).unwrap();
    let open = || {
        let (file, monitor) = (IdentityFile::open(&disk, dir).unwrap(), monitor(Durability::Disk));
        let opened = Wal::open(Arc::new(disk.clone()), dir, file, 64 << 10, monitor.clone());
        LogStore::on_disk(opened.unwrap().0, monitor.metrics.clone())
    };
    let id = |index| LogId::new(CommittedLeaderId::new(3, 1), index);
    let stamped = |seconds: u64| {
        let batch = Batch::at(Time::from_micros(seconds * 1_000_000), Vec::new());
        EntryPayload::Normal(Arc::new(Proposal::new(batch)))
    };
    let payloads = [stamped(1), stamped(2), stamped(9), EntryPayload::Blank];
    let entries = (0..).zip(payloads).map(|(index, payload)| Entry { log_id: id(index), payload });
    open().blocking_append(entries).await.unwrap();
    let mut store = open();
    assert_eq!(store.last_stamp(), Time::from_micros(9_000_000));
    store.truncate(id(2)).await.unwrap();
    assert_eq!(store.last_stamp(), Time::from_micros(2_000_000));
}

#[tokio::test]
async fn log_is_purged_only_after_its_snapshot_is_saved() {
    let (disk, dir) = (FaultDisk::default(), Path::new("log"));
    let identity_file = IdentityFile::create(&disk, Identity { log: 5, node: 1 }).unwrap();
    let monitor = monitor(Durability::Disk);
    let opened = Wal::open(Arc::new(disk), dir, identity_file, 64 << 10, monitor.clone());
    let mut store = LogStore::on_disk(opened.unwrap().0, monitor.metrics.clone());
    let log_id = LogId::new(CommittedLeaderId::new(3, 1), 7);
    assert!(store.purge(log_id).now_or_never().is_none(), "the snapshot is not saved yet");
    store.cover(7);
    store.purge(log_id).await.unwrap();
    assert_eq!(store.get_log_state().await.unwrap().last_purged_log_id, Some(log_id));
}

#[test]
fn storage_in_memory_passes_the_openraft_suite() {
    Suite::test_all(Builder { durability: Durability::Memory }).unwrap();
}
